//! Permissions of Trireme's own components, in addition to upstream's default roles.
//!
//! Upstream runs each controller with its own service account and role. Here, they share one identity, which
//! gets the union of those roles and little more. A node's agent is also its service proxy and DNS server.
//!
//! Nodes join with the permissions that kubeadm gives them (`cmd/kubeadm/app/phases/bootstraptoken`, 1.36),
//! under the same names, so that documentation and tools written for it apply.

use apiserver_core::tree;
use jsontree::{Value, json};
use kubeview::View;
use kubeview::rbac_v1::{ClusterRole, RoleBinding};

/// Prefix of the default roles that upstream makes for each controller.
const CONTROLLER_ROLES: &str = "system:controller:";
/// The name of the role that combines all controller roles, and of its binding.
const CONTROLLERS: &str = "trireme:controllers";

/// Builds the controllers' ClusterRole as the union of upstream's controller roles in `roles`.
pub(super) fn controllers_role(roles: &[Value]) -> Value {
    let mut rules: Vec<Value> = Vec::new();
    let controller_roles = roles
        .iter()
        .filter(|role| tree::name(role).starts_with(CONTROLLER_ROLES));
    for rule in controller_roles.flat_map(|role| ClusterRole::new(role).rules().as_slice()) {
        if !rules.contains(rule) {
            rules.push(rule.clone());
        }
    }
    // Upstream doesn't approve serving certificates automatically.
    // Here, they are approved if the names in the request are those of the node.
    rules.push(json!({
        "apiGroups": ["certificates.k8s.io"], "resources": ["signers"],
        "resourceNames": ["kubernetes.io/kubelet-serving"], "verbs": ["approve"],
    }));
    // The controllers create the default StorageClass of a new cluster.
    rules
        .push(json!({"apiGroups": ["storage.k8s.io"], "resources": ["storageclasses"], "verbs": ["create"]}));
    json!({"metadata": {"name": CONTROLLERS}, "rules": rules})
}

/// The group of the bootstrap tokens with which nodes join.
const JOINERS: (&str, &str) = ("Group", "system:bootstrappers:kubeadm:default-node-token");
const NODES: (&str, &str) = ("Group", "system:nodes");
const DNS: &str = "trireme:dns";
const DNS_SERVICE: &str = "trireme:dns-service";
const NETWORK_POLICIES: &str = "trireme:network-policies";
/// The name of the role and the binding that allow reading `cluster-info`.
const CLUSTER_INFO: &str = "kubeadm:bootstrap-signer-clusterinfo";

/// Builds the Role that allows reading the ConfigMap `kube-public/cluster-info`.
/// Clients that have a token but no certificate yet find the API servers' addresses there.
pub(super) fn cluster_info_role() -> Value {
    json!({
        "metadata": {"name": CLUSTER_INFO, "namespace": "kube-public"},
        "rules": [{"apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["cluster-info"],
            "verbs": ["get"]}],
    })
}

pub(super) fn cluster_info_binding() -> Value {
    role_binding("kube-public", CLUSTER_INFO, ("User", "system:anonymous"))
}

/// Lets node agents, which serve cluster DNS, read the upstream resolvers in the ConfigMap
/// `kube-system/kube-dns`.
pub(super) fn dns_role() -> Value {
    json!({
        "metadata": {"name": DNS, "namespace": "kube-system"},
        "rules": [{"apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["kube-dns"],
            "verbs": ["get", "list", "watch"]}],
    })
}

pub(super) fn dns_binding() -> Value {
    role_binding("kube-system", DNS, NODES)
}

/// Lets the controllers create the Service `kube-system/kube-dns`. A creation can't be limited to a name.
pub(super) fn dns_service_role() -> Value {
    json!({
        "metadata": {"name": DNS_SERVICE, "namespace": "kube-system"},
        "rules": [{"apiGroups": [""], "resources": ["services"], "verbs": ["create"]}],
    })
}

pub(super) fn dns_service_binding() -> Value {
    role_binding(
        "kube-system",
        DNS_SERVICE,
        ("User", "system:kube-controller-manager"),
    )
}

/// Lets nodes read what they need to enforce NetworkPolicies.
pub(super) fn network_policies_role() -> Value {
    json!({
        "metadata": {"name": NETWORK_POLICIES},
        "rules": [
            {"apiGroups": [""], "resources": ["pods", "namespaces"], "verbs": ["get", "list", "watch"]},
            {"apiGroups": ["networking.k8s.io"], "resources": ["networkpolicies"],
                "verbs": ["get", "list", "watch"]},
        ],
    })
}

/// Allows `kubectl top` for the default roles `admin`, `edit` and `view`.
pub(super) fn metrics_role() -> Value {
    let aggregated = |role: &str| {
        (
            format!("rbac.authorization.k8s.io/aggregate-to-{role}"),
            json!("true"),
        )
    };
    let labels: jsontree::Map = ["admin", "edit", "view"].map(aggregated).into_iter().collect();
    json!({
        "metadata": {"name": "trireme:metrics-reader", "labels": labels},
        "rules": [{"apiGroups": ["metrics.k8s.io"], "resources": ["nodes", "pods"],
            "verbs": ["get", "list", "watch"]}],
    })
}

/// Every cluster of Trireme or kubeadm has this ClusterRoleBinding, so only a new one lacks it.
pub(super) const KUBELET_BOOTSTRAP: &str = "kubeadm:kubelet-bootstrap";

/// The bindings that get the certificates of nodes approved.
/// As with kubeadm, an administrator may delete them.
pub(super) fn approvals() -> Vec<Value> {
    vec![
        binding(
            "kubeadm:node-autoapprove-bootstrap",
            "system:certificates.k8s.io:certificatesigningrequests:nodeclient",
            JOINERS,
        ),
        binding(
            "kubeadm:node-autoapprove-certificate-rotation",
            "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient",
            NODES,
        ),
    ]
}

pub(super) fn bindings() -> Vec<Value> {
    vec![
        binding(NETWORK_POLICIES, NETWORK_POLICIES, NODES),
        binding(KUBELET_BOOTSTRAP, "system:node-bootstrapper", JOINERS),
        binding(
            CONTROLLERS,
            CONTROLLERS,
            ("User", "system:kube-controller-manager"),
        ),
        binding("trireme:node-proxier", "system:node-proxier", NODES),
    ]
}

/// Binds the Role `name` in a RoleBinding of the same name.
fn role_binding(namespace: &str, name: &str, subject: (&str, &str)) -> Value {
    let mut binding = binding(name, name, subject);
    let mut edit = RoleBinding::edit(&mut binding);
    edit.metadata().namespace().set(namespace);
    edit.role_ref().kind().set("Role");
    binding
}

fn binding(name: &str, role: &str, (kind, subject): (&str, &str)) -> Value {
    json!({
        "metadata": {"name": name},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": subject}],
    })
}

#[cfg(test)]
mod tests {
    use super::controllers_role;
    use jsontree::json;

    #[test]
    fn the_controllers_have_the_sum_of_the_permissions_of_upstreams() {
        let rule = |verb: &str| json!({"verbs": [verb], "apiGroups": [""], "resources": ["pods"]});
        let role = |name: &str, verbs: &[&str]| {
            let rules: Vec<_> = verbs.iter().map(|verb| rule(verb)).collect();
            json!({"metadata": {"name": name}, "rules": rules})
        };
        let sum = controllers_role(&[
            role("system:controller:one", &["get", "list"]),
            role("system:controller:two", &["list", "delete"]),
            role("cluster-admin", &["*"]),
        ]);
        let rules = sum["rules"].as_array().unwrap();
        assert_eq!(rules[..3], [rule("get"), rule("list"), rule("delete")]);
        assert_eq!(rules.len(), 5, "{rules:?}");
    }
}

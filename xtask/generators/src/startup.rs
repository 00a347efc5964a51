//! Collects the objects that kube-apiserver creates when it starts.
//! Those of an installer or a user are left out.

use crate::server::{BUILT_IN_SERVICES, Server};
use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::collections::BTreeMap;

/// Says whether kube-apiserver has created an object.
type IsDefault = fn(&Value) -> bool;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const FLOW_CONTROL: &str = "/apis/flowcontrol.apiserver.k8s.io/v1";
const NETWORKING: &str = "/apis/networking.k8s.io/v1";
const RESOURCES: &[(&str, &str, IsDefault)] = &[
    (RBAC, "clusterroles", is_bootstrap_policy),
    (RBAC, "clusterrolebindings", is_bootstrap_policy),
    (RBAC, "roles", is_bootstrap_policy),
    (RBAC, "rolebindings", is_bootstrap_policy),
    (FLOW_CONTROL, "flowschemas", is_updated_by_server),
    (FLOW_CONTROL, "prioritylevelconfigurations", is_updated_by_server),
    ("/apis/scheduling.k8s.io/v1", "priorityclasses", |class| {
        name(class).starts_with("system-")
    }),
    ("/api/v1", "namespaces", |namespace| {
        matches!(
            name(namespace),
            "default" | "kube-node-lease" | "kube-public" | "kube-system"
        )
    }),
    ("/api/v1/namespaces/default", "services", is_named_kubernetes),
    ("/api/v1/namespaces/default", "endpoints", is_named_kubernetes),
    (
        "/apis/discovery.k8s.io/v1/namespaces/default",
        "endpointslices",
        is_named_kubernetes,
    ),
    (NETWORKING, "servicecidrs", is_named_kubernetes),
    (NETWORKING, "ipaddresses", |address| {
        address["spec"]["parentRef"]["name"] == "kubernetes"
    }),
];
const SET_BY_SERVER: [&str; 5] = [
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "managedFields",
];

/// Returns the objects by resource, as JSON.
pub fn objects(server: &Server) -> anyhow::Result<String> {
    let mut all = BTreeMap::from([("apiservices", server.list(BUILT_IN_SERVICES, "items")?)]);
    for (prefix, resource, is_default) in RESOURCES {
        let mut objects = server.list(&format!("{prefix}/{resource}"), "items")?;
        objects.retain(is_default);
        all.insert(resource, objects);
    }
    for (resource, objects) in &mut all {
        ensure!(
            !objects.is_empty(),
            "the server has no default {resource}; is it ready?"
        );
        if *resource == "clusterroles" {
            aggregate(objects);
        }
        for object in objects {
            let metadata = object["metadata"]
                .as_object_mut()
                .context("an object has no metadata")?;
            metadata.retain(|field, _| !SET_BY_SERVER.contains(&field.as_str()));
            if *resource != "namespaces"
                && let Some(fields) = object.as_object_mut()
            {
                fields.remove("status");
            }
        }
    }
    Ok(serde_json::to_string(&all)?)
}

fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

fn is_named_kubernetes(object: &Value) -> bool {
    name(object) == "kubernetes"
}

/// OpenShift's fork has a role of its own with this label, which grants access to anonymous users.
fn is_bootstrap_policy(object: &Value) -> bool {
    object["metadata"]["labels"]["kubernetes.io/bootstrapping"] == "rbac-defaults"
        && !name(object).starts_with("system:openshift:")
}

fn is_updated_by_server(object: &Value) -> bool {
    object["metadata"]["annotations"]["apf.kubernetes.io/autoupdate-spec"] == "true"
}

/// Fills aggregated roles as kube-controller-manager would, but from the default roles alone.
fn aggregate(roles: &mut [Value]) {
    let given = roles.to_vec();
    for role in roles
        .iter_mut()
        .filter(|role| role.get("aggregationRule").is_some())
    {
        role["rules"] = rules_of(role, &given).into();
    }
}

fn rules_of(role: &Value, roles: &[Value]) -> Vec<Value> {
    let Some(selectors) = role["aggregationRule"]["clusterRoleSelectors"].as_array() else {
        return role["rules"].as_array().cloned().unwrap_or_default();
    };
    let mut rules = Vec::new();
    for labels in selectors
        .iter()
        .filter_map(|selector| selector["matchLabels"].as_object())
    {
        let is_selected = |other: &&Value| {
            labels
                .iter()
                .all(|(key, value)| other["metadata"]["labels"][key] == *value)
        };
        for rule in roles
            .iter()
            .filter(is_selected)
            .flat_map(|other| rules_of(other, roles))
        {
            if !rules.contains(&rule) {
                rules.push(rule);
            }
        }
    }
    rules
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_roles_of_openshift_are_left_out() {
        let labels = json!({"kubernetes.io/bootstrapping": "rbac-defaults"});
        let role = |name: &str| json!({"metadata": {"name": name, "labels": labels}});
        assert!(is_bootstrap_policy(&role("system:public-info-viewer")));
        assert!(!is_bootstrap_policy(&role("system:openshift:public-info-viewer")));
    }

    #[test]
    fn aggregated_roles_get_the_committed_rules_whatever_the_cluster_has_added() {
        let committed = include_str!("../../../lib/kubeschema/data/startup.json");
        let committed: BTreeMap<String, Vec<Value>> = serde_json::from_str(committed).unwrap();
        let mut roles = committed["clusterroles"].clone();
        for role in roles
            .iter_mut()
            .filter(|role| matches!(name(role), "admin" | "edit" | "view"))
        {
            role["rules"] = json!([{"apiGroups": ["example.test"], "resources": ["*"], "verbs": ["*"]}]);
        }
        aggregate(&mut roles);
        assert_eq!(roles, committed["clusterroles"]);
    }
}

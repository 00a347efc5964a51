//! What `kubeadm join` reads to add a node with a stock kubelet: three ConfigMaps, and the permissions for
//! them. Follows `cmd/kubeadm/app/phases/{bootstraptoken,uploadconfig,kubelet}` (1.36).
//!
//! Only ConfigMaps with our label are updated. Those of a cluster that kubeadm created stay as they are.

use super::{JOINERS, NODES, RBAC, SYSTEM, create, grant_role};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding};
use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};
use trireme_config::api::with_retries;
use trireme_config::configuration::API_PORT;
use trireme_config::flags::Server;
use trireme_config::pki::Pki;

const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
const TRIREME: &str = "trireme";
const GET_NODES: &str = "kubeadm:get-nodes";

/// Creates the objects, and brings our ConfigMaps up to date, for example after the CA was replaced.
pub async fn publish(client: &kube::Client, server: &Server) -> anyhow::Result<()> {
    publish_cluster_info(client, &shared_address(server), &Pki::new(&server.keys.pki)).await?;
    let group = |name: &str| json!({"apiGroup": RBAC, "kind": "Group", "name": name});
    for (name, key, content, role) in [
        (
            "kubeadm-config",
            "ClusterConfiguration",
            cluster_configuration(server),
            "kubeadm:nodes-kubeadm-config",
        ),
        (
            "kubelet-config",
            "kubelet",
            kubelet_configuration(server)?,
            "kubeadm:kubelet-config",
        ),
    ] {
        put(client, SYSTEM, name, key, &content).await?;
        let rules = json!([{"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [name], "verbs": ["get"]}]);
        grant_role(
            client,
            role,
            &Value::Null,
            &rules,
            &json!([group(NODES), group(JOINERS)]),
        )
        .await?;
    }
    // kubeadm checks that no ready node has the new one's name.
    let rules = json!([{"apiGroups": [""], "resources": ["nodes"], "verbs": ["get"]}]);
    let role = json!({"metadata": {"name": GET_NODES}, "rules": rules});
    create::<ClusterRole>(&Api::all(client.clone()), role).await?;
    let binding = json!({
        "metadata": {"name": GET_NODES},
        "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": GET_NODES},
        "subjects": [group(JOINERS)],
    });
    create::<ClusterRoleBinding>(&Api::all(client.clone()), binding).await
}

/// Sets one key of a ConfigMap, unless someone else has created it.
/// Other keys, such as the signatures of the bootstrap signer, are kept.
async fn put(
    client: &kube::Client,
    namespace: &str,
    name: &str,
    key: &str,
    content: &Value,
) -> anyhow::Result<()> {
    let maps = Api::<ConfigMap>::namespaced(client.clone(), namespace);
    let text = yaml::to_string(content)?;
    let Some(present) = with_retries(|| maps.get_opt(name)).await? else {
        let metadata = json!({"name": name, "namespace": namespace, "labels": {MANAGED_BY: TRIREME}});
        return create(&maps, json!({"metadata": metadata, "data": {key: text}})).await;
    };
    let is_ours = present
        .labels()
        .get(MANAGED_BY)
        .is_some_and(|manager| manager == TRIREME);
    if is_ours && present.data.unwrap_or_default().get(key) != Some(&text) {
        let patch = Patch::Merge(json!({"data": {key: text}}));
        with_retries(|| async { maps.patch(name, &PatchParams::default(), &patch).await }).await?;
    }
    Ok(())
}

/// A kubelet knows only one address, so it gets the one that all servers share, if there is one.
fn shared_address(server: &Server) -> String {
    match server.shared_endpoints().first() {
        Some(host) if host.contains(':') => format!("[{host}]:{API_PORT}"),
        Some(host) => format!("{host}:{API_PORT}"),
        None => server.api_address(),
    }
}

/// Publishes the API's address and CA, for clients that have only a bootstrap token.
pub async fn publish_cluster_info(client: &kube::Client, address: &str, pki: &Pki) -> anyhow::Result<()> {
    let ca_pem = pki.ca()?;
    let cluster = json!({"server": format!("https://{address}"), "certificate-authority-data": STANDARD.encode(ca_pem)});
    let info = json!({"apiVersion": "v1", "kind": "Config", "clusters": [{"name": "", "cluster": cluster}]});
    put(client, "kube-public", "cluster-info", "kubeconfig", &info).await
}

fn cluster_configuration(server: &Server) -> Value {
    let network = &server.network;
    json!({
        "apiVersion": "kubeadm.k8s.io/v1beta4",
        "kind": "ClusterConfiguration",
        "clusterName": "kubernetes",
        "kubernetesVersion": "v1.36.0",
        "networking": {
            "dnsDomain": network.cluster_domain,
            "podSubnet": network.pod_cidr.to_string(),
            "serviceSubnet": network.service_cidr.to_string(),
        },
    })
}

/// kubeadm adds its own defaults, such as those for authentication.
fn kubelet_configuration(server: &Server) -> anyhow::Result<Value> {
    Ok(json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "cgroupDriver": "systemd",
        "clusterDNS": [server.network.dns()?.to_string()],
        "clusterDomain": server.network.cluster_domain,
        // The API servers verify the certificates of kubelets.
        "serverTLSBootstrap": true,
    }))
}

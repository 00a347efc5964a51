//! Objects that a cluster needs so that machines can join: RBAC rules and published settings.
//!
//! The names and permissions for joining nodes follow kubeadm
//! (`cmd/kubeadm/app/phases/bootstraptoken/node/tlsbootstrap.go`), so that its documentation and tools apply.

mod kubeadm;

pub use kubeadm::publish_cluster_info;

use anyhow::{Context as _, bail};
use clap::ValueEnum as _;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use trireme_config::api::bounded;
use trireme_config::api::{is_status, with_retries};
use trireme_config::flags::{CLUSTER_DOMAIN, ClusterNetwork, Cni, Server};

/// The group that a client belongs to when it authenticates with a node join token.
pub const JOINERS: &str = "system:bootstrappers:kubeadm:default-node-token";
const NODES: &str = "system:nodes";
pub const SYSTEM: &str = "kube-system";
/// Name of the settings ConfigMap, and of the Role and RoleBinding that let joining nodes read it.
const SETTINGS: &str = "trireme-settings";
const STORE: &str = "store";
const DOMAIN: &str = "cluster-domain";
const RBAC: &str = "rbac.authorization.k8s.io";

/// Settings that a machine needs before it has joined.
pub struct Settings {
    pub network: ClusterNetwork,
    /// `host:port` of each store member. Empty if the cluster doesn't manage its store.
    pub store: Vec<String>,
}

/// Publishes the cluster's settings for joining machines.
pub async fn publish(client: &kube::Client, server: &Server) -> anyhow::Result<()> {
    let network = &server.network;
    let store = server.own_store()?;
    let settings = json!({
        "metadata": {"name": SETTINGS, "namespace": SYSTEM},
        "data": {
            "service-cidr": network.service_cidr.to_string(),
            "pod-cidr": network.pod_cidr.to_string(),
            "cni": network.cni.name(),
            DOMAIN: network.cluster_domain,
            STORE: store.join(","),
        },
    });
    create::<ConfigMap>(&Api::namespaced(client.clone(), SYSTEM), settings).await?;
    let rules = json!([{"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [SETTINGS], "verbs": ["get"]}]);
    let joiners = json!([{"apiGroup": RBAC, "kind": "Group", "name": "system:bootstrappers"}]);
    grant_role(client, SETTINGS, &Value::Null, &rules, &joiners).await?;
    kubeadm::publish(client, server).await
}

/// Publishes the addresses of the store if they have changed.
pub async fn publish_store(client: &kube::Client, endpoints: &[String]) -> anyhow::Result<()> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), SYSTEM);
    let text = endpoints.join(",");
    let Some(map) = with_retries(|| maps.get_opt(SETTINGS)).await? else {
        // `trireme init` or `trireme token create` will create the ConfigMap.
        return Ok(());
    };
    if map.data.is_some_and(|data| data.get(STORE) == Some(&text)) {
        return Ok(());
    }
    let patch = Patch::Merge(json!({"data": {STORE: text}}));
    with_retries(|| async { maps.patch(SETTINGS, &PatchParams::default(), &patch).await })
        .await
        .map(drop)
}

/// Returns the published settings, or the defaults if there are none.
pub async fn settings(client: &kube::Client) -> anyhow::Result<Settings> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), SYSTEM);
    let map = match with_retries(|| maps.get(SETTINGS)).await {
        Ok(map) => map,
        Err(error) if is_status(&error, 401) => {
            bail!(
                "the cluster doesn't know the token yet, or it has expired or was revoked; `trireme token create` creates another one"
            )
        }
        // A missing ConfigMap can also cause a 403, because the Role that allows reading it is
        // then missing too.
        Err(error) if is_status(&error, 404) || is_status(&error, 403) => {
            return Ok(Settings {
                network: ClusterNetwork::default(),
                store: Vec::new(),
            });
        }
        Err(error) => return Err(error.context("failed to get the cluster's settings")),
    };
    let data = map.data.unwrap_or_default();
    let text = |key: &str| {
        data.get(key)
            .with_context(|| format!("ConfigMap {SETTINGS} has no {key}"))
    };
    let store = data.get(STORE).map_or("", String::as_str);
    Ok(Settings {
        network: ClusterNetwork {
            service_cidr: text("service-cidr")?.parse()?,
            pod_cidr: text("pod-cidr")?.parse()?,
            // Earlier releases don't publish these keys.
            cni: match data.get("cni") {
                Some(name) => Cni::from_str(name, false).map_err(anyhow::Error::msg)?,
                None => Cni::default(),
            },
            cluster_domain: data.get(DOMAIN).map_or(CLUSTER_DOMAIN, String::as_str).to_owned(),
        },
        store: store
            .split(',')
            .filter(|store| !store.is_empty())
            .map(str::to_owned)
            .collect(),
    })
}

/// Creates a Role with `rules` in `kube-system`, and binds it to `subjects`.
pub async fn grant_role(
    client: &kube::Client,
    name: &str,
    owners: &Value,
    rules: &Value,
    subjects: &Value,
) -> anyhow::Result<()> {
    let metadata = json!({"name": name, "namespace": SYSTEM, "ownerReferences": owners});
    let role = json!({"metadata": metadata, "rules": rules});
    create::<Role>(&Api::namespaced(client.clone(), SYSTEM), role).await?;
    let binding = json!({
        "metadata": metadata,
        "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": name},
        "subjects": subjects,
    });
    create::<RoleBinding>(&Api::namespaced(client.clone(), SYSTEM), binding).await
}

/// Writes `data` to a ConfigMap in `kube-system` that all nodes can read, unless it has that.
/// Returns whether it is new.
pub async fn show_to_nodes(
    admin: &kube::Client,
    name: &str,
    data: &[(&str, String)],
) -> anyhow::Result<bool> {
    let maps = Api::<ConfigMap>::namespaced(admin.clone(), SYSTEM);
    let data = BTreeMap::from_iter(data.iter().map(|(key, value)| ((*key).to_owned(), value.clone())));
    match bounded(maps.get_opt(name)).await? {
        Some(map) if map.data.as_ref() == Some(&data) => Ok(false),
        Some(mut map) => {
            map.data = Some(data);
            bounded(maps.replace(name, &PostParams::default(), &map))
                .await
                .map(|_| false)
        }
        None => {
            let verbs = ["get", "list", "watch"];
            let rules = json!([{"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [name], "verbs": verbs}]);
            let nodes = json!([{"apiGroup": RBAC, "kind": "Group", "name": "system:nodes"}]);
            grant_role(admin, name, &Value::Null, &rules, &nodes).await?;
            create(
                &maps,
                json!({"metadata": {"name": name, "namespace": SYSTEM}, "data": data}),
            )
            .await
            .map(|()| true)
        }
    }
}

/// Creates the object unless it already exists.
pub async fn create<K>(api: &Api<K>, object: Value) -> anyhow::Result<()>
where
    K: kube::Resource + Clone + std::fmt::Debug + serde::Serialize + DeserializeOwned,
{
    let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    let object = kubeclient::from_value::<K>(&object).with_context(|| format!("failed to create {name}"))?;
    match with_retries(|| async { api.create(&PostParams::default(), &object).await }).await {
        Err(error) if !is_status(&error, 409) => {
            Err(error).with_context(|| format!("failed to create {name}"))
        }
        _ => Ok(()),
    }
}

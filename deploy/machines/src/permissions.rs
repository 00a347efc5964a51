//! Objects that a cluster needs so that machines can join: RBAC rules and published settings.
//!
//! The names and permissions for joining nodes follow kubeadm
//! (`cmd/kubeadm/app/phases/bootstraptoken/node/tlsbootstrap.go`), so that its documentation and tools apply.

mod kubeadm;
mod publisher;

pub use kubeadm::publish_cluster_info;
pub use publisher::{CLUSTER, Data, Publisher};

use anyhow::{Context as _, bail};
use clap::ValueEnum as _;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::{Api, PostParams};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use support::Env;
use trireme_config::api::{is_status, with_retries};
use trireme_config::flags::{CLUSTER_DOMAIN, ClusterNetwork, Cni, Server};
use trireme_config::identity::ClusterId;
use trireme_config::store::StoreClient;

/// The group that a client belongs to when it authenticates with a node join token.
pub const JOINERS: &str = "system:bootstrappers:kubeadm:default-node-token";
const NODES: &str = "system:nodes";
pub const SYSTEM: &str = "kube-system";
/// Name of the settings ConfigMap, and of the Role and RoleBinding that let joining nodes read it.
pub const SETTINGS: &str = "trireme-settings";
const STORE: &str = "store";
const DOMAIN: &str = "cluster-domain";
const RBAC: &str = "rbac.authorization.k8s.io";

/// Settings that a machine needs before it has joined.
pub struct Settings {
    /// It is `None` if the servers have published no settings.
    pub cluster: Option<ClusterId>,
    pub network: ClusterNetwork,
    /// `host:port` of each store member. Empty if the cluster doesn't manage its store.
    pub store: Vec<String>,
}

/// Publishes the cluster's settings for joining machines.
pub async fn publish(client: &kube::Client, server: &Server) -> anyhow::Result<()> {
    publish_settings(&Env::production(), server).await?;
    let rules = json!([{"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [SETTINGS], "verbs": ["get"]}]);
    let joiners = json!([{"apiGroup": RBAC, "kind": "Group", "name": "system:bootstrappers"}]);
    grant_role(client, SETTINGS, &Value::Null, &rules, &joiners).await?;
    kubeadm::publish(client, server).await
}

/// Writes the ConfigMap that [`settings`] reads.
pub async fn publish_settings(env: &Env, server: &Server) -> anyhow::Result<()> {
    let publisher = Publisher::new(env, server)?;
    let cluster = publisher.cluster(&StoreClient::new(env, server)?).await?;
    let network = &server.network;
    let data = [
        (CLUSTER, cluster.to_string()),
        ("service-cidr", network.service_cidr.to_string()),
        ("pod-cidr", network.pod_cidr.to_string()),
        ("cni", network.cni.name().to_owned()),
        (DOMAIN, network.cluster_domain.clone()),
        (STORE, server.own_store()?.join(",")),
    ];
    publisher
        .write(SETTINGS, &data.map(|(key, value)| (key.to_owned(), value)).into())
        .await
}

/// Publishes the addresses of the store if they have changed.
pub async fn publish_store(
    env: &Env,
    server: &Server,
    client: &kube::Client,
    endpoints: &[String],
) -> anyhow::Result<()> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), SYSTEM);
    let text = endpoints.join(",");
    let Some(map) = with_retries(|| maps.get_opt(SETTINGS)).await? else {
        // `trireme init` or `trireme token create` will create the ConfigMap.
        return Ok(());
    };
    let mut data = map.data.clone().unwrap_or_default();
    if data.insert(STORE.to_owned(), text.clone()) == Some(text) {
        return Ok(());
    }
    Publisher::new(env, server)?
        .replace(SETTINGS, Some(map), &data)
        .await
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
                cluster: None,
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
        cluster: data.get(CLUSTER).map(|id| id.parse()).transpose()?,
        network: ClusterNetwork {
            service_cidr: text("service-cidr")?.parse()?,
            pod_cidr: text("pod-cidr")?.parse()?,
            // A stored ConfigMap may lack these keys until a server has written it again.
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

/// Creates the object unless it already exists.
pub async fn create<K>(api: &Api<K>, object: Value) -> anyhow::Result<()>
where
    K: kube::Resource + Clone + std::fmt::Debug + serde::Serialize + DeserializeOwned,
{
    let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    let object =
        serde_json::from_str::<K>(&object.to_string()).with_context(|| format!("failed to create {name}"))?;
    match with_retries(|| async { api.create(&PostParams::default(), &object).await }).await {
        Err(error) if !is_status(&error, 409) => {
            Err(error).with_context(|| format!("failed to create {name}"))
        }
        _ => Ok(()),
    }
}

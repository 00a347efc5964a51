//! Shares the WireGuard public keys of API servers through a ConfigMap, keyed by server address.
//! The keys can't be stored in Node objects, because an API server's machine needn't be a node.

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::ListParams;
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, Resource};
use kubeclient::{Changes, Informer};
use nodeagent_core::PublicKey;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;
use support::Env;

const NAMESPACE: &str = "kube-system";
/// The name of the ConfigMap, and of the Role and RoleBinding that let nodes read it.
const NAME: &str = "trireme-wireguard";
/// How long to wait for the API servers' keys. Nodes may read the ConfigMap only after the first server has
/// published its key, and nodes don't need these keys to reach each other.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct ServerKeys {
    keys: Informer<ConfigMap>,
    running: Informer<EndpointSlice>,
    changes: (Changes<ConfigMap>, Changes<EndpointSlice>),
}

impl ServerKeys {
    pub async fn watch(client: &Client, env: &Env) -> Self {
        let named = |name: &str| ListParams::default().fields(&format!("metadata.name={name}"));
        let keys = Informer::new(Api::namespaced(client.clone(), NAMESPACE), named(NAME), env);
        let running = Informer::new(
            Api::namespaced(client.clone(), "default"),
            named("kubernetes"),
            env,
        );
        let changes = (keys.subscribe(), running.subscribe());
        let synced = async { tokio::join!(keys.synced(), running.synced()) };
        let _unknown = tokio::time::timeout(SYNC_TIMEOUT, synced).await;
        Self {
            keys,
            running,
            changes,
        }
    }

    /// Waits until the keys or the running servers change. This method is cancel safe.
    pub async fn changed(&mut self) {
        let (keys, running) = &mut self.changes;
        tokio::select! {
            biased;
            () = keys.ready() => while keys.try_recv().is_some() {},
            () = running.ready() => while running.try_recv().is_some() {},
        }
    }

    pub fn published(&self, address: Ipv4Addr) -> Option<PublicKey> {
        let map = self.keys.store().list().pop()?;
        PublicKey::parse(map.data.as_ref()?.get(&address.to_string())?)
    }

    /// Returns the keys of the other running API servers.
    /// Former servers are excluded, because their addresses may have been reused.
    pub fn others(&self, own: Ipv4Addr) -> BTreeMap<Ipv4Addr, PublicKey> {
        let slices = self.running.store().list();
        let endpoints = slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
        let addresses = endpoints.flat_map(|endpoint| &endpoint.addresses);
        let addresses = addresses
            .filter_map(|text| text.parse().ok())
            .filter(|address| *address != own);
        addresses
            .filter_map(|address| Some((address, self.published(address)?)))
            .collect()
    }
}

/// Publishes the key of this API server.
pub(super) async fn publish(client: &Client, address: Ipv4Addr, key: PublicKey) -> kube::Result<()> {
    const RBAC: &str = "rbac.authorization.k8s.io";
    let rule = json!({"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [NAME],
        "verbs": ["get", "list", "watch"]});
    apply::<Role>(client, NAME, json!({"rules": [rule]})).await?;
    let binding = json!({"roleRef": {"apiGroup": RBAC, "kind": "Role", "name": NAME},
        "subjects": [{"apiGroup": RBAC, "kind": "Group", "name": "system:nodes"}]});
    apply::<RoleBinding>(client, NAME, binding).await?;
    // Each server manages its own entry.
    let entry = json!({"data": {address.to_string(): key.to_string()}});
    apply::<ConfigMap>(client, &format!("{NAME}-{address}"), entry).await
}

async fn apply<K>(client: &Client, manager: &str, mut object: Value) -> kube::Result<()>
where
    K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
    K: Clone + std::fmt::Debug + serde::de::DeserializeOwned,
{
    object["apiVersion"] = K::api_version(&()).into();
    object["kind"] = K::kind(&()).into();
    object["metadata"] = json!({"name": NAME, "namespace": NAMESPACE});
    let api: Api<K> = Api::namespaced(client.clone(), NAMESPACE);
    let applied = api
        .patch(NAME, &PatchParams::apply(manager).force(), &Patch::Apply(object))
        .await;
    applied.map(drop)
}

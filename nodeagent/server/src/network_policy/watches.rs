//! The API objects that the rules of policies depend on.

use super::OwnPods;
use crate::context::Context;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicySpec};
use kube::Api;
use kubeclient::{Changes, Informer, Store, is_unreadable};
use nodeagent_core::PolicyInput;
use std::sync::Arc;
use std::time::Duration;

/// Bounds the wait for static pods, so that an unreadable manifest directory doesn't block other pods.
const MANIFEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Watches {
    pub policies: Store<NetworkPolicy>,
    pub own: OwnPods,
    policy_changes: Changes<NetworkPolicy>,
    peers: Option<Peers>,
}

/// The watches that are needed only while at least one policy exists.
struct Peers {
    pods: Informer<Pod>,
    namespaces: Informer<Namespace>,
    pod_changes: Changes<Pod>,
    own_changes: Changes<Pod>,
    namespace_changes: Changes<Namespace>,
}

impl Watches {
    pub fn new(policies: Store<NetworkPolicy>, own: OwnPods) -> Self {
        Self {
            policy_changes: policies.subscribe(),
            policies,
            own,
            peers: None,
        }
    }

    /// Waits for the static pods to be loaded. Before that, running static pods would be treated as unknown pods.
    pub async fn manifests_read(&self) {
        let _unreadable = tokio::time::timeout(MANIFEST_TIMEOUT, self.own.statics.synced()).await;
    }

    /// Returns the watched objects, or `None` until all watches have synced. Marks all changes so far as seen.
    pub fn snapshot(&mut self, context: &Context) -> Option<PolicyInput> {
        while self.policy_changes.try_recv().is_some() {}
        let policies = self.policies.is_synced().then(|| self.policies.list())?;
        if policies.is_empty() {
            self.peers = None;
            return Some(PolicyInput::default());
        }
        let peers = self.peers.get_or_insert_with(|| Peers::watch(context, &self.own));
        while peers.pod_changes.try_recv().is_some() {}
        while peers.own_changes.try_recv().is_some() {}
        while peers.namespace_changes.try_recv().is_some() {}
        let (pods, namespaces) = (peers.pods.store(), peers.namespaces.store());
        (pods.is_synced() && namespaces.is_synced() && self.own.bound.is_synced()).then(|| PolicyInput {
            policies: policies.into_iter().map(closed_if_unreadable).collect(),
            pods: pods.list(),
            namespaces: namespaces.list(),
            ..PolicyInput::default()
        })
    }

    /// Waits until a watched object changes. This method is cancel safe.
    pub async fn changed(&mut self) {
        let Some(peers) = &mut self.peers else {
            return self.policy_changes.ready().await;
        };
        tokio::select! {
            biased;
            () = self.policy_changes.ready() => {}
            () = peers.pod_changes.ready() => {}
            () = peers.own_changes.ready() => {}
            () = peers.namespace_changes.ready() => {}
        }
    }
}

impl Peers {
    fn watch(context: &Context, own: &OwnPods) -> Self {
        let pods = Informer::all(Api::all(context.client.clone()), &context.env);
        let namespaces = Informer::all(Api::all(context.client.clone()), &context.env);
        Self {
            pod_changes: pods.subscribe(),
            own_changes: own.bound.subscribe(),
            namespace_changes: namespaces.subscribe(),
            pods,
            namespaces,
        }
    }
}

/// Replaces a policy that couldn't be fully decoded with one that denies all traffic. A rule with missing peers or
/// ports would allow everything.
fn closed_if_unreadable(policy: Arc<NetworkPolicy>) -> Arc<NetworkPolicy> {
    if !is_unreadable(&policy.metadata) {
        return policy;
    }
    Arc::new(NetworkPolicy {
        metadata: policy.metadata.clone(),
        spec: Some(NetworkPolicySpec {
            pod_selector: policy.spec.as_ref().and_then(|spec| spec.pod_selector.clone()),
            policy_types: Some(vec!["Ingress".to_owned(), "Egress".to_owned()]),
            ..NetworkPolicySpec::default()
        }),
    })
}

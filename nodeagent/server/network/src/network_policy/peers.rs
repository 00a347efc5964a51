//! Watches the pods and Namespaces that the policies of this node's pods refer to.

use super::sandboxes::have_same_pods;
use futures::FutureExt as _;
use futures::future::select_all;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::runtime::watcher;
use kube::{Api, ResourceExt as _};
use kubeclient::{Changes, Delivery, Informer};
use nodeagent_core::{
    MAX_PEER_WATCHES, PeerInterest, PeerWatch, PolicyInput, peer_interest, trim_namespace, trim_peer,
};
use nodeagent_server_runtime::connections::WatchSlot;
use nodeagent_server_runtime::context::Context;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The view has the fields that [`trim_peer`] keeps.
const DELIVERY: Delivery = Delivery {
    view: Some("pod-peers"),
    is_paced: true,
    has_deltas: false,
};

/// Selects the pods that can be peers. A pod that has ended still reports the address that it has given up.
const HAS_ADDRESS: &str = "status.podIP!=,status.phase!=Succeeded,status.phase!=Failed";

#[derive(Default)]
pub(super) struct Peers {
    pods: BTreeMap<PeerWatch, (Watch<Peer>, WatchSlot)>,
    namespaces: Option<Watch<Namespace>>,
    interest: PeerInterest,
    /// The input from which `interest` was computed.
    interest_of: PolicyInput,
}

/// A trimmed pod. Its version decides between the copies that several watches have.
struct Peer {
    version: u64,
    pod: Arc<Pod>,
}

struct Watch<K> {
    informer: Informer<K>,
    changes: Changes<K>,
    /// Whether the first list was complete when the objects were last taken.
    was_synced: bool,
}

impl Peers {
    /// Adapts the watches to the policies and local pods of `input`, and adds the watched objects to it. Returns
    /// whether those are complete.
    pub fn fill(&mut self, context: &Context, input: &mut PolicyInput) -> bool {
        input.namespaces = self.namespaces.as_mut().map(Watch::take).unwrap_or_default();
        let is_known = have_same_pods(&self.interest_of.local, &input.local)
            && are_shared(&self.interest_of.policies, &input.policies)
            && are_shared(&self.interest_of.namespaces, &input.namespaces);
        let interest = if is_known {
            std::mem::take(&mut self.interest)
        } else {
            self.interest_of.clone_from(input);
            peer_interest(input)
        };
        if !interest.reads_namespaces {
            self.namespaces = None;
        } else if self.namespaces.is_none() {
            let (api, all) = (Api::all(context.client.clone()), watcher::Config::default());
            let informer = Informer::converting(api, all, &context.env, trim_namespace);
            self.namespaces = Some(Watch::new(informer));
        }
        for wanted in &interest.pods {
            if !self.pods.contains_key(wanted) {
                self.watch_pods(context, wanted);
            }
        }
        // Look at the watches before their objects are taken, so that the objects are at least as complete.
        let is_listed = |wanted| self.pods.get(wanted).is_some_and(|(watch, _)| watch.is_synced());
        let is_complete =
            interest.pods.iter().all(is_listed) && self.namespaces.iter().all(|watch| watch.was_synced);
        // Watches that aren't wanted stay until the others are complete, because those may be their replacements.
        let mut spare = if is_complete { 0 } else { MAX_PEER_WATCHES };
        self.pods.retain(|selection, (watch, _)| {
            let is_wanted = interest.pods.contains(selection);
            let is_spare = !is_wanted && spare > 0 && watch.is_synced();
            spare -= usize::from(is_spare);
            is_wanted || is_spare
        });
        let mut peers = Vec::from_iter(self.pods.values_mut().flat_map(|(watch, _)| watch.take()));
        peers.sort_by(|one, other| (one.key(), other.version).cmp(&(other.key(), one.version)));
        peers.dedup_by(|older, newest| older.key() == newest.key());
        input.pods = peers.iter().map(|peer| Arc::clone(&peer.pod)).collect();
        self.interest = interest;
        is_complete
    }

    /// Waits until a list is complete, or a field changes that rules depend on. This method is cancel safe.
    pub async fn changed(&mut self) {
        let pods = self.pods.values_mut();
        let pods = pods.map(|(watch, _)| watch.changed(|old, new| old.pod == new.pod).boxed());
        let namespaces = self.namespaces.iter_mut();
        let namespaces = namespaces.map(|watch| watch.changed(|old, new| old == new).boxed());
        select_all(pods.chain(namespaces).chain([std::future::pending().boxed()])).await;
    }

    fn watch_pods(&mut self, context: &Context, wanted: &PeerWatch) {
        let slot = match context.connections.watch_slot() {
            Ok(slot) => slot,
            Err(error) => return tracing::warn!(%error, "failed to watch the peers of NetworkPolicies"),
        };
        let api = match &wanted.namespace {
            Some(namespace) => Api::namespaced(slot.client(), namespace),
            None => Api::all(slot.client()),
        };
        // The addresses of this node's pods come from the runtime.
        let fields = format!("spec.nodeName!={},{HAS_ADDRESS}", context.config.node_name);
        let mut selection = watcher::Config::default().fields(&fields);
        selection.label_selector = Some(wanted.label_selector()).filter(|labels| !labels.is_empty());
        let informer = Informer::with_delivery(api, selection, DELIVERY, &context.env, |pod: Pod| {
            let version = pod.resource_version().and_then(|text| text.parse().ok());
            Peer {
                version: version.unwrap_or_default(),
                pod: Arc::new(trim_peer(&pod)),
            }
        });
        self.pods.insert(wanted.clone(), (Watch::new(informer), slot));
    }
}

fn are_shared<K>(one: &[Arc<K>], other: &[Arc<K>]) -> bool {
    one.iter().map(Arc::as_ptr).eq(other.iter().map(Arc::as_ptr))
}

impl Peer {
    fn key(&self) -> (Option<&str>, Option<&str>) {
        let meta = &self.pod.metadata;
        (meta.namespace.as_deref(), meta.name.as_deref())
    }
}

impl<K: Send + Sync + 'static> Watch<K> {
    fn new(informer: Informer<K>) -> Self {
        Self {
            changes: informer.subscribe(),
            informer,
            was_synced: false,
        }
    }

    fn is_synced(&self) -> bool {
        self.informer.store().is_synced()
    }

    /// Returns the objects, and marks all changes so far as seen.
    fn take(&mut self) -> Vec<Arc<K>> {
        self.was_synced = self.is_synced();
        while self.changes.try_recv().is_some() {}
        self.informer.store().list()
    }

    async fn changed(&mut self, is_same: fn(&K, &K) -> bool) {
        if !self.was_synced {
            return self.informer.synced().await;
        }
        loop {
            let change = self.changes.recv().await;
            if !change
                .old
                .zip(change.new)
                .is_some_and(|(old, new)| is_same(&old, &new))
            {
                return;
            }
        }
    }
}

//! Watches the pods and Namespaces that the policies of this node's pods refer to.

use futures::StreamExt as _;
use futures::future::OptionFuture;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use kubeclient::{Changes, Delivery, Informer};
use nodeagent_core::{
    MAX_PEER_WATCHES, NamedPeers, PeerInterest, PeerWatch, PolicyInput, peer_interest, trim_namespace,
    trim_peer,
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
    unread: &[],
};

/// Selects the pods that can be peers. A pod that has ended still reports the address that it has given up.
const HAS_ADDRESS: &str = "status.podIP!=,status.phase!=Succeeded,status.phase!=Failed";

#[derive(Default)]
pub(super) struct Peers {
    pods: BTreeMap<PeerWatch, PodWatch>,
    namespaces: Option<Watch<Namespace>>,
    /// The input for which the watches were chosen. `None` unless all of them have started.
    adapted_to: Option<Basis>,
}

struct Basis {
    named: Vec<Arc<NamedPeers>>,
    namespaces: Vec<Arc<Namespace>>,
}

struct PodWatch {
    watch: Watch<Peer>,
    is_wanted: bool,
    _slot: WatchSlot,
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
    /// Adapts the watches to the `named` peers, and adds the watched objects to `input`. Returns whether
    /// those are complete.
    pub fn fill(&mut self, context: &Context, named: Vec<Arc<NamedPeers>>, input: &mut PolicyInput) -> bool {
        input.namespaces = self.namespaces.as_mut().map(Watch::take).unwrap_or_default();
        let is_adapted = self.adapted_to.as_ref().is_some_and(|known| {
            are_shared(&known.named, &named) && are_shared(&known.namespaces, &input.namespaces)
        });
        if !is_adapted {
            let namespaces = input.namespaces.clone();
            let have_started = self.adapt(context, peer_interest(&named, &namespaces));
            self.adapted_to = have_started.then_some(Basis { named, namespaces });
        }
        // Look at the watches before their objects are taken, so that the objects are at least as complete.
        let is_complete = self.adapted_to.is_some()
            && self
                .pods
                .values()
                .all(|pods| !pods.is_wanted || pods.watch.is_synced())
            && self.namespaces.iter().all(|watch| watch.was_synced);
        // Watches that aren't wanted stay until the others are complete, because those may be
        // their replacements.
        let mut spare = if is_complete { 0 } else { MAX_PEER_WATCHES };
        self.pods.retain(|_, pods| {
            let is_spare = !pods.is_wanted && spare > 0 && pods.watch.is_synced();
            spare -= usize::from(is_spare);
            pods.is_wanted || is_spare
        });
        let mut peers: Vec<_> = self
            .pods
            .values_mut()
            .flat_map(|pods| pods.watch.take())
            .collect();
        peers.sort_by(|one, other| (one.key(), other.version).cmp(&(other.key(), one.version)));
        peers.dedup_by(|older, newest| older.key() == newest.key());
        input.pods = peers.iter().map(|peer| Arc::clone(&peer.pod)).collect();
        is_complete
    }

    /// Waits until a list is complete, or a field changes that rules depend on. This method is cancel safe.
    pub async fn changed(&mut self) {
        let mut pods = FuturesUnordered::new();
        for PodWatch { watch, .. } in self.pods.values_mut() {
            pods.push(watch.changed(|old, new| old.pod == new.pod));
        }
        let namespaces = self
            .namespaces
            .as_mut()
            .map(|watch| watch.changed(|old, new| old == new));
        tokio::select! {
            biased;
            Some(()) = pods.next() => {}
            Some(()) = OptionFuture::from(namespaces) => {}
            () = std::future::pending::<()>() => {}
        }
    }

    /// Marks the wanted watches, and starts the missing ones. Returns whether all have started.
    fn adapt(&mut self, context: &Context, mut interest: PeerInterest) -> bool {
        if !interest.reads_namespaces {
            self.namespaces = None;
        } else if self.namespaces.is_none() {
            let api = Api::all(context.client.clone());
            let all = ListParams::default();
            let informer = Informer::converting(api, all, &context.env, trim_namespace);
            self.namespaces = Some(Watch::new(informer));
        }
        for (selection, pods) in &mut self.pods {
            pods.is_wanted = interest.pods.remove(selection);
        }
        for missing in &interest.pods {
            self.watch_pods(context, missing);
        }
        interest.pods.iter().all(|wanted| self.pods.contains_key(wanted))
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
        let mut selection = ListParams::default().fields(&fields);
        selection.label_selector = Some(wanted.label_selector()).filter(|labels| !labels.is_empty());
        let informer = Informer::with_delivery(api, selection, DELIVERY, &context.env, |pod: Pod| {
            let version = pod.resource_version().and_then(|text| text.parse().ok());
            Peer {
                version: version.unwrap_or_default(),
                pod: Arc::new(trim_peer(&pod)),
            }
        });
        let pods = PodWatch {
            watch: Watch::new(informer),
            is_wanted: true,
            _slot: slot,
        };
        self.pods.insert(wanted.clone(), pods);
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
        self.was_synced || self.informer.store().is_synced()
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

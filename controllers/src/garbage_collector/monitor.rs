//! Keeps the graph current: one metadata informer for every deletable resource the server has.

use super::counts::{Counts, name_of};
use super::graph::Graph;
use crate::discovery::{Discovered, Resources, discover};
use crate::object::{Key, MetaView, ResourceType};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::{ApiResource, DynamicObject, PartialObjectMeta};
use kube::{Api, Client};
use kubeclient::{Informer, Queue};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, panics};
use tokio_util::task::AbortOnDropHandle;

/// How often discovery is repeated to find new resources. Upstream uses 30 s.
const DISCOVERY: Duration = Duration::from_secs(10);
/// The delay before a failed discovery is retried.
const DISCOVERY_RETRY: Duration = Duration::from_secs(1);

pub struct Monitor {
    client: Client,
    env: Env,
    graph: Arc<Mutex<Graph>>,
    counts: Arc<Counts>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    resources: Resources,
    watched: BTreeMap<ResourceType, ResourceWatch>,
    discovered: bool,
    refresher: Option<AbortOnDropHandle<()>>,
}

struct ResourceWatch {
    informer: Informer<PartialObjectMeta<DynamicObject>>,
    _task: AbortOnDropHandle<()>,
}

impl Monitor {
    pub fn new(client: Client, env: Env) -> Self {
        Self {
            client,
            env,
            graph: Arc::default(),
            counts: Arc::default(),
            state: Mutex::default(),
        }
    }

    pub fn read<T>(&self, look: impl FnOnce(&Graph) -> T) -> T {
        look(&self.graph.lock())
    }

    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Whether discovery has succeeded and the informers of all resources have synced.
    pub fn is_complete(&self) -> bool {
        let state = self.state.lock();
        state.discovered
            && state
                .watched
                .values()
                .all(|watched| watched.informer.store().is_synced())
    }

    pub fn resource_of(&self, group: &str, kind: &str) -> Option<Discovered> {
        self.state.lock().resources.by_kind(group, kind).cloned()
    }

    /// Returns all resources that the garbage collector tracks.
    pub fn collected(&self) -> Vec<Discovered> {
        let state = self.state.lock();
        let all = state.resources.all.iter();
        all.filter(|found| is_collected(found)).cloned().collect()
    }

    /// Starts periodic discovery and watches all resources found. Uids that must be checked are added to `queue`.
    pub fn start(self: &Arc<Self>, queue: Queue<Key>) {
        let weak = Arc::downgrade(self);
        let task = tokio::spawn(async move {
            while let Some(monitor) = weak.upgrade() {
                let pause = panics::contained("discovery", monitor.refresh(&queue)).await;
                drop(monitor);
                tokio::time::sleep(pause.unwrap_or(DISCOVERY)).await;
            }
        });
        self.state.lock().refresher = Some(AbortOnDropHandle::new(task));
    }

    /// Runs discovery and updates the informers. Returns the delay until the next run.
    async fn refresh(&self, queue: &Queue<Key>) -> Duration {
        match discover(&self.client).await {
            Ok(resources) => {
                self.sync_informers(resources, queue);
                DISCOVERY
            }
            Err(error) => {
                tracing::debug!(
                    error = &error as &dyn std::error::Error,
                    "failed to discover the API resources; retrying"
                );
                DISCOVERY_RETRY
            }
        }
    }

    fn sync_informers(&self, resources: Resources, queue: &Queue<Key>) {
        let wanted: Vec<&Discovered> = resources.all.iter().filter(|found| is_collected(found)).collect();
        let mut state = self.state.lock();
        // A group that couldn't be read keeps its informers, because its resources may still exist.
        let failed = |resource: &ResourceType| resources.failed.contains(&resource.api_version());
        let gone: Vec<ResourceType> = state
            .watched
            .keys()
            .filter(|resource| !wanted.iter().any(|found| found.resource == **resource) && !failed(resource))
            .cloned()
            .collect();
        for resource in gone {
            if let Some(watched) = state.watched.remove(&resource) {
                self.forget(&resource, &watched, queue);
            }
        }
        for found in wanted {
            if !state.watched.contains_key(&found.resource) {
                let watched = self.watch(&found.resource, queue.clone());
                state.watched.insert(found.resource.clone(), watched);
            }
        }
        state.resources = resources;
        state.discovered = true;
    }

    fn watch(&self, resource: &ResourceType, queue: Queue<Key>) -> ResourceWatch {
        let api_resource = ApiResource {
            group: resource.group.clone(),
            version: resource.version.clone(),
            api_version: resource.api_version(),
            kind: resource.kind.clone(),
            plural: resource.plural.clone(),
        };
        let api = Api::<PartialObjectMeta<DynamicObject>>::all_with(self.client.clone(), &api_resource);
        let informer = Informer::all(api, &self.env);
        let mut changes = informer.subscribe();
        let (graph, resource) = (Arc::clone(&self.graph), resource.clone());
        let (counts, counted_as) = (Arc::clone(&self.counts), name_of(&resource));
        let task = tokio::spawn(async move {
            loop {
                let change = changes.recv().await;
                let handled = panics::contain("event handler", || {
                    let mut graph = graph.lock();
                    let mut affected = Vec::new();
                    let uid = |object: &PartialObjectMeta<DynamicObject>| object.metadata.uid().to_owned();
                    let new_uid = change.new.as_deref().map(uid);
                    let is_there = new_uid.is_some();
                    if let Some(old) = change.old.as_deref()
                        && new_uid.as_deref() != Some(old.metadata.uid())
                    {
                        affected.extend(graph.remove(old.metadata.uid()));
                    }
                    if let Some(new) = &change.new {
                        affected.extend(graph.apply(&resource, Arc::new(relevant(&new.metadata))));
                    }
                    drop(graph);
                    let namespace = change.key.split_once('/').map_or("", |(namespace, _)| namespace);
                    match (change.old.is_some(), is_there) {
                        (false, true) => counts.add(namespace, &counted_as, 1),
                        (true, false) => counts.add(namespace, &counted_as, -1),
                        _ => {}
                    }
                    affected.into_iter().for_each(|uid| queue.add(Key::cluster(&uid)));
                });
                if let Err(error) = handled {
                    let (kind, key) = (&resource.kind, &change.key);
                    tracing::error!(kind, key, %error, "failed to handle a watch event");
                }
            }
        });
        ResourceWatch {
            informer,
            _task: AbortOnDropHandle::new(task),
        }
    }

    fn forget(&self, resource: &ResourceType, watched: &ResourceWatch, queue: &Queue<Key>) {
        let mut graph = self.graph.lock();
        let counted_as = name_of(resource);
        for object in watched.informer.store().list() {
            self.counts.add(object.metadata.namespace(), &counted_as, -1);
            for uid in graph.remove(object.metadata.uid()) {
                queue.add(Key::cluster(&uid));
            }
        }
    }
}

/// Whether the collector tracks this resource. Events are excluded, because they expire.
/// Source: `garbagecollector.DefaultIgnoredResources` (1.36).
fn is_collected(found: &Discovered) -> bool {
    let deletable = ["delete", "list", "watch"].iter().all(|verb| found.can(verb));
    deletable && found.resource.plural != "events"
}

/// Copies only the metadata that the graph needs, to avoid storing every label and annotation in the cluster.
pub fn relevant(meta: &ObjectMeta) -> ObjectMeta {
    ObjectMeta {
        name: meta.name.clone(),
        namespace: meta.namespace.clone(),
        uid: meta.uid.clone(),
        resource_version: meta.resource_version.clone(),
        deletion_timestamp: meta.deletion_timestamp.clone(),
        finalizers: meta.finalizers.clone(),
        owner_references: meta.owner_references.clone(),
        ..ObjectMeta::default()
    }
}

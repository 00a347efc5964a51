//! Keeps the graph current: follows every deletable resource that the server has.
//!
//! Kinds that the controllers cache anyway are read from those caches.
//! Each other resource gets a metadata informer.

use super::counts::{Counts, group_of, name_of};
use super::graph::Graph;
use super::plan::relevant;
use crate::discovery::{Discovered, Resources, discover};
use controllers_runtime::object::{Key, MetaView, Object, ResourceType};
use controllers_runtime::runner::Informers;
use futures::future::BoxFuture;
use kube::core::{ApiResource, DynamicObject, PartialObjectMeta};
use kube::{Api, Client};
use kubeclient::{Change, Informer, Queue, Store};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use support::{Env, panics};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// How often discovery is repeated to find new resources. Upstream uses 30 s.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(10);
/// The delay before a failed discovery is retried.
const DISCOVERY_RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long foreground deletions wait for the first list of a resource. Upstream waits 30 s, and only at its
/// start. Dependents that are listed later are still deleted, but after their owner.
const FIRST_LIST_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Monitor {
    client: Client,
    env: Env,
    graph: Arc<Mutex<Graph>>,
    counts: Arc<Counts>,
    /// The garbage collector's queue, unless that controller is disabled.
    queue: Arc<OnceLock<Queue<Key>>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` until discovery has succeeded.
    resources: Option<Resources>,
    shared: BTreeMap<ResourceType, SharedCache>,
    /// Each asks for one of the shared caches.
    requests: Vec<fn(&Informers)>,
    watched: BTreeMap<ResourceType, ResourceWatch>,
    refresher: Option<AbortOnDropHandle<()>>,
}

/// Passes the changes of a cache of the controllers to a feed.
type SharedCache = Box<dyn Fn(Arc<Feed>) -> BoxFuture<'static, ()> + Send>;

struct ResourceWatch {
    feed: Arc<Feed>,
    /// When the wait for the first list ends. `None` for a shared cache, without which the collector doesn't run.
    awaited_until: Option<Instant>,
    _task: AbortOnDropHandle<()>,
}

/// Enters the objects of one resource into the graph and the counts.
struct Feed {
    resource: Arc<ResourceType>,
    counted_as: String,
    graph: Arc<Mutex<Graph>>,
    counts: Arc<Counts>,
    queue: Arc<OnceLock<Queue<Key>>>,
    /// Whether the graph has all objects of the first list.
    is_complete: AtomicBool,
}

impl Feed {
    async fn follow<K: kube::Resource + Send + Sync + 'static>(self: Arc<Self>, store: Store<K>) {
        store.synced().await;
        let mut changes = store.subscribe();
        let mut namespaces = BTreeSet::new();
        while let Some(change) = changes.try_recv() {
            namespaces.extend(self.handle(&change).map(str::to_owned));
            tokio::task::coop::consume_budget().await;
        }
        self.is_complete.store(true, Ordering::Release);
        // Quotas ignore the counts while they are incomplete, so announce them again.
        for namespace in namespaces {
            self.counts.add(&namespace, &self.counted_as, 0);
        }
        loop {
            self.handle(&changes.recv().await);
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Returns the object's namespace if the count in it has changed.
    fn handle<'a, K: kube::Resource + Send + Sync + 'static>(
        &self,
        change: &'a Change<K>,
    ) -> Option<&'a str> {
        let namespace = change.key.split_once('/').map_or("", |(namespace, _)| namespace);
        let added = i64::from(change.new.is_some()) - i64::from(change.old.is_some());
        let handled = panics::contain("event handler", || {
            let mut graph = self.graph.lock();
            let mut affected = Vec::new();
            let [old, new] =
                [&change.old, &change.new].map(|object| object.as_deref().map(|object| object.meta().uid()));
            if let Some(old) = old.filter(|_| old != new) {
                affected.extend(graph.remove(old));
            }
            if let Some(new) = &change.new {
                affected.extend(graph.apply(&self.resource, Arc::clone(new).into()));
            }
            let keys: Vec<_> = affected.iter().map(|uid| graph.key(uid)).collect();
            drop(graph);
            if added != 0 {
                self.counts.add(namespace, &self.counted_as, added);
            }
            keys.into_iter().for_each(|key| self.enqueue(key));
        });
        if let Err(error) = handled {
            let kind = &self.resource.kind;
            let key = &change.key;
            tracing::error!(kind, key, %error, "failed to handle a watch event");
        }
        (added != 0).then_some(namespace)
    }

    fn forget(&self) {
        let mut graph = self.graph.lock();
        for meta in graph.for_resource(&self.resource) {
            self.counts.add(meta.namespace(), &self.counted_as, -1);
            for uid in graph.forget(meta.uid()) {
                self.enqueue(graph.key(&uid));
            }
        }
    }

    fn enqueue(&self, key: Key) {
        if let Some(queue) = self.queue.get() {
            queue.add(key);
        }
    }
}

impl Monitor {
    pub fn new(client: Client, env: Env) -> Self {
        Self {
            client,
            env,
            graph: Arc::default(),
            counts: Arc::default(),
            queue: Arc::default(),
            state: Mutex::default(),
        }
    }

    /// Reads this kind from the controllers' cache instead of watching it. Must be called before [`Monitor::start`].
    pub fn share<K: Object>(&self, informers: &Informers) {
        let store = informers.cache::<K>().store().clone();
        let follow: SharedCache = Box::new(move |feed| Box::pin(feed.follow(store.clone())));
        let mut state = self.state.lock();
        state.shared.insert(ResourceType::for_kind::<K>(), follow);
        state.requests.push(|informers| drop(informers.cache::<K>()));
    }

    /// Makes the controller that is being constructed wait for the caches that have been shared.
    /// They lag in a standby, and so do their counts.
    pub fn request_shared(&self, informers: &Informers) {
        for request in &self.state.lock().requests {
            request(informers);
        }
    }

    pub fn read<T>(&self, look: impl FnOnce(&Graph) -> T) -> T {
        look(&self.graph.lock())
    }

    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// The number of objects of a resource (`secrets`, `deployments.apps`), or `None` while it is unknown.
    pub fn count(&self, namespace: &str, resource: &str) -> Option<i64> {
        let state = self.state.lock();
        let resources = state.resources.as_ref()?;
        let mut feeds = state.watched.values().map(|watched| &watched.feed);
        let is_known = match feeds.find(|feed| feed.counted_as == resource) {
            Some(feed) => feed.is_complete.load(Ordering::Acquire),
            None => resources.failed_groups().all(|group| group != group_of(resource)),
        };
        is_known.then(|| self.counts.get(namespace, resource))
    }

    /// Whether the graph has the first list of every resource, except for those that take too long.
    pub fn is_ready(&self) -> bool {
        let state = self.state.lock();
        let now = Instant::now();
        state.resources.is_some()
            && state.watched.values().all(|watched| {
                watched.feed.is_complete.load(Ordering::Acquire)
                    || watched.awaited_until.is_some_and(|until| now >= until)
            })
    }

    /// The resource of a kind. Asks the API server if the periodic discovery has no result yet.
    ///
    /// # Errors
    /// Fails if that request fails.
    pub async fn resource_of(&self, group: &str, kind: &str) -> Result<Option<Discovered>, kube::Error> {
        if let Some(resources) = &self.state.lock().resources {
            return Ok(resources.by_kind(group, kind).cloned());
        }
        let resources = discover(&self.client).await?;
        Ok(resources.by_kind(group, kind).cloned())
    }

    /// Whether the resource is read from a cache of the controllers.
    pub fn is_shared(&self, resource: &ResourceType) -> bool {
        self.state.lock().shared.contains_key(resource)
    }

    /// The names of the resources that are read from caches of the controllers.
    pub fn shared_names(&self) -> Vec<String> {
        self.state.lock().shared.keys().map(name_of).collect()
    }

    /// Adds the uids that must be checked to `queue`. Must be called before [`Monitor::start`].
    pub fn report_to(&self, queue: Queue<Key>) {
        self.queue.get_or_init(|| queue);
    }

    /// Starts periodic discovery and watches all resources found. Only the first call has an effect.
    pub fn start(self: &Arc<Self>) {
        if self.state.lock().refresher.is_some() {
            return;
        }
        let weak = Arc::downgrade(self);
        let task = support::spawn(async move {
            while let Some(monitor) = weak.upgrade() {
                let pause = panics::contained("discovery", monitor.refresh()).await;
                drop(monitor);
                tokio::time::sleep(pause.unwrap_or(DISCOVERY_INTERVAL)).await;
            }
        });
        self.state.lock().refresher = Some(AbortOnDropHandle::new(task));
    }

    /// Runs discovery and updates the informers. Returns the delay until the next run.
    async fn refresh(&self) -> Duration {
        match discover(&self.client).await {
            Ok(resources) => {
                self.sync_informers(resources);
                DISCOVERY_INTERVAL
            }
            Err(error) => {
                tracing::debug!(
                    error = &error as &dyn std::error::Error,
                    "failed to discover the API resources; retrying"
                );
                DISCOVERY_RETRY_DELAY
            }
        }
    }

    fn sync_informers(&self, resources: Resources) {
        let wanted: Vec<&Discovered> = resources.all.iter().filter(|found| is_collected(found)).collect();
        let mut state = self.state.lock();
        // A group that couldn't be read keeps its informers, because its resources may still exist.
        // If another version serves a resource, its objects would be counted twice.
        let failed = |resource: &ResourceType| {
            resources.failed.contains(&resource.api_version())
                && resources.by_kind(&resource.group, &resource.kind).is_none()
        };
        let gone: Vec<ResourceType> = state
            .watched
            .keys()
            .filter(|resource| !wanted.iter().any(|found| found.resource == **resource) && !failed(resource))
            .cloned()
            .collect();
        for resource in gone {
            if let Some(watched) = state.watched.remove(&resource) {
                let feed = Arc::clone(&watched.feed);
                drop(watched);
                feed.forget();
            }
        }
        for found in wanted {
            if !state.watched.contains_key(&found.resource) {
                let watched = self.watch(&found.resource, state.shared.get(&found.resource));
                state.watched.insert(found.resource.clone(), watched);
            }
        }
        state.resources = Some(resources);
    }

    fn watch(&self, resource: &ResourceType, shared: Option<&SharedCache>) -> ResourceWatch {
        let feed = Arc::new(Feed {
            resource: Arc::new(resource.clone()),
            counted_as: name_of(resource),
            graph: Arc::clone(&self.graph),
            counts: Arc::clone(&self.counts),
            queue: Arc::clone(&self.queue),
            is_complete: AtomicBool::new(false),
        });
        let task = match shared {
            Some(follow) => support::spawn(follow(Arc::clone(&feed))),
            None => {
                let informer = self.metadata_informer(resource);
                let feed = Arc::clone(&feed);
                support::spawn(async move { feed.follow(informer.store().clone()).await })
            }
        };
        ResourceWatch {
            feed,
            awaited_until: shared.is_none().then(|| Instant::now() + FIRST_LIST_TIMEOUT),
            _task: AbortOnDropHandle::new(task),
        }
    }

    fn metadata_informer(&self, resource: &ResourceType) -> Informer<PartialObjectMeta<DynamicObject>> {
        let api_resource = ApiResource {
            group: resource.group.clone(),
            version: resource.version.clone(),
            api_version: resource.api_version(),
            kind: resource.kind.clone(),
            plural: resource.plural.clone(),
        };
        let api = Api::<PartialObjectMeta<DynamicObject>>::all_with(self.client.clone(), &api_resource);
        Informer::metadata(api, &self.env, |object| {
            object.types = None;
            object.metadata = relevant(&object.metadata);
        })
    }
}

/// Whether the collector tracks this resource. Events are excluded, because they expire.
/// Source: `garbagecollector.DefaultIgnoredResources` (1.36).
pub fn is_collected(found: &Discovered) -> bool {
    let deletable = ["delete", "list", "watch"].iter().all(|verb| found.can(verb));
    let ResourceType { group, plural, .. } = &found.resource;
    let is_event = plural == "events" && matches!(group.as_str(), "" | "events.k8s.io");
    deletable && !is_event
}

//! Informers: local caches of a resource, kept up to date by list and watch.
//!
//! A cache should hold only what is read, because it grows with the cluster. So an informer can trim or convert
//! each object as it arrives, and indexes find objects without a scan.
//!
//! A takeover lists nothing: a new leader only waits until its watches have reached the store's revision. Until
//! then, a standby applies the events of a large cache in batches, which costs less CPU time.

mod changes;
mod error;
mod index;
mod kind;
mod namespaces;
mod narrow;
mod progress;
mod reader;
mod reflector;
mod slots;
mod source;
mod store;
mod table;
mod texts;

pub use changes::{Change, Changes};
pub use index::Index;
pub use namespaces::Namespaces;
pub use narrow::NarrowInformer;
pub use source::Delivery;
pub use store::{Store, Writer, object_key};
pub use table::ObjectKey;

use crate::degraded::Degraded;
use kind::{Converting, Kind};
use kube::Api;
use kube::api::ListParams;
use kube::core::{DynamicObject, PartialObjectMeta};
use kubekinds::Decode;
use namespaces::Narrowing;
use progress::Progress;
use reflector::Reflector;
use source::Source;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use support::{Backoff, Env, panics};
use table::Table;
use tokio_util::task::AbortOnDropHandle;

/// The backoff after a failed watch. The first retry is quick, because another server is usually available.
/// The maximum delay is short, because a stale cache is worse than a failed connection attempt.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// Keeps a [`Store`] up to date in the background until its last clone is dropped.
///
/// `Informer<PartialObjectMeta<K>>` requests only metadata.
/// Objects are kept without their managed fields, which nobody but the API server reads.
pub struct Informer<K> {
    store: Store<K>,
    task: Arc<Task>,
}

impl<K> Clone for Informer<K> {
    fn clone(&self) -> Self {
        Self {
            store: self.store.clone(),
            task: Arc::clone(&self.task),
        }
    }
}

impl<K> Informer<K>
where
    K: kube::Resource + Clone + Decode + Debug + Send + Sync + 'static,
{
    /// Starts an informer for the objects that `api` and the selectors of `config` select.
    /// Must be called inside a tokio runtime.
    pub fn new(api: Api<K>, config: ListParams, env: &Env) -> Self {
        Self::converting(api, config, env, |object| object)
    }

    /// Starts an informer for all objects of `api`.
    pub fn all(api: Api<K>, env: &Env) -> Self {
        Self::new(api, ListParams::default(), env)
    }

    /// Like [`Informer::all`], but `trim` changes each object before it is stored.
    pub fn all_with(api: Api<K>, env: &Env, trim: impl Fn(&mut K) + Send + Sync + 'static) -> Self {
        Self::converting(api, ListParams::default(), env, move |mut object| {
            trim(&mut object);
            object
        })
    }
}

impl Informer<PartialObjectMeta<DynamicObject>> {
    /// Like [`Informer::all_with`], for the metadata of any resource.
    pub fn metadata(
        api: Api<PartialObjectMeta<DynamicObject>>,
        env: &Env,
        trim: fn(&mut PartialObjectMeta<DynamicObject>),
    ) -> Self {
        let source = Source::new(api, ListParams::default(), Delivery::default());
        let trimmed = move |mut object| {
            trim(&mut object);
            object
        };
        Self::start(source, |json| serde_json::from_str(json), env, trimmed)
    }
}

impl<K: Send + Sync + 'static> Informer<K> {
    /// Starts an informer that stores what `convert` makes of each selected object, under that object's key.
    /// If `convert` panics, the informer lists again.
    pub fn converting<R>(
        api: Api<R>,
        config: ListParams,
        env: &Env,
        convert: impl Fn(R) -> K + Send + Sync + 'static,
    ) -> Self
    where
        R: kube::Resource + Decode + Send + 'static,
    {
        Self::with_delivery(api, config, Delivery::default(), env, convert)
    }

    /// Like [`Informer::converting`], with a cheaper delivery.
    pub fn with_delivery<R>(
        api: Api<R>,
        config: ListParams,
        delivery: Delivery,
        env: &Env,
        convert: impl Fn(R) -> K + Send + Sync + 'static,
    ) -> Self
    where
        R: kube::Resource + Decode + Send + 'static,
    {
        Self::start(Source::new(api, config, delivery), R::from_json, env, convert)
    }

    fn start<R: kube::Resource + 'static>(
        source: Source,
        from_json: fn(&str) -> serde_json::Result<R>,
        env: &Env,
        convert: impl Fn(R) -> K + Send + Sync + 'static,
    ) -> Self {
        let kind = Converting {
            decoder: source.decoder(),
            from_json,
            convert: Box::new(convert),
        };
        let table = Table::new();
        Self {
            task: Task::start(source, Box::new(kind), Arc::clone(&table), None, env),
            store: Store::new(table),
        }
    }

    pub fn store(&self) -> &Store<K> {
        &self.store
    }

    /// Waits for the first complete list.
    pub async fn synced(&self) {
        self.store.synced().await;
    }

    /// Waits until the cache contains every write made before this call. A new leader waits for
    /// this before it acts on the cache that it filled while on standby. With our API servers, it
    /// costs as much as the changes that are missing. With others, it may take a list.
    /// Subscribers aren't notified of unchanged objects.
    pub async fn refreshed(&self) {
        self.task.refreshed().await;
    }

    /// Lets a large cache lag by up to a second, until the next call of [`Informer::refreshed`]. Its changes
    /// are then applied in batches, which find the decoder and the handlers in the processor's caches.
    pub fn stand_by(&self) {
        self.task.progress.is_standby.store(true, Ordering::SeqCst);
    }

    /// Returns the reason why the cache is currently unreliable, or `None` if it is healthy.
    pub fn degraded(&self) -> Option<Degraded> {
        if !self.store.is_synced() {
            return Some(Degraded::NotListed(self.task.progress.resource.clone()));
        }
        self.task.progress.degraded()
    }

    /// Returns all current objects and then every change; see [`Changes`].
    pub fn subscribe(&self) -> Changes<K> {
        self.store.subscribe()
    }
}

/// A running reflector.
struct Task {
    progress: Arc<Progress>,
    _handle: AbortOnDropHandle<()>,
}

impl Task {
    fn start(
        source: Source,
        kind: Box<dyn Kind>,
        table: Arc<Table>,
        narrowing: Option<Arc<Narrowing>>,
        env: &Env,
    ) -> Arc<Self> {
        let progress = Arc::new(Progress::new(source.resource()));
        let reflector = Reflector {
            source,
            kind,
            table,
            narrowing,
            progress: Arc::clone(&progress),
        };
        let random = env.random.fork();
        // After a panic, the task restarts and lists again, which replaces the contents of the cache.
        let handle = support::spawn(async move {
            panics::supervise("informer", || {
                reflector.run(Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF, random.clone()))
            })
            .await;
        });
        Arc::new(Self {
            progress,
            _handle: AbortOnDropHandle::new(handle),
        })
    }

    async fn refreshed(&self) {
        self.progress.is_standby.store(false, Ordering::SeqCst);
        let mut mine = 0;
        self.progress.wanted.send_modify(|wanted| {
            *wanted += 1;
            mine = *wanted;
        });
        let mut done = self.progress.done.subscribe();
        // The sender lives in `self`, so waiting can't fail.
        let _ = done.wait_for(|done| *done >= mine).await;
    }
}

#[cfg(test)]
mod tests;

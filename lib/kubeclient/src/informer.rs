//! Informers: local caches of a resource, kept up to date by list and watch.

mod changes;
mod index;
mod progress;
mod store;

pub use changes::{Change, Changes};
pub use index::Index;
pub use store::{ObjectKey, Store, Writer, object_key};

use crate::degraded::Degraded;
use futures::{Stream, StreamExt as _};
use kube::Api;
use kube::runtime::watcher::{self, Event};
use progress::Progress;
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;
use store::Origin;
use support::{Backoff, Env, panics};
use tokio_util::task::AbortOnDropHandle;

/// The backoff after a failed watch. The first retry is quick, because another server is usually available. The maximum
/// delay is short, because a stale cache is worse than a failed connection attempt.
const RETRY_INITIAL: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// Keeps a [`Store`] up to date in the background until its last clone is dropped.
///
/// `Informer<PartialObjectMeta<K>>` requests only metadata. Objects are kept without their managed fields, which nobody
/// but the API server reads.
pub struct Informer<K> {
    store: Store<K>,
    progress: Arc<Progress>,
    _task: Arc<AbortOnDropHandle<()>>,
}

impl<K> Clone for Informer<K> {
    fn clone(&self) -> Self {
        Self {
            store: self.store.clone(),
            progress: Arc::clone(&self.progress),
            _task: Arc::clone(&self._task),
        }
    }
}

impl<K> Informer<K>
where
    K: kube::Resource + Clone + DeserializeOwned + Debug + Send + Sync + 'static,
{
    /// Starts an informer for the objects that `api` and `config` select. Must be called inside a tokio runtime.
    pub fn new(api: Api<K>, config: watcher::Config, env: &Env) -> Self {
        Self::converting(api, config, env, |object| object)
    }

    /// Starts an informer for all objects of `api`.
    pub fn all(api: Api<K>, env: &Env) -> Self {
        Self::new(api, watcher::Config::default(), env)
    }

    /// Like [`Informer::all`], but `trim` changes each object before it is stored.
    pub fn all_with(api: Api<K>, env: &Env, trim: impl Fn(&mut K) + Send + Sync + 'static) -> Self {
        Self::converting(api, watcher::Config::default(), env, move |mut object| {
            trim(&mut object);
            object
        })
    }
}

impl<K: Send + Sync + 'static> Informer<K> {
    /// Starts an informer that stores what `convert` makes of each selected object, under that object's key.
    pub fn converting<R>(
        api: Api<R>,
        config: watcher::Config,
        env: &Env,
        convert: impl Fn(R) -> K + Send + Sync + 'static,
    ) -> Self
    where
        R: kube::Resource + Clone + DeserializeOwned + Debug + Send + Sync + 'static,
    {
        let resource = api
            .resource_url()
            .rsplit('/')
            .next()
            .unwrap_or_default()
            .to_owned();
        let start = move || watcher::watcher(api.clone(), config.clone());
        Self::over(&resource, start, convert, env)
    }

    fn over<R, S>(
        resource: &str,
        start: impl Fn() -> S + Send + Sync + 'static,
        convert: impl Fn(R) -> K + Send + Sync + 'static,
        env: &Env,
    ) -> Self
    where
        R: kube::Resource + Send + 'static,
        S: Stream<Item = Result<Event<R>, watcher::Error>> + Send + 'static,
    {
        let writer = Writer::default();
        let store = writer.store().clone();
        let progress = Arc::new(Progress::new(resource));
        let (reported, random) = (Arc::clone(&progress), env.random.fork());
        // After a panic, the task restarts and lists again, which replaces the contents of the cache.
        let task = tokio::spawn(async move {
            panics::supervise("informer", || {
                let backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, random.clone());
                list_and_watch(&start, &convert, &writer, Arc::clone(&reported), backoff)
            })
            .await;
        });
        Self {
            store,
            progress,
            _task: Arc::new(AbortOnDropHandle::new(task)),
        }
    }

    pub fn store(&self) -> &Store<K> {
        &self.store
    }

    /// Waits for the first complete list.
    pub async fn synced(&self) {
        self.store.synced().await;
    }

    /// Lists again and waits for the result. The cache then contains every write made before this call. A new leader
    /// waits for this before it acts on the cache that it filled while on standby. Subscribers aren't notified of
    /// unchanged objects.
    pub async fn refreshed(&self) {
        let mut mine = 0;
        self.progress.wanted.send_modify(|wanted| {
            *wanted += 1;
            mine = *wanted;
        });
        let mut done = self.progress.done.subscribe();
        // The sender lives in `self`, so waiting can't fail.
        let _ = done.wait_for(|done| *done >= mine).await;
    }

    /// Returns the reason why the cache is currently unreliable, or `None` if it is healthy.
    pub fn degraded(&self) -> Option<Degraded> {
        if !self.store.is_synced() {
            return Some(Degraded::NotListed(self.progress.resource.clone()));
        }
        self.progress.degraded()
    }

    /// Returns all current objects and then every change; see [`Changes`].
    pub fn subscribe(&self) -> Changes<K> {
        self.store.subscribe()
    }
}

/// Lists and watches until the future is dropped. Lists again whenever a refresh is requested.
async fn list_and_watch<R, K, S>(
    start: impl Fn() -> S,
    convert: impl Fn(R) -> K,
    writer: &Writer<K>,
    progress: Arc<Progress>,
    mut backoff: Backoff,
) where
    R: kube::Resource,
    S: Stream<Item = Result<Event<R>, watcher::Error>>,
{
    let mut wanted = progress.wanted.subscribe();
    loop {
        // Read the number of requested refreshes before listing, so that this list only satisfies requests made before
        // it began.
        let number = *wanted.borrow_and_update();
        let mut stream = std::pin::pin!(start());
        let mut complete = false;
        loop {
            let event = tokio::select! {
                biased;
                // A list in progress is completed first. Otherwise frequent refresh requests could keep the cache from
                // ever syncing.
                Ok(()) = wanted.changed(), if complete => break,
                event = stream.next() => event,
            };
            match event {
                // `Init` only announces a list request. It must not reset the backoff, because the request may still
                // fail.
                Some(Ok(Event::Init)) => writer.begin_list(),
                Some(Ok(event)) => {
                    backoff.reset();
                    progress.succeeded();
                    match event {
                        Event::Init => {}
                        Event::InitApply(object) => writer.put(object, Origin::List, &convert),
                        Event::InitDone => {
                            writer.end_list();
                            complete = true;
                            progress.done.send_replace(number);
                        }
                        Event::Apply(object) => writer.put(object, Origin::Watch, &convert),
                        Event::Delete(object) => writer.remove(&object_key(&object)),
                    }
                }
                Some(Err(error)) => {
                    progress.failed(&error);
                    // The watcher resumes where it stopped when it is polled again.
                    tokio::time::sleep(backoff.delay()).await;
                }
                None => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Degraded, Event, Informer, Progress, RETRY_INITIAL, RETRY_MAX, Writer, list_and_watch};
    use futures::stream::{self, StreamExt as _};
    use k8s_openapi::api::core::v1::ConfigMap;
    use kube::runtime::watcher::Error;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;
    use support::{Backoff, Env, Random};

    /// A watch that shows the objects in its list and nothing that happens later.
    fn blind(number: u64) -> Vec<Event<ConfigMap>> {
        let mut map = ConfigMap::default();
        map.metadata.name = Some(format!("map-{number}"));
        vec![Event::Init, Event::InitApply(map), Event::InitDone]
    }

    #[tokio::test]
    async fn a_refreshed_copy_shows_a_list_that_was_asked_for_afterwards() {
        let env = Env {
            random: Random::seeded(1),
            ..Env::production()
        };
        let lists = AtomicU64::new(0);
        let start = move || {
            let events = blind(lists.fetch_add(1, Ordering::Relaxed));
            stream::iter(events.into_iter().map(Ok)).chain(stream::pending())
        };
        let informer = Informer::over("configmaps", start, |map| map, &env);
        informer.synced().await;
        assert!(informer.store().get("map-0").is_some());
        informer.refreshed().await;
        assert!(informer.store().get("map-0").is_none());
        assert!(informer.store().get("map-1").is_some());
    }

    /// Without a backoff, informers that lack permissions would flood the server with rejected lists.
    #[tokio::test(start_paused = true)]
    async fn lists_that_are_rejected_are_asked_for_less_and_less_often() {
        let asked = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&asked);
        let rejected = move || {
            let counted = Arc::clone(&counted);
            stream::repeat_with(move || {
                if counted.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
                    Ok(Event::<ConfigMap>::Init)
                } else {
                    Err(Error::NoResourceVersion)
                }
            })
            .boxed()
        };
        let backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, Random::seeded(1));
        let writer = Writer::default();
        let watching = list_and_watch(
            rejected,
            |map| map,
            &writer,
            Arc::new(Progress::default()),
            backoff,
        );
        let minute = tokio::time::timeout(Duration::from_secs(60), watching).await;
        assert!(minute.is_err());
        let lists = asked.load(Ordering::Relaxed) / 2;
        assert!((25..60).contains(&lists), "{lists} lists in a minute");
    }

    #[tokio::test(start_paused = true)]
    async fn an_informer_lists_again_after_a_panic() {
        let lists = AtomicU64::new(0);
        let start = move || {
            assert_ne!(lists.fetch_add(1, Ordering::Relaxed), 0, "the first list panics");
            stream::iter(blind(1).into_iter().map(Ok)).chain(stream::pending())
        };
        let informer = Informer::over("configmaps", start, |map| map, &Env::production());
        assert_eq!(
            informer.degraded(),
            Some(Degraded::NotListed("configmaps".to_owned()))
        );
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!((informer.degraded(), informer.store().len()), (None, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_watch_is_degraded_only_while_it_keeps_failing() {
        let start = || {
            let failures = stream::repeat_with(|| Err(Error::NoResourceVersion)).take(50);
            stream::iter(blind(0).into_iter().map(Ok))
                .chain(failures)
                .chain(stream::pending())
        };
        let informer = Informer::over("configmaps", start, |map| map, &Env::production());
        let failing = Degraded::NotWatching("configmaps".to_owned());
        for (seconds, expected) in [(5, None), (20, Some(failing)), (300, None)] {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            assert_eq!(informer.degraded(), expected);
        }
    }
}

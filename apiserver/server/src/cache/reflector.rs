//! The task that writes to a watch cache: it lists the resource once, then watches the store.

use super::objects::Objects;
use super::source::Source;
use super::watch_cache::Update;
use super::{Decoding, Entry, WatchCache};
use crate::store::layout::prefix_end;
use crate::store::{Defect, Pager, StoreClient, StoreError, StoreEvent, StoreWatch, Stored, WatchMessage};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use support::{Backoff, Env, panics};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The most keys in a page of the initial list. It shrinks after a timeout, so that a slow link
/// still makes progress.
const PAGE: i64 = 2000;
const MIN_PAGE: i64 = 20;
/// How many objects are decoded before other tasks get a turn.
const DECODED_AT_ONCE: usize = 100;
/// How often an idle cache requests a progress notification.
/// This advances the revision in bookmarks, so that a watching client's resourceVersion isn't compacted away.
const IDLE_PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
const PROGRESS_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// If a store member doesn't respond to a progress request within this time, the watch moves to
/// another member.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(4);

/// Keeps `cache` up to date until cancelled. Calls `staleness` when the cache becomes stale and when it
/// recovers. The first attempt lists at the revision `since`, where 0 is the current one.
pub(super) async fn reflect(
    cache: Arc<WatchCache>,
    store: Arc<StoreClient>,
    decoding: Decoding,
    since: i64,
    env: Env,
    cancel: CancellationToken,
    staleness: impl Fn(bool),
) {
    let source = Source::new();
    let since = AtomicI64::new(since);
    let work = || async {
        let mut backoff = Backoff::new(
            Duration::from_millis(50),
            Duration::from_secs(2),
            env.random.clone(),
        );
        let mut rewinds = store.rewinds();
        loop {
            let revision = since.swap(0, Ordering::Relaxed);
            let listed_after = *rewinds.borrow_and_update();
            let error = match fill(&cache, &store, &decoding, &source, revision).await {
                Ok(()) => {
                    backoff.reset();
                    cache.rewinds.send_replace(listed_after);
                    tokio::select! {
                        biased;
                        _ = rewinds.changed() => continue,
                        error = watch_store(&cache, &store, &decoding, &env, &source) => error,
                    }
                }
                Err(error) => error,
            };
            source.failed();
            tracing::warn!(prefix = %cache.prefix, %error, "failed to list or watch the store; refilling the watch cache");
            tokio::time::sleep(backoff.delay()).await;
        }
    };
    tokio::select! {
        biased;
        () = cancel.cancelled() => {}
        () = source.track_staleness(&cache, store.connectivity(), staleness), if !env.injected_bug.is(support::Bug::SilentWatches) => {}
        () = panics::supervise("watch cache", work) => {}
    }
    cache.close();
}

async fn fill(
    cache: &WatchCache,
    store: &StoreClient,
    decoding: &Decoding,
    source: &Source,
    revision: i64,
) -> Result<(), StoreError> {
    let end = prefix_end(&cache.prefix);
    let mut start = cache.prefix.as_bytes().to_vec();
    let mut pinned = revision;
    let mut limit = PAGE;
    let mut pager = Pager::default();
    let mut objects = Objects::default();
    let mut unreadable = BTreeMap::new();
    let mut items: Vec<Stored> = Vec::new();
    let mut more = true;
    while more || !items.is_empty() {
        let fetching = async {
            if more {
                Some(pager.read(store, &start, &end, limit, pinned).await)
            } else {
                None
            }
        };
        let decoding = async {
            for (index, stored) in std::mem::take(&mut items).into_iter().enumerate() {
                if index % DECODED_AT_ONCE == 0 {
                    tokio::task::yield_now().await;
                }
                let Some(key) = below(&cache.prefix, &stored.key) else {
                    continue;
                };
                match decode(&key, &stored, decoding, None) {
                    Update::Delete => {}
                    Update::Put(entry) => {
                        objects.insert(entry);
                    }
                    Update::Unreadable(defect) => {
                        unreadable.insert(key, defect);
                    }
                }
            }
        };
        // The store reads the next page while the previous one is decoded.
        let page = match tokio::join!(biased; fetching, decoding).0 {
            None => break,
            Some(Err(StoreError::Unavailable(_))) if limit > MIN_PAGE && !store.connectivity().is_lost() => {
                limit = (limit / 10).max(MIN_PAGE);
                continue;
            }
            Some(page) => page?,
        };
        source.page_listed();
        if pinned == 0 {
            pinned = page.revision;
        }
        items = page.items;
        more = !items.is_empty() && page.count > i64::try_from(items.len()).unwrap_or(i64::MAX);
        if let Some(last) = items.last() {
            start = [&last.key[..], b"\0"].concat();
        }
    }
    cache.fill(objects, unreadable, pinned);
    Ok(())
}

/// Watches the store and resumes after errors. Returns when the store no longer has the changes after the
/// cache's revision, for example after a compaction.
async fn watch_store(
    cache: &WatchCache,
    store: &StoreClient,
    decoding: &Decoding,
    env: &Env,
    source: &Source,
) -> StoreError {
    let end = prefix_end(&cache.prefix);
    let mut backoff = Backoff::new(
        Duration::from_millis(50),
        Duration::from_secs(2),
        env.random.clone(),
    );
    let cluster = store.cluster();
    // Whether the store accepted the last watch but didn't respond to its progress request.
    let mut was_silent = false;
    loop {
        if store.cluster() != cluster {
            // The store was restored from a backup and has a different history, so the cache must list again.
            return StoreError::Compacted;
        }
        let resumed_at = cache.revision();
        let began = Instant::now();
        let skipped = i64::from(env.injected_bug.is(support::Bug::CacheSkipsAtResumption));
        let next = resumed_at + 1 + skipped;
        let failure = match StoreWatch::open(store, cache.prefix.as_bytes(), &end, next).await {
            Ok(watch) => {
                // `supports_progress` caches its first successful check.
                // Until then, each new watch asks the store again.
                let exact_progress = store.supports_progress().await;
                let progress = exact_progress.then_some(&mut was_silent);
                run(cache, store, watch, decoding, source, progress).await
            }
            Err(error) => error,
        };
        if matches!(failure, StoreError::Compacted) {
            return failure;
        }
        source.failed();
        if cache.revision() > resumed_at || began.elapsed() >= PROGRESS_TIMEOUT {
            backoff.reset();
        }
        tracing::debug!(prefix = %cache.prefix, error = %failure, "the watch of the store failed; resuming it");
        let mut losses = store.connectivity().losses();
        // The backoff ends early when the store becomes reachable again.
        let _ = tokio::time::timeout(backoff.delay(), losses.changed()).await;
    }
}

/// Applies the messages of one watch until it fails. `was_silent` is `None` if the store doesn't support
/// progress requests. Otherwise it says whether the previous watch left a progress request unanswered. If so,
/// only a message after `Created` shows that this watch works.
async fn run(
    cache: &WatchCache,
    store: &StoreClient,
    mut watch: StoreWatch,
    decoding: &Decoding,
    source: &Source,
    was_silent: Option<&mut bool>,
) -> StoreError {
    let exact_progress = was_silent.is_some();
    let mut never = false;
    let was_silent = was_silent.unwrap_or(&mut never);
    // When the oldest unanswered progress request was sent.
    let mut requested_at: Option<Instant> = None;
    loop {
        let silent_at = requested_at.map(|at| at + store.connectivity().scaled_timeout(PROGRESS_TIMEOUT));
        let message = tokio::select! {
            biased;
            message = watch.next(store) => message,
            () = cache.progress_wanted.notified(), if exact_progress => {
                watch.request_progress();
                requested_at.get_or_insert_with(Instant::now);
                continue;
            }
            // etcd drops progress requests while a watch is catching up or is ahead of the member, so the
            // request is repeated until it is answered.
            () = tokio::time::sleep(
                if requested_at.is_some() { PROGRESS_RETRY_INTERVAL } else { IDLE_PROGRESS_INTERVAL }
            ), if exact_progress => {
                watch.request_progress();
                requested_at.get_or_insert_with(Instant::now);
                continue;
            }
            () = tokio::time::sleep_until(silent_at.unwrap_or_else(Instant::now)), if requested_at.is_some() => {
                *was_silent = true;
                watch.abandon(store).await;
                return StoreError::Unavailable("the store didn't respond to a watch progress request".to_owned());
            }
        };
        match message {
            Err(error) => return error,
            Ok(WatchMessage::Created) if *was_silent => {
                cache.progress_wanted.notify_one();
                continue;
            }
            Ok(WatchMessage::Created) => {}
            Ok(WatchMessage::Progress { revision }) => cache.progress(revision),
            Ok(WatchMessage::Events { events, revision }) => {
                let changes = events
                    .into_iter()
                    .filter_map(|event| change(cache, event, decoding))
                    .collect();
                cache.apply(changes, revision);
            }
        }
        (requested_at, *was_silent) = (None, false);
        source.progressed();
    }
}

fn change(cache: &WatchCache, event: StoreEvent, decoding: &Decoding) -> Option<(String, i64, Update)> {
    match event {
        StoreEvent::Put { stored } => {
            let key = below(&cache.prefix, &stored.key)?;
            let update = decode(&key, &stored, decoding, cache.get(&key).as_deref());
            Some((key, stored.mod_revision, update))
        }
        StoreEvent::Delete { key, revision } => Some((below(&cache.prefix, &key)?, revision, Update::Delete)),
    }
}

fn decode(key: &str, stored: &Stored, decoding: &Decoding, previous: Option<&Entry>) -> Update {
    let decode = || {
        if decoding.leaves_out(&stored.value) {
            // The cache may hold an earlier version.
            return Ok(Update::Delete);
        }
        Entry::decode(
            key.to_owned(),
            &stored.value,
            stored.mod_revision,
            decoding,
            previous,
        )
        .map(|entry| Update::Put(Arc::new(entry)))
    };
    panics::contain("watch cache", decode)
        .unwrap_or(Err(Defect::Malformed))
        .inspect_err(|defect| tracing::error!("{}", defect.at(&stored.key)))
        .unwrap_or_else(Update::Unreadable)
}

fn below(prefix: &str, key: &[u8]) -> Option<String> {
    let key = std::str::from_utf8(key).ok()?;
    key.strip_prefix(prefix).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::{Decoding, Stored, Update, decode};
    use apiserver_core::field_selector::FieldRule;

    #[test]
    fn an_unwanted_object_counts_as_deleted_but_an_unreadable_one_does_not() {
        let mut decoding = Decoding::new(FieldRule::built_in("", "events", true), None);
        decoding.only = Some(diagnosis_core::is_notable);
        let update = |rest: &str| {
            let json = format!(r#"{{"kind":"Event","apiVersion":"v1","metadata":{{"name":"a"}},{rest}}}"#);
            let stored = Stored {
                key: "a".into(),
                value: json.into(),
                mod_revision: 1,
                lease: 0,
                is_stale: false,
            };
            decode("a", &stored, &decoding, None)
        };
        assert!(matches!(update(r#""type":"Warning""#), Update::Put(_)));
        assert!(matches!(update(r#""reason":"Killing""#), Update::Put(_)));
        assert!(matches!(update(r#""type":"Normal""#), Update::Delete));
        let routine = r#""reason":"Killing","message":"Stopping container a""#;
        assert!(matches!(update(routine), Update::Delete));
        assert!(matches!(update("broken"), Update::Unreadable(_)));
    }
}

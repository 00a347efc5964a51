//! Keeps the indexes of the RBAC and Node authorizers up to date from the watch caches.

use crate::authz::INDEXED;
use crate::background::Background;
use crate::cache::{Change, Entry, Filter, Start};
use crate::state::State;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// How many objects are indexed before other tasks get a turn.
const INDEXED_AT_ONCE: usize = 100;

/// Spawns one background loop for each indexed resource.
pub(crate) fn start_indexers(state: &Arc<State>, background: &Background<'_>) {
    for (group, resource) in INDEXED {
        let shared = Arc::new((Arc::clone(state), Mutex::default()));
        background.run("authorizer", &shared, move |shared| async move {
            let (state, progress) = &*shared;
            sync_index(state, group, resource, progress).await
        });
    }
}

/// Waits until the index has all pods that are bound to `node` now. Returns `None` if they are unknown.
pub(super) async fn catch_up(state: &State, node: &str) -> Option<()> {
    let pods = state.filled("", "pods").await.ok()?;
    state.caches.fresh(&pods).await.ok()?;
    let bound = Filter {
        node: Some(node.to_owned()),
        ..Filter::default()
    };
    let newest = pods.list(&bound).0.iter().map(|pod| pod.revision).max()?;
    let mut indexed = state.authorizer.pods_revision.subscribe();
    indexed
        .wait_for(|indexed| *indexed >= newest)
        .await
        .ok()
        .map(drop)
}

/// The state of one indexing task. It outlives a panic of the task, so that objects that are deleted before
/// the task restarts are still removed from the index.
#[derive(Default)]
struct Progress {
    /// The indexed version of each object, by key. It is shared with the cache.
    known: BTreeMap<String, Arc<Entry>>,
    counted: bool,
}

async fn sync_index(state: &State, group: &str, resource: &str, progress: &Mutex<Progress>) {
    let mut progress = progress.lock().await;
    let Progress { known, counted } = &mut *progress;
    let reach =
        |revision| (resource == "pods").then(|| state.authorizer.pods_revision.send_replace(revision));
    loop {
        let subscribed = match state.filled(group, resource).await {
            Ok(cache) => cache.subscribe(Start::Snapshot, Filter::default()).ok(),
            Err(_) => None,
        };
        let Some(mut subscription) = subscribed else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let initial = std::mem::take(&mut subscription.initial).into_iter();
        let present: Vec<_> = initial.filter_map(|(_, event)| event.current.clone()).collect();
        // `present` is in key order.
        known.retain(|key, entry| {
            let exists = present.binary_search_by(|present| present.key.cmp(key)).is_ok();
            if !exists {
                state.authorizer.remove(resource, &entry.namespace, &entry.name);
            }
            exists
        });
        // Unchanged objects are skipped, so a task whose queue has overflowed catches up.
        for (index, entry) in present.into_iter().enumerate() {
            if !known
                .get(&entry.key)
                .is_some_and(|known| Arc::ptr_eq(known, &entry))
            {
                state.authorizer.upsert(resource, &entry);
                known.insert(entry.key.clone(), entry);
            }
            if (index + 1) % INDEXED_AT_ONCE == 0 {
                tokio::task::yield_now().await;
            }
        }
        if !std::mem::replace(counted, true) {
            state.authorizer.count_filled();
        }
        reach(subscription.revision);
        // The queue closes when it overflows or the cache loses its history.
        // The outer loop then subscribes again.
        while let Some((change, event)) = subscription.queue.recv().await {
            match (change, &event.current, &event.previous) {
                (Change::Deleted, _, Some(entry)) => {
                    state.authorizer.remove(resource, &entry.namespace, &entry.name);
                    known.remove(&entry.key);
                }
                (_, Some(entry), _) => {
                    let indexed = known.insert(entry.key.clone(), Arc::clone(entry));
                    if !indexed.is_some_and(|indexed| entry.grants_the_same_as(&indexed)) {
                        state.authorizer.upsert(resource, entry);
                    }
                }
                _ => {}
            }
            reach(event.revision);
        }
    }
}

//! Keeps the indexes of the RBAC and Node authorizers up to date from the watch caches.

use crate::authz::INDEXED;
use crate::background::Background;
use crate::cache::{Change, Filter, Start};
use crate::state::State;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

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

/// The state of one indexing task. It outlives a panic of the task, so that objects that are deleted before the task
/// restarts are still removed from the index.
#[derive(Default)]
struct Progress {
    known: BTreeSet<(String, String)>,
    counted: bool,
}

async fn sync_index(state: &State, group: &str, resource: &str, progress: &Mutex<Progress>) {
    let mut progress = progress.lock().await;
    let Progress { known, counted } = &mut *progress;
    loop {
        let subscribed = match state.filled(group, resource).await {
            Ok(cache) => cache.subscribe(Start::Snapshot, Filter::default()).ok(),
            Err(_) => None,
        };
        let Some(mut subscription) = subscribed else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let mut present = BTreeSet::new();
        for (_, event) in &subscription.initial {
            if let Some(entry) = &event.current {
                state.authorizer.upsert(resource, entry);
                present.insert((entry.namespace.clone(), entry.name.clone()));
            }
        }
        for (namespace, name) in known.difference(&present) {
            state.authorizer.remove(resource, namespace, name);
        }
        *known = present;
        if !std::mem::replace(counted, true) {
            state.authorizer.count_filled();
        }
        // The queue closes when the cache loses its history. The outer loop then subscribes again.
        while let Some((change, event)) = subscription.queue.recv().await {
            match (change, &event.current, &event.previous) {
                (Change::Deleted, _, Some(entry)) => {
                    state.authorizer.remove(resource, &entry.namespace, &entry.name);
                    known.remove(&(entry.namespace.clone(), entry.name.clone()));
                }
                (_, Some(entry), _) => {
                    state.authorizer.upsert(resource, entry);
                    known.insert((entry.namespace.clone(), entry.name.clone()));
                }
                _ => {}
            }
        }
    }
}

//! A watcher that behaves like an informer: it lists, watches, and lists again only if the history is gone.
//! Its events are compared with the store's history.

use crate::Actor;
use futures::{StreamExt as _, TryStreamExt as _};
use kube::api::{Api, ListParams, WatchEvent, WatchParams};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A watch without events for this long is restarted.
const WATCH_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// What one watch received.
#[derive(Debug, Clone)]
pub struct Session {
    pub api: String,
    /// The resource's key prefix in the store.
    pub prefix: String,
    /// The version after which the watch started.
    pub from: i64,
    /// Version, name, and whether the object was deleted, in order.
    pub events: Vec<(i64, String, bool)>,
    /// The resourceVersion of the watch's last bookmark.
    pub bookmark: i64,
}

/// All watches of a run.
#[derive(Debug, Clone, Default)]
pub struct Sessions(Arc<Mutex<Vec<Session>>>);

impl Sessions {
    fn begin(&self, session: Session) -> usize {
        let mut sessions = self.0.lock();
        sessions.push(session);
        sessions.len() - 1
    }

    fn change(&self, number: usize, change: impl FnOnce(&mut Session)) {
        change(&mut self.0.lock()[number]);
    }

    pub fn take(&self) -> Vec<Session> {
        std::mem::take(&mut self.0.lock())
    }
}

fn version(text: Option<&String>) -> i64 {
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Watches through the API server `api` until the run ends.
/// `prefix` is that of the objects' keys in the store.
pub async fn watch<K>(user: &impl Actor, objects: Api<K>, api: &str, prefix: &str, sessions: &Sessions)
where
    K: kube::Resource + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let mut from = 0;
    while !user.is_done() {
        if from == 0 {
            let listed = timeout(user.call_limit(), objects.list(&ListParams::default())).await;
            match listed {
                Ok(Ok(list)) => from = version(list.metadata.resource_version.as_ref()),
                Ok(Err(_)) | Err(_) => {
                    sleep(RETRY_DELAY).await;
                    continue;
                }
            }
        }
        from = listen(user, &objects, api, prefix, from, sessions).await;
        sleep(RETRY_DELAY).await;
    }
}

/// Runs one watch. Returns the version from which to continue, or 0 if it is gone.
async fn listen<K>(
    user: &impl Actor,
    objects: &Api<K>,
    api: &str,
    prefix: &str,
    from: i64,
    sessions: &Sessions,
) -> i64
where
    K: kube::Resource + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let session = sessions.begin(Session {
        api: api.to_owned(),
        prefix: prefix.to_owned(),
        from,
        events: Vec::new(),
        bookmark: from,
    });
    let opened = timeout(
        user.call_limit(),
        objects.watch(&WatchParams::default(), &from.to_string()),
    )
    .await;
    let Ok(Ok(stream)) = opened else { return from };
    let mut stream = stream.boxed();
    let mut last = from;
    while !user.is_done() {
        let Ok(Ok(Some(event))) = timeout(WATCH_IDLE_TIMEOUT, stream.try_next()).await else {
            return last;
        };
        let (object, deleted) = match event {
            WatchEvent::Added(object) | WatchEvent::Modified(object) => (object, false),
            WatchEvent::Deleted(object) => (object, true),
            WatchEvent::Bookmark(bookmark) => {
                last = last.max(version(Some(&bookmark.metadata.resource_version)));
                sessions.change(session, |session| session.bookmark = session.bookmark.max(last));
                continue;
            }
            WatchEvent::Error(status) => {
                return if status.code == 410 { 0 } else { last };
            }
        };
        let at = version(object.meta().resource_version.as_ref());
        let name = object.meta().name.clone().unwrap_or_default();
        last = last.max(at);
        sessions.change(session, |session| session.events.push((at, name, deleted)));
    }
    last
}

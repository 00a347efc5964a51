//! Watchers of pods and ConfigMaps, one for each API server. They behave like informers: list, watch, and list again
//! only if the history is gone. Their events are compared with the store's history.

use super::{User, call_limit};
use chaos_store::stage::Stage;
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{Api, ListParams, WatchEvent, WatchParams};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A watch without events for this long is restarted.
const SILENCE: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(300);

/// What one watch received.
#[derive(Debug, Clone)]
pub struct Session {
    pub api: &'static str,
    /// The resource's key prefix in the store.
    pub prefix: &'static str,
    /// The version after which the watch started.
    pub from: i64,
    /// Version, name, and whether the object was deleted, in order.
    pub events: Vec<(i64, String, bool)>,
    /// The resourceVersion of the watch's last bookmark.
    pub bookmark: i64,
}

/// All watches of a world.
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

/// Watches through this API server until the world ends.
pub async fn watch_everything(user: User, api: &'static str, sessions: Sessions) {
    let pods: Api<Pod> = Api::default_namespaced(user.client.clone());
    let maps: Api<ConfigMap> = Api::default_namespaced(user.client.clone());
    tokio::join!(
        watch(&user, pods, api, "/registry/pods/default/", &sessions),
        watch(&user, maps, api, "/registry/configmaps/default/", &sessions),
    );
}

fn version(text: Option<&String>) -> i64 {
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

async fn watch<K>(user: &User, objects: Api<K>, api: &'static str, prefix: &'static str, sessions: &Sessions)
where
    K: kube::Resource + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let mut from = 0;
    while user.board.stage() < Stage::Done {
        if from == 0 {
            let listed = timeout(call_limit(), objects.list(&ListParams::default())).await;
            match listed {
                Ok(Ok(list)) => from = version(list.metadata.resource_version.as_ref()),
                Ok(Err(_)) | Err(_) => {
                    sleep(PAUSE).await;
                    continue;
                }
            }
        }
        from = listen(user, &objects, (api, prefix), from, sessions).await;
        sleep(PAUSE).await;
    }
}

/// Runs one watch. Returns the version from which to continue, or 0 if it is gone.
async fn listen<K>(
    user: &User,
    objects: &Api<K>,
    (api, prefix): (&'static str, &'static str),
    from: i64,
    sessions: &Sessions,
) -> i64
where
    K: kube::Resource + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let session = sessions.begin(Session {
        api,
        prefix,
        from,
        events: Vec::new(),
        bookmark: from,
    });
    let opened = timeout(
        call_limit(),
        objects.watch(&WatchParams::default(), &from.to_string()),
    )
    .await;
    let Ok(Ok(stream)) = opened else { return from };
    let mut stream = stream.boxed_local();
    let mut last = from;
    while user.board.stage() < Stage::Done {
        let Ok(Ok(Some(event))) = timeout(SILENCE, stream.try_next()).await else {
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

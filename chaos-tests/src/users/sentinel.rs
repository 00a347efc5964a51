//! The observer's users of one API server: one writes and one reads all the time, and one watches the writes
//! of all servers. See [`Progress`].

use super::{User, call_limit};
use chaos_store::Progress;
use chaos_store::history::now;
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, Patch, PatchParams, WatchEvent, WatchParams};
use serde_json::json;
use std::future::ready;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const LABEL: &str = "sentinel";
const PAUSE: Duration = Duration::from_millis(500);

/// Writes, reads and watches through `server`, which is the only one that the user knows.
pub(crate) async fn stand_guard(user: User, server: &'static str, progress: Progress) {
    let api: Api<ConfigMap> = Api::default_namespaced(user.client.clone());
    tokio::join!(
        keep_writing(&user, &api, server, &progress),
        keep_reading(&user, &api, &progress),
        keep_watching(&user, &api, server, &progress)
    );
}

async fn keep_writing(user: &User, api: &Api<ConfigMap>, server: &'static str, progress: &Progress) {
    let manager = PatchParams::apply(&user.name);
    while user.run_state.working() {
        let called = now();
        let patch = Patch::Apply(json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": user.name, "labels": {LABEL: ""}},
            "data": {"at": format!("{called:?}")},
        }));
        if let Ok(Ok(written)) = timeout(call_limit(), api.patch(&user.name, &manager, &patch)).await
            && let Some(revision) = revision(&written)
        {
            progress.acknowledged(server, called, revision);
        }
        user.think(1_000, 2_000).await;
    }
}

async fn keep_reading(user: &User, api: &Api<ConfigMap>, progress: &Progress) {
    while user.run_state.working() {
        if let Ok(Ok(_)) = timeout(call_limit(), api.get_opt(&user.name)).await {
            progress.read();
        }
        user.think(1_000, 2_000).await;
    }
}

/// Never ends a watch itself, like an informer.
async fn keep_watching(user: &User, api: &Api<ConfigMap>, server: &'static str, progress: &Progress) {
    let selection = WatchParams::default().labels(LABEL);
    while user.run_state.working() {
        sleep(PAUSE).await;
        let Some(from) = progress.revision() else { continue };
        let Ok(Ok(events)) = timeout(call_limit(), api.watch(&selection, &from.to_string())).await else {
            continue;
        };
        let revisions = events
            .take_while(|event| ready(!matches!(event, Err(_) | Ok(WatchEvent::Error(_)))))
            .filter_map(|event| {
                ready(match event {
                    Ok(WatchEvent::Added(map) | WatchEvent::Modified(map)) => revision(&map),
                    _ => None,
                })
            });
        progress.follow(server, from, revisions).await;
    }
}

fn revision(map: &ConfigMap) -> Option<i64> {
    map.metadata.resource_version.as_ref()?.parse().ok()
}

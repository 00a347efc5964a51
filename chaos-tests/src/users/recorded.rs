//! The users whose calls and events are compared with the store's history.

use super::{User, call_limit};
use chaos_oracles::editor::{Calls, Editor};
use chaos_oracles::watcher::{Sessions, watch};
use chaos_oracles::{Actor, applying};
use chaos_store::stage::Stage;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::Api;
use std::time::Duration;
use support::Random;

/// Edits until the faults are over.
pub(crate) async fn edit(user: User, calls: Calls) {
    let api = Api::default_namespaced(user.client.clone());
    let editor = Editor {
        user: &user,
        api,
        calls,
    };
    let mut number = 0;
    while user.run_state.working() {
        number += 1;
        editor.edit(number).await;
    }
}

/// Applies its own field of a shared ConfigMap until the faults are over.
pub(crate) async fn apply(user: User) {
    let api = Api::default_namespaced(user.client.clone());
    let mut number = 0;
    while user.run_state.working() {
        number += 1;
        applying::apply(&user, &api, number).await;
    }
}

/// Watches pods and ConfigMaps through this API server until the world ends.
pub async fn watch_everything(user: User, api: &'static str, sessions: Sessions) {
    let pods: Api<Pod> = Api::default_namespaced(user.client.clone());
    let maps: Api<ConfigMap> = Api::default_namespaced(user.client.clone());
    tokio::join!(
        watch(&user, pods, api, "/registry/pods/default/", &sessions),
        watch(&user, maps, api, "/registry/configmaps/default/", &sessions),
    );
}

impl Actor for User {
    fn name(&self) -> &str {
        &self.name
    }

    fn random(&self) -> &Random {
        &self.random
    }

    fn now(&self) -> Duration {
        chaos_store::history::now()
    }

    fn call_limit(&self) -> Duration {
        call_limit()
    }

    fn think(&self, from: u64, to: u64) -> impl Future<Output = ()> {
        User::think(self, from, to)
    }

    fn is_done(&self) -> bool {
        self.run_state.stage() >= Stage::Done
    }
}

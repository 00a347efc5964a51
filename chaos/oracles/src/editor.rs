//! Users who record every call and its response, so that both can be compared with what was stored.
//!
//! They share two ConfigMaps. One is created, counted up and deleted, with writes that are equal on purpose.
//! The other gets JSON patches that must not be applied twice.

use crate::Actor;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The names of the ConfigMaps.
pub const TALLY: &str = "tally";
pub const LIST: &str = "list";

/// A user's request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    Get,
    Create,
    /// Replaces the object that has this version.
    Replace(i64),
    /// Adds or removes a finalizer, and writes this unique text to the field `by`.
    Patch(String),
    Delete,
}

/// The response to a user's request.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    Object(Value),
    /// The UID of the object that is gone.
    Deleted(String),
    /// The request was rejected with a status code below 500, so nothing was changed.
    Rejected(u16),
    Unknown,
}

#[derive(Debug, Clone)]
pub struct Call {
    pub user: String,
    pub object: &'static str,
    pub edit: Edit,
    pub reply: Reply,
    pub called: Duration,
    /// [`Duration::MAX`] until the call has ended.
    pub returned: Duration,
}

/// All calls of a run, in the order in which they began.
pub type Calls = Arc<Mutex<Vec<Call>>>;

pub struct Editor<'a, A> {
    pub user: &'a A,
    pub api: Api<ConfigMap>,
    pub calls: Calls,
}

impl<A: Actor> Editor<'_, A> {
    /// Makes one edit, and pauses. `number` must differ each time. No call is repeated.
    pub async fn edit(&self, number: u64) {
        match self.user.random().below(0..10) {
            0 => self.delete().await,
            1..6 => self.count().await,
            _ => self.patch(number).await,
        }
        self.user.think(50, 500).await;
    }

    async fn count(&self) {
        match self.call(TALLY, Edit::Get, self.api.get(TALLY), object).await {
            Reply::Object(mut tally) => {
                let parse = |pointer| tally.pointer(pointer)?.as_str()?.parse::<i64>().ok();
                let number = |pointer| parse(pointer).unwrap_or(0);
                let version = number("/metadata/resourceVersion");
                let count = number("/data/count");
                tally["data"]["count"] = (count + 1).to_string().into();
                // Pause, so that other users read the same version.
                self.user.think(0, 200).await;
                let parameters = PostParams::default();
                let tally = config_map(tally);
                let replacing = self.api.replace(TALLY, &parameters, &tally);
                self.call(TALLY, Edit::Replace(version), replacing, object).await;
            }
            Reply::Rejected(404) => self.create(TALLY, json!([])).await,
            _ => {}
        }
    }

    async fn patch(&self, number: u64) {
        let mark = format!("{}-{number}", self.user.name());
        // The first finalizer stays, because an empty list isn't stored.
        let change = if self.user.random().below(0..2) == 0 {
            json!({"op": "add", "path": "/metadata/finalizers/-", "value": format!("example.com/{mark}")})
        } else {
            json!({"op": "remove", "path": "/metadata/finalizers/1"})
        };
        let operations = json!([change, {"op": "add", "path": "/data/by", "value": mark}]);
        let patch = Patch::<()>::Json(serde_json::from_value(operations).expect("a JSON patch"));
        let parameters = PatchParams::default();
        let patching = self.api.patch(LIST, &parameters, &patch);
        if self.call(LIST, Edit::Patch(mark), patching, object).await == Reply::Rejected(404) {
            self.create(LIST, json!(["example.com/first"])).await;
        }
    }

    async fn create(&self, name: &'static str, finalizers: Value) {
        let new =
            config_map(json!({"metadata": {"name": name, "finalizers": finalizers}, "data": {"count": "0"}}));
        let parameters = PostParams::default();
        self.call(name, Edit::Create, self.api.create(&parameters, &new), object)
            .await;
    }

    async fn delete(&self) {
        let parameters = DeleteParams::default();
        self.call(TALLY, Edit::Delete, self.api.delete(TALLY, &parameters), |gone| {
            let uid = gone.either(
                |map| map.metadata.uid,
                |status| status.details.map(|details| details.uid),
            );
            Reply::Deleted(uid.unwrap_or_default())
        })
        .await;
    }

    async fn call<T>(
        &self,
        object: &'static str,
        edit: Edit,
        request: impl Future<Output = kube::Result<T>>,
        reply_of: impl FnOnce(T) -> Reply,
    ) -> Reply {
        let place = {
            let mut calls = self.calls.lock();
            calls.push(Call {
                user: self.user.name().to_owned(),
                object,
                edit,
                reply: Reply::Unknown,
                called: self.user.now(),
                returned: Duration::MAX,
            });
            calls.len() - 1
        };
        let reply = match timeout(self.user.call_limit(), request).await {
            Ok(Ok(response)) => reply_of(response),
            Ok(Err(kube::Error::Api(status))) if status.code < 500 => Reply::Rejected(status.code),
            _ => Reply::Unknown,
        };
        let call = &mut self.calls.lock()[place];
        (call.reply, call.returned) = (reply.clone(), self.user.now());
        reply
    }
}

fn object(map: ConfigMap) -> Reply {
    Reply::Object(json!(map))
}

fn config_map(value: Value) -> ConfigMap {
    serde_json::from_value(value).expect("a ConfigMap")
}

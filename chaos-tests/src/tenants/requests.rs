//! The requests of a tenant. One that has timed out may still be executed later, so changes and deletions
//! have preconditions.

use crate::fields::{is_terminating, items, name, uid};
use crate::users::{User, call_limit};
use anyhow::{Context as _, bail, ensure};
use chaos_store::stage::Stage;
use http::Method;
use kube::Client;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;
use support::Env;
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(400);

/// Every version of an EndpointSlice that an informer has held.
pub(crate) type SeenSlices = Arc<Mutex<Vec<Value>>>;

/// A user with what it knows about its world.
pub(crate) struct Tenant {
    pub(crate) user: User,
    pub(crate) env: Env,
    /// A client of each API server.
    pub(crate) servers: Vec<Client>,
    pub(crate) nodes: Vec<&'static str>,
    /// Whether wall clocks may be wrong by minutes.
    pub(crate) has_clock_jumps: bool,
    pub(crate) seen_slices: SeenSlices,
    pub(crate) rounds: Cell<u64>,
}

impl Tenant {
    /// The number of the next round, from 1 on, or `None` once the faults are over.
    /// There is always a first round.
    pub(super) async fn next_round(&self) -> Option<u64> {
        while !self.user.run_state.is_up() {
            sleep(POLL_INTERVAL).await;
        }
        let round = self.rounds.get() + 1;
        self.rounds.set(round);
        if round > 1 {
            self.user.think(200, 3_000).await;
        }
        (round == 1 || self.user.run_state.stage() == Stage::Trouble).then_some(round)
    }

    pub(super) fn one_of<'a, T>(&self, choices: &'a [T]) -> &'a T {
        &choices[usize::try_from(self.user.random.below(0..choices.len() as u64)).unwrap_or(0)]
    }

    /// Repeats `attempt` until it succeeds. If it never does, the observer reports `condition`
    /// with the last error.
    pub(super) async fn until<T>(&self, condition: &str, attempt: impl AsyncFn() -> anyhow::Result<T>) -> T {
        let user = &self.user;
        user.desired.wait(&user.name, condition.to_owned());
        loop {
            match attempt().await {
                Ok(done) => return done,
                Err(error) => user.desired.wait(&user.name, format!("{condition}: {error:#}")),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Like [`Tenant::until`], for what Kubernetes times with the wall clock. A jump can delay that for
    /// longer than a world lasts, so in a world with jumps, the wait ends with the faults.
    pub(super) async fn until_due(&self, condition: &str, attempt: impl AsyncFn() -> anyhow::Result<()>) {
        self.until(condition, async || {
            if self.has_clock_jumps && !self.user.run_state.working() {
                return Ok(());
            }
            attempt().await
        })
        .await;
    }

    pub(super) async fn send(&self, method: Method, path: &str, body: &Value) -> anyhow::Result<Value> {
        send(&self.user.client, method, path, body).await
    }

    pub(super) async fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.send(Method::GET, path, &Value::Null).await
    }

    pub(super) async fn list(&self, collection: &str) -> anyhow::Result<Vec<Value>> {
        Ok(items(&self.get(collection).await?, "/items").to_vec())
    }

    /// Creates the object unless it exists, and returns it as it is stored.
    pub(super) async fn create(&self, collection: &str, object: &Value) -> Value {
        let path = path_of(collection, object);
        self.until(&format!("{path} is created"), async || {
            let stored = match self.send(Method::POST, collection, object).await {
                Err(error) if code(&error) == Some(409) => self.get(&path).await?,
                created => created?,
            };
            ensure!(!is_terminating(&stored), "it is being deleted");
            Ok(stored)
        })
        .await
    }

    /// Applies a merge patch.
    pub(super) async fn change(&self, path: &str, patch: &Value) {
        self.until(&format!("{path} is changed"), async || {
            let mut patch = patch.clone();
            patch["metadata"]["resourceVersion"] =
                self.get(path).await?["metadata"]["resourceVersion"].take();
            self.send(Method::PATCH, path, &patch).await
        })
        .await;
    }

    /// Deletes a stored object and, in the background, its dependents.
    pub(super) async fn delete(&self, collection: &str, object: &Value) {
        let path = path_of(collection, object);
        let options = json!({"preconditions": {"uid": uid(object)}, "propagationPolicy": "Background"});
        self.until(&format!("{path} is deleted"), async || {
            match self.send(Method::DELETE, &path, &options).await {
                Err(error) if matches!(code(&error), Some(404 | 409)) => {
                    self.is_gone(collection, object).await
                }
                deleted => deleted.map(drop),
            }
        })
        .await;
    }

    pub(super) async fn is_gone(&self, collection: &str, object: &Value) -> anyhow::Result<()> {
        match self.get(&path_of(collection, object)).await {
            Ok(found) if uid(&found) == uid(object) => bail!(
                "{} has the finalizers {} and the status {}",
                name(&found),
                found["metadata"]["finalizers"],
                found["status"]
            ),
            Err(error) if code(&error) != Some(404) => Err(error),
            _ => Ok(()),
        }
    }
}

pub(super) fn path_of(collection: &str, object: &Value) -> String {
    format!("{collection}/{}", name(object))
}

/// Makes one request.
pub(super) async fn send(client: &Client, method: Method, path: &str, body: &Value) -> anyhow::Result<Value> {
    let content_type = match method {
        Method::PATCH => "application/merge-patch+json",
        _ => "application/json",
    };
    let body = match body {
        Value::Null => Vec::new(),
        body => body.to_string().into_bytes(),
    };
    let request = http::Request::builder().method(method).uri(path);
    let request = request
        .header(http::header::CONTENT_TYPE, content_type)
        .body(body)?;
    // Some requests take several writes, such as the creation of a Service.
    let response = timeout(call_limit() * 2, client.request(request)).await;
    Ok(response.context("no response")??)
}

/// The status code of a failed request.
pub(super) fn code(error: &anyhow::Error) -> Option<u16> {
    match error.downcast_ref()? {
        kube::Error::Api(status) => Some(status.code),
        _ => None,
    }
}

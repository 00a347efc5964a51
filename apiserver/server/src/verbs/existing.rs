//! Finds the existing object that an update or a deletion starts from.
//! The first attempt uses the cache, which saves a store read.
//!
//! An outdated cached object does no harm: the store accepts a write only if the object hasn't changed, and a
//! conflict returns the current object. If an attempt ends in an error or changes nothing, that result is
//! returned only after the store has confirmed that the cached object is current. Follows `GuaranteedUpdate`
//! in etcd3/store.go (Kubernetes 1.36).

use crate::cache::{Entry, key_of};
use crate::objects::{parse, to_served_version};
use crate::state::State;
use crate::store::Stored;
use apiserver_core::{ApiError, Resource, tree};
use jsontree::Value;
use std::sync::Arc;
use std::time::Duration;

/// The number of attempts without a delay. Later attempts wait for a random time, so that writers
/// stop colliding.
const QUICK_ATTEMPTS: u32 = 3;
const MAX_PAUSE_MS: u64 = 100;

/// A stored object, converted to the requested version.
pub(super) struct Existing {
    pub value: Value,
    pub revision: i64,
    pub lease: i64,
    /// Whether it must be written even if it doesn't change, to get the present encryption key or its CRD's
    /// present storage version. The cache doesn't know.
    pub is_stale: bool,
    /// Whether the object was read from the store during this request, and not from the cache.
    is_confirmed: bool,
}

impl Existing {
    async fn from_stored(state: &State, resource: &Resource, stored: &Stored) -> Result<Self, ApiError> {
        let value = parse(stored)?;
        let has_former_version =
            resource.custom && tree::text(&value, &["apiVersion"]) != resource.storage_kind.api_version();
        Ok(Self {
            value: to_served_version(state, value, resource).await?,
            revision: stored.mod_revision,
            lease: stored.lease,
            is_stale: stored.is_stale || has_former_version,
            is_confirmed: true,
        })
    }
}

/// The result of one attempt to write.
pub(super) enum Attempt<T> {
    Written(T),
    /// Another write came first. Contains the key's current value, if any.
    Conflict(Option<Stored>),
    /// The store returned an error. It isn't retried, because the write may have been applied.
    Failed(ApiError),
    /// No write was necessary or possible.
    Nothing(Result<T, ApiError>),
}

/// The retry loop of one write.
pub(super) struct Attempts<'a, T> {
    state: &'a State,
    resource: &'a Resource,
    pub key: String,
    steps: u32,
    next: Option<Existing>,
    /// The result of an attempt that used the cached object and wrote nothing, with that object's revision.
    unconfirmed: Option<(i64, Result<T, ApiError>)>,
}

/// The next step of the retry loop.
pub(super) enum Step<T> {
    /// Make an attempt from this state. `None` means that the object doesn't exist.
    Start(Option<Existing>),
    Done(Result<T, ApiError>),
}

impl<'a, T> Attempts<'a, T> {
    /// Starts the loop. If `may_be_cached` is set, the first attempt starts from the cached object.
    pub(super) async fn new(
        state: &'a State,
        resource: &'a Resource,
        namespace: &'a str,
        name: &'a str,
        may_be_cached: bool,
    ) -> Result<Self, ApiError> {
        let next = if may_be_cached {
            cached(state, resource, namespace, name).await?
        } else {
            None
        };
        Ok(Self {
            state,
            resource,
            key: resource.key(namespace, name),
            steps: 0,
            next,
            unconfirmed: None,
        })
    }

    pub(super) async fn step(&mut self) -> Result<Step<T>, ApiError> {
        pause(self.state, self.steps).await;
        self.steps += 1;
        if let Some(next) = self.next.take() {
            return Ok(Step::Start(Some(next)));
        }
        let unconfirmed = self.unconfirmed.take();
        let Some(stored) = self.state.store.get(&self.key).await?.0 else {
            return Ok(Step::Start(None));
        };
        // A custom resource, which may also have a former version, never starts from the cache.
        if let Some((revision, outcome)) = unconfirmed
            && stored.mod_revision == revision
            && !stored.is_stale
        {
            return Ok(Step::Done(outcome));
        }
        let existing = Existing::from_stored(self.state, self.resource, &stored).await?;
        Ok(Step::Start(Some(existing)))
    }

    /// Records an attempt, and returns its result if that is final.
    pub(super) async fn note(
        &mut self,
        from: &Existing,
        attempt: Result<Attempt<T>, ApiError>,
    ) -> Result<Option<T>, ApiError> {
        match attempt.unwrap_or_else(|error| Attempt::Nothing(Err(error))) {
            Attempt::Written(written) => return Ok(Some(written)),
            Attempt::Failed(error) => return Err(error),
            Attempt::Nothing(outcome) if from.is_confirmed => return outcome.map(Some),
            Attempt::Nothing(outcome) => self.unconfirmed = Some((from.revision, outcome)),
            Attempt::Conflict(Some(stored)) => {
                self.next = Some(Existing::from_stored(self.state, self.resource, &stored).await?);
            }
            Attempt::Conflict(None) => {}
        }
        Ok(None)
    }
}

/// Backs off after a conflict. The number of attempts is unlimited, because clients don't expect a conflict
/// for a change without a resourceVersion. Only the request's timeout ends the retries (upstream:
/// `GuaranteedUpdate` in `etcd3/store.go`).
async fn pause(state: &State, attempt: u32) {
    if attempt >= QUICK_ATTEMPTS {
        let most = MAX_PAUSE_MS.min(1 << attempt.min(10));
        let pause = state.env.random.below(1..most + 1);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
}

/// Returns the cached object. Events are never taken from the cache, because it doesn't know
/// their store leases.
async fn cached(
    state: &State,
    resource: &Resource,
    namespace: &str,
    name: &str,
) -> Result<Option<Existing>, ApiError> {
    if resource.custom || resource.is_events() {
        return Ok(None);
    }
    let Some(entry) = cached_entry(state, resource, namespace, name) else {
        return Ok(None);
    };
    // The cache has completed the object.
    let value = if resource.needs_conversion() {
        to_served_version(state, entry.value(), resource).await?
    } else {
        entry.value()
    };
    Ok(Some(Existing {
        value,
        revision: entry.revision,
        lease: 0,
        is_stale: false,
        is_confirmed: false,
    }))
}

/// Returns what the watch cache holds for an object, if that cache runs. It may be outdated.
pub(super) fn cached_entry(
    state: &State,
    resource: &Resource,
    namespace: &str,
    name: &str,
) -> Option<Arc<Entry>> {
    let cache = state.caches.running(&resource.key_prefix(""))?;
    cache.get(&key_of(if resource.namespaced { namespace } else { "" }, name))
}

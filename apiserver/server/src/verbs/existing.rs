//! The state that a write starts from: at first the cached one, which saves a request to the store.
//!
//! The store accepts a write only if the object hasn't changed since, so an outdated copy does no harm: a refused write
//! brings the newer state with it. What an attempt comes to without a write (an error, or that nothing changes) counts only
//! if the store has confirmed the state. Follows `GuaranteedUpdate` in etcd3/store.go (Kubernetes 1.36).

use super::object::{fetch_for_update, parse, to_served_version};
use crate::state::State;
use crate::store::Stored;
use apiserver_core::{ApiError, Resource};
use serde_json::Value;

/// An object as it is stored, in the version of the resource that was asked for.
pub(super) struct Existing {
    pub value: Value,
    pub revision: i64,
    pub lease: i64,
    /// The store has said so since the write began.
    is_confirmed: bool,
}

impl Existing {
    async fn from_stored(state: &State, resource: &Resource, stored: &Stored) -> Result<Self, ApiError> {
        Ok(Self {
            value: to_served_version(state, parse(stored)?, resource).await?,
            revision: stored.mod_revision,
            lease: stored.lease,
            is_confirmed: true,
        })
    }
}

/// What an attempt to write comes to.
pub(super) enum Attempt<T> {
    Written(T),
    /// Another write came first; what is there instead, if anything.
    Conflict(Option<Stored>),
    /// The store gave an error. It is final, because the write may have happened.
    Failed(ApiError),
    /// No write was necessary or possible.
    Nothing(Result<T, ApiError>),
}

/// The attempts of one write.
pub(super) struct Attempts<'a, T> {
    state: &'a State,
    resource: &'a Resource,
    namespace: &'a str,
    name: &'a str,
    next: Option<Existing>,
    /// The outcome of an attempt whose start wasn't confirmed, and the revision that it started from.
    unconfirmed: Option<(i64, Result<T, ApiError>)>,
}

/// What to do next.
pub(super) enum Step<T> {
    /// Attempt to write, from this state (`None`: the object isn't there).
    Start(Option<Existing>),
    Done(Result<T, ApiError>),
}

impl<'a, T> Attempts<'a, T> {
    /// The first attempt may start from the cache, if `may_be_cached`.
    pub(super) async fn new(
        state: &'a State,
        resource: &'a Resource,
        (namespace, name): (&'a str, &'a str),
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
            namespace,
            name,
            next,
            unconfirmed: None,
        })
    }

    pub(super) async fn step(&mut self) -> Result<Step<T>, ApiError> {
        if let Some(next) = self.next.take() {
            return Ok(Step::Start(Some(next)));
        }
        let found = fetch_for_update(self.state, self.resource, self.namespace, self.name).await?;
        let existing = found.map(|(value, revision, lease)| Existing {
            value,
            revision,
            lease,
            is_confirmed: true,
        });
        if let Some((revision, outcome)) = self.unconfirmed.take()
            && existing
                .as_ref()
                .is_some_and(|existing| existing.revision == revision)
        {
            return Ok(Step::Done(outcome));
        }
        Ok(Step::Start(existing))
    }

    /// Takes note of an attempt. Returns its outcome if it is final.
    pub(super) async fn note(
        &mut self,
        from: &Existing,
        attempt: Attempt<T>,
    ) -> Result<Option<Result<T, ApiError>>, ApiError> {
        match attempt {
            Attempt::Written(written) => return Ok(Some(Ok(written))),
            Attempt::Failed(error) => return Ok(Some(Err(error))),
            Attempt::Nothing(outcome) if from.is_confirmed => return Ok(Some(outcome)),
            Attempt::Nothing(outcome) => self.unconfirmed = Some((from.revision, outcome)),
            Attempt::Conflict(Some(stored)) => {
                self.next = Some(Existing::from_stored(self.state, self.resource, &stored).await?);
            }
            Attempt::Conflict(None) => {}
        }
        Ok(None)
    }
}

/// The object as the cache has it. Events aren't taken from there, because it doesn't know their leases.
async fn cached(
    state: &State,
    resource: &Resource,
    namespace: &str,
    name: &str,
) -> Result<Option<Existing>, ApiError> {
    if resource.custom || resource.gvr.resource == "events" {
        return Ok(None);
    }
    let Some(cache) = state.caches.running(&resource.key_prefix("")) else {
        return Ok(None);
    };
    let key = if resource.namespaced {
        format!("{namespace}/{name}")
    } else {
        name.to_owned()
    };
    let Some(entry) = cache.get(&key) else {
        return Ok(None);
    };
    Ok(Some(Existing {
        value: to_served_version(state, entry.value(), resource).await?,
        revision: entry.revision,
        lease: 0,
        is_confirmed: false,
    }))
}

//! Finalizes deleted CRDs by deleting their custom resources first (`pkg/controller/finalizer`, 1.36).
//!
//! Every API server does this. So another one may have finished, and the CRD may have been
//! created again, at any time.

use super::{change, crd_resource};
use crate::cache::Filter;
use crate::objects::fetch_for_update;
use crate::state::State;
use crate::verbs::delete_object;
use crate::writer::Writer;
use apiserver_core::custom::Crd;
use apiserver_core::custom::conditions::{finish_deletion, set_condition};
use apiserver_core::options::DeleteOptions;
use apiserver_core::{ApiError, Resource, tree};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use support::{Backoff, Bug};
use tokio::task::JoinSet;

/// The backoff between checks of objects that still have finalizers.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// The clean-up tasks, one for each deleted CRD. Dropping this aborts them.
pub(super) struct Cleanups {
    state: Arc<State>,
    /// The UIDs of the CRDs whose clean-up has begun. Other finalizers may keep a CRD after that has ended.
    begun: BTreeSet<String>,
    tasks: JoinSet<()>,
}

impl Cleanups {
    pub(super) fn new(state: Arc<State>) -> Self {
        Self {
            state,
            begun: BTreeSet::new(),
            tasks: JoinSet::new(),
        }
    }

    /// Begins the clean-up of each CRD that has been deleted since the last call.
    pub(super) fn follow(&mut self, known: &[Arc<Crd>]) {
        while self.tasks.try_join_next().is_some() {}
        let before = std::mem::take(&mut self.begun);
        for crd in known.iter().filter(|crd| crd.is_deleted()) {
            self.begun.insert(crd.uid().to_owned());
            if !before.contains(crd.uid()) {
                let state = Arc::clone(&self.state);
                let crd = Arc::clone(crd);
                self.tasks.spawn(async move {
                    support::panics::supervise("CRD clean-up", || clean_up(&state, &crd)).await;
                });
            }
        }
    }
}

/// Deletes all objects of a CRD, waits until they are gone, and removes the CRD's finalizer.
async fn clean_up(state: &State, crd: &Arc<Crd>) {
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF, state.env.random.fork());
    let mut reported = false;
    loop {
        let left = match crd.storage_resource() {
            Some(_) if state.env.injected_bug.is(Bug::DefinitionLeavesObjects) => Ok(0),
            Some(resource) => delete_objects(state, crd, &resource).await,
            None => Ok(0),
        };
        let done = match left {
            Ok(0) => change(state, crd, "", &|object, _| finish_deletion(object)).await,
            Ok(_) if !reported => {
                reported = true;
                change(state, crd, "status", &|object, now| {
                    let message = "CustomResource deletion is in progress";
                    let reason = "InstanceDeletionInProgress";
                    set_condition(object, "Terminating", "True", reason, message, now);
                })
                .await
                .and(Err(ApiError::internal("custom resources of the CRD still exist")))
            }
            Ok(_) => Err(ApiError::internal("custom resources of the CRD still exist")),
            Err(error) => Err(error),
        };
        match done {
            Ok(()) => return,
            Err(error) => {
                tracing::debug!(name = crd.name(), %error, "failed to finalize a deleted CRD; retrying")
            }
        }
        tokio::time::sleep(backoff.delay()).await;
    }
}

/// Whether the store still has this very CRD.
async fn exists(state: &State, crd: &Crd) -> Result<bool, ApiError> {
    if state.env.injected_bug.is(Bug::CleanUpOutlivesDefinition) {
        return Ok(true);
    }
    let definitions = crd_resource(state)?;
    let stored = fetch_for_update(state, &definitions, "", crd.name()).await?;
    Ok(stored.is_some_and(|(stored, ..)| tree::uid(&stored) == crd.uid()))
}

/// Requests the deletion of all objects of a CRD, and returns their number.
async fn delete_objects(state: &State, crd: &Crd, resource: &Resource) -> Result<usize, ApiError> {
    // Don't start a cache for a resource that is gone.
    if !exists(state, crd).await? {
        return Ok(0);
    }
    let cache = state.cache_of(resource);
    state.caches.fresh(&cache).await?;
    cache.check_readable(&Filter::default())?;
    let (entries, _) = cache.list(&Filter::default());
    // The objects are this CRD's only if it has outlasted their listing.
    if !exists(state, crd).await? {
        return Ok(0);
    }
    let mut writer = Writer::loopback(state.now());
    for entry in &entries {
        let options = DeleteOptions {
            precondition_uid: Some(tree::uid(&entry.value()).to_owned()),
            ..DeleteOptions::default()
        };
        let deleted = delete_object(
            state,
            resource,
            &mut writer,
            &entry.namespace,
            &entry.name,
            &options,
        );
        match deleted.await {
            Err(error) if error.code != 404 => return Err(error),
            _ => {}
        }
    }
    Ok(entries.len())
}

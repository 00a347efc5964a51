//! Serves the custom resources of all CRDs in the store.
//!
//! Every replica watches the CRDs and serves a resource as soon as its CRD is established. When a request
//! names an unknown resource, the replica first catches up with the store, so that a client can create a CRD
//! at one replica and use it at another. Each replica also updates the status of CRDs and deletes the objects
//! of deleted ones. These writes are idempotent.
//!
//! - A schema is parsed when the first object is read or written, so unused CRDs cost little.
//! - Any write moves an object to the present storage version, even an empty patch.
//! - A CRD with the name or the kind of a built-in resource serves nothing, and its deletion removes no
//!   objects.
//! - A change of the schema ends the resource's watches, and clients start new ones.

mod cleanup;

use crate::cache::{Filter, Start, WatchCache};
use crate::state::State;
use crate::verbs::change_existing;
use crate::writer::Writer;
use apiserver_core::custom::conditions::{self, UsedNames};
use apiserver_core::custom::{Crd, Source};
use apiserver_core::{ApiError, RequestInfo, Resource};
use jsontree::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The delay before a failed watch or status update is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long discovery waits for the CRD cache to catch up. After that, it serves the CRDs that it has.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Looks up the resource of a request. For an unknown one, catches up with the store first,
/// because its CRD may be new.
///
/// # Errors
/// 404 only if it is certain that no CRD defines the resource.
pub(crate) async fn resource_of(state: &State, info: &RequestInfo) -> Result<Arc<Resource>, ApiError> {
    let find = || {
        let registry = state.registry();
        registry
            .lookup(&info.api_group, &info.api_version, &info.resource)
            .cloned()
    };
    if let Some(found) = find() {
        return Ok(found);
    }
    // The group of a CRD always contains a dot.
    if !info.api_group.contains('.') {
        return Err(ApiError::path_not_found());
    }
    catch_up(state).await?;
    cache(state)?.check_readable(&Filter::for_object("", &info.group_resource().to_string()))?;
    find().ok_or_else(ApiError::path_not_found)
}

/// Like [`catch_up`], but gives up after a short time and ignores errors.
pub(crate) async fn try_catch_up(state: &State) {
    let caught_up = tokio::time::timeout(
        state.store.connectivity().scaled_timeout(CATCH_UP_TIMEOUT),
        catch_up(state),
    )
    .await;
    if !matches!(caught_up, Ok(Ok(()))) {
        tracing::debug!("failed to catch up with the CRDs; discovery may lack the newest custom resources");
    }
}

/// Updates the registry with all CRDs that were in the store before this call.
pub(crate) async fn catch_up(state: &State) -> Result<(), ApiError> {
    let cache = cache(state)?;
    state.caches.fresh(&cache).await?;
    serve(state, &cache);
    Ok(())
}

fn crd_resource(state: &State) -> Result<Arc<Resource>, ApiError> {
    state.built_in("apiextensions.k8s.io", "customresourcedefinitions")
}

fn cache(state: &State) -> Result<Arc<WatchCache>, ApiError> {
    let resource = crd_resource(state)?;
    Ok(state.cache_of(&resource))
}

/// The old and the new version of a CRD.
type Change = (Option<Arc<Crd>>, Option<Arc<Crd>>);

/// Updates the registry with the CRDs in the cache.
fn serve(state: &State, cache: &WatchCache) {
    let mut known = state.crds.known.lock();
    let (entries, _) = cache.list(&Filter::default());
    let revisions = known.values().map(|(revision, _)| *revision);
    // Both are sorted by name. Several CRDs can have one revision, so the names are compared too.
    if revisions.eq(entries.iter().map(|entry| entry.revision))
        && known.keys().eq(entries.iter().map(|entry| &entry.name))
    {
        return;
    }
    let mut changes: Vec<Change> = Vec::new();
    let mut now = BTreeMap::new();
    for entry in entries {
        let before = known.remove(&entry.name);
        if let Some((revision, crd)) = &before
            && *revision == entry.revision
        {
            now.insert(entry.name.clone(), (*revision, Arc::clone(crd)));
            continue;
        }
        let before = before.map(|(_, crd)| crd);
        let source: Source = Arc::new(entry.json());
        let read = support::panics::contain("CRD loop", || Crd::read(source, before.as_deref()));
        let Ok(Some(crd)) = read else {
            tracing::warn!(name = %entry.name, "failed to read a stored CRD; its resources are not served");
            changes.push((before, None));
            continue;
        };
        let crd = Arc::new(crd);
        now.insert(entry.name.clone(), (entry.revision, Arc::clone(&crd)));
        changes.push((before, Some(crd)));
    }
    let gone = std::mem::replace(&mut *known, now);
    changes.extend(gone.into_values().map(|(_, crd)| (Some(crd), None)));
    if changes.is_empty() {
        return;
    }
    state.change_registry(|registry| {
        for resource in changes
            .iter()
            .flat_map(|(before, _)| before)
            .flat_map(Crd::resources)
        {
            registry.remove(&resource.gvr);
        }
        for resource in changes
            .iter()
            .flat_map(|(_, after)| after)
            .flat_map(Crd::resources)
        {
            // A CRD can't replace a built-in resource.
            if registry.get(&resource.gvr).is_none_or(|present| present.custom) {
                registry.insert(resource);
            }
        }
    });
    for (before, after) in changes {
        let served = |crd: &Option<Arc<Crd>>| {
            let crd = crd
                .as_ref()
                .filter(|crd| crd.is_established() && !crd.is_shadowed())?;
            Some((crd.storage_prefix(), crd.spec_id()))
        };
        let before = served(&before);
        let after = served(&after);
        // The CRD's spec has changed or the CRD is gone, so its cache is stopped and its watches
        // must restart.
        if before != after
            && let Some((prefix, _)) = before.as_ref().or(after.as_ref())
        {
            let current = after.as_ref().map(|(_, spec_id)| spec_id.as_str());
            state.caches.forget(&format!("{prefix}/"), current);
        }
    }
}

/// Watches the CRDs until dropped.
pub(crate) async fn run(state: Arc<State>) {
    let mut cleanups = cleanup::Cleanups::new(Arc::clone(&state));
    loop {
        if let Err(error) = watch_crds(&state, &mut cleanups).await {
            tracing::warn!(%error, "failed to watch the CRDs; retrying");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Processes changes of CRDs until the cache ends the subscription.
async fn watch_crds(state: &State, cleanups: &mut cleanup::Cleanups) -> Result<(), ApiError> {
    let cache = cache(state)?;
    state.caches.ready(&cache).await?;
    let start = Start::After(cache.revision());
    let mut changes = cache.subscribe(start, Filter::default())?.queue;
    loop {
        serve(state, &cache);
        let known = state.crds.all();
        cleanups.follow(&known);
        let mut all_settled = true;
        for crd in &known {
            if !crd.is_deleted() && !crd.is_settled() {
                let settled = settle(state, crd, &known).await;
                if let Err(error) = &settled {
                    tracing::warn!(name = crd.name(), %error, "failed to update the status of a CRD; retrying");
                }
                all_settled &= settled.is_ok();
            }
        }
        tokio::select! {
            change = changes.recv() => if change.is_none() {
                return Ok(());
            },
            () = tokio::time::sleep(RETRY_DELAY), if !all_settled => {}
        }
        while changes.try_recv().is_ok() {}
    }
}

/// Accepts the names of a CRD and marks it as established, or reports the conflict in its conditions.
async fn settle(state: &State, crd: &Crd, known: &[Arc<Crd>]) -> Result<(), ApiError> {
    let mut claimed = UsedNames::default();
    for other in known.iter().filter(|other| other.group() == crd.group()) {
        other.claim(&mut claimed);
    }
    change(state, crd, "status", &|object, now| {
        conditions::update_status(object, &claimed, now);
    })
    .await
}

/// Updates a CRD as the loopback user. Does nothing if the CRD no longer exists, even if another
/// one has its name.
async fn change(
    state: &State,
    crd: &Crd,
    subresource: &str,
    edit: &(dyn Fn(&mut Value, &str) + Sync),
) -> Result<(), ApiError> {
    let resource = crd_resource(state)?;
    let mut writer = Writer::loopback(state.now());
    subresource.clone_into(&mut writer.subresource);
    let now = writer.now_text();
    let change = |current: &Value| {
        let mut object = current.clone();
        if apiserver_core::tree::uid(current) == crd.uid() {
            edit(&mut object, &now);
        }
        Ok(object)
    };
    match change_existing(state, &resource, &mut writer, "", crd.name(), change).await {
        Err(error) if error.code != 404 => Err(error),
        _ => Ok(()),
    }
}

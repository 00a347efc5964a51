//! Charges a write to the server's budget, unless the cluster needs it to stay alive or to delete something.

use crate::budget::{Pool, Refusal, Write};
use crate::ledger::{Cost, Extent, is_workload};
use crate::state::State;
use crate::store::StoreError;
use crate::store::layout::resource_of;
use crate::writer::Writer;
use apiserver_core::{ApiError, Resource, deletion, metadata, tree};
use diagnosis_core::{Attempt, kind};
use jsontree::Value;
use kubeview::{Object, View};
use std::time::Duration;

/// A refused client waits this long, which slows one down that ignores `Retry-After`.
/// Components don't wait, because their workers serve all namespaces.
const REFUSAL_DELAY: Duration = Duration::from_millis(250);
/// A component's update of an object up to this size always passes, such as a binding or a status.
const STATUS_BYTES: u64 = 128 << 10;
const LEASE_BYTES: u64 = 2 << 10;

/// # Errors
/// 429 if the object's namespace, or its cluster-scoped resource, has used up its share. 500 if the store is full.
pub(super) async fn charge(
    state: &State,
    resource: &Resource,
    writer: &Writer,
    new: &Value,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    let Some(budget) = state.budget.as_ref().filter(|_| !writer.dry_run) else {
        return Ok(());
    };
    let pool = if resource.is_events() {
        Pool::Events
    } else {
        Pool::Objects
    };
    let cost = |object: &Value| match pool {
        Pool::Objects if resource.custom => Cost::for_custom_resource(object),
        Pool::Objects => Extent::measure(object).cost(&resource.kind),
        Pool::Events => Extent::measure(object).cost_of_event(),
    };
    let new_cost = cost(new);
    let is_component = writer.user.is_component();
    if old.is_some() && is_component && new_cost.stored <= STATUS_BYTES || writer.is_loopback() {
        return Ok(());
    }
    let prefix = resource.key_prefix("");
    let write = Write {
        pool,
        account: if resource.namespaced {
            tree::namespace(new)
        } else {
            &prefix
        },
        resource: &prefix,
        runs_pods: runs_pods(resource),
        old: old.map(cost),
        new: new_cost,
    };
    if old.is_some_and(|old| is_free(resource, write, new, old)) {
        return Ok(());
    }
    if pool == Pool::Objects && state.caches.running(&prefix).is_none() {
        // The cache counts the resource's objects.
        state.cache_of(resource);
    }
    let Err(refusal) = budget.admit(write) else {
        return Ok(());
    };
    // The cluster's own objects don't wait for what others have written.
    let is_own = !resource.namespaced || matches!(write.account, "kube-system" | "kube-node-lease");
    if refusal == Refusal::Rate && is_component && is_own && new_cost.stored <= STATUS_BYTES {
        return Ok(());
    }
    if !is_component {
        tokio::time::sleep(REFUSAL_DELAY).await;
    }
    let finalizers = |object| Object::new(object).metadata().finalizers().iter().count();
    let grows = new_cost - write.old.unwrap_or_default() != Cost::default();
    if old.is_some_and(|old| finalizers(new) < finalizers(old)) && (is_component || !grows) {
        return Ok(());
    }
    if refusal == Refusal::StoreFull {
        log_limit::warn!("refused a write: {}", StoreError::Full);
        // Clients would repeat a 429 until their time is up, and never show the reason.
        return Err(StoreError::Full.into());
    }
    let subject = match pool {
        _ if !resource.namespaced => format!("the resource {}", resource.gvr.resource),
        Pool::Objects => format!("the namespace {}", write.account),
        Pool::Events => format!("with its Events, the namespace {}", write.account),
    };
    let mut why = refusal.to_string();
    if refusal != Refusal::Rate && pool == Pool::Objects && resource.namespaced {
        let mut name = String::new();
        if let Some(filler) = budget.filler(write.account, refusal)
            && let Some(largest) = resource_of(&filler.resource)
        {
            name = largest.to_string();
            why += &format!("; {name} take {}% of what it uses", filler.percent);
        }
        let namespace = kind::NAMESPACE.named("", write.account);
        state
            .attempts
            .failed(Attempt::Write, namespace, &name, &format!("It {why}"));
    }
    log_limit::warn!("refused a write: {subject} {why}");
    let seconds = if refusal == Refusal::Rate { 1 } else { 2 };
    Err(ApiError::too_many_requests(format!("{subject} {why}"), seconds))
}

fn runs_pods(resource: &Resource) -> bool {
    let kind = resource.kind.as_str();
    !resource.custom
        && (is_workload(kind) || matches!(kind, "ControllerRevision" | "EndpointSlice" | "Endpoints"))
}

/// Whether an update renews a Lease, removes its object, or changes nothing.
fn is_free(resource: &Resource, write: Write<'_>, new: &Value, old: &Value) -> bool {
    (!resource.custom && resource.kind == "Lease" && write.new.stored <= LEASE_BYTES)
        || deletion::is_released(new, resource)
        || metadata::is_same(new, old)
}

//! Type-checks the expressions of ValidatingAdmissionPolicies and writes the warnings to their status.
//!
//! Every replica does this. Writing the same status twice changes nothing.

use crate::cache::{Filter, Start};
use crate::state::State;
use crate::verbs::change_existing;
use crate::writer::Writer;
use apiserver_core::admission::policy::type_checking::warnings;
use apiserver_core::{ApiError, Resource, tree};
use jsontree::{Value, json};
use kubeview::admissionregistration_v1::ValidatingAdmissionPolicy;
use kubeview::{Object, View};
use std::sync::Arc;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Type-checks each new or changed policy until dropped.
pub(crate) async fn check_types(state: Arc<State>) {
    let group = "admissionregistration.k8s.io";
    let plural = "validatingadmissionpolicies";
    loop {
        let registry = state.registry();
        let (Some(resource), Ok(cache)) = (
            registry.lookup(group, "v1", plural),
            state.filled(group, plural).await,
        ) else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        let Ok(mut subscription) = cache.subscribe(Start::Snapshot, Filter::default()) else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        for (_, event) in std::mem::take(&mut subscription.initial) {
            if let Some(entry) = &event.current {
                check_policy(&state, resource, &entry.shared()).await;
            }
        }
        // The queue closes when the cache loses its history. The outer loop then subscribes again.
        while let Some((_, event)) = subscription.queue.recv().await {
            if let Some(entry) = &event.current {
                check_policy(&state, resource, &entry.shared()).await;
            }
        }
    }
}

async fn check_policy(state: &State, resource: &Resource, policy: &Value) {
    if is_current(policy) {
        return;
    }
    // A failed write is retried at the next change of the policy.
    if let Err(error) = write(state, resource, policy).await {
        tracing::warn!(%error, policy = tree::name(policy), "failed to write the type-checking status of an admission policy");
    }
}

fn is_current(policy: &Value) -> bool {
    let policy = ValidatingAdmissionPolicy::new(policy);
    policy.status().observed_generation() == policy.metadata().generation()
}

async fn write(state: &State, resource: &Resource, policy: &Value) -> Result<(), ApiError> {
    let name = tree::name(policy).to_owned();
    let mut writer = Writer::loopback(state.now());
    writer.subresource = "status".to_owned();
    let change = |current: &Value| {
        let mut new = current.clone();
        if !is_current(current) {
            let found = warnings(current, &state.registry());
            let generation = Object::new(current).metadata().generation();
            let mut edit = ValidatingAdmissionPolicy::edit(&mut new);
            edit.status().observed_generation().set(generation);
            let checking = if found.is_empty() {
                json!({})
            } else {
                json!({"expressionWarnings": found})
            };
            edit.status().type_checking().set(checking);
        }
        Ok(new)
    };
    match change_existing(state, resource, &mut writer, "", &name, change).await {
        Err(error) if error.code != 404 => Err(error),
        _ => Ok(()),
    }
}

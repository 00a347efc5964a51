//! Type-checks the expressions of ValidatingAdmissionPolicies and writes the warnings to their status.
//!
//! Every replica does this. Writing the same status twice changes nothing.

use crate::cache::{Filter, Start};
use crate::state::State;
use crate::verbs::{Next, Ownership, change_object};
use crate::writer::Writer;
use apiserver_core::admission::policy::type_checking::warnings;
use apiserver_core::{ApiError, Resource, tree};
use kubeview::admissionregistration_v1::{ValidatingAdmissionPolicy, ValidatingAdmissionPolicyStatus};
use kubeview::{Object, View};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const RETRY: Duration = Duration::from_secs(1);

/// Type-checks each new or changed policy until cancelled.
pub(crate) async fn check_types(state: Arc<State>, cancel: CancellationToken) {
    tokio::select! {
        biased;
        () = cancel.cancelled() => {}
        () = watch_policies(&state) => {}
    }
}

async fn watch_policies(state: &State) {
    let (group, plural) = ("admissionregistration.k8s.io", "validatingadmissionpolicies");
    loop {
        let registry = state.registry();
        let (Some(resource), Ok(cache)) = (
            registry.lookup(group, "v1", plural),
            state.filled(group, "v1", plural).await,
        ) else {
            tokio::time::sleep(RETRY).await;
            continue;
        };
        let Ok(mut subscription) = cache.subscribe(Start::Snapshot, Filter::default()) else {
            tokio::time::sleep(RETRY).await;
            continue;
        };
        for (_, event) in std::mem::take(&mut subscription.initial) {
            if let Some(entry) = &event.current {
                check_policy(state, resource, &entry.shared()).await;
            }
        }
        // The queue closes when the cache loses its history. The outer loop then subscribes again.
        while let Some((_, event)) = subscription.queue.recv().await {
            if let Some(entry) = &event.current {
                check_policy(state, resource, &entry.shared()).await;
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
    let mut change = |current: Option<&Value>| {
        let current = current.ok_or_else(|| ApiError::not_found(&resource.group_resource(), &name))?;
        let mut new = current.clone();
        if !is_current(current) {
            let found = warnings(current, &state.registry());
            let generation = Object::new(current).metadata().generation();
            let mut edit = ValidatingAdmissionPolicy::edit(&mut new);
            edit.status()
                .set(ValidatingAdmissionPolicyStatus::OBSERVED_GENERATION, generation);
            let checking = if found.is_empty() {
                json!({})
            } else {
                json!({"expressionWarnings": found})
            };
            edit.status()
                .set(ValidatingAdmissionPolicyStatus::TYPE_CHECKING, checking);
        }
        Ok(Next {
            object: new,
            ownership: Ownership::Update,
        })
    };
    match change_object(state, resource, &mut writer, "", &name, &mut change).await {
        Err(error) if error.code != 404 => Err(error),
        _ => Ok(()),
    }
}

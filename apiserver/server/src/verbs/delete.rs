//! Deletes one object (DELETE).

use super::existing::{Attempt, Attempts, Existing, Step};
use crate::admission::{self, Operation};
use crate::call::{Call, decode_body, object_response};
use crate::http::Response;
use crate::objects::{parse, set_resource_version, to_storage};
use crate::state::State;
use crate::store::{Put, StoreError};
use crate::writer::Writer;
use apiserver_core::deletion::{self, DeletionOutcome};
use apiserver_core::options::{DeleteOptions, FieldValidation};
use apiserver_core::{ApiError, GroupVersionKind, Resource, status, tree};
use jsontree::Value;

/// Upstream's warning, from `pkg/registry/batch/job/storage/storage.go` (1.36).
const JOBS_KEEP_PODS: &str = "child pods are preserved by default when jobs are deleted; set \
                              propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning";

/// The result of a deletion.
#[derive(Debug)]
pub(crate) enum Deleted {
    /// The object was removed. Contains its last state.
    Removed(Value),
    /// The object is marked for deletion and will be removed later.
    Waiting(Value),
}

pub(crate) async fn delete(
    state: &State,
    resource: &Resource,
    call: &mut Call,
) -> Result<Response, ApiError> {
    let options = delete_options(call)?;
    if options.ignore_read_errors {
        return super::unreadable::delete(state, resource, call, &options).await;
    }
    let mut writer = Writer::for_deletion(call, &options);
    let namespace = call.info.namespace.clone();
    let name = call.info.name.clone();
    let deleted = delete_object(state, resource, &mut writer, &namespace, &name, &options).await;
    call.warnings.append(&mut writer.warnings);
    let deleted = deleted?;
    let unsaid = options.propagation_policy.is_none() && options.orphan_dependents.is_none();
    if unsaid && (resource.gvr.group.as_str(), resource.gvr.resource.as_str()) == ("batch", "jobs") {
        call.warn(JOBS_KEEP_PODS.to_owned());
    }
    match deleted {
        // Pods and some other resources return their last state instead of a Status (upstream:
        // ReturnDeletedObject).
        Deleted::Removed(object) if returns_object(resource) => object_response(call, resource, 200, &object),
        Deleted::Removed(object) => {
            let status = status::deleted(&resource.group_resource(), &name, tree::uid(&object));
            object_response(call, resource, 200, &status)
        }
        // As upstream, only the deprecated `orphanDependents=false` leads to 202.
        Deleted::Waiting(object) if options.orphan_dependents == Some(false) => {
            object_response(call, resource, 202, &object)
        }
        Deleted::Waiting(object) => object_response(call, resource, 200, &object),
    }
}

fn returns_object(resource: &Resource) -> bool {
    resource.gvr.group.is_empty()
        && matches!(
            resource.gvr.resource.as_str(),
            "pods"
                | "namespaces"
                | "services"
                | "serviceaccounts"
                | "persistentvolumes"
                | "persistentvolumeclaims"
                | "podtemplates"
                | "resourcequotas"
        )
        || (resource.gvr.group == "storage.k8s.io"
            && matches!(
                resource.gvr.resource.as_str(),
                "storageclasses"
                    | "csinodes"
                    | "csidrivers"
                    | "volumeattachments"
                    | "volumeattributesclasses"
            ))
        || resource.gvr.group == "resource.k8s.io"
}

/// Reads the `DeleteOptions` from the body if there is one, otherwise from the query.
pub(super) fn delete_options(call: &Call) -> Result<DeleteOptions, ApiError> {
    if call.body.is_empty() {
        return DeleteOptions::read(call.query(), None);
    }
    let expected = options_kind(call);
    let decoded = decode_body(
        &call.content_type(),
        &call.body,
        &expected,
        FieldValidation::Ignore,
    )?;
    DeleteOptions::read(call.query(), Some(&decoded.value))
}

/// Returns the kind of the `DeleteOptions`. Clients send them in `v1` or in the resource's own version.
fn options_kind(call: &Call) -> GroupVersionKind {
    let api_version = if call.content_type() == "application/vnd.kubernetes.protobuf" {
        kubeschema::protobuf::open(&call.body)
            .map(|envelope| envelope.api_version)
            .ok()
    } else {
        let value = jsontree::parse(&call.body).ok();
        value.and_then(|value| Some(value.get("apiVersion")?.as_str()?.to_owned()))
    };
    match api_version.as_deref() {
        None | Some("") => GroupVersionKind::new("meta.k8s.io", "v1", "DeleteOptions"),
        Some(version) => GroupVersionKind::from_api_version(version, "DeleteOptions"),
    }
}

pub(crate) async fn delete_object(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    namespace: &str,
    name: &str,
    options: &DeleteOptions,
) -> Result<Deleted, ApiError> {
    let mut attempts = Attempts::new(state, resource, namespace, name, !writer.dry_run).await?;
    loop {
        let existing = match attempts.step().await? {
            Step::Done(outcome) => return outcome,
            Step::Start(Some(existing)) => existing,
            Step::Start(None) => return Err(ApiError::not_found(&resource.group_resource(), name)),
        };
        let attempt = delete_from(state, resource, writer, &attempts.key, &existing, options).await;
        if let Some(outcome) = attempts.note(&existing, attempt).await? {
            return Ok(outcome);
        }
    }
}

/// Attempts to delete the object, on condition that it hasn't changed since `existing` was read.
async fn delete_from(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    key: &str,
    existing: &Existing,
    options: &DeleteOptions,
) -> Result<Attempt<Deleted>, ApiError> {
    let old = &existing.value;
    let revision = existing.revision;
    admission::validate(state, resource, writer, Operation::Delete, None, Some(old)).await?;
    Ok(match deletion::delete(old, resource, options, writer.now)? {
        DeletionOutcome::AlreadyDeleting => Attempt::Nothing(Ok(Deleted::Waiting(old.clone()))),
        DeletionOutcome::Remove(last) | DeletionOutcome::Force(last) if writer.dry_run => {
            Attempt::Nothing(Ok(Deleted::Removed(last)))
        }
        DeletionOutcome::Update(new) if writer.dry_run => Attempt::Nothing(Ok(Deleted::Waiting(new))),
        DeletionOutcome::Remove(mut last) => {
            let deleted = state.store.delete(key, writer.guard(revision)).await;
            match deleted {
                Ok(Put::Done { revision }) => {
                    set_resource_version(&mut last, revision);
                    crate::services::release_unused(state, resource, None, old, revision).await;
                    Attempt::Written(Deleted::Removed(last))
                }
                Ok(Put::Conflict(found)) => Attempt::Conflict(found),
                Err(error) => Attempt::Failed(error.into()),
            }
        }
        DeletionOutcome::Force(last) => Box::pin(force(state, resource, writer, key, existing, last)).await?,
        DeletionOutcome::Update(mut new) => {
            let bytes = to_storage(state, &new, resource).await?;
            let put = state
                .store
                .put(key, &bytes, writer.guard(revision), existing.lease)
                .await;
            match put {
                Ok(Put::Done { revision }) => {
                    set_resource_version(&mut new, revision);
                    admission::await_termination(state, resource, revision).await;
                    Attempt::Written(Deleted::Waiting(new))
                }
                Ok(Put::Conflict(found)) => Attempt::Conflict(found),
                Err(error) => Attempt::Failed(error.into()),
            }
        }
    })
}

/// Stores a pod's last state, and then removes the pod.
async fn force(
    state: &State,
    resource: &Resource,
    writer: &Writer,
    key: &str,
    existing: &Existing,
    mut last: Value,
) -> Result<Attempt<Deleted>, ApiError> {
    let bytes = to_storage(state, &last, resource).await?;
    let guard = writer.guard(existing.revision);
    let marked = match state.store.put(key, &bytes, guard, existing.lease).await {
        Ok(Put::Done { revision }) => revision,
        // A lack of room must not prevent a deletion.
        Err(StoreError::Full | StoreError::TooLarge(_)) => existing.revision,
        Ok(Put::Conflict(found)) => return Ok(Attempt::Conflict(found)),
        Err(error) => return Ok(Attempt::Failed(error.into())),
    };
    let revision = match state.store.delete(key, writer.guard(marked)).await {
        Ok(Put::Done { revision }) => revision,
        Ok(Put::Conflict(found)) => {
            let current = found.as_ref().map(parse).transpose()?;
            if marked == existing.revision || current.is_some_and(|pod| tree::uid(&pod) == tree::uid(&last)) {
                return Ok(Attempt::Conflict(found));
            }
            // Any update removes a marked pod. A successor with its name must stay.
            marked
        }
        Err(error) => return Ok(Attempt::Failed(error.into())),
    };
    set_resource_version(&mut last, revision);
    Ok(Attempt::Written(Deleted::Removed(last)))
}

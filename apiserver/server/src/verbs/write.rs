//! The write pipeline that every change of an object takes.
//!
//! Read, change, default, track ownership, admit, prepare, validate, and write on condition that the revision
//! is unchanged. After a conflict, start again. Follows registry/generic/registry/store.go (Kubernetes 1.36).

use super::existing::{Attempt, Attempts, Existing, Step};
use super::written::{Pending, Written};
use crate::access::check_permission;
use crate::admission::{self, Operation};
use crate::call::Call;
use crate::http::Response;
use crate::metrics::Issuance;
use crate::objects::{set_resource_version, to_storage};
use crate::ownership::{Next, Ownership};
use crate::services::{self, Reserved};
use crate::state::State;
use crate::store::Put;
use crate::whole_floats::WholeFloats;
use crate::writer::Writer;
use apiserver_core::{
    ApiError, Resource, apply, deletion, limits, metadata, owner_references, resource_lists,
};
use http::StatusCode;
use jsontree::Value;
use kubeview::{Object, View};

/// Computes an object's next state from its current one, which is `None` if the object doesn't exist.
type Change<'a> = dyn FnMut(Option<&Value>) -> Result<Next, ApiError> + Send + 'a;

/// The result of [`change_object`].
#[derive(Debug)]
pub(crate) struct Changed {
    /// If the update has removed the last finalizer of a deleted object, this is its last state.
    pub object: Written,
    pub is_new: bool,
}

impl Changed {
    fn updated(object: Value) -> Self {
        Self {
            object: Written::Tree(object),
            is_new: false,
        }
    }

    pub(super) fn respond(self, call: &Call, resource: &Resource) -> Result<Response, ApiError> {
        let code = if self.is_new {
            StatusCode::CREATED
        } else {
            StatusCode::OK
        };
        self.object.respond(call, resource, code)
    }
}

/// Updates or creates `namespace/name`, through a subresource if the writer names one.
/// Retries after conflicts.
pub(crate) async fn change_object(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    namespace: &str,
    name: &str,
    change: &mut Change<'_>,
) -> Result<Changed, ApiError> {
    let warnings = writer.warnings.len();
    let mut attempts = Attempts::new(state, resource, namespace, name, !writer.dry_run).await?;
    loop {
        let step = attempts.step().await?;
        // Only the warnings of the last attempt are kept.
        if matches!(step, Step::Start(_)) {
            writer.warnings.truncate(warnings);
        }
        let mut existing = match step {
            Step::Done(outcome) => return outcome,
            Step::Start(Some(existing)) => existing,
            Step::Start(None) => {
                let next = change(None)?;
                metadata::check_no_uid(&next.object, resource)?;
                check_permission(state, &writer.user, "create", resource, namespace, name).await?;
                match super::create_object(state, resource, writer, namespace, next.object, next.ownership)
                    .await
                {
                    // Another client created it meanwhile, so update it.
                    Err(error) if error.reason == apiserver_core::Reason::AlreadyExists => continue,
                    done => return done.map(|object| Changed { object, is_new: true }),
                }
            }
        };
        let attempt = change_from(state, resource, writer, &attempts.key, &mut existing, change).await;
        if let Some(outcome) = attempts.note(&existing, attempt).await? {
            return Ok(outcome);
        }
    }
}

/// Like [`change_object`], but fails with 404 if the object doesn't exist.
/// The writer becomes the owner of the changed fields.
pub(crate) async fn change_existing(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    namespace: &str,
    name: &str,
    change: impl FnMut(&Value) -> Result<Value, ApiError> + Send,
) -> Result<Changed, ApiError> {
    change_existing_as(
        state,
        resource,
        writer,
        namespace,
        name,
        Ownership::Update,
        change,
    )
    .await
}

/// Like [`change_existing`], but `ownership` decides whether the writer becomes an owner.
pub(crate) async fn change_existing_as(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    namespace: &str,
    name: &str,
    ownership: Ownership,
    mut change: impl FnMut(&Value) -> Result<Value, ApiError> + Send,
) -> Result<Changed, ApiError> {
    let mut next = |current: Option<&Value>| {
        let current = current.ok_or_else(|| ApiError::not_found(&resource.group_resource(), name))?;
        Ok(Next {
            object: change(current)?,
            ownership: ownership.clone(),
        })
    };
    change_object(state, resource, writer, namespace, name, &mut next).await
}

/// Attempts to write the object's next state, on condition that it hasn't changed since `existing` was read.
/// It may take the value out of `existing`.
async fn change_from(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    key: &str,
    existing: &mut Existing,
    change: &mut Change<'_>,
) -> Result<Attempt<Changed>, ApiError> {
    let old = &existing.value;
    let revision = existing.revision;
    let next = change(Some(old))?;
    let needs_owners = next.ownership.is_done();
    let (mut new, reserved) = prepare(state, resource, writer, next, old).await?;
    if deletion::is_released(&new, resource) {
        if writer.dry_run {
            return Ok(Attempt::Nothing(Ok(Changed::updated(new))));
        }
        let deleted = state.store.delete(key, writer.guard(revision)).await;
        return Ok(match deleted {
            Ok(Put::Done { revision }) => {
                set_resource_version(&mut new, revision);
                services::release_unused(state, resource, None, old, revision).await;
                Attempt::Written(Changed::updated(new))
            }
            Ok(Put::Conflict(found)) => Attempt::Conflict(found),
            Err(error) => Attempt::Failed(error.into()),
        });
    }
    if !existing.is_stale && metadata::is_same(&new, old) {
        return Ok(Attempt::Nothing(Ok(Changed::updated(existing.value.take()))));
    }
    set_resource_version(&mut new, revision);
    if writer.dry_run {
        return Ok(Attempt::Nothing(Ok(Changed::updated(new))));
    }
    let issuance = Issuance::from_update(resource, &new, old);
    let bytes = to_storage(state, &new, resource).await?;
    let mut pending = Pending::new(resource, new, bytes, needs_owners);
    // The old tree is dropped too, unless the new one is kept.
    let old = pending.tree().is_some().then_some(existing.value.take());
    // An updated Event gets a new lease, so its TTL starts again.
    let lease = if existing.lease == 0 {
        0
    } else {
        state.event_leases.lease(&state.store).await?
    };
    let put = pending.put(state, key, writer.guard(revision), lease).await;
    Ok(match put {
        Ok(Put::Done { revision }) => {
            if let Some(issuance) = issuance {
                state.issuance_counts.add(issuance);
            }
            if let Some(old) = &old {
                services::release_unused(state, resource, pending.tree(), old, revision).await;
            }
            Attempt::Written(Changed {
                object: pending.written(state, resource, revision).await,
                is_new: false,
            })
        }
        Ok(Put::Conflict(found)) => {
            reserved.release(state).await;
            Attempt::Conflict(found)
        }
        Err(error) => Attempt::Failed(reserved.fail(state, error).await),
    })
}

/// Defaults, admits and validates the desired state.
/// Returns the object to store and its Service reservations.
async fn prepare(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    next: Next,
    old: &Value,
) -> Result<(Value, Reserved), ApiError> {
    let Next {
        object: mut new,
        ownership,
    } = next;
    metadata::begin_update(&mut new, old, resource)?;
    mutate(state, resource, writer, &mut new, Some(old), &ownership).await?;
    if writer.subresource.is_empty() {
        resource.strategy.prepare_for_update(&mut new, old);
    } else {
        resource
            .strategy
            .prepare_for_subresource_update(&writer.subresource, &mut new, old);
    }
    resource
        .strategy
        .set_timestamps(&mut new, Some(old), &writer.now_text());
    let reserved = services::reserve(state, resource, writer, &mut new, Some(old)).await?;
    if let Err(error) = check(state, resource, writer, &new, Some(old)).await {
        reserved.release(state).await;
        return Err(error);
    }
    let warnings = match writer.subresource.as_str() {
        "status" => resource.strategy.status_warnings(&new, old),
        _ => resource.strategy.warnings(&new, Some(old)),
    };
    writer.warnings.extend(warnings);
    Ok((new, reserved))
}

/// Defaults an object, and records its writer as the owner of the changed fields.
pub(super) fn draft(
    resource: &Resource,
    writer: &mut Writer,
    new: &mut Value,
    old: Option<&Value>,
    ownership: &Ownership,
) {
    if matches!(ownership, Ownership::Drafted) {
        return;
    }
    if resource.custom {
        writer.whole_floats = WholeFloats::find(new);
    }
    // As upstream, a binding only adds the node to the stored pod.
    if writer.subresource != "binding" {
        resource_lists::round(new, old, resource);
        match old {
            Some(old) => resource.strategy.default_update(new, old),
            None => resource.strategy.default(new),
        }
    }
    writer.warnings.extend(owner_references::deduplicate(new, false));
    match ownership {
        Ownership::Update => crate::ownership::request(new, old, &Default::default(), resource, writer),
        Ownership::Request(blanks) => crate::ownership::request(new, old, blanks, resource, writer),
        Ownership::Done | Ownership::Drafted => {}
    }
}

/// Makes a [`draft`], and runs mutating admission. As upstream, the strategy comes afterwards, so that it sees
/// what admission has changed. Nobody owns what these two add.
pub(super) async fn mutate(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    new: &mut Value,
    old: Option<&Value>,
    ownership: &Ownership,
) -> Result<(), ApiError> {
    draft(resource, writer, new, old, ownership);
    let operation = if old.is_some() {
        Operation::Update
    } else {
        Operation::Create
    };
    let tracked = Object::new(new).metadata().managed_fields().raw().cloned();
    admission::mutate(state, resource, writer, operation, new, old).await?;
    writer.warnings.extend(apply::check_admitted(new, tracked));
    writer.warnings.extend(owner_references::deduplicate(new, true));
    Ok(())
}

/// Runs all checks on the final object: size limits, validation, escalation, validating
/// admission, budget and quota.
pub(super) async fn check(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    new: &Value,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    limits::check(new, old, resource)?;
    match old {
        Some(old) => {
            if let Err(invalid) = metadata::validate_change(new, old, resource, &writer.subresource) {
                Box::pin(crate::escalation::check_invalid(
                    state, resource, writer, new, old,
                ))
                .await?;
                return Err(invalid);
            }
        }
        None => metadata::validate_create(new, resource)?,
    }
    let operation = old.map_or(Operation::Create, |_| Operation::Update);
    crate::escalation::check(state, resource, writer, new, old).await?;
    admission::validate(state, resource, writer, operation, Some(new), old).await?;
    super::charge::charge(state, resource, writer, new, old).await?;
    super::quota::charge(state, resource, writer, new, old).await
}

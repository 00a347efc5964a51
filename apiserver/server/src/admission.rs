//! Admission control: plugins, policies and webhooks that may change or reject a write.
//!
//! The order is upstream's. First come the mutating plugins, policies and webhooks, then those that asked for
//! reinvocation. The validating plugins, policies and webhooks then check the final object. If a
//! plugin needs an object that isn't in the watch caches, the object is read from the store and
//! only the plugins run again.

mod cel_inputs;
mod connect;
mod conversions;
mod hooks;
mod objects;
mod plugins;
mod subject;

use crate::call::Call;
use crate::machine_objects;
use crate::scale::{scale_of, scaled};
use crate::state::State;
use crate::writer::Writer;
use apiserver_core::{ApiError, Resource, tree};
use hooks::ReinvocationOrder;
use jsontree::Value;
use objects::prepare;
use subject::Subject;

pub(crate) use apiserver_core::admission::Operation;
pub(crate) use connect::{Mutations, connect};

/// Runs mutating admission on an object that is created or updated.
pub(crate) async fn mutate(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    operation: Operation,
    new: &mut Value,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    prepare(state).await?;
    plugins::mutate(state, resource, writer, operation, new, old).await?;
    if writer.admitted || !state.configurations.may_mutate() || machine_objects::is_of_servers(resource, new)
    {
        return Ok(());
    }
    if writer.subresource == "scale" {
        // Policies and webhooks see the `Scale`, not the workload behind it.
        let mut scale = scale_of(new, resource);
        let old = old.map(|old| scale_of(old, resource));
        let subject = Subject::new(state, resource, writer, operation, &scale, old.as_ref()).await?;
        mutate_sent(state, &subject, writer, &mut scale).await?;
        *new = scaled(new, &scale, tree::name(new), resource)?;
        return Ok(());
    }
    let subject = Subject::new(state, resource, writer, operation, new, old).await?;
    let mut order = ReinvocationOrder::default();
    if hooks::mutate(state, &subject, writer, Some(&mut *new), &mut order).await? {
        plugins::mutate(state, resource, writer, operation, new, old).await?;
        order.second_round();
        hooks::mutate(state, &subject, writer, Some(new), &mut order).await?;
    }
    Ok(())
}

/// Runs validating admission. `new` is `None` for a deletion.
pub(crate) async fn validate(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    operation: Operation,
    new: Option<&Value>,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    prepare(state).await?;
    machine_objects::check(state, resource, writer, new, old).await?;
    let deletes = operation == Operation::Delete;
    let needs_hooks = !writer.admitted
        && (state.configurations.may_validate() || (deletes && state.configurations.may_mutate()));
    if !needs_hooks {
        return plugins::validate(state, resource, writer, operation, new, old).await;
    }
    let scales = (writer.subresource == "scale").then(|| {
        let scale = |object: Option<&Value>| object.map(|object| scale_of(object, resource));
        (scale(new), scale(old))
    });
    let (visible, visible_old) = match &scales {
        Some((new, old)) => (new.as_ref(), old.as_ref()),
        None => (new, old),
    };
    let object_or_old = visible.or(visible_old).unwrap_or(&Value::Null);
    let subject = Subject::new(state, resource, writer, operation, object_or_old, visible_old).await?;
    if deletes {
        // A deletion has no object to mutate, but mutating webhooks may still reject it.
        hooks::mutate(state, &subject, writer, None, &mut ReinvocationOrder::default()).await?;
    }
    plugins::validate(state, resource, writer, operation, new, old).await?;
    hooks::validate(state, &subject, writer, visible).await
}

/// Runs policies and webhooks on an object that isn't stored: a review, a `Binding`, an `Eviction` or a
/// `TokenRequest`. The writes that result from this object skip policies and webhooks.
pub(crate) async fn admit_posted(
    state: &State,
    resource: &Resource,
    call: &mut Call,
    writer: &mut Writer,
    posted: &mut Value,
) -> Result<(), ApiError> {
    prepare(state).await?;
    if state.configurations.may_mutate() || state.configurations.may_validate() {
        let subject = Subject::new(state, resource, writer, Operation::Create, posted, None).await?;
        let mut outcome = mutate_sent(state, &subject, writer, posted).await;
        if outcome.is_ok() {
            outcome = hooks::validate(state, &subject, writer, Some(&*posted)).await;
        }
        call.warnings.append(&mut writer.warnings);
        outcome?;
    }
    writer.admitted = true;
    Ok(())
}

/// Runs mutating policies and webhooks, but no plugins, on an object that isn't stored itself.
async fn mutate_sent(
    state: &State,
    subject: &Subject<'_>,
    writer: &mut Writer,
    sent: &mut Value,
) -> Result<(), ApiError> {
    let mut order = ReinvocationOrder::default();
    if hooks::mutate(state, subject, writer, Some(&mut *sent), &mut order).await? {
        order.second_round();
        hooks::mutate(state, subject, writer, Some(sent), &mut order).await?;
    }
    Ok(())
}

/// Waits until admission knows of a namespace's deletion at `revision`, so that the client's next request
/// can create nothing in it.
pub(crate) async fn await_termination(state: &State, resource: &Resource, revision: i64) {
    if resource.gvr.group.is_empty() && resource.gvr.resource == "namespaces" {
        let cache = state.cache_of(resource);
        // The deletion has succeeded, even if the cache stays behind.
        let _is_behind = cache.wait_until(revision, state.caches.wait_timeout()).await;
    }
}

//! Runs the plugins of `apiserver_core::admission` against this server's caches.

use super::Operation;
use super::objects::ObjectLookup;
use crate::state::State;
use crate::writer::Writer;
use apiserver_core::admission::{Context, Request};
use apiserver_core::{ApiError, Resource, names, tree};
use serde_json::Value;

/// Runs the mutating plugins.
pub(super) async fn mutate(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    operation: Operation,
    new: &mut Value,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    let mut objects = ObjectLookup::new(state, &writer.user);
    loop {
        let mut candidate = new.clone();
        let (outcome, warnings) = {
            let mut suffix = suffix(state);
            let mut context = Context {
                objects: &objects,
                suffix: &mut suffix,
                tolerations: state.tolerations,
                warnings: Vec::new(),
            };
            let request = request(resource, writer, operation, new, old);
            let outcome = apiserver_core::admission::mutate(&request, &mut candidate, &mut context);
            (outcome, context.warnings)
        };
        // Either outcome may be based on a cache that is behind, so missing objects are read from the store.
        if objects.fetch_missing().await? {
            continue;
        }
        outcome?;
        *new = candidate;
        writer.warnings.extend(warnings);
        return Ok(());
    }
}

/// Runs the validating plugins. `new` is `None` for a deletion.
pub(super) async fn validate(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    operation: Operation,
    new: Option<&Value>,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    let mut objects = ObjectLookup::new(state, &writer.user);
    loop {
        let (outcome, warnings) = {
            let mut suffix = suffix(state);
            let mut context = Context {
                objects: &objects,
                suffix: &mut suffix,
                tolerations: state.tolerations,
                warnings: Vec::new(),
            };
            let about = new.or(old).unwrap_or(&Value::Null);
            let request = request(resource, writer, operation, about, old);
            let outcome = apiserver_core::admission::validate(&request, new, &mut context);
            (outcome, context.warnings)
        };
        if objects.fetch_missing().await? {
            continue;
        }
        outcome?;
        writer.warnings.extend(warnings);
        return Ok(());
    }
}

fn request<'a>(
    resource: &'a Resource,
    writer: &'a Writer,
    operation: Operation,
    object: &'a Value,
    old: Option<&'a Value>,
) -> Request<'a> {
    Request {
        operation,
        resource,
        subresource: &writer.subresource,
        namespace: tree::namespace(object),
        name: tree::name(object),
        user: writer.user.subject(),
        old,
    }
}

fn suffix(state: &State) -> impl FnMut() -> String + '_ {
    || {
        let mut random = [0_u8; 5];
        state.env.random.fill(&mut random);
        names::suffix(random)
    }
}

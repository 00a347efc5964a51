//! Runs the plugins of `apiserver_core::admission` against this server's caches.

use super::Operation;
use super::objects::ObjectLookup;
use crate::state::State;
use crate::writer::Writer;
use apiserver_core::admission::{Context, Request};
use apiserver_core::{ApiError, Resource, names, tree};
use jsontree::Value;
use kubeview::{Object, View};

/// Runs the mutating plugins.
pub(super) async fn mutate(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    operation: Operation,
    new: &mut Value,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    let changed = run(state, writer, |writer, context| {
        let mut candidate = new.clone();
        let request = request(resource, writer, operation, new, old);
        apiserver_core::admission::mutate(&request, &mut candidate, context)?;
        Ok(candidate)
    })
    .await?;
    *new = changed;
    Ok(())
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
    let about = new.or(old).unwrap_or(&Value::Null);
    run(state, writer, |writer, context| {
        let request = request(resource, writer, operation, about, old);
        apiserver_core::admission::validate(&request, new, context)
    })
    .await
}

/// Runs `plugins` repeatedly, until they have found all the objects that they need.
async fn run<T>(
    state: &State,
    writer: &mut Writer,
    plugins: impl Fn(&Writer, &mut Context<'_>) -> Result<T, ApiError>,
) -> Result<T, ApiError> {
    let mut objects = ObjectLookup::new(state, &writer.user);
    loop {
        let (outcome, warnings, annotations, findings) = {
            let mut suffix = suffix(state);
            let mut context = Context {
                objects: &objects,
                registry: &state.registry(),
                plugins: state.admission.plugins,
                suffix: &mut suffix,
                tolerations: state.admission.tolerations,
                pod_security: &state.admission.pod_security,
                findings: Vec::new(),
                warnings: Vec::new(),
                annotations: writer.annotations.are_kept().then(Vec::new),
            };
            (
                plugins(writer, &mut context),
                context.warnings,
                context.annotations,
                context.findings,
            )
        };
        // Both success and rejection may rest on an outdated cache, so objects that it lacked are
        // read from the store.
        if objects.fetch_missing().await? {
            continue;
        }
        writer.annotations.extend(annotations.unwrap_or_default());
        state.pod_security_counts.add(&findings);
        let result = outcome?;
        writer.warnings.extend(warnings);
        return Ok(result);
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
        name: match tree::name(object) {
            "" => Object::new(object).metadata().generate_name(),
            name => name,
        },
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

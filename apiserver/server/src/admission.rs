//! Admission: plugins, policies and webhooks, which may change or refuse a write.
//!
//! Upstream's order: the mutating plugins, mutating policies and webhooks, then again those that want to see later
//! changes; then, on the object to be stored, the validating plugins, policies and webhooks. If the caches lacked
//! something, plugins run again, but webhooks aren't called again for that.

mod absences;
mod cel_inputs;
mod configurations;
mod conversions;
mod hooks;
mod objects;
mod plugins;
mod subject;
mod type_checking;

use crate::audit::Annotations;
use crate::state::State;
use crate::subresources::{scale_of, scaled};
use crate::user::UserInfo;
use crate::verbs::Writer;
use apiserver_core::{ApiError, GroupVersionKind, RequestInfo, Resource, tree};
use hooks::ReinvocationOrder;
use objects::prepare;
use serde_json::{Value, json};
use subject::Subject;

pub(crate) use absences::AbsenceCache;
pub(crate) use apiserver_core::admission::Operation;
pub(crate) use configurations::Configurations;
pub(crate) use type_checking::check_types;

/// Everything that may change an object that is created or updated.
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
    if writer.admitted || !state.configurations.may_mutate() {
        return Ok(());
    }
    if writer.subresource == "scale" {
        // Others see the `Scale`, not the workload behind it.
        let (mut scale, old) = (scale_of(new, resource), old.map(|old| scale_of(old, resource)));
        mutate_posted(state, resource, writer, operation, &mut scale, old.as_ref()).await?;
        *new = scaled(new, &scale, tree::name(new), resource)?;
        return Ok(());
    }
    let subject = Subject::new(state, resource, writer, operation, new, old).await?;
    let mut order = ReinvocationOrder::default();
    if hooks::mutate(state, &subject, writer, Some(&mut *new), &mut order).await? {
        plugins::mutate(state, resource, writer, operation, new, old).await?;
        order.second_round(Some(&*new));
        hooks::mutate(state, &subject, writer, Some(new), &mut order).await?;
    }
    Ok(())
}

/// Everything that may still refuse the write; `new` is absent for a deletion.
pub(crate) async fn validate(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    operation: Operation,
    new: Option<&Value>,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    prepare(state).await?;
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
        // There is nothing to change, but mutating webhooks may refuse a deletion as well.
        hooks::mutate(state, &subject, writer, None, &mut ReinvocationOrder::default()).await?;
    }
    plugins::validate(state, resource, writer, operation, new, old).await?;
    hooks::validate(state, &subject, writer, visible).await
}

/// Policies and webhooks for an object that is posted to a subresource: a `Binding`, an `Eviction`, a `TokenRequest`.
/// Its effects on other objects are then the server's own writes.
pub(crate) async fn admit_posted(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    posted: &mut Value,
) -> Result<(), ApiError> {
    prepare(state).await?;
    if !writer.admitted && (state.configurations.may_mutate() || state.configurations.may_validate()) {
        mutate_posted(state, resource, writer, Operation::Create, posted, None).await?;
        let subject = Subject::new(state, resource, writer, Operation::Create, posted, None).await?;
        hooks::validate(state, &subject, writer, Some(&*posted)).await?;
    }
    writer.admitted = true;
    Ok(())
}

/// Lets policies and webhooks change an object that was sent to a subresource. No plugin applies to it.
async fn mutate_posted(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    operation: Operation,
    sent: &mut Value,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    let subject = Subject::new(state, resource, writer, operation, sent, old).await?;
    let mut order = ReinvocationOrder::default();
    if hooks::mutate(state, &subject, writer, Some(&mut *sent), &mut order).await? {
        order.second_round(Some(&*sent));
        hooks::mutate(state, &subject, writer, Some(sent), &mut order).await?;
    }
    Ok(())
}

/// `exec`, `attach`, `portforward` and `proxy`: what the query asks for, as an object.
pub(crate) async fn connect(
    state: &State,
    info: &RequestInfo,
    parts: &http::request::Parts,
    user: &UserInfo,
) -> Result<(), ApiError> {
    prepare(state).await?;
    if !state.configurations.may_mutate() && !state.configurations.may_validate() {
        return Ok(());
    }
    let registry = state.registry();
    let Some(resource) = registry.lookup(&info.api_group, &info.api_version, &info.resource) else {
        return Ok(());
    };
    let mut writer = Writer::loopback(state.now());
    writer.admitted = false;
    writer.user = user.clone();
    writer.subresource.clone_from(&info.subresource);
    writer.annotations = Annotations::from_parts(parts);
    let subresource = resource.subresource(&info.subresource);
    let kind = subresource.map_or_else(|| resource.gvk(), |subresource| subresource.kind.clone());
    let options = connect_options(&kind, parts.uri.query().unwrap_or_default(), info);
    // The object has no name of its own.
    let mut about = options.clone();
    tree::set(&mut about, &["metadata", "name"], info.name.as_str());
    tree::set(&mut about, &["metadata", "namespace"], info.namespace.as_str());
    let subject = Subject::new(state, resource, &writer, Operation::Connect, &about, None).await?;
    let mut options = options;
    hooks::mutate(
        state,
        &subject,
        &mut writer,
        Some(&mut options),
        &mut ReinvocationOrder::default(),
    )
    .await?;
    hooks::validate(state, &subject, &mut writer, Some(&options)).await
}

/// `PodExecOptions` and its like.
fn connect_options(kind: &GroupVersionKind, query: &str, info: &RequestInfo) -> Value {
    let mut options = json!({"kind": kind.kind, "apiVersion": kind.api_version()});
    let mut lists: std::collections::BTreeMap<&str, Vec<Value>> = std::collections::BTreeMap::new();
    for (key, value) in apiserver_core::request_info::query_pairs(query) {
        match &*key {
            "stdin" | "stdout" | "stderr" | "tty" => {
                let set = apiserver_core::request_info::truthy(&value);
                options[&*key] = json!(set);
            }
            "container" => options["container"] = json!(value),
            "command" => lists.entry("command").or_default().push(json!(value)),
            "ports" => {
                let ports = value.split(',').filter_map(|port| port.parse::<i64>().ok());
                lists.entry("ports").or_default().extend(ports.map(Value::from));
            }
            _ => {}
        }
    }
    for (field, values) in lists {
        options[field] = json!(values);
    }
    if info.subresource == "proxy" {
        let (_, path) = info.split_after_subresource();
        options["path"] = json!(percent_encoding::percent_decode_str(path).decode_utf8_lossy());
    }
    options
}

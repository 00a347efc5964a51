//! Handles unreadable stored values: blocks the writes that they might affect, and deletes them on request.

use crate::access::check_permission;
use crate::audit::Annotations;
use crate::cache::Filter;
use crate::call::{Call, value_response};
use crate::http::Response;
use crate::state::State;
use crate::store::{Put, read_object};
use apiserver_core::options::{DeleteOptions, IGNORE_READ_ERRORS};
use apiserver_core::routes::{Connect, Route, Verb};
use apiserver_core::{ApiError, FieldError, FieldPath, Resource, status};

const ADMISSION: &str = "admissionregistration.k8s.io";
const CLUSTER_RULES: [&str; 6] = [
    "mutatingadmissionpolicies",
    "mutatingadmissionpolicybindings",
    "mutatingwebhookconfigurations",
    "validatingadmissionpolicies",
    "validatingadmissionpolicybindings",
    "validatingwebhookconfigurations",
];
const NAMESPACE_RULES: [&str; 2] = ["limitranges", "resourcequotas"];

/// Rejects a request that an unreadable admission rule might forbid.
/// Leases are exempt, so that heartbeats of nodes and leaders continue.
pub(crate) async fn check_admission_rules(
    state: &State,
    resource: &Resource,
    route: Route,
    namespace: &str,
) -> Result<(), ApiError> {
    let only_reads = matches!(
        route,
        Route::Verb(Verb::Get | Verb::List | Verb::Watch) | Route::Connect(Connect::Log)
    );
    let is_review = !resource.is_stored() && resource.kind != "Binding";
    if only_reads || is_review || matches!(resource.gvr.group.as_str(), ADMISSION | "coordination.k8s.io") {
        return Ok(());
    }
    for rules in CLUSTER_RULES {
        state
            .filled(ADMISSION, rules)
            .await?
            .check_readable(&Filter::default())?;
    }
    if resource.namespaced && matches!(route, Route::Verb(Verb::Create | Verb::Update | Verb::Patch)) {
        for rules in NAMESPACE_RULES {
            state
                .filled("", rules)
                .await?
                .check_readable(&Filter::namespace(namespace))?;
        }
    }
    Ok(())
}

/// Deletes an unreadable value. Admission and finalizers can't apply, so this needs a separate RBAC verb.
/// Follows `registry/generic/registry/corrupt_obj_deleter.go` (1.36).
pub(super) async fn delete(
    state: &State,
    resource: &Resource,
    call: &Call,
    options: &DeleteOptions,
) -> Result<Response, ApiError> {
    let namespace = call.info.namespace.as_str();
    let name = call.info.name.as_str();
    check_permission(
        state,
        &call.user,
        "unsafe-delete-ignore-read-errors",
        resource,
        namespace,
        name,
    )
    .await?;
    Annotations::from_parts(&call.parts)
        .add("apiserver.k8s.io/unsafe-delete-ignore-read-error".to_owned(), "");
    let invalid = |why: &str| {
        let error = FieldError::invalid(&FieldPath::new(IGNORE_READ_ERRORS), true, why);
        ApiError::invalid("meta.k8s.io", "DeleteOptions", name, &[error])
    };
    if options.precondition_uid.is_some() || options.precondition_resource_version.is_some() {
        return Err(invalid("cannot be set together with .preconditions"));
    }
    let key = resource.key(namespace, name);
    let group_resource = resource.group_resource();
    let (stored, _) = state.store.get(&key).await?;
    let stored = stored.ok_or_else(|| ApiError::not_found(&group_resource, name))?;
    if read_object(&stored.value).is_ok() {
        return Err(invalid("the object is readable; delete it without this option"));
    }
    if !options.dry_run {
        let writer =
            crate::writer::Writer::from_call(call, &apiserver_core::options::WriteOptions::default());
        let deleted = state
            .store
            .delete(&key, writer.guard(stored.mod_revision))
            .await?;
        if let Put::Conflict(_) = deleted {
            return Err(ApiError::modified(&group_resource, name));
        }
        tracing::warn!(
            key,
            user = call.user.username,
            "deleted an unreadable value from the store"
        );
    }
    Ok(value_response(
        200,
        &status::deleted(&group_resource, name, ""),
        call.accepted,
    ))
}

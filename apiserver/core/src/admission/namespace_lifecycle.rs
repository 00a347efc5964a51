//! Rejects new objects in missing or terminating namespaces, and the deletion of system namespaces.

use super::{Context, Objects, Operation, Outcome, Request};
use apiserver_objects_core::group_resource::GroupResource;
use apiserver_objects_core::status::{ApiError, Cause};
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::Namespace;
use std::sync::Arc;

const IMMORTAL: [&str; 3] = ["default", "kube-system", "kube-public"];

pub(super) fn check(request: &Request<'_>, objects: &dyn Objects) -> Outcome {
    if request.concerns("", "namespaces") {
        if request.operation == Operation::Delete && IMMORTAL.contains(&request.name) {
            return Err(request.forbidden("this namespace may not be deleted"));
        }
        return Ok(());
    }
    // Existing objects in a terminating namespace can still be updated and deleted.
    let is_access_review = request.concerns("authorization.k8s.io", "localsubjectaccessreviews");
    if request.namespace.is_empty() || request.operation != Operation::Create || is_access_review {
        return Ok(());
    }
    let namespace = existing(request, objects)?;
    if Namespace::new(&namespace)
        .metadata()
        .deletion_timestamp()
        .is_none()
    {
        return Ok(());
    }
    let why = format!(
        "unable to create new content in namespace {} because it is being terminated",
        request.namespace
    );
    Err(request.forbidden(why).with_cause(Cause {
        reason: "NamespaceTerminating".to_owned(),
        message: format!("namespace {} is being terminated", request.namespace),
        field: "metadata.namespace".to_owned(),
    }))
}

/// The plugin NamespaceExists, which rejects all writes in a missing namespace.
pub(super) fn validate_exists(
    request: &Request<'_>,
    _: Option<&Value>,
    context: &mut Context<'_>,
) -> Outcome {
    if request.namespace.is_empty() {
        return Ok(());
    }
    existing(request, context.objects).map(drop)
}

/// Returns the namespace of a request.
pub(super) fn existing(request: &Request<'_>, objects: &dyn Objects) -> Result<Arc<Value>, ApiError> {
    let found = objects.get("", "namespaces", "", request.namespace);
    found.ok_or_else(|| ApiError::not_found(&GroupResource::new("", "namespaces"), request.namespace))
}

//! Allows admin access to DRA devices, which other pods may be using, only in namespaces that are labelled
//! for it. Follows `AuthorizedForAdmin` in `pkg/registry/resource/utils.go`.

use super::{Context, Outcome, Request};
use apiserver_objects_core::field_error::{FieldError, FieldPath};
use apiserver_objects_core::tree;
use jsontree::Value;
use kubeview::View;
use kubeview::resource_v1::{ResourceClaim, ResourceClaimSpec, ResourceClaimTemplate};

const ADMIN_ACCESS_LABEL: &str = "resource.kubernetes.io/admin-access";

pub(super) fn validate(request: &Request<'_>, object: Option<&Value>, context: &mut Context<'_>) -> Outcome {
    let gvr = &request.resource.gvr;
    let Some(object) = object.filter(|_| gvr.group == "resource.k8s.io") else {
        return Ok(());
    };
    let spec = match gvr.resource.as_str() {
        "resourceclaims" => ResourceClaim::new(object).spec(),
        "resourceclaimtemplates" => ResourceClaimTemplate::new(object).spec().spec(),
        _ => return Ok(()),
    };
    // Check only a new claim or a new allocation: the spec is immutable, and an allocation is
    // only added or removed.
    let requested = match request.subresource {
        "" if request.old.is_none() => admin_request(spec),
        "status"
            if request
                .old
                .map(ResourceClaim::new)
                .and_then(admin_result)
                .is_none() =>
        {
            admin_result(ResourceClaim::new(object))
        }
        _ => None,
    };
    let Some(path) = requested else {
        return Ok(());
    };
    let namespace = context.objects.get("", "namespaces", "", request.namespace);
    if namespace.is_some_and(|namespace| tree::label(&namespace, ADMIN_ACCESS_LABEL) == Some("true")) {
        return Ok(());
    }
    let why = format!(
        "admin access to devices requires the `{ADMIN_ACCESS_LABEL}: true` label on the containing namespace"
    );
    let error = FieldError::forbidden(&path.child("adminAccess"), why);
    Err(request.resource.invalid(request.name, &[error]))
}

/// Returns the path of the first device request with admin access.
/// As in upstream, it is a claim's path for a template too.
fn admin_request(spec: ResourceClaimSpec<'_>) -> Option<FieldPath> {
    let mut requests = spec.devices().requests().iter();
    let index = requests.position(|request| request.exactly().admin_access() == Some(true))?;
    Some(FieldPath::new("spec.devices.requests").index(index))
}

/// Returns the path of the first allocated device with admin access.
fn admin_result(claim: ResourceClaim<'_>) -> Option<FieldPath> {
    let mut results = claim.status().allocation().devices().results().iter();
    let index = results.position(|result| result.admin_access() == Some(true))?;
    Some(FieldPath::new("status.allocation.devices.results").index(index))
}

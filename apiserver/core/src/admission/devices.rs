//! Allows admin access to DRA devices, which other pods may be using, only in namespaces that are labelled for it.
//! Follows `AuthorizedForAdmin` in `pkg/registry/resource/utils.go`.

use super::{Context, Request};
use crate::field_error::{FieldError, FieldPath};
use crate::status::ApiError;
use crate::tree;
use serde_json::Value;

const ADMIN_ACCESS_LABEL: &str = "resource.kubernetes.io/admin-access";

pub(super) fn validate(
    request: &Request<'_>,
    object: Option<&Value>,
    context: &mut Context<'_>,
) -> Result<(), ApiError> {
    let spec: &[&str] = match request.resource.gvr.resource.as_str() {
        "resourceclaims" => &["spec", "devices", "requests"],
        "resourceclaimtemplates" => &["spec", "spec", "devices", "requests"],
        _ => return Ok(()),
    };
    if request.resource.gvr.group != "resource.k8s.io" {
        return Ok(());
    }
    let Some(object) = object else {
        return Ok(());
    };
    // The spec is immutable, and an allocation can only be added or removed, so only new ones need a check.
    let requested = match request.subresource {
        "" if request.old.is_none() => first_flagged(object, spec, &["exactly", "adminAccess"]),
        "status" => {
            let results = ["status", "allocation", "devices", "results"];
            let had = request
                .old
                .and_then(|old| first_flagged(old, &results, &["adminAccess"]));
            first_flagged(object, &results, &["adminAccess"]).filter(|_| had.is_none())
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
    let error = FieldError::forbidden(&path, why);
    let (group, kind) = (&request.resource.gvr.group, &request.resource.kind);
    Err(ApiError::invalid(group, kind, request.name, &[error]))
}

/// Returns the `adminAccess` path of the first item of `list` in which `flag` is true.
fn first_flagged(object: &Value, list: &[&str], flag: &[&str]) -> Option<FieldPath> {
    let mut items = tree::list(object, list).iter();
    let index = items.position(|item| tree::flag(item, flag))?;
    let path = FieldPath::new(&list.join(".")).index(index);
    Some(path.child("adminAccess"))
}

//! Patches an object (PATCH), including server-side apply.

use super::write::change_object;
use crate::call::Call;
use crate::http::Response;
use crate::patching::Patcher;
use crate::state::State;
use crate::writer::Writer;
use apiserver_core::options::{WriteKind, WriteOptions};
use apiserver_core::patch::PatchType;
use apiserver_core::{ApiError, Resource};
use jsontree::Value;

pub(crate) async fn patch(state: &State, resource: &Resource, call: &mut Call) -> Result<Response, ApiError> {
    let kind = PatchType::from_media_type(&call.content_type(), resource)?;
    let write_kind = if kind == PatchType::Apply {
        WriteKind::Apply
    } else {
        WriteKind::Patch
    };
    let options = WriteOptions::from_query(call.query(), write_kind)?;
    let mut writer = Writer::from_call(call, &options);
    let view = writer.clone_without_warnings();
    let namespace = call.info.namespace.clone();
    let name = call.info.name.clone();
    let patcher = Patcher::new(kind, resource.gvk(), &call.body, &options);
    let mut warnings = Vec::new();
    let group_resource = resource.group_resource();
    let main = call.info.subresource.is_empty();
    let mut change = |current: Option<&Value>| {
        // Only the warnings of the last attempt are kept.
        warnings.clear();
        if current.is_none() && !(kind == PatchType::Apply && main) {
            return Err(ApiError::not_found(&group_resource, &name));
        }
        let next = patcher.next(current, resource, &view, &mut warnings)?;
        if current.is_none() {
            check_name(&next.object, &name)?;
        }
        Ok(next)
    };
    let changed = change_object(state, resource, &mut writer, &namespace, &name, &mut change).await;
    for warning in warnings.into_iter().chain(writer.warnings) {
        call.warn(warning);
    }
    changed?.respond(call, resource)
}

/// Checks that an object that apply creates has the name in the URL.
fn check_name(object: &Value, name: &str) -> Result<(), ApiError> {
    match apiserver_core::tree::name(object) {
        "" => {
            return Err(ApiError::bad_request(format!(
                "the name of the object ({name} based on URL) was undeterminable: name must be provided"
            )));
        }
        given if given != name => {
            return Err(ApiError::bad_request(format!(
                "the name of the object ({given}) does not match the name on the URL ({name})"
            )));
        }
        _ => {}
    }
    Ok(())
}

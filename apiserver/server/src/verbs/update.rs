//! Replaces an object or one of its subresources (PUT).

use super::write::change_object;
use crate::call::Call;
use crate::http::Response;
use crate::ownership::{Next, Ownership};
use crate::state::State;
use crate::writer::Writer;
use apiserver_core::options::{WriteKind, WriteOptions};
use apiserver_core::{ApiError, Resource, tree};
use jsontree::Value;
use kubeview::{Object, View};

/// Replaces an object; creates it where the resource allows that.
pub(crate) async fn update(
    state: &State,
    resource: &Resource,
    call: &mut Call,
) -> Result<Response, ApiError> {
    let options = WriteOptions::from_query(call.query(), WriteKind::Update)?;
    let (object, blanks) = call.decode_with_blanks(&resource.gvk(), options.field_validation)?;
    let mut writer = Writer::from_call(call, &options);
    let namespace = call.info.namespace.as_str();
    let name = call.info.name.as_str();
    if tree::name(&object).is_empty() && Object::new(&object).metadata().generate_name().is_empty() {
        return Err(ApiError::bad_request("name must be provided"));
    }
    if tree::name(&object) != name {
        return Err(ApiError::bad_request(format!(
            "the name of the object ({}) does not match the name on the URL ({name})",
            tree::name(&object)
        )));
    }
    let may_create = resource.strategy.allow_create_on_update() && writer.subresource.is_empty();
    let discards_spec = writer.subresource == "status" && !resource.custom;
    let mut change = move |current: Option<&Value>| {
        if current.is_none() && !(may_create && tree::resource_version(&object).is_empty()) {
            return Err(ApiError::not_found(&resource.group_resource(), name));
        }
        let mut object = object.clone();
        if discards_spec
            && let Some(spec) = current.and_then(|current| current.get("spec"))
            && object["spec"] == *spec
        {
            // Later steps skip a shared part.
            object["spec"] = spec.clone();
        }
        if state.env.injected_bug.is(support::Bug::StaleUpdateAccepted)
            && let Some(metadata) = object.pointer_mut("/metadata").and_then(Value::as_object_mut)
        {
            metadata.remove("resourceVersion");
        }
        Ok(Next {
            object,
            ownership: Ownership::Request(blanks.clone()),
        })
    };
    let changed = change_object(state, resource, &mut writer, namespace, name, &mut change).await;
    call.warnings.append(&mut writer.warnings);
    changed?.respond(call, resource)
}

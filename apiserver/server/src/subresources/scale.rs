//! The `scale` subresource, which exposes a workload's replicas as an `autoscaling/v1` Scale.
//!
//! Follows pkg/registry/apps/deployment/storage/storage.go, ScaleREST (Kubernetes 1.36).

use crate::call::{Call, object_response};
use crate::http::Response;
use crate::objects::fetch;
use crate::ownership::Ownership;
use crate::patching::Patcher;
use crate::scale::{scale_of, scaled};
use crate::state::State;
use crate::verbs::change_existing_as;
use crate::writer::Writer;
use apiserver_core::options::{WriteKind, WriteOptions};
use apiserver_core::patch::PatchType;
use apiserver_core::{ApiError, GroupVersionKind, Resource};
use jsontree::Value;
use kubeview::View as _;
use kubeview::autoscaling_v1::Scale;

/// Stands for missing replicas while a patch is applied, as upstream.
const UNSTATED: i64 = i32::MIN as i64;

fn kind() -> GroupVersionKind {
    GroupVersionKind::new("autoscaling", "v1", "Scale")
}

pub(super) async fn get(state: &State, resource: &Resource, call: &Call) -> Result<Response, ApiError> {
    let object = fetch(state, resource, &call.info.namespace, &call.info.name).await?;
    if let Some(field) = missing_count(&object, resource) {
        return Err(ApiError::internal(format!(
            "the spec replicas field {field:?} does not exist"
        )));
    }
    object_response(call, resource, 200, &scale_of(&object, resource))
}

/// Returns the path of a custom resource's replicas, if it has none. Its operator then runs a default, and not 0.
fn missing_count<'a>(object: &Value, resource: &'a Resource) -> Option<&'a str> {
    let paths = resource.defined_by.as_ref()?.scale()?;
    paths
        .spec_replicas(object)
        .is_none()
        .then_some(&*paths.spec_replicas_path)
}

pub(super) async fn change(
    state: &State,
    resource: &Resource,
    call: &mut Call,
) -> Result<Response, ApiError> {
    let patch_type = (call.info.verb == "patch")
        .then(|| PatchType::from_media_type(&call.content_type(), resource))
        .transpose()?;
    let (write_kind, ownership) = match patch_type {
        Some(PatchType::Apply) => (WriteKind::Apply, Ownership::Done),
        Some(_) => (WriteKind::Patch, Ownership::Update),
        None => (WriteKind::Update, Ownership::Update),
    };
    let options = WriteOptions::from_query(call.query(), write_kind)?;
    let mut writer = Writer::from_call(call, &options);
    let view = writer.clone_without_warnings();
    let namespace = call.info.namespace.clone();
    let name = call.info.name.clone();
    let body = match patch_type {
        Some(_) => Value::Null,
        None => call.decode_object(&kind(), options.field_validation)?,
    };
    let patcher = patch_type.map(|patch_type| Patcher::new(patch_type, kind(), &call.body, &options));
    let mut warnings = Vec::new();
    let change = |current: &Value| {
        warnings.clear();
        let scale = match &patcher {
            Some(patcher) if write_kind == WriteKind::Apply => {
                let next = patcher.next(Some(current), resource, &view, &mut warnings)?;
                return Ok(next.object);
            }
            Some(patcher) => {
                let mut scale = scale_of(current, resource);
                let missing = missing_count(current, resource);
                if missing.is_some() {
                    Scale::edit(&mut scale).spec().replicas().set(UNSTATED);
                }
                let patched = patcher.next(Some(&scale), resource, &view, &mut warnings)?.object;
                if let Some(field) = missing.filter(|_| Scale::new(&patched).spec().replicas() == UNSTATED) {
                    return Err(ApiError::bad_request(format!(
                        "the spec replicas field {field:?} cannot be empty"
                    )));
                }
                patched
            }
            None => body.clone(),
        };
        scaled(current, &scale, &name, resource)
    };
    let changed =
        change_existing_as(state, resource, &mut writer, &namespace, &name, ownership, change).await;
    for warning in warnings.into_iter().chain(writer.warnings) {
        call.warn(warning);
    }
    object_response(
        call,
        resource,
        200,
        &scale_of(&changed?.object.into_tree()?, resource),
    )
}

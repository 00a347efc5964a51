//! Reads one object (GET).
//!
//! A single get reads the store, which takes one round trip. Concurrent gets share a read of the store's
//! revision instead, and are served from the cache once it has reached that revision. If that takes long,
//! they read the store. Gets of custom resources always do.

use crate::cache::{Entry, Filter, Form, WatchCache, with_resource_version};
use crate::call::{Call, encoder_of};
use crate::http::{Encoding, Response, View, bytes_response};
use crate::objects::{fetch, parse, to_served_version};
use crate::state::State;
use crate::store::read_object;
use apiserver_core::authorization::node_name_of;
use apiserver_core::request_info::{query_value, truthy};
use apiserver_core::resource_version::{ReadAt, for_get};
use apiserver_core::{ApiError, Resource};
use bytes::Bytes;
use http::StatusCode;
use kubeschema::protobuf::{Encoder, ProtobufError};
use kubeview::View as _;
use kubeview::core_v1::Pod;
use std::sync::Arc;

pub(crate) async fn get(state: &State, resource: &Resource, call: &Call) -> Result<Response, ApiError> {
    if query_value(call.query(), "export").is_some_and(|value| truthy(&value)) {
        return Err(ApiError::bad_request(
            "the export parameter, deprecated since v1.14, is no longer supported",
        ));
    }
    let wanted = query_value(call.query(), "resourceVersion").unwrap_or_default();
    let namespace = &call.info.namespace;
    let name = &call.info.name;
    if resource.gvr.group.is_empty()
        && resource.gvr.resource == "pods"
        && let Some(node) = node_name_of(call.user.subject())
    {
        require_own_pod(state, resource, call, node).await?;
    }
    let missing = || ApiError::not_found(&resource.group_resource(), name);
    let key = resource.key(namespace, name);
    let plain = |entry: &Arc<Entry>| {
        let message = |encoder: &Encoder| {
            state
                .messages
                .read(entry, Form::default(), entry.revision, encoder, |message| {
                    message.seal(encoder)
                })
        };
        Ok(plain_response(
            call,
            resource,
            StatusCode::OK,
            || entry.json(),
            message,
        ))
    };
    let get = state.caches.begin_get();
    let cache = match for_get(&wanted)? {
        // The cache of a custom resource may have an earlier schema.
        ReadAt::MostRecent | ReadAt::Exact(_) if resource.custom => None,
        ReadAt::MostRecent | ReadAt::Exact(_) => get.fresh_cache(&resource.key_prefix("")).await?,
        ReadAt::Any => Some(reached(state, resource, 0).await?),
        ReadAt::NotOlderThan(revision) => Some(reached(state, resource, revision).await?),
    };
    let value = match cache {
        None => {
            let stored = state.store.get(&key).await?.0.ok_or_else(missing)?;
            if is_plain(call, resource) && !resource.custom {
                // The cache has checked and completed every version that it holds.
                let cached = super::existing::cached_entry(state, resource, namespace, name);
                if let Some(entry) = cached.filter(|entry| entry.revision == stored.mod_revision) {
                    return plain(&entry);
                }
                read_object(&stored.value).map_err(|defect| defect.at(&stored.key))?;
                let json = with_resource_version(stored.value.into(), stored.mod_revision);
                return Ok(json_response(call, resource, StatusCode::OK, &json));
            }
            parse(&stored)?
        }
        Some(cache) => {
            cache.check_readable(&Filter {
                namespace: resource.namespaced.then(|| namespace.clone()),
                name: Some(name.clone()),
                ..Filter::default()
            })?;
            let entry = cache.get(key.strip_prefix(&cache.prefix).unwrap_or(&key));
            let entry = entry.ok_or_else(missing)?;
            if is_plain(call, resource) {
                return plain(&entry);
            }
            entry.value()
        }
    };
    let value = to_served_version(state, value, resource).await?;
    crate::call::object_response(call, resource, 200, &value)
}

/// The role with which nodes list the peers of NetworkPolicies must not give them other nodes' pods whole.
async fn require_own_pod(state: &State, pods: &Resource, call: &Call, node: &str) -> Result<(), ApiError> {
    let (namespace, name) = (&call.info.namespace, &call.info.name);
    let cached = super::existing::cached_entry(state, pods, namespace, name);
    if cached.is_some_and(|entry| entry.node() == Some(node))
        || Pod::new(&fetch(state, pods, namespace, name).await?)
            .spec()
            .node_name()
            == node
    {
        return Ok(());
    }
    let why = format!("no relationship found between node '{node}' and this object");
    Err(ApiError::forbidden(&pods.group_resource(), name, why))
}

/// Returns the resource's cache once it has reached `revision`.
async fn reached(state: &State, resource: &Resource, revision: u64) -> Result<Arc<WatchCache>, ApiError> {
    let cache = state.cache_of(resource);
    state
        .caches
        .reached(&cache, i64::try_from(revision).unwrap_or(i64::MAX))
        .await?;
    Ok(cache)
}

/// Whether the stored object is sent as it is, in JSON or protobuf.
pub(super) fn is_plain(call: &Call, resource: &Resource) -> bool {
    call.accepted.view == View::Object
        && matches!(call.accepted.encoding, Encoding::Json | Encoding::Protobuf)
        && !resource.needs_conversion()
        && !resource.has_conversion_webhook()
}

/// Responds to a [plain](is_plain) request. JSON replaces a message that can't be built.
pub(super) fn plain_response(
    call: &Call,
    resource: &Resource,
    code: StatusCode,
    json: impl FnOnce() -> Bytes,
    sealed: impl FnOnce(&Encoder) -> Result<Vec<u8>, ProtobufError>,
) -> Response {
    if call.accepted.encoding == Encoding::Protobuf
        && let Some(encoder) = encoder_of(resource, View::Object)
        && let Ok(sealed) = sealed(&encoder)
    {
        return bytes_response(code, Encoding::Protobuf.media_type(), sealed);
    }
    bytes_response(code, Encoding::Json.media_type(), json())
}

/// Like [`plain_response`], for an object that isn't cached.
pub(super) fn json_response(call: &Call, resource: &Resource, code: StatusCode, json: &Bytes) -> Response {
    let message = |encoder: &Encoder| Ok(encoder.seal(&encoder.message(json)?));
    plain_response(call, resource, code, || json.clone(), message)
}

//! Reads one object (GET).

use crate::cache::Filter;
use crate::call::Call;
use crate::http::{Encoding, Response, View, bytes_response};
use crate::objects::{parse, to_served_version};
use crate::state::State;
use crate::store::check_object;
use apiserver_core::request_info::{query_value, truthy};
use apiserver_core::resource_version::{ReadAt, for_get};
use apiserver_core::{ApiError, Resource};
use http::StatusCode;

pub(crate) async fn get(state: &State, resource: &Resource, call: &Call) -> Result<Response, ApiError> {
    if query_value(call.query(), "export").is_some_and(|value| truthy(&value)) {
        return Err(ApiError::bad_request(
            "the export parameter, deprecated since v1.14, is no longer supported",
        ));
    }
    let wanted = query_value(call.query(), "resourceVersion").unwrap_or_default();
    let (namespace, name) = (&call.info.namespace, &call.info.name);
    let missing = || ApiError::not_found(&resource.group_resource(), name);
    let at_least = match for_get(&wanted)? {
        ReadAt::MostRecent | ReadAt::Exact(_) => None,
        ReadAt::Any => Some(0),
        ReadAt::NotOlderThan(revision) => Some(i64::try_from(revision).unwrap_or(i64::MAX)),
    };
    let value = match at_least {
        None => {
            let (stored, _) = state.store.get(&resource.key(namespace, name)).await?;
            let stored = stored.ok_or_else(missing)?;
            if is_plain(call, resource) && !resource.custom {
                // The cache has checked every version that it holds.
                let cached = super::existing::cached_entry(state, resource, namespace, name);
                if cached.is_none_or(|entry| entry.revision != stored.mod_revision) {
                    check_object(&stored.value).map_err(|defect| defect.at(&stored.key))?;
                }
                let json = crate::cache::with_resource_version(&stored.value, stored.mod_revision);
                return Ok(bytes_response(StatusCode::OK, Encoding::Json.media_type(), json));
            }
            parse(&stored)?
        }
        Some(revision) => {
            let cache = state.cache_of(resource);
            state.caches.reached(&cache, revision).await?;
            let key = resource.key(namespace, name);
            let key = key.strip_prefix(&cache.prefix).unwrap_or(&key);
            cache.check_readable(&Filter {
                namespace: resource.namespaced.then(|| namespace.clone()),
                name: Some(name.clone()),
                ..Filter::default()
            })?;
            let entry = cache.get(key).ok_or_else(missing)?;
            if is_plain(call, resource) {
                let json = entry.json();
                return Ok(bytes_response(StatusCode::OK, Encoding::Json.media_type(), json));
            }
            entry.value()
        }
    };
    let value = to_served_version(state, value, resource).await?;
    crate::call::object_response(call, resource, 200, &value)
}

/// Whether the stored JSON can be sent without conversion or re-encoding.
pub(super) fn is_plain(call: &Call, resource: &Resource) -> bool {
    call.accepted.view == View::Object
        && call.accepted.encoding == Encoding::Json
        && !resource.needs_conversion()
        && !resource.has_conversion_webhook()
}

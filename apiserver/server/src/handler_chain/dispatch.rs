//! Dispatches a request to the handler of its verb.

use super::handler::HandlerChain;
use super::load::object_bytes;
use super::warnings::add_warnings;
use crate::call::{Call, error_response};
use crate::clients::Client;
use crate::http::{MEDIA_TYPES, Offer, Protobuf, Response, negotiate, websocket_upgrade};
use crate::state::State;
use crate::verbs;
use apiserver_core::routes::{Route, Verb, route};
use apiserver_core::{ApiError, RequestInfo, Resource};
use http::Method;
use std::pin::pin;
use std::sync::Arc;

/// Finds the resource and the route of a request. Returns `None` for a non-resource request.
pub(super) async fn find_route(
    state: &State,
    method: &Method,
    info: &RequestInfo,
) -> Result<Option<(Arc<Resource>, Route)>, ApiError> {
    if !info.is_resource_request {
        return Ok(None);
    }
    let resource = crate::custom::resource_of(state, info).await?;
    let route = route(method.as_str(), info, &resource)?;
    verbs::check_admission_rules(state, &resource, route, &info.namespace).await?;
    Ok(Some((resource, route)))
}

pub(super) async fn dispatch(
    chain: &HandlerChain,
    resource: Arc<Resource>,
    verb: Verb,
    mut call: Call,
) -> Result<Response, ApiError> {
    let state = &chain.state;
    call.resource = Some(Arc::clone(&resource));
    if let Some(text) = resource.deprecation() {
        call.warn(text);
    }
    let pretty = apiserver_core::request_info::query_value(call.query(), "pretty")
        .map(|value| apiserver_core::request_info::truthy(&value));
    // A watch is never pretty-printed, because each event must be one line.
    let pretty = if verb == Verb::Watch { Some(false) } else { pretty };
    let offer = offer(&resource, &call.info.subresource, verb);
    call.accepted = negotiate(&call.parts.headers, offer, pretty).ok_or_else(|| {
        let count = if offer.protobuf == Protobuf::Never { 2 } else { 3 };
        ApiError::not_acceptable(&MEDIA_TYPES[..count])
    })?;
    let client = Client::from_extensions(&call.parts.extensions);
    let limited = client.map(|client| (client, object_bytes(state, &resource, &call)));
    let response = {
        let work = pin!(async {
            if call.info.subresource.is_empty() {
                main_resource(chain, &resource, verb, &mut call).await
            } else {
                crate::subresources::handle(state, &resource, verb, &mut call).await
            }
        });
        match limited {
            Some((client, bytes)) => client.work_on(verb, bytes, work).await,
            None => work.await,
        }
    };
    let mut response = match response {
        // Warnings of policies and webhooks are also sent when the request is rejected.
        Err(error) if !call.warnings.is_empty() => error_response(&error, &call.parts.headers),
        other => other?,
    };
    add_warnings(&mut response, &call.warnings);
    Ok(response)
}

fn offer(resource: &Resource, subresource: &str, verb: Verb) -> Offer {
    let is_readable = match resource.subresource(subresource) {
        Some(subresource) => subresource.verbs.iter().any(|verb| verb == "get"),
        None => resource.has_verb("get"),
    };
    Offer {
        protobuf: if resource.custom && subresource != "scale" {
            Protobuf::Never
        } else {
            Protobuf::IfPreferred
        },
        table: is_readable && matches!(subresource, "" | "status" | "scale"),
        metadata: match verb {
            _ if !is_readable => &[],
            Verb::List => &["PartialObjectMetadataList"],
            Verb::Get | Verb::Create | Verb::Update | Verb::Patch => &["PartialObjectMetadata"],
            Verb::Watch | Verb::Delete | Verb::DeleteCollection => {
                &["PartialObjectMetadata", "PartialObjectMetadataList"]
            }
        },
    }
}

async fn main_resource(
    chain: &HandlerChain,
    resource: &Arc<Resource>,
    verb: Verb,
    call: &mut Call,
) -> Result<Response, ApiError> {
    let state = &chain.state;
    if !resource.is_stored() {
        return crate::reviews::handle(state, resource, call).await;
    }
    match verb {
        Verb::Get => verbs::get(state, resource, call).await,
        Verb::List if verbs::wants_history(call) => {
            Box::pin(verbs::list_history(state, chain.history.as_ref(), resource, call)).await
        }
        Verb::List => verbs::list(state, resource, call).await,
        Verb::Watch => {
            let mut owned = call.take();
            let upgrade = websocket_upgrade(&mut owned.parts);
            let events = verbs::watch(state, resource, owned).await?;
            Ok(match upgrade {
                Some(upgrade) => upgrade.send(events, call.peer.clone(), state.cancel.clone()),
                None => events,
            })
        }
        Verb::Create => verbs::create(state, resource, call).await,
        Verb::Update => verbs::update(state, resource, call).await,
        Verb::Patch => verbs::patch(state, resource, call).await,
        Verb::Delete => verbs::delete(state, resource, call).await,
        Verb::DeleteCollection => verbs::delete_collection(state, resource, call).await,
    }
}

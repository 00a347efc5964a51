//! Determines the types of a request's body and of its response from the request's path.

use super::slot::Slot;
use crate::transport::is_stream;
use http::Method;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::request::Parts;
use kubeschema::Schema;

/// Subresources whose bodies aren't objects.
const STREAMS: [&str; 5] = ["attach", "exec", "log", "portforward", "proxy"];

pub(super) struct Route {
    pub(super) resource: String,
    /// Whether the request is a JSON merge patch of a status.
    pub(super) merges_status: bool,
    pub(super) request: Slot,
    /// The type of the response, or of each of its lines for a watch.
    pub(super) response: Slot,
}

impl Route {
    /// Determines the types of the request and response bodies. Returns `None` if they aren't API objects.
    pub(super) fn from_request(request: &Parts) -> Option<Self> {
        let segments: Vec<&str> = request.uri.path().trim_matches('/').split('/').collect();
        let (group, version, rest) = match segments.as_slice() {
            ["api", version, rest @ ..] => ("", *version, rest),
            ["apis", group, version, rest @ ..] => (*group, *version, rest),
            _ => return None,
        };
        let rest = match rest {
            ["namespaces", _] | ["namespaces", _, "status" | "finalize"] => rest,
            ["namespaces", _, rest @ ..] | rest => rest,
        };
        let (resource, subresource) = match *rest {
            ["watch", ..] => return None,
            [resource] | [resource, _] => (resource, None),
            [resource, _, subresource] if !STREAMS.contains(&subresource) => (resource, Some(subresource)),
            _ => return None,
        };
        let sent = schema(group, version, resource, subresource);
        // With `as=` in the `Accept` header, the response has another kind, such as `PartialObjectMetadata`.
        let accept = request
            .headers
            .get(ACCEPT)
            .and_then(|accept| accept.to_str().ok());
        let received = sent.filter(|_| !accept.is_some_and(|accept| accept.contains("as=")));
        let response = if is_stream(&request.uri) {
            Slot::Event(received)
        } else if rest.len() == 1 && request.method != Method::POST {
            Slot::List(received)
        } else {
            Slot::root(received)
        };
        Some(Self {
            resource: resource.to_owned(),
            merges_status: subresource == Some("status")
                && request
                    .headers
                    .get(CONTENT_TYPE)
                    .is_some_and(|kind| kind == "application/merge-patch+json"),
            request: Slot::root(sent),
            response,
        })
    }
}

fn schema(group: &str, version: &str, resource: &str, subresource: Option<&str>) -> Option<Schema<'static>> {
    let resource = kubeschema::discovery().resource(group, version, resource)?;
    let Some(subresource) = subresource else {
        return kubeschema::schema_for(group, version, &resource.kind);
    };
    let subresource = resource.subresource(subresource)?;
    match &subresource.group_version {
        Some((group, version)) => kubeschema::schema_for(group, version, &subresource.kind),
        None => kubeschema::schema_for(group, version, &subresource.kind),
    }
}

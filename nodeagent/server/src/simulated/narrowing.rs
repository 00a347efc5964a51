//! Keeps a simulated node's memory and CPU time independent of the cluster's size.
//!
//! An agent lists and watches some collections that grow with the cluster.
//! A thousand copies of them don't fit into one process. So each such request is sent twice:
//! - as it is, so that the API server does a real node's work. The response is received and dropped;
//! - with a selector for the few objects that a node without containers needs. The agent gets that response.
//!
//! A node has many watches of other nodes' pods, and needs none of those pods.
//! Such a watch or list is sent only once, and the agent gets only its revisions and errors.

use bytes::{Bytes, BytesMut};
use http::{Method, Request, Response, Uri};
use http_body_util::BodyExt as _;
use http_body_util::combinators::UnsyncBoxBody;
use kube::Client;
use kube::client::Body;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;
use tower::BoxError;

const FIELDS: &str = "fieldSelector";
/// How the events begin that aren't about an object. A watch needs them to resume.
const CONTROL_EVENTS: [&[u8]; 2] = [br#"{"type":"BOOKMARK""#, br#"{"type":"ERROR""#];

/// Wraps the client of the node `name`. Each list of a whole collection takes a permit of `lists`.
pub(super) fn client(inner: Client, name: String, lists: Arc<Semaphore>) -> Client {
    let service = tower::service_fn(move |request: Request<Body>| {
        let is_get = request.method() == Method::GET;
        let narrowing = is_get.then(|| split(request.uri(), &name)).flatten();
        send(inner.clone(), request, narrowing, Arc::clone(&lists))
    });
    Client::new(service, "default")
}

/// How a request for a whole collection is narrowed.
#[derive(Debug, PartialEq, Eq)]
struct Narrowing {
    narrow: String,
    is_watch: bool,
    /// Whether no object can match the narrow request.
    is_empty: bool,
}

/// Returns `None` unless `uri` reads a collection that grows with the cluster.
fn split(uri: &Uri, node: &str) -> Option<Narrowing> {
    let path = uri.path();
    let query = uri.query().unwrap_or_default();
    let mut versions = ["/api/v1", "/apis/discovery.k8s.io/v1"].into_iter();
    let rest = versions.find_map(|version| path.strip_prefix(version))?;
    let segments: Vec<&str> = rest.split('/').collect();
    let (["", resource] | ["", "namespaces", _, resource]) = segments.as_slice() else {
        return None;
    };
    let (field, value) = match *resource {
        "nodes" => ("metadata.name=", node),
        "pods" => ("spec.nodeName=", node),
        // The agent finds the API servers there.
        "services" | "endpointslices" => ("metadata.name=", "kubernetes"),
        _ => return None,
    };
    let (selectors, others): (Vec<_>, Vec<_>) =
        form_urlencoded::parse(query.as_bytes()).partition(|(name, _)| name == FIELDS);
    // The agent counts the nodes with a page of one, to choose the interval of its heartbeats.
    if others.iter().any(|(name, value)| name == "limit" && value == "1") {
        return None;
    }
    let terms = selectors.iter().flat_map(|(_, selector)| selector.split(','));
    let mut terms: Vec<String> = terms.filter(|term| !term.is_empty()).map(str::to_owned).collect();
    if terms.iter().any(|term| term.starts_with(field)) {
        return None;
    }
    let is_empty = terms.contains(&format!("spec.nodeName!={node}"));
    terms.push(format!("{field}{value}"));
    let is_watch = others
        .iter()
        .any(|(name, value)| name == "watch" && value == "true");
    let narrow = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(&others)
        .append_pair(FIELDS, &terms.join(","))
        .finish();
    Some(Narrowing {
        narrow: format!("{path}?{narrow}"),
        is_watch,
        is_empty,
    })
}

async fn send(
    client: Client,
    request: Request<Body>,
    narrowing: Option<Narrowing>,
    lists: Arc<Semaphore>,
) -> Result<Response<UnsyncBoxBody<Bytes, kube::Error>>, BoxError> {
    let Some(narrowing) = narrowing else {
        return Ok(client.send(request).await?.map(|body| body.boxed_unsync()));
    };
    let (mut parts, body) = request.into_parts();
    // Pods wait for the lists of their peers, so those don't queue.
    let permit = if narrowing.is_watch || narrowing.is_empty {
        None
    } else {
        Some(lists.acquire().await?)
    };
    let whole = client.send(Request::from_parts(parts.clone(), body)).await?;
    if !whole.status().is_success() {
        return Ok(whole.map(|body| body.boxed_unsync()));
    }
    if narrowing.is_watch && narrowing.is_empty {
        let mut filter = ControlEvents::default();
        return Ok(whole.map(|body| {
            let kept = body.map_frame(move |frame| frame.map_data(|data| filter.take(&data)));
            kept.boxed_unsync()
        }));
    }
    if narrowing.is_empty {
        let list: ListHead = serde_json::from_slice(&whole.into_body().collect_bytes().await?)?;
        let empty = format!(r#"{{"metadata":{},"items":[]}}"#, list.metadata);
        return Ok(Response::new(Body::from(empty.into_bytes()).boxed_unsync()));
    }
    let mut dropping = None;
    if narrowing.is_watch {
        dropping = Some(AbortOnDropHandle::new(support::spawn(discard(whole.into_body()))));
    } else {
        discard(whole.into_body()).await;
    }
    drop(permit);
    parts.uri = narrowing.narrow.parse()?;
    let response = client.send(Request::from_parts(parts, Body::empty())).await?;
    // The body owns the task, so that both watches end together.
    let own = move |frame| {
        let _owned = &dropping;
        frame
    };
    Ok(response.map(|body| body.map_frame(own).boxed_unsync()))
}

#[derive(serde::Deserialize)]
struct ListHead {
    metadata: serde_json::Value,
}

async fn discard(mut body: Body) {
    while let Some(Ok(_)) = body.frame().await {}
}

/// Picks the [`CONTROL_EVENTS`] out of a watch, without decoding the other events.
#[derive(Default)]
struct ControlEvents {
    /// The current line, as long as it may be a control event.
    line: Vec<u8>,
    is_skipping: bool,
}

impl ControlEvents {
    /// Returns the control events that end in `chunk`.
    fn take(&mut self, mut chunk: &[u8]) -> Bytes {
        use std::io::BufRead as _;
        let mut kept = BytesMut::new();
        loop {
            let start = chunk;
            let Ok(length @ 1..) = chunk.skip_until(b'\n') else {
                return kept.freeze();
            };
            let piece = &start[..length];
            let fits = |event: &&[u8]| self.line.iter().chain(piece).zip(*event).all(|(a, b)| a == b);
            self.is_skipping = self.is_skipping || !CONTROL_EVENTS.iter().any(fits);
            if !self.is_skipping {
                self.line.extend_from_slice(piece);
            }
            if piece.ends_with(b"\n") {
                if !std::mem::take(&mut self.is_skipping) {
                    kept.extend_from_slice(&self.line);
                }
                self.line.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ControlEvents, split};

    #[test]
    fn only_bookmarks_and_errors_pass_wherever_the_chunks_end() {
        let events = ["ADDED", "BOOKMARK", "MODIFIED", "DELETED", "ERROR"];
        let events = events.map(|kind| format!("{{\"type\":\"{kind}\",\"object\":{{}}}}\n"));
        let watch = events.concat();
        for size in 1..=watch.len() {
            let mut filter = ControlEvents::default();
            let kept: Vec<_> = watch
                .as_bytes()
                .chunks(size)
                .flat_map(|chunk| filter.take(chunk))
                .collect();
            assert_eq!(kept, [&*events[1], &*events[4]].concat().as_bytes());
        }
    }

    fn narrow(uri: &str) -> Option<(String, bool)> {
        split(&uri.parse().unwrap(), "n1").map(|narrowing| (narrowing.narrow, narrowing.is_empty))
    }

    #[test]
    fn collections_that_grow_with_the_cluster_are_narrowed() {
        let own = "/api/v1/nodes?watch=true&fieldSelector=metadata.name%3Dn1";
        assert_eq!(narrow("/api/v1/nodes?watch=true"), Some((own.to_owned(), false)));
        let none = "/api/v1/namespaces/a/pods?fieldSelector=spec.nodeName%21%3Dn1%2Cspec.nodeName%3Dn1";
        let peers = narrow("/api/v1/namespaces/a/pods?fieldSelector=spec.nodeName!%3Dn1");
        assert_eq!(peers, Some((none.to_owned(), true)));
    }

    #[test]
    fn other_requests_are_left_alone() {
        for uri in [
            "/api/v1/nodes/n1",
            "/api/v1/nodes?&limit=1",
            "/api/v1/namespaces/pods",
            "/api/v1/pods?fieldSelector=spec.nodeName%3Dn1",
            "/apis/networking.k8s.io/v1/networkpolicies?watch=true",
        ] {
            assert_eq!(narrow(uri), None, "{uri}");
        }
    }
}

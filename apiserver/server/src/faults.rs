//! Lets a test delay, refuse and end the requests of some users. [`api_faults`] describes the protocol.
//!
//! Only a server with `--api-faults` has this. It acts after authorization, so a fault reveals
//! and permits nothing.

mod watch;

use crate::cache::watch_line;
use crate::call::{Call, error_response};
use crate::http::{Peer, Response, bytes_response, full, stream_body, text_response};
use crate::store::StoreClient;
use api_faults::{Action, Created, Event, Notice, ORDERS, Order, Refusal, Request, SESSION, Subscription};
use apiserver_core::field_validation::parse_yaml;
use apiserver_core::request_info::query_value;
use apiserver_core::{ApiError, Resource, tree};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use jsontree::Value;
use kubeschema::protobuf;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

const ADMINISTRATORS: &str = "system:masters";
const JSON: &str = "application/json";
/// A test that lets more notices than this wait loses its session.
const WAITING_NOTICES: usize = 10_000;
const WAITING_ORDERS: usize = 16;

#[derive(Default)]
pub(crate) struct Faults {
    session: Mutex<Option<Arc<Session>>>,
    requests: AtomicU64,
}

struct Session {
    users: Vec<String>,
    notices: mpsc::Sender<Notice>,
    waiting: Mutex<BTreeMap<u64, mpsc::Sender<Action>>>,
    ended: CancellationToken,
}

/// A request's part of a session.
pub(crate) struct Intercepted {
    session: Arc<Session>,
    number: u64,
    /// The store key of the object that the request names.
    key: String,
    orders: mpsc::Receiver<Action>,
}

impl Faults {
    /// Handles the requests of a test. Returns `None` for other requests. A session ends with `stop`.
    pub(crate) fn control(
        &self,
        call: &Call,
        stop: &CancellationToken,
    ) -> Option<Result<Response, ApiError>> {
        let path = call.info.path.as_str();
        if call.parts.method != Method::POST || ![SESSION, ORDERS].contains(&path) {
            return None;
        }
        Some(if !call.user.groups.iter().any(|group| group == ADMINISTRATORS) {
            let refusal = format!("only the group {ADMINISTRATORS} may inject faults");
            Ok(text_response(StatusCode::FORBIDDEN, refusal))
        } else if path == SESSION {
            self.open(call, stop)
        } else {
            self.pass_on(call)
        })
    }

    fn open(&self, call: &Call, stop: &CancellationToken) -> Result<Response, ApiError> {
        let Subscription { users } = serde_json::from_slice(&call.body).map_err(ApiError::bad_request)?;
        if users.contains(&call.user.username) {
            return Err(ApiError::bad_request(
                "a test can't inject faults into its own requests",
            ));
        }
        let mut current = self.session.lock();
        if current
            .as_ref()
            .is_some_and(|session| !session.ended.is_cancelled())
        {
            return Ok(text_response(
                StatusCode::CONFLICT,
                "another test is injecting faults",
            ));
        }
        let (notices, mut queue) = mpsc::channel(WAITING_NOTICES);
        let ended = stop.child_token();
        tracing::warn!(?users, "a test has begun to inject faults");
        *current = Some(Arc::new(Session {
            users,
            notices,
            waiting: Mutex::default(),
            ended: ended.clone(),
        }));
        let guard = ended.clone().drop_guard();
        let lines = futures::stream::poll_fn(move |context| {
            let _ends_with_the_response = &guard;
            queue.poll_recv(context)
        });
        let lines = lines.take_until(ended.cancelled_owned()).map(|notice| {
            let mut line = serde_json::to_vec(&notice)?;
            line.push(b'\n');
            Ok(line.into())
        });
        Ok(Response::new(stream_body(lines)))
    }

    fn pass_on(&self, call: &Call) -> Result<Response, ApiError> {
        let orders: Vec<Order> = serde_json::from_slice(&call.body).map_err(ApiError::bad_request)?;
        let session = self.session.lock().clone();
        let session = session.ok_or_else(|| ApiError::bad_request("no test is injecting faults"))?;
        let waiting = session.waiting.lock();
        for Order { request, action } in orders {
            // A request may end while its order is on the way.
            let _ended = waiting.get(&request).map(|orders| orders.try_send(action));
        }
        Ok(text_response(StatusCode::OK, "ok"))
    }

    /// Tells the test about the request, if it is one of the test's users.
    pub(crate) fn intercept(&self, call: &Call, resource: &Resource) -> Option<Intercepted> {
        let session = self.session.lock().clone()?;
        if session.ended.is_cancelled() || !session.users.contains(&call.user.username) {
            return None;
        }
        let number = self.requests.fetch_add(1, Ordering::Relaxed);
        let (sender, orders) = mpsc::channel(WAITING_ORDERS);
        session.waiting.lock().insert(number, sender);
        let intercepted = Intercepted {
            session,
            number,
            key: resource.key(&call.info.namespace, &call.info.name),
            orders,
        };
        intercepted.notify(Event::Arrived(Box::new(describe(call))));
        Some(intercepted)
    }
}

impl Intercepted {
    /// Carries out the test's orders. `handle` is the usual handler.
    pub(crate) async fn serve<'a>(
        mut self,
        store: &StoreClient,
        mut call: Call,
        handle: impl FnOnce(Call) -> BoxFuture<'a, Result<Response, ApiError>>,
    ) -> Result<Response, ApiError> {
        let is_watch = call.info.verb == "watch";
        let peer = call.peer.clone();
        let action = self.order().await;
        match action {
            Some(Action::Refuse(refusal)) => return refuse(refusal, is_watch, &peer),
            Some(Action::Touch) => touch(store, &self.key).await?,
            Some(Action::ListAt(revision)) => list_at(&mut call, revision)?,
            _ => {}
        }
        let headers = call.parts.headers.clone();
        let handled = handle(call).await;
        let mut response = handled.unwrap_or_else(|error| error_response(&error, &headers));
        let status = response.status();
        let created = created(&mut response).await?;
        self.notify(Event::Handled {
            status: status.as_u16(),
            created,
        });
        if is_watch && status == StatusCode::OK {
            return Ok(response.map(|events| watch::pace(events, self, action)));
        }
        if action == Some(Action::Execute)
            && let Some(Action::Refuse(refusal)) = self.order().await
        {
            return refuse(refusal, false, &peer);
        }
        Ok(response)
    }

    /// Waits for the next order. Returns `None` once the session has ended.
    async fn order(&mut self) -> Option<Action> {
        let order = self.session.ended.run_until_cancelled(self.orders.recv());
        order.await.flatten()
    }

    fn notify(&self, event: Event) {
        let request = self.number;
        if self.session.notices.try_send(Notice { request, event }).is_err() {
            self.session.ended.cancel();
        }
    }
}

impl Drop for Intercepted {
    fn drop(&mut self) {
        self.session.waiting.lock().remove(&self.number);
        self.notify(Event::Closed);
    }
}

fn describe(call: &Call) -> Request {
    const VERSION: &str = "resourceVersion";
    let info = call.info.clone();
    let mut words = call.body.windows(VERSION.len());
    Request {
        user: call.user.username.clone(),
        resource_version: query_value(call.query(), VERSION).unwrap_or_default(),
        // The body of an update may be protobuf, which has no names.
        is_conditional: info.verb == "update"
            || (info.verb != "create" && words.any(|word| word == VERSION.as_bytes())),
        verb: info.verb,
        group: info.api_group,
        version: info.api_version,
        resource: info.resource,
        subresource: info.subresource,
        namespace: info.namespace,
        name: info.name,
    }
}

/// Stores an object again. If another write comes first, that one has raised its resourceVersion.
async fn touch(store: &StoreClient, key: &str) -> Result<(), ApiError> {
    if let (Some(stored), _) = store.get(key).await? {
        store
            .put(key, &stored.value, stored.mod_revision, stored.lease)
            .await?;
    }
    Ok(())
}

fn refuse(refusal: Refusal, is_watch: bool, peer: &Peer) -> Result<Response, ApiError> {
    if refusal == Refusal::Reset {
        peer.closed.cancel();
        peer.hang_up.cancel();
    }
    let error = match refusal {
        Refusal::Expired => ApiError::expired("too old resource version"),
        Refusal::TooManyRequests => {
            ApiError::too_many_requests("Too many requests, please try again later.", 1)
        }
        Refusal::Internal => ApiError::internal("etcdserver: request timed out"),
        Refusal::Unavailable | Refusal::Reset => ApiError::service_unavailable("the server is shutting down"),
    };
    if refusal == Refusal::Expired && is_watch {
        let status = error.to_status().to_string();
        return Ok(bytes_response(
            StatusCode::OK,
            JSON,
            watch_line("ERROR", status.as_bytes()),
        ));
    }
    Err(error)
}

/// Rewrites the query of a list that accepts any revision. Like such a list, the new one has no limit.
fn list_at(call: &mut Call, revision: u64) -> Result<(), ApiError> {
    let is_kept = |pair: &&str| !pair.starts_with("resourceVersion") && !pair.starts_with("limit=");
    let kept = call
        .query()
        .split('&')
        .filter(is_kept)
        .collect::<Vec<_>>()
        .join("&");
    let path = call.parts.uri.path();
    let uri = format!("{path}?resourceVersion={revision}&resourceVersionMatch=Exact&{kept}");
    call.parts.uri = uri.parse().map_err(ApiError::internal)?;
    Ok(())
}

/// Reads the name and the UID from a response with status 201.
async fn created(response: &mut Response) -> Result<Option<Created>, ApiError> {
    if response.status() != StatusCode::CREATED {
        return Ok(None);
    }
    let collected = response.body_mut().collect().await;
    let body = collected.map_err(ApiError::internal)?.to_bytes();
    *response.body_mut() = full(body.clone());
    identify(&body)
}

/// Returns `None` for an object that isn't stored, such as a review.
fn identify(body: &[u8]) -> Result<Option<Created>, ApiError> {
    let response = if protobuf::is_protobuf(body) {
        protobuf::decode(body).map_err(ApiError::internal)?.1
    } else {
        parse_yaml(body, None).map_err(ApiError::internal)?.value
    };
    let is_table = response["kind"] == "Table" && response.get("columnDefinitions").is_some();
    let object = match &response["rows"][0]["object"] {
        Value::Null if is_table => {
            return Err(ApiError::internal(
                "a chaos test can't follow a creation with includeObject=None",
            ));
        }
        object if is_table => object,
        _ => &response,
    };
    let [name, uid] = [tree::name(object), tree::uid(object)].map(str::to_owned);
    Ok((!name.is_empty() && !uid.is_empty()).then_some(Created { name, uid }))
}

#[cfg(test)]
mod tests {
    use super::{Created, identify, protobuf};
    use jsontree::json;

    #[test]
    fn a_creation_is_recognised_in_every_encoding_and_never_guessed() {
        let object = json!({"kind": "Pod", "apiVersion": "v1", "metadata": {"name": "a", "uid": "7"}});
        let table = |object| json!({"kind": "Table", "columnDefinitions": [], "rows": [{"object": object}]});
        let expected = Created {
            name: "a".to_owned(),
            uid: "7".to_owned(),
        };
        for body in [
            object.to_string().into_bytes(),
            protobuf::encode(&object).expect("a built-in kind"),
            b"kind: Pod\nmetadata:\n  name: a\n  uid: '7'\n".to_vec(),
            table(object.clone()).to_string().into_bytes(),
        ] {
            assert_eq!(identify(&body).expect("readable"), Some(expected.clone()));
        }
        assert_eq!(identify(br#"{"kind":"TokenReview"}"#).expect("readable"), None);
        assert!(identify(table(json!(null)).to_string().as_bytes()).is_err());
        assert!(identify(b"{").is_err());
    }
}

//! The steps that every request passes, in their order.

use super::dispatch::{dispatch, find_route};
use super::load;
use super::preconditions::{FENCE, REPLACED, require_current_store, require_store, term_of};
use super::warnings::add_warnings;
use crate::access::authorize;
use crate::audit::{AuditLog, AuditedRequest, Hung, Record};
use crate::authn::{authenticate, impersonated};
use crate::call::{Call, PLAIN, api_error_response, error_response};
use crate::clients::{Claim, Client, Load};
use crate::diagnosis::{self, Diagnosis};
use crate::empty_resources;
use crate::faults::Faults;
use crate::flow_control::{FlowController, Seat};
use crate::health::Health;
use crate::heartbeats::Heartbeats;
use crate::history::{self, History};
use crate::http::RequestBody;
use crate::http::{
    Compressible, Handler, Peer, Response, TransportSecurity, bytes_response, compress, is_health_check,
    read_body, text_response,
};
use crate::in_flight::{InFlight, Kind, Transfer};
use crate::metrics::{Gauge, Label, Metrics, MoreMetrics, delays, write_build_info};
use crate::permits::{self, Kept, PATIENCE, Vacate as _, WaitingRoom};
use crate::reachability::{REACHABILITY_PATH, call_back, node_of};
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::routes::Route;
use apiserver_core::{ApiError, RequestInfo};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, STRICT_TRANSPORT_SECURITY};
use http::{HeaderValue, Method, Request, StatusCode};
use jiff::Timestamp;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use support::metrics::Exposition;
use support::{ExtraDescriptor, panics};
use tokio::time::Instant;
use trireme_telemetry::traces::Span;

/// While the store is unreachable, the server closes client connections, but only those of at least this age.
/// This limits how often clients reconnect when no API server can reach the store.
const MIN_CONNECTION_AGE: Duration = Duration::from_secs(5);

/// The state of a request that is still needed after its handler has returned.
#[derive(Default)]
struct RequestState {
    label: Label,
    long_running: bool,
    audit_id: String,
    record: Option<Record>,
    seat: Option<Arc<Seat>>,
    claim: Option<Claim>,
    /// The descriptor of a proxied request's connection to its backend.
    session: Option<ExtraDescriptor>,
    counted: Option<Gauge>,
    transfer: Option<Arc<Transfer>>,
    /// The warnings of authentication, and those of admission for a proxied request.
    warnings: Vec<String>,
}

impl RequestState {
    fn admit(&self, response: Response) -> Result<Response, ApiError> {
        match &self.transfer {
            Some(transfer) => transfer.admit(response),
            None => Ok(response),
        }
    }

    fn record_decision(&mut self, denial: Option<&ApiError>) {
        if let Some(record) = &mut self.record {
            record.decided(denial.map(|error| error.message.as_str()));
        }
    }
}

/// How the chain speaks HTTP.
#[derive(Default)]
pub(crate) struct HttpSettings {
    pub transport_security: Option<TransportSecurity>,
}

/// The entry point for all requests.
pub(crate) struct HandlerChain {
    pub state: Arc<State>,
    pub health: Arc<Health>,
    pub metrics: Metrics,
    pub diagnosis: Diagnosis,
    pub history: Option<Arc<History>>,
    more_metrics: Option<MoreMetrics>,
    audit: Option<Arc<AuditLog>>,
    flow_controller: Arc<FlowController>,
    waiting_room: Option<Arc<WaitingRoom>>,
    in_flight: InFlight,
    heartbeats: Heartbeats,
    faults: Option<Faults>,
    http: HttpSettings,
}

impl HandlerChain {
    pub(crate) fn new(
        state: Arc<State>,
        health: Arc<Health>,
        diagnosis: Diagnosis,
        more_metrics: Option<MoreMetrics>,
        audit: Option<Arc<AuditLog>>,
        history: Option<Arc<History>>,
        faults: Option<Faults>,
    ) -> Self {
        Self {
            flow_controller: Arc::new(FlowController::new(&state.config.limits)),
            waiting_room: state
                .budget
                .as_ref()
                .map(|budget| WaitingRoom::new(budget.settings(), &state.env.descriptors)),
            in_flight: InFlight::default(),
            heartbeats: Heartbeats::default(),
            diagnosis,
            more_metrics,
            audit,
            history,
            faults,
            metrics: Metrics::default(),
            http: HttpSettings::default(),
            health,
            state,
        }
    }

    pub(crate) fn with_http(self, http: HttpSettings) -> Self {
        Self { http, ..self }
    }

    /// Runs the background work of flow control and disconnects stalled clients, until dropped.
    pub(crate) async fn run(&self) {
        futures::future::join(
            self.flow_controller.run(&self.state),
            self.in_flight.watch_clients(),
        )
        .await;
    }

    async fn respond(&self, peer: Peer, request: Request<RequestBody>) -> Response {
        let started = Instant::now();
        let remote = peer.remote;
        let connection = (peer.connection.clone(), peer.closed.clone());
        if let Some(identity) = &peer.identity {
            let left = identity.expires_at.duration_since(self.state.now());
            self.metrics.observe_certificate(left);
        }
        let (parts, body) = request.into_parts();
        let method = parts.method.clone();
        let request_headers = parts.headers.clone();
        let path = parts.uri.path().to_owned();
        let audit_id = request_headers
            .get("audit-id")
            .cloned()
            .or_else(|| HeaderValue::from_str(&self.state.env.random.uuid()).ok());
        let mut request_state = RequestState {
            audit_id: audit_id
                .as_ref()
                .and_then(|id| id.to_str().ok())
                .unwrap_or_default()
                .to_owned(),
            ..RequestState::default()
        };
        let span = Span::for_request(&request_headers, method.as_str());
        let processed = boxed(|| self.process(peer, parts, body, &mut request_state));
        let guarded = panics::contained("request", processed);
        let (outcome, delays) = permits::track(delays::track(span.run(guarded))).await;
        let seat = request_state.seat.take().and_then(Arc::into_inner);
        let mut response = match outcome.map(|response| request_state.admit(response?)) {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => {
                if let Some(record) = &mut request_state.record {
                    record.failed(&error);
                }
                error_response(&error, &request_headers)
            }
            Err(_) => {
                tracing::error!(%method, %path, "request handler panicked");
                api_error_response(
                    &ApiError::internal(
                        "This request caused apiserver to panic. Look in the logs for details.",
                    ),
                    PLAIN,
                )
            }
        };
        add_warnings(&mut response, &request_state.warnings);
        let headers = response.headers_mut();
        for (name, value) in seat.iter().flat_map(Seat::headers) {
            headers.insert(name, value);
        }
        if let Some(audit_id) = audit_id {
            headers.insert(HeaderName::from_static("audit-id"), audit_id);
        }
        headers
            .entry(CACHE_CONTROL)
            .or_insert(HeaderValue::from_static("no-cache, private"));
        let has_grown = self.metrics.observe(
            &request_state.label,
            response.status().as_u16(),
            started.elapsed(),
            delays,
        );
        if has_grown {
            self.prune_metrics();
        }
        if span.is_recording() {
            describe(&span, &request_state, &method, &path, response.status());
        }
        drop(span);
        tracing::debug!(%remote, %method, %path, status = response.status().as_u16(), "handled a request");
        if let Some(record) = request_state.record.take() {
            let completed = record.complete(response, request_state.long_running).await;
            response =
                completed.unwrap_or_else(|hung| error_response(&unrecorded(&method, hung), &request_headers));
        }
        let mut response = compress(&request_headers, response).await;
        if method == Method::HEAD {
            *response.body_mut() = crate::http::empty();
        }
        if request_state.long_running {
            let counted = (request_state.counted, request_state.session);
            response = load::keep(request_state.claim, counted, connection, response);
        }
        match request_state.transfer {
            Some(transfer) => transfer.send(response, seat),
            None => response,
        }
    }

    async fn process(
        &self,
        peer: Peer,
        mut parts: http::request::Parts,
        body: RequestBody,
        request_state: &mut RequestState,
    ) -> Result<Response, ApiError> {
        let state = &self.state;
        let uri = parts.uri.clone();
        let query = uri.query().unwrap_or_default();
        let mut info = RequestInfo::read(parts.method.as_str(), parts.uri.path(), query)
            .map_err(ApiError::bad_request)?;
        if parts.method == Method::HEAD && !info.is_resource_request {
            info.verb = "get".to_owned();
        }
        let applies = parts.headers.get(CONTENT_TYPE).is_some_and(|kind| {
            kind.to_str()
                .is_ok_and(|kind| kind.starts_with("application/apply-patch"))
        });
        request_state.label = Label::from_request(&info, applies, &state.registry());
        let long_running = is_long_running(&info);
        request_state.long_running = long_running;
        if self.audit.as_ref().is_some_and(|audit| audit.hangs()) {
            peer.retire.cancel();
            if !is_health_check(&info) {
                return Err(Hung.refusal());
            }
        }
        if let Some(response) = crate::console::file(&parts) {
            return Ok(response);
        }
        require_current_store(&self.state, &parts)?;
        let user = self.identify(&peer, &mut parts, &info, request_state).await?;
        if info.path == crate::console::TOKEN_PATH
            && parts.method == Method::DELETE
            && let Some(token) = crate::authn::bearer_token(&parts)
            && let Some(session) = crate::console::Session::from_token(state, &token)
        {
            request_state.record_decision(None);
            return within(state.config.limits.request_timeout, Box::pin(session.end(state))).await;
        }
        if info.path == crate::console::TOKEN_PATH && parts.method == Method::POST {
            request_state.record_decision(None);
            return crate::console::sign_in(state, &peer, &user);
        }
        if let Some(connection) = &peer.connection
            && let Some(client) = connection.identify(&user).inspect_err(|_| peer.retire.cancel())?
        {
            let load = if long_running {
                load::for_long_running(&info, &parts)
            } else {
                Load::default()
            };
            request_state.claim = Some(client.claim(load)?);
            parts.extensions.insert(client);
        }
        if let Some(connection) = &peer.connection
            && long_running
            && load::is_session(&info)
        {
            request_state.session = Some(connection.open_session()?);
        }
        // This takes no seat, because it may wait for seconds, and other nodes' requests would
        // wait behind it.
        if info.path == REACHABILITY_PATH
            && parts.method == Method::GET
            && let Some(node) = node_of(&user)
        {
            request_state.record_decision(None);
            let calling = Box::pin(call_back(state, node, peer.remote.ip()));
            return within(state.config.limits.request_timeout, calling).await;
        }
        request_state.counted = Some(self.metrics.begin(&info, long_running));
        let timeout = if long_running {
            state.config.limits.request_timeout
        } else {
            request_timeout(query, state.config.limits.request_timeout)?
        };
        if !long_running {
            self.heartbeats.gather(&info).await;
            request_state.seat = Some(self.take_seat(&user, &info).await?);
        }
        let transfer = self
            .in_flight
            .begin(&user, transfer_kind(&parts.method, &info), peer.hang_up.clone())
            .inspect_err(|_| delays::terminated())?;
        parts.extensions.insert(Arc::clone(&transfer));
        request_state.transfer = Some(transfer);
        within(timeout, boxed(|| require_store(state, &info, query))).await?;
        if diagnosis::is_asked(&info, &user) {
            request_state.record_decision(None);
            return within(timeout, Box::pin(self.diagnosis.respond(state, &user, query))).await;
        }
        if history::is_asked(&info, &user) {
            request_state.record_decision(None);
            let listing = history::serve(state, self.history.as_ref(), &info, &user, query);
            return within(timeout, Box::pin(listing)).await;
        }
        if empty_resources::is_asked(&info, &user) {
            let answered = within(timeout, Box::pin(empty_resources::respond(state, &user, query))).await;
            request_state.record_decision(answered.as_ref().err().filter(|error| error.code == 403));
            return answered;
        }
        let authorized = authorize(state, &user, &info, selectors(&info, query)).await;
        request_state.record_decision(authorized.as_ref().err());
        authorized.inspect_err(|error| diagnosis::note_denial(state, &user, &info, error))?;
        if let Some(response) = self.health_or_metrics(&info, query).await {
            return Ok(response);
        }
        if state.aggregation.remote_of(&info.path).is_some() {
            let proxied = pin!(crate::aggregation::proxy(state, parts, body, &user));
            return permits::wait_for(Kept::Bytes(0), proxied).await;
        }
        if let Some(term) = boxed(|| term_of(state, &user, &parts)).await? {
            parts.extensions.insert(term);
        }
        let routed = within(timeout, boxed(|| find_route(state, &parts.method, &info))).await?;
        let target = match routed {
            Some((_, Route::Connect(connect))) => {
                let warnings = &mut request_state.warnings;
                return crate::streaming::proxy(state, info, parts, body, user, connect, warnings).await;
            }
            Some((resource, Route::Verb(verb))) => Some((resource, verb)),
            None => None,
        };
        // The body of a long-running request isn't buffered.
        // Such a request takes no flow control seat, so nothing would limit the memory of these bodies.
        let body = if long_running {
            Bytes::new()
        } else {
            within(timeout, self.receive(body, &parts, &user, &info, request_state)).await?
        };
        if let Some(record) = &mut request_state.record {
            record.sent(&body);
        }
        let call = Call {
            now: state.now(),
            deadline: Instant::now() + timeout,
            accepted: PLAIN,
            resource: None,
            warnings: Vec::new(),
            info,
            parts,
            body,
            user,
            peer,
        };
        let faults = self.faults.as_ref();
        match target {
            Some((resource, verb)) => {
                let intercepted = faults.and_then(|faults| faults.intercept(&call, &resource));
                let handle =
                    |call| -> BoxFuture<'_, _> { boxed(move || dispatch(self, resource, verb, call)) };
                let handling = match intercepted {
                    Some(intercepted) => Box::pin(intercepted.serve(&state.store, call, handle)),
                    None => handle(call),
                };
                within(timeout, handling).await
            }
            None => match (self.health.page(&call)).or_else(|| faults?.control(&call, &state.cancel)) {
                Some(page) => page,
                None => within(timeout, crate::discovery::handle(state, &call)).await,
            },
        }
    }

    async fn take_seat(&self, user: &UserInfo, info: &RequestInfo) -> Result<Arc<Seat>, ApiError> {
        let queued_at = Instant::now();
        let seat = self.flow_controller.enter(user, info).await;
        delays::queued(queued_at.elapsed());
        let seat = Arc::new(seat.inspect_err(|_| delays::terminated())?);
        if let Some(room) = self
            .waiting_room
            .as_ref()
            .filter(|_| !user.in_group("system:masters"))
        {
            permits::hold_seat(seat.clone(), room.place(user.party()));
        }
        Ok(seat)
    }

    /// Reads the body. A slow upload counts against its client instead of holding a seat, and then queues again.
    async fn receive(
        &self,
        body: RequestBody,
        parts: &http::request::Parts,
        user: &UserInfo,
        info: &RequestInfo,
        request_state: &mut RequestState,
    ) -> Result<Bytes, ApiError> {
        let RequestState { claim, seat, .. } = request_state;
        let mut reading = pin!(read_body(
            body,
            self.state.config.limits.body_bytes,
            claim.as_mut()
        ));
        if let Ok(body) = tokio::time::timeout(PATIENCE, &mut reading).await {
            return body;
        }
        let upload =
            Client::from_extensions(&parts.extensions).map(|client| client.claim(load::for_upload(parts)));
        let (Some(Ok(_upload)), Some(seat)) = (upload, seat) else {
            return reading.await;
        };
        seat.vacate();
        let body = reading.await?;
        *seat = self.take_seat(user, info).await?;
        Ok(body)
    }

    /// Authenticates the request, applies impersonation, and returns the effective user.
    /// Also begins the audit event, even if either step fails.
    async fn identify(
        &self,
        peer: &Peer,
        parts: &mut http::request::Parts,
        info: &RequestInfo,
        request_state: &mut RequestState,
    ) -> Result<UserInfo, ApiError> {
        let user = authenticate(&self.state, peer, parts, info)
            .await
            .inspect_err(|error| {
                if error.code == 401 {
                    if let Some(why) = &peer.rejection {
                        // A client can present another certificate only on a new connection.
                        peer.retire.cancel();
                        request_state
                            .warnings
                            .push(format!("the client certificate isn't trusted: {why}"));
                    }
                    request_state.record =
                        self.record(request_state, parts, peer, info, &UserInfo::default());
                    request_state.record_decision(Some(error));
                }
            })?;
        if let Some(proxy) = &self.state.authenticators.proxy {
            proxy.remove_from(&mut parts.headers);
        }
        request_state.record = self.record(request_state, parts, peer, info, &user);
        if let Some(record) = &mut request_state.record {
            record.written().await.map_err(Hung::refusal)?;
            parts.extensions.insert(record.annotations());
        }
        let query = selectors(info, parts.uri.query().unwrap_or_default());
        let Some(other) = impersonated(&self.state, &user, &parts.headers, info, query).await? else {
            return Ok(user);
        };
        if let Some(record) = &mut request_state.record {
            record.impersonates(&other.user, other.constraint.as_deref());
        }
        Ok(other.user)
    }

    /// Begins an audit event, if the policy selects the request.
    fn record(
        &self,
        request_state: &RequestState,
        parts: &http::request::Parts,
        peer: &Peer,
        info: &RequestInfo,
        user: &UserInfo,
    ) -> Option<Record> {
        let audited = AuditedRequest {
            id: &request_state.audit_id,
            uri: &parts.uri,
            headers: &parts.headers,
            remote: peer.remote,
            is_health_check: is_health_check(info),
            info,
            user,
        };
        Record::begin(self.audit.as_ref()?, &self.state.env, &audited)
    }

    fn prune_metrics(&self) {
        self.metrics.prune(&self.state.registry());
        self.state
            .webhooks
            .metrics
            .prune(&self.state.configurations.names());
    }

    /// Returns the text of `/metrics`.
    async fn scrape(&self) -> String {
        let state = &self.state;
        let mut all = Exposition::default();
        self.prune_metrics();
        self.metrics.write(&mut all);
        write_build_info(&mut all, &crate::discovery::version());
        state.aggregation.availability.write_metrics(&mut all);
        crate::leaders::write_metrics(state, &mut all).await;
        self.flow_controller.write_metrics(&mut all);
        state.webhooks.metrics.write(&mut all);
        state.pod_security_counts.write(&mut all);
        state.issuance_counts.write(&mut all);
        state.caches.write_metrics(&mut all);
        if let Some(budget) = &state.budget {
            budget.write_metrics(&mut all);
        }
        self.in_flight.write_metrics(&mut all);
        if let Some(history) = &self.history {
            history.write_metrics(&mut all);
        }
        self.diagnosis.write_metrics(&mut all);
        let mut text = all.into_text() + &panics::metrics();
        text.extend(self.more_metrics.as_ref().map(|more| more()));
        text
    }

    async fn health_or_metrics(&self, info: &RequestInfo, query: &str) -> Option<Response> {
        if info.is_resource_request {
            return None;
        }
        match info.path.as_str() {
            "/metrics" => {
                let text = self.scrape().await;
                let kind = "text/plain; version=0.0.4; charset=utf-8";
                let mut response = bytes_response(StatusCode::OK, kind, text);
                response.extensions_mut().insert(Compressible);
                Some(response)
            }
            "/debug/api_priority_and_fairness/dump_priority_levels" => Some(text_response(
                StatusCode::OK,
                self.flow_controller.dump_priority_levels(),
            )),
            path => self.health.handle(path, query).await,
        }
    }
}

impl Handler for HandlerChain {
    async fn handle(self: Arc<Self>, peer: Peer, request: Request<RequestBody>) -> Response {
        let connected_at = peer.connected_at;
        let retire = peer.retire.clone();
        let mut response = self.respond(peer, request).await;
        if self.state.store.can_fence() {
            response
                .headers_mut()
                .insert(FENCE, HeaderValue::from_static("v1"));
        }
        if let Some(Ok(ids)) = self
            .state
            .store
            .predecessors()
            .map(HeaderValue::from_maybe_shared)
        {
            response.headers_mut().insert(REPLACED, ids);
        }
        if let Some(TransportSecurity(directives)) = &self.http.transport_security {
            response
                .headers_mut()
                .insert(STRICT_TRANSPORT_SECURITY, directives.clone());
        }
        // Closing the connection lets the client reach a healthy server through its load balancer or Service.
        if self.state.caches.are_stale() && connected_at.elapsed() >= MIN_CONNECTION_AGE {
            retire.cancel();
        }
        response
            .headers_mut()
            .entry(http::header::DATE)
            .or_insert_with(|| http_date(self.state.now()));
        response
    }
}

/// Returns the error in place of a response whose audit event is overdue.
/// A write may have taken effect by then.
fn unrecorded(method: &Method, hung: Hung) -> ApiError {
    if method.is_safe() {
        hung.refusal()
    } else {
        ApiError::timeout("the audit log hangs, and the request may have taken effect", 0)
    }
}

/// Names the span of a request and adds the attributes of OpenTelemetry's conventions for HTTP.
fn describe(span: &Span, request_state: &RequestState, method: &Method, path: &str, status: StatusCode) {
    if let Some(name) = request_state
        .label
        .span_name()
        .filter(|_| status != StatusCode::NOT_FOUND)
    {
        span.rename(name);
    }
    span.set("http.request.method", method.to_string());
    span.set("url.path", path.to_owned());
    span.set("http.response.status_code", i64::from(status.as_u16()));
    span.set("audit-id", request_state.audit_id.clone());
    if status.is_server_error() {
        span.fail(status.to_string());
    }
}

/// Formats a date as RFC 9110 requires, such as `Sat, 21 Nov 2026 04:05:06 GMT`.
fn http_date(now: Timestamp) -> HeaderValue {
    let text = jiff::fmt::rfc2822::DateTimePrinter::new().timestamp_to_rfc9110_string(&now);
    HeaderValue::from_str(&text.unwrap_or_default()).expect("a date is visible ASCII")
}

/// Returns the timeout from the query (`?timeout=10s`), capped by the server's own.
fn request_timeout(query: &str, most: Duration) -> Result<Duration, ApiError> {
    let given = apiserver_core::request_info::query_value(query, "timeout").filter(|given| !given.is_empty());
    let Some(given) = given else { return Ok(most) };
    let bad = |_| ApiError::bad_request(format!("invalid timeout specified in the request URL: {given:?}"));
    let given = duration::parse_setting(&given).map_err(bad)?;
    let given = Duration::try_from(given).unwrap_or(most);
    Ok(if given.is_zero() { most } else { given.min(most) })
}

/// Allocates first, so that the compiler can build a large future in its place.
/// `Box::pin` copies it from the stack.
fn boxed<F>(make: impl FnOnce() -> F) -> std::pin::Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), make()))
}

async fn within<T>(
    timeout: Duration,
    work: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    let timed_out = |_| {
        delays::terminated();
        // Go's client shows these words for upstream's response, whose body it doesn't decode.
        ApiError::timeout(
            "the server was unable to return a response in the time allotted",
            0,
        )
    };
    tokio::time::timeout(timeout, work).await.map_err(timed_out)?
}

/// Returns the query string from which authorizers read selectors.
/// It is empty for a verb that ignores selectors, because a selector without effect must not grant access.
fn selectors<'q>(info: &RequestInfo, query: &'q str) -> &'q str {
    if info.has_selectors() { query } else { "" }
}

/// Whether the request is a watch or a stream. Such requests take no flow control seat.
fn is_long_running(info: &RequestInfo) -> bool {
    let is_stream = matches!(
        info.subresource.as_str(),
        "exec" | "attach" | "portforward" | "proxy" | "log"
    );
    info.is_resource_request && (info.verb == "watch" || is_stream)
}

fn transfer_kind(method: &Method, info: &RequestInfo) -> Kind {
    if !method.is_safe() {
        Kind::Write
    } else if info.verb == "watch" {
        Kind::Watch
    } else if is_long_running(info) {
        Kind::Stream
    } else {
        Kind::Read
    }
}

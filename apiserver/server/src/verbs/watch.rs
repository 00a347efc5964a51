//! Streams the changes of a resource to a client (WATCH), with bookmarks.

use super::chunk::Chunks;
use super::pace::{Pace, bookmark_interval, until_first_bookmark};
use super::selection::{after_conversion, filter, form, narrow};
use crate::cache::{
    Change, Entry, Event, Filter, Form, Start, Subscription, WITHOUT_MANAGED_FIELDS, WatchCache, watch_line,
};
use crate::call::{Call, encoder_of, table_of_one, table_options};
use crate::clients::{Client, LARGE_BYTES};
use crate::http::{Encoding, Response, View, stream_body};
use crate::in_flight::{Charge, Transfer};
use crate::objects::to_served_version;
use crate::reachability::node_of;
use crate::state::State;
use apiserver_core::field_selector::FieldSelector;
use apiserver_core::options::ListOptions;
use apiserver_core::resource_version::{WatchFrom, for_watch};
use apiserver_core::table::{IncludeObject, TableOptions, partial_object};
use apiserver_core::{ApiError, Resource};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use jsontree::{Value, json};
use kubeschema::protobuf::{self, Encoder};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::mpsc::{self};
use tokio::time::{Instant, Sleep};
use tokio_util::sync::CancellationToken;

/// The last bookmark is sent this long before a watch times out, so that the client can resume
/// from a recent revision.
const LAST_BOOKMARK_MARGIN: Duration = Duration::from_secs(2);
/// The cap for `timeoutSeconds`. Clients send the largest integer for "no limit", which would
/// overflow the clock.
const MAX_TIMEOUT: Duration = Duration::from_hours(365 * 24);
/// With the value `now`, this header asks for a bookmark as soon as the watch has sent every change that the
/// store had made before the request. The response repeats the header if the bookmark's revision is at least
/// the store's. That needs exact progress notifications.
const BOOKMARK_HEADER: &str = "trireme-bookmark";
/// With the value `true`, this header lets a watch send a change as the difference from the previous version.
const DELTAS_HEADER: &str = "trireme-deltas";

pub(crate) async fn watch(
    state: &Arc<State>,
    resource: &Arc<Resource>,
    mut call: Call,
) -> Result<Response, ApiError> {
    let mut options = ListOptions::from_query(call.query())?;
    if call.info.deprecated_watch {
        options.watch = true;
    }
    let form = form(&call, resource);
    let mut filter = filter(resource, &call.info.namespace, &call.info.name, &options)?;
    narrow(&mut filter, &call, resource);
    filter.is_reduced = form.is_reduced;
    let from = for_watch(&options.resource_version)?;
    let cache = match from {
        // The client's list of Events didn't start their cache, so the cache must reach back to that list.
        WatchFrom::After(revision) if resource.is_events() => {
            state.cache_since(resource, i64::try_from(revision).unwrap_or(0))
        }
        _ => state.cache_of(resource),
    };
    let bookmark_now = call.header(BOOKMARK_HEADER) == "now";
    let opened = open(state, &cache, from, &options, filter.clone(), bookmark_now).await;
    let encoder =
        (call.accepted.encoding == Encoding::Protobuf).then(|| encoder_of(resource, call.accepted.view));
    if matches!(encoder, Some(None)) {
        call.accepted.encoding = Encoding::Json;
    }
    let encoding = call.accepted.encoding;
    let (subscription, skip_to) = match opened {
        Ok(opened) => opened,
        // A 410 is sent as an event in the stream, as upstream does, because that makes clients list again.
        Err(error) if error.code == 410 => {
            let line = encode(encoding, "ERROR", &error.to_status())?;
            return Ok(response(futures::stream::iter([Ok(line)]), encoding));
        }
        Err(error) => return Err(error),
    };
    let timeout = match options.timeout_seconds {
        Some(seconds) if seconds > 0 => Duration::from_secs(seconds).min(MAX_TIMEOUT),
        _ => state
            .env
            .random
            .jitter(state.config.limits.min_watch_timeout, 1.0),
    };
    let now = Instant::now();
    let initial = Initial {
        _charge: Transfer::from_extensions(&call.parts.extensions)?
            .reserve(subscription.initial.len() * size_of::<Event>())?,
        events: subscription.initial.into_iter(),
        end_bookmark: (options.send_initial_events == Some(true) && options.allow_watch_bookmarks)
            .then_some(subscription.revision),
        bookmark: bookmark_now.then_some(subscription.revision.max(skip_to)),
    };
    let final_form = final_form(&call, resource, form);
    let pace = Pace::for_call(&call, form.is_reduced);
    let first_bookmark = until_first_bookmark(&call.user.username, state.now());
    let bookmark_interval = bookmark_interval(node_of(&call.user).is_some(), filter.name.is_some());
    let view = WatchView {
        sends_deltas: call.header(DELTAS_HEADER) == "true"
            && final_form == Some(WITHOUT_MANAGED_FIELDS)
            && encoding == Encoding::Json,
        encoder: encoder.flatten(),
        state: Arc::clone(state),
        form,
        final_form,
        selector: after_conversion(resource, &options),
        resource: Arc::clone(resource),
        call,
        columns_sent: false,
    };
    let mut stream = WatchStream {
        client: Client::from_extensions(&view.call.parts.extensions),
        bytes_in_turn: 0,
        cache,
        filter,
        initial: Some(initial),
        lines: Chunks::default(),
        bookmark_due: None,
        bookmark_interval,
        queue: subscription.queue,
        view,
        pace,
        skip_to,
        seen: subscription.revision,
        deadline: now + timeout,
        next_bookmark: options
            .allow_watch_bookmarks
            .then(|| now + first_bookmark.min(bookmark_at(timeout))),
        timer: Box::pin(tokio::time::sleep_until(now + timeout)),
        // Each wait locks its token, so watches don't share one.
        cancel: state.cancel.child_token(),
        ended: false,
    };
    // The first events are encoded before the response starts, so that an error in them sets the HTTP status.
    stream.encode_ready().await?;
    let mut response = response(
        futures::stream::unfold(stream, |mut stream| async move {
            stream.next_chunk().await.map(|chunk| (Ok(chunk), stream))
        }),
        encoding,
    );
    if bookmark_now && state.store.supports_progress().await {
        response
            .headers_mut()
            .insert(BOOKMARK_HEADER, HeaderValue::from_static("now"));
    }
    Ok(response)
}

/// Returns the form in which the cache's JSON or its message can be sent without conversion, if there is one.
fn final_form(call: &Call, resource: &Resource, form: Form) -> Option<Form> {
    let metadata_version = match call.accepted.view {
        View::Object => None,
        View::PartialMetadata(version) => Some(version),
        View::Table(_) | View::Discovery(_) => return None,
    };
    let is_converted = resource.needs_conversion() || resource.has_conversion_webhook();
    (call.accepted.encoding != Encoding::Yaml && !is_converted).then_some(Form {
        metadata_version,
        ..form
    })
}

fn bookmark_at(timeout: Duration) -> Duration {
    timeout.saturating_sub(LAST_BOOKMARK_MARGIN)
}

fn response(
    stream: impl futures::Stream<Item = std::io::Result<Bytes>> + Send + 'static,
    encoding: Encoding,
) -> Response {
    let mut response = Response::new(stream_body(stream));
    *response.status_mut() = StatusCode::OK;
    let content_type = match encoding {
        Encoding::Json | Encoding::PrettyJson => "application/json",
        Encoding::Yaml => "application/yaml",
        Encoding::Protobuf => "application/vnd.kubernetes.protobuf;stream=watch",
    };
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Subscribes to the cache. Also returns the revision up to which events must be skipped.
async fn open(
    state: &State,
    cache: &WatchCache,
    from: WatchFrom,
    options: &ListOptions,
    filter: Filter,
    bookmark_now: bool,
) -> Result<(Subscription, i64), ApiError> {
    state.caches.serving(cache).await?;
    if bookmark_now || matches!(from, WatchFrom::MostRecent) {
        state.caches.fresh(cache).await?;
    }
    if let (WatchFrom::After(revision), Some(true)) = (from, options.send_initial_events) {
        let revision = i64::try_from(revision).unwrap_or(i64::MAX);
        cache.wait_until(revision, state.caches.wait_timeout()).await?;
    }
    let start = match (from, options.send_initial_events) {
        (WatchFrom::After(revision), None | Some(false)) => {
            Start::After(i64::try_from(revision).unwrap_or(i64::MAX))
        }
        (WatchFrom::MostRecent | WatchFrom::Any, Some(false)) => Start::After(cache.revision()),
        _ => Start::Snapshot,
    };
    let skip_to = match start {
        Start::After(revision) => revision,
        Start::Snapshot => 0,
    };
    Ok((cache.subscribe_client(start, filter)?, skip_to))
}

/// Converts and encodes events for one client.
struct WatchView {
    state: Arc<State>,
    form: Form,
    final_form: Option<Form>,
    /// Set if the client gets protobuf.
    encoder: Option<Encoder>,
    sends_deltas: bool,
    /// The field requirements that can only be evaluated after the conversion webhook.
    selector: FieldSelector,
    resource: Arc<Resource>,
    call: Call,
    columns_sent: bool,
}

impl WatchView {
    /// Applies the field requirements that need the conversion webhook to an event that the cache reported as
    /// `change`. Returns the event type for the client, or `None` if the event isn't sent.
    async fn change(&self, change: Change, event: &Event) -> Result<Option<Change>, ApiError> {
        if self.selector.is_empty() {
            return Ok(Some(change));
        }
        let before = change != Change::Added && self.selects(event.previous.as_deref()).await?;
        let after = change != Change::Deleted && self.selects(event.current.as_deref()).await?;
        Ok(Change::from_matches(before, after))
    }

    async fn selects(&self, entry: Option<&Entry>) -> Result<bool, ApiError> {
        let Some(entry) = entry else { return Ok(false) };
        let value = to_served_version(&self.state, entry.value(), &self.resource).await?;
        Ok(self.selector.matches(&value, &self.resource.field_rule))
    }

    async fn line(&mut self, change: Change, event: &Event) -> Result<Bytes, ApiError> {
        if self.sends_deltas
            && change == Change::Modified
            && let Some(line) = event.delta_line()
        {
            return Ok(line);
        }
        if let Some(form) = self.final_form {
            return match &self.encoder {
                Some(encoder) => event
                    .frame(change, form, &self.state.messages, encoder)
                    .map_err(ApiError::internal),
                None => Ok(event.line(change, form)),
            };
        }
        let value = jsontree::parse(&event.object(change, self.form)).map_err(ApiError::internal)?;
        let value = to_served_version(&self.state, value, &self.resource).await?;
        let object = self.view_of(value)?;
        encode(self.call.accepted.encoding, change.name(), &object)
    }

    fn view_of(&mut self, value: Value) -> Result<Value, ApiError> {
        Ok(match self.call.accepted.view {
            View::Object | View::Discovery(_) => value,
            View::PartialMetadata(version) => partial_object(&value, version),
            View::Table(version) => {
                let mut options = table_options(&self.call, version)?;
                options.headers = !std::mem::replace(&mut self.columns_sent, true);
                options.now = self.state.now();
                table_of_one(&self.resource, &value, options)
            }
        })
    }

    fn bookmark(&self, revision: i64, initial_events_end: bool) -> Bytes {
        if !initial_events_end
            && self.encoder.is_none()
            && self
                .final_form
                .is_some_and(|form| form.metadata_version.is_none())
        {
            // Both are validated names, which need no escapes.
            let version = self.resource.api_version();
            let kind = &self.resource.kind;
            let object = format!(
                r#"{{"apiVersion":"{version}","kind":"{kind}","metadata":{{"resourceVersion":"{revision}"}}}}"#
            );
            return watch_line("BOOKMARK", object.as_bytes());
        }
        let mut metadata = json!({"resourceVersion": revision.to_string()});
        if initial_events_end {
            metadata["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        let object = json!({"kind": self.resource.kind, "apiVersion": self.resource.api_version(), "metadata": metadata});
        let object = match self.call.accepted.view {
            // A Table's own metadata has no annotations, so clients find the end of the initial
            // events in its row.
            View::Table(version) => {
                let options = TableOptions {
                    include: IncludeObject::Metadata,
                    headers: false,
                    version,
                    now: self.call.now,
                };
                table_of_one(&self.resource, &object, options)
            }
            View::PartialMetadata(version) => partial_object(&object, version),
            View::Object | View::Discovery(_) => object,
        };
        self.notice("BOOKMARK", &object)
    }

    /// Encodes an event whose object the server has built itself, and which therefore fits its schema.
    fn notice(&self, kind: &str, object: &Value) -> Bytes {
        encode(self.call.accepted.encoding, kind, object).unwrap_or_default()
    }
}

fn encode(encoding: Encoding, kind: &str, object: &Value) -> Result<Bytes, ApiError> {
    Ok(match encoding {
        Encoding::Yaml => {
            let event = json!({"type": kind, "object": object});
            let text = yaml::to_string(&event).unwrap_or_default();
            format!("---\n{text}").into()
        }
        Encoding::Protobuf => {
            let object = protobuf::encode(object).map_err(ApiError::internal)?;
            protobuf::watch_frame(kind, &[&object]).into()
        }
        Encoding::Json | Encoding::PrettyJson => {
            watch_line(kind, &serde_json::to_vec(object).unwrap_or_default())
        }
    })
}

/// The initial events of a watch, which are sent before those in the queue.
struct Initial {
    events: std::vec::IntoIter<(Change, Arc<Event>)>,
    /// The revision of the bookmark that marks the end of the initial events, if the client wants one.
    end_bookmark: Option<i64>,
    /// The revision of the bookmark that the client has asked for with [`BOOKMARK_HEADER`].
    bookmark: Option<i64>,
    _charge: Charge,
}

/// Encodes events only as fast as the client reads them.
struct WatchStream {
    cache: Arc<WatchCache>,
    filter: Filter,
    initial: Option<Initial>,
    lines: Chunks,
    /// The revision of a bookmark to send once the queue is drained.
    bookmark_due: Option<i64>,
    queue: mpsc::Receiver<(Change, Arc<Event>)>,
    view: WatchView,
    pace: Pace,
    client: Option<Arc<Client>>,
    /// The size of the objects since the watch last gave way to other clients.
    bytes_in_turn: usize,
    skip_to: i64,
    /// All events up to this revision have been sent or are in `initial` or `lines`.
    seen: i64,
    deadline: Instant,
    next_bookmark: Option<Instant>,
    bookmark_interval: Duration,
    /// Fires at the next bookmark, or else at the deadline. Events don't touch it.
    timer: Pin<Box<Sleep>>,
    cancel: CancellationToken,
    ended: bool,
}

impl WatchStream {
    async fn push(&mut self, change: Change, event: &Event) -> Result<(), ApiError> {
        if (event.revision > self.skip_to || self.skip_to == 0)
            && let Some(change) = self.view.change(change, event).await?
        {
            if let Some(client) = &self.client {
                let entry = event.current.as_ref().or(event.previous.as_ref());
                self.bytes_in_turn += entry.map_or(0, |entry| entry.size());
                if self.bytes_in_turn >= LARGE_BYTES {
                    self.bytes_in_turn = 0;
                    client.give_way().await;
                }
            }
            let line = self.view.line(change, event).await?;
            self.lines.push(line);
            self.pace.sent(event.audience());
        }
        self.seen = self.seen.max(event.revision);
        Ok(())
    }

    /// Encodes waiting events until a chunk is full.
    async fn encode_ready(&mut self) -> Result<(), ApiError> {
        while !self.lines.is_full() && !self.ended {
            match self.next_ready() {
                Ok((change, event)) => self.push(change, &event).await?,
                Err(TryRecvError::Empty) => {
                    if let Some(revision) = self.bookmark_due.take() {
                        self.seen = self.seen.max(revision).max(self.skip_to);
                        self.lines.push(self.view.bookmark(self.seen, false));
                    }
                    break;
                }
                // The cache ended the watch. Either the client was too slow, the cache lost its history or
                // its contact with the store, or a stored value is unreadable.
                Err(TryRecvError::Disconnected) => {
                    self.ended = true;
                    self.cache.check_readable(&self.filter)?;
                }
            }
        }
        Ok(())
    }

    fn next_ready(&mut self) -> Result<(Change, Arc<Event>), TryRecvError> {
        if let Some(event) = self.initial.as_mut().and_then(|initial| initial.events.next()) {
            return Ok(event);
        }
        if let Some(initial) = self.initial.take() {
            if let Some(revision) = initial.end_bookmark {
                self.lines.push(self.view.bookmark(revision, true));
            }
            if let Some(revision) = initial.bookmark {
                self.lines.push(self.view.bookmark(revision, false));
            }
        }
        self.queue.try_recv()
    }

    /// Sends an error event and ends the watch, because the client would otherwise miss an event.
    fn fail(&mut self, error: &ApiError) {
        self.lines.push(self.view.notice("ERROR", &error.to_status()));
        self.ended = true;
    }

    /// Returns the next chunk for the client, or `None` at the end of the watch.
    async fn next_chunk(&mut self) -> Option<Bytes> {
        loop {
            if let Err(error) = self.encode_ready().await {
                self.fail(&error);
            }
            if let Some(chunk) = self.lines.pop() {
                return Some(chunk);
            }
            if self.ended {
                return None;
            }
            let due = self.next_bookmark.unwrap_or(self.deadline);
            self.pace.begin_pause(&self.view.state.env.random);
            if self.timer.deadline() != due {
                self.timer.as_mut().reset(due);
            }
            tokio::select! {
                biased;
                () = self.cancel.cancelled() => return None,
                () = &mut self.timer => self.time_passed()?,
                received = self.queue.recv() => {
                    self.cancel.run_until_cancelled(self.pace.throttle(&self.queue)).await?;
                    if let Some((change, event)) = received
                        && let Err(error) = self.push(change, &event).await
                    {
                        self.fail(&error);
                    }
                }
            }
        }
    }

    /// Schedules the bookmark that is due. Returns `None` if the watch has reached its end instead.
    fn time_passed(&mut self) -> Option<()> {
        (self.next_bookmark.is_some() && Instant::now() < self.deadline).then(|| self.add_bookmark())
    }

    fn add_bookmark(&mut self) {
        // All events up to the cache's revision are already queued, so the bookmark is sent once
        // the queue is drained.
        self.bookmark_due = Some(self.cache.revision());
        let last = self.deadline - LAST_BOOKMARK_MARGIN.min(self.deadline - Instant::now());
        // The phase stays, unless the client has blocked the watch for a whole interval.
        let next = self.next_bookmark.map(|due| due + self.bookmark_interval);
        let next = next.filter(|next| *next > Instant::now());
        let next = next.unwrap_or_else(|| Instant::now() + self.bookmark_interval);
        self.next_bookmark = if next < last {
            Some(next)
        } else if Instant::now() < last {
            Some(last)
        } else {
            None
        };
    }
}

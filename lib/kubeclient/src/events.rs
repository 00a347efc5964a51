//! Events, which inform users about what components do with an object. They are best effort and never delay a
//! component.
//!
//! Identical events are counted in one object instead of being written again, as in client-go's
//! `tools/record`. The normal events about one object are limited in rate, and [similar] ones are combined.
//! Unlike in client-go, warnings are neither.

mod backlog;
mod limit;
mod similar;

use crate::adapter::Unadapted;
use backlog::Backlog;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Client, Resource as _};
use limit::Limit;
use similar::Similar;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;
use std::time::Duration;
use support::{Env, panics};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// If an event repeats within this time, the count of the existing Event is increased (client-go:
/// 10 minutes).
const AGGREGATION_WINDOW: Duration = Duration::from_secs(600);
/// The maximum number of event series that are tracked. Beyond this, the least recently used series is
/// forgotten, so its next event creates a new object (client-go: 4096).
const MAX_SERIES: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EventKind {
    Normal,
    Warning,
}

impl EventKind {
    fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "Normal",
            Self::Warning => "Warning",
        }
    }
}

/// Writes events in the background. Cheap to clone.
#[derive(Clone)]
pub struct EventRecorder {
    backlog: Arc<Backlog>,
    component: Option<&'static str>,
    _task: Arc<AbortOnDropHandle<()>>,
}

struct Occurrence {
    /// Replaces the component of the writer's source.
    component: Option<&'static str>,
    object: ObjectReference,
    kind: EventKind,
    reason: String,
    message: String,
    /// The number of similar events, if this one stands for them.
    combined: Option<i32>,
}

impl EventRecorder {
    /// Creates a recorder whose events have the source `component` (such as `default-scheduler`) and
    /// optionally `host`. Must be called inside a tokio runtime.
    pub fn new(client: Client, env: &Env, component: &str, host: Option<&str>) -> Self {
        let backlog = Arc::new(Backlog::new());
        let writer = Writer::new(client, env, component, host);
        let task = support::spawn(writer.run(Arc::clone(&backlog)));
        Self {
            backlog,
            component: None,
            _task: Arc::new(AbortOnDropHandle::new(task)),
        }
    }

    /// A recorder that shares this one's queue, and whose events have the source `component`.
    #[must_use]
    pub fn with_component(&self, component: &'static str) -> Self {
        Self {
            component: Some(component),
            ..self.clone()
        }
    }

    /// Records an event about `object`; see `kube::Resource::object_ref`.
    /// Never waits, and may drop the event.
    pub fn event(
        &self,
        object: ObjectReference,
        kind: EventKind,
        reason: impl Into<String>,
        message: impl Into<String>,
    ) {
        let occurrence = Occurrence {
            component: self.component,
            object,
            kind,
            reason: reason.into(),
            message: message.into(),
            combined: None,
        };
        enqueue(&self.backlog, occurrence);
    }
}

fn enqueue(backlog: &Backlog, occurrence: Occurrence) {
    if !backlog.push(occurrence) {
        tracing::debug!("dropped an event, because the queue of unwritten events is full");
    }
}

/// Stands for several strings as the key of a map, because it is much faster to compare. The maps hold a few
/// thousand keys, and a collision would only miscount an event.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Digest(u64);

impl Digest {
    fn new(value: impl Hash) -> Self {
        Self(BuildHasherDefault::<DefaultHasher>::default().hash_one(value))
    }
}

struct Series {
    name: String,
    count: i32,
    last: Instant,
    last_use: u64,
}

struct Writer {
    client: Client,
    env: Env,
    source: EventSource,
    series: BTreeMap<Digest, Series>,
    /// The series in order of their last use, for LRU eviction.
    oldest: BTreeMap<u64, Digest>,
    /// The number of events recorded so far. It provides the keys of `oldest`.
    uses: u64,
    /// The suffix for the name of the latest event.
    suffix: u64,
}

impl Writer {
    fn new(client: Client, env: &Env, component: &str, host: Option<&str>) -> Self {
        Self {
            client,
            env: env.clone(),
            source: EventSource {
                component: Some(component.to_owned()),
                host: host.map(str::to_owned),
            },
            series: BTreeMap::new(),
            oldest: BTreeMap::new(),
            uses: 0,
            suffix: 0,
        }
    }

    async fn run(mut self, backlog: Arc<Backlog>) {
        let mut limit = Limit::default();
        let mut similar = Similar::default();
        loop {
            let (occurrence, permit) = tokio::select! {
                biased;
                combined = similar.released() => {
                    enqueue(&backlog, combined);
                    continue;
                }
                next = backlog.next() => next,
            };
            let Some(occurrence) = similar.pass(occurrence, Instant::now()) else {
                continue;
            };
            let added = occurrence.combined.unwrap_or(1);
            let is_written =
                occurrence.kind == EventKind::Warning || limit.allows(&occurrence.object, Instant::now());
            let Ok((event, count)) = panics::contain("event", || self.count(occurrence)) else {
                self.series.clear();
                self.oldest.clear();
                continue;
            };
            if !is_written {
                continue;
            }
            let client = self.client.clone();
            panics::spawn("event", async move {
                if let Err(error) = write(client, event, count > added).await {
                    tracing::debug!(
                        error = &error as &dyn std::error::Error,
                        "failed to write an event; dropping it"
                    );
                }
                drop(permit);
            });
        }
    }

    /// Forgets the series that no event can continue.
    fn forget_ended(&mut self, now: Instant) {
        while let Some(oldest) = self.oldest.first_entry() {
            let series = self.series.get(oldest.get());
            if series.is_some_and(|series| now.duration_since(series.last) <= AGGREGATION_WINDOW) {
                break;
            }
            self.series.remove(&oldest.remove());
        }
    }

    /// Counts an occurrence in its series. Returns the Event and the new count.
    fn count(&mut self, occurrence: Occurrence) -> (Event, i32) {
        let Occurrence {
            component,
            object,
            kind,
            reason,
            message,
            combined,
        } = occurrence;
        let namespace = object.namespace.clone().unwrap_or_else(|| "default".to_owned());
        let name = object.name.clone().unwrap_or_default();
        // Only the field path tells the containers of a pod apart.
        let about = (&namespace, &name, &object.uid, &object.field_path);
        let key = Digest::new((about, kind, &reason, combined.is_none().then_some(&message)));
        let now = Instant::now();
        self.forget_ended(now);
        self.uses += 1;
        if let Some(series) = self.series.get(&key) {
            self.oldest.remove(&series.last_use);
        }
        self.suffix = next_suffix(self.suffix, self.env.clock.now(), self.env.random.u64());
        let fresh = || Series {
            name: format!("{name}.{:016x}", self.suffix),
            count: 0,
            last: now,
            last_use: 0,
        };
        let series = self.series.entry(key).or_insert_with(fresh);
        series.count = series.count.saturating_add(combined.unwrap_or(1));
        series.last = now;
        series.last_use = self.uses;
        self.oldest.insert(self.uses, key);
        let event_name = series.name.clone();
        let count = series.count;
        while self.series.len() > MAX_SERIES {
            let Some((_, oldest)) = self.oldest.pop_first() else {
                break;
            };
            self.series.remove(&oldest);
        }
        let at = Time(whole_seconds(self.env.clock.now()));
        let mut source = self.source.clone();
        if let Some(component) = component {
            source.component = Some(component.to_owned());
        }
        let event = Event {
            metadata: ObjectMeta {
                namespace: Some(namespace),
                name: Some(event_name),
                ..ObjectMeta::default()
            },
            involved_object: object,
            reason: Some(reason),
            message: Some(message),
            type_: Some(kind.as_str().to_owned()),
            reporting_component: source.component.clone(),
            reporting_instance: source.host.clone(),
            source: Some(source),
            first_timestamp: Some(at.clone()),
            last_timestamp: Some(at),
            count: Some(count),
            ..Event::default()
        };
        (event, count)
    }
}

/// Patches an Event that `is_repeated`, or creates it.
/// Errors aren't retried, because events are best effort.
async fn write(client: Client, event: Event, is_repeated: bool) -> Result<(), kube::Error> {
    let namespace = event.metadata.namespace.clone().unwrap_or_default();
    let name = event.metadata.name.clone().unwrap_or_default();
    let requests = kube::core::Request::new(Event::url_path(&(), Some(&namespace)));
    if is_repeated {
        let patch = serde_json::json!({
            "count": event.count,
            "message": event.message,
            "lastTimestamp": event.last_timestamp,
        });
        let request = requests.patch(&name, &PatchParams::default(), &Patch::Merge(patch));
        match send(&client, request.map_err(kube::Error::BuildRequest)?).await {
            // The Event has expired, or its first write failed, so it is created below.
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            other => return other,
        }
    }
    let body = serde_json::to_vec(&event).map_err(kube::Error::SerdeError)?;
    let request = requests.create(&PostParams::default(), body);
    send(&client, request.map_err(kube::Error::BuildRequest)?).await
}

/// Sends a request without decoding the response.
async fn send(client: &Client, mut request: http::Request<Vec<u8>>) -> Result<(), kube::Error> {
    request.extensions_mut().insert(Unadapted);
    client.request_text(request).await.map(drop)
}

/// Names end with the time, as in client-go, because kubectl shows the events of one second in the order of
/// their names. A few random microseconds keep recorders with a coarse clock apart.
fn next_suffix(last: u64, now: Timestamp, random: u64) -> u64 {
    let nanoseconds = u64::try_from(now.as_nanosecond()).unwrap_or(0);
    nanoseconds.max(last).wrapping_add(1 + random % 65_536)
}

fn whole_seconds(at: Timestamp) -> Timestamp {
    Timestamp::from_second(at.as_second()).unwrap_or(at)
}

#[cfg(test)]
mod tests {
    use super::{
        AGGREGATION_WINDOW, Client, Env, EventKind, ObjectReference, Occurrence, Timestamp, Writer,
        next_suffix,
    };
    use kube::client::Body;

    fn writer() -> Writer {
        let service = tower::service_fn(|_: http::Request<Body>| {
            std::future::pending::<Result<http::Response<Body>, !>>()
        });
        Writer::new(Client::new(service, "default"), &Env::production(), "test", None)
    }

    #[tokio::test(start_paused = true)]
    async fn the_events_of_different_containers_stay_apart() {
        let mut writer = writer();
        let events = [("a", 1), ("b", 1), ("a", 2)];
        let mut names = Vec::new();
        for (container, count) in events {
            let (event, counted) = writer.count(Occurrence {
                component: None,
                object: ObjectReference {
                    field_path: Some(format!("spec.containers{{{container}}}")),
                    ..ObjectReference::default()
                },
                kind: EventKind::Normal,
                reason: "Started".to_owned(),
                message: "Container started".to_owned(),
                combined: None,
            });
            assert_eq!(counted, count, "{container}");
            names.push(event.metadata.name);
        }
        assert_ne!(names[0], names[1]);
        assert_eq!(names[0], names[2]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_series_is_kept_only_while_an_event_can_continue_it() {
        let mut writer = writer();
        for (reason, count, kept) in [
            ("a", 1, 1),
            ("b", 1, 2),
            ("a", 2, 2),
            ("a", 3, 2),
            ("a", 4, 1),
            ("b", 1, 2),
        ] {
            let (_, counted) = writer.count(Occurrence {
                component: None,
                object: ObjectReference::default(),
                kind: EventKind::Normal,
                reason: reason.to_owned(),
                message: String::new(),
                combined: None,
            });
            assert_eq!(
                (counted, writer.series.len(), writer.oldest.len()),
                (count, kept, kept)
            );
            tokio::time::advance(AGGREGATION_WINDOW / 2).await;
        }
    }

    #[test]
    fn names_sort_in_the_order_of_their_events() {
        let at = |millis| Timestamp::from_millisecond(millis).unwrap();
        let first = next_suffix(0, at(1000), u64::MAX);
        let second = next_suffix(first, at(1000), 0);
        let foreign_suffix = next_suffix(0, at(1001), 0);
        assert!(first < second && second < foreign_suffix);
    }
}

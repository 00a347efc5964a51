//! Combines normal events that differ only in their messages, as `EventAggregator` in client-go's
//! `tools/record/events_cache.go` does. client-go writes the combined Event for each of them. Here they are held
//! for a moment and share a write.

use super::{AGGREGATION_WINDOW, Digest, EventKind, Occurrence};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// This many messages get Events of their own.
const SEPARATE: usize = 9;
const PREFIX: &str = "(combined from similar events): ";
/// How long a combined event waits for further ones.
const HOLD: Duration = Duration::from_secs(1);
/// The number of topics in a generation. A topic is forgotten after a whole generation without an event.
const GENERATION: usize = 4096;

/// The UID of an object, and a reason.
type Topic = Digest;

struct Messages {
    hashes: Vec<Digest>,
    last: Instant,
}

#[derive(Default)]
pub(super) struct Similar {
    recent: BTreeMap<Topic, Messages>,
    older: BTreeMap<Topic, Messages>,
    held: BTreeMap<Topic, Occurrence>,
    /// When each held event is released, the earliest first.
    releases: VecDeque<(Instant, Topic)>,
}

impl Similar {
    /// Returns an event that is to be written now, and holds any other.
    /// Warnings and the events of containers are never combined.
    pub(super) fn pass(&mut self, mut occurrence: Occurrence, now: Instant) -> Option<Occurrence> {
        let Occurrence {
            object,
            kind: EventKind::Normal,
            combined: None,
            ..
        } = &occurrence
        else {
            return Some(occurrence);
        };
        let (Some(uid), None) = (&object.uid, &object.field_path) else {
            return Some(occurrence);
        };
        let topic = Digest::new((uid, &occurrence.reason));
        if self.is_separate(topic, &occurrence.message, now) {
            return Some(occurrence);
        }
        let earlier = self.held.get(&topic).and_then(|held| held.combined);
        occurrence.combined = Some(earlier.unwrap_or(0).saturating_add(1));
        occurrence.message.insert_str(0, PREFIX);
        if earlier.is_none() {
            self.releases.push_back((now + HOLD, topic));
        }
        self.held.insert(topic, occurrence);
        None
    }

    /// Waits until a held event is to be written. This is cancel safe.
    pub(super) async fn released(&mut self) -> Occurrence {
        while let Some((at, _)) = self.releases.front() {
            tokio::time::sleep_until(*at).await;
            let release = self.releases.pop_front();
            if let Some(occurrence) = release.and_then(|(_, topic)| self.held.remove(&topic)) {
                return occurrence;
            }
        }
        std::future::pending().await
    }

    fn is_separate(&mut self, topic: Topic, message: &str, now: Instant) -> bool {
        if self.recent.len() >= GENERATION {
            self.older = std::mem::take(&mut self.recent);
        }
        let messages = self.recent.entry(topic).or_insert_with(|| {
            self.older.remove(&topic).unwrap_or(Messages {
                hashes: Vec::new(),
                last: now,
            })
        });
        if now - std::mem::replace(&mut messages.last, now) > AGGREGATION_WINDOW {
            messages.hashes.clear();
        }
        let hash = Digest::new(message);
        if messages.hashes.len() < SEPARATE && !messages.hashes.contains(&hash) {
            messages.hashes.push(hash);
        }
        messages.hashes.contains(&hash)
    }
}

#[cfg(test)]
mod tests {
    use crate::{EventKind, EventRecorder};
    use http::{Method, Request, Response};
    use k8s_openapi::api::core::v1::ObjectReference;
    use kube::client::Body;
    use parking_lot::Mutex;
    use serde_json::Value;
    use std::ops::Range;
    use std::sync::Arc;
    use std::time::Duration;

    /// The method, the count and the message of a request.
    type Write = (Method, i64, String);

    /// Records events with these numbers in their messages, and returns the writes of the next `seconds`.
    fn recorder() -> impl AsyncFn(EventKind, Option<&str>, Range<u32>, u64) -> Vec<Write> {
        let writes = Arc::new(Mutex::new(Vec::new()));
        let written = Arc::clone(&writes);
        let service = tower::service_fn(move |request: Request<Body>| {
            let written = Arc::clone(&written);
            async move {
                let (head, body) = request.into_parts();
                let event: Value = serde_json::from_slice(&body.collect_bytes().await.unwrap()).unwrap();
                let message = event["message"].as_str().unwrap().to_owned();
                let count = event["count"].as_i64().unwrap();
                written.lock().push((head.method, count, message));
                Ok::<_, !>(Response::new(Body::empty()))
            }
        });
        let client = kube::Client::new(service, "default");
        let recorder = EventRecorder::new(client, &support::Env::production(), "test", None);
        async move |kind, container, numbers, seconds| {
            let object = ObjectReference {
                uid: Some("u".to_owned()),
                field_path: container.map(str::to_owned),
                ..ObjectReference::default()
            };
            for number in numbers {
                recorder.event(object.clone(), kind, "Created", format!("pod {number}"));
            }
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            std::mem::take(&mut *writes.lock())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn from_the_tenth_message_on_events_share_one_object_and_one_write() {
        let record = recorder();
        let normal = async |numbers, seconds| record(EventKind::Normal, None, numbers, seconds).await;
        let combined = |number| format!("(combined from similar events): pod {number}");
        let mut expected: Vec<_> = (0..9)
            .map(|number| (Method::POST, 1, format!("pod {number}")))
            .collect();
        expected.push((Method::POST, 21, combined(29)));
        assert_eq!(normal(0..30, 2).await, expected);
        assert_eq!(normal(30..32, 2).await, [(Method::PATCH, 23, combined(31))]);
        assert_eq!(normal(3..4, 601).await, [(Method::PATCH, 2, "pod 3".to_owned())]);
        assert_eq!(normal(40..41, 2).await, [(Method::POST, 1, "pod 40".to_owned())]);
    }

    #[tokio::test(start_paused = true)]
    async fn warnings_and_the_events_of_containers_stay_separate() {
        for (kind, container) in [(EventKind::Warning, None), (EventKind::Normal, Some("a"))] {
            assert_eq!(recorder()(kind, container, 0..20, 2).await.len(), 20);
        }
    }
}

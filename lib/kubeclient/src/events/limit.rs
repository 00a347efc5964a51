//! Limits the rate of events about one object, as `EventSourceObjectSpamFilter` in client-go's
//! `tools/record/events_cache.go` does.

use super::Digest;
use k8s_openapi::api::core::v1::ObjectReference;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const BURST: u32 = 25;
const REFILL_INTERVAL: Duration = Duration::from_secs(300);
/// The number of objects in a generation. An object is forgotten after a whole generation without an event.
const GENERATION: usize = 4096;

/// For each object, the time at which its token bucket is full again.
type Buckets = BTreeMap<Digest, Instant>;

#[derive(Default)]
pub(super) struct Limit {
    recent: Buckets,
    older: Buckets,
    /// When the full buckets are dropped next. An object without a bucket gets a full one.
    sweep_at: Option<Instant>,
}

impl Limit {
    /// Whether another event about `object` may be written.
    pub(super) fn allows(&mut self, object: &ObjectReference, now: Instant) -> bool {
        if self.sweep_at.is_none_or(|at| at <= now) {
            self.sweep_at = Some(now + REFILL_INTERVAL);
            self.recent.retain(|_, full_at| *full_at > now);
            self.older.retain(|_, full_at| *full_at > now);
        }
        if self.recent.len() >= GENERATION {
            self.older = std::mem::take(&mut self.recent);
        }
        let key = Digest::new([&object.kind, &object.namespace, &object.name, &object.uid]);
        let known = self.older.remove(&key).unwrap_or(now);
        let full_at = self.recent.entry(key).or_insert(known);
        let later = (*full_at).max(now) + REFILL_INTERVAL;
        let is_allowed = later <= now + REFILL_INTERVAL * BURST;
        if is_allowed {
            *full_at = later;
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Limit, ObjectReference, REFILL_INTERVAL};

    #[test]
    fn an_object_is_forgotten_once_its_bucket_is_full() {
        let mut limit = Limit::default();
        let start = Instant::now();
        for number in 0..10_u32 {
            let object = ObjectReference {
                name: Some(number.to_string()),
                ..ObjectReference::default()
            };
            for _ in 0..3 {
                assert!(limit.allows(&object, start + REFILL_INTERVAL * number));
            }
        }
        assert_eq!(limit.recent.len(), 3);
    }

    #[test]
    fn an_object_gets_25_events_and_then_one_in_five_minutes() {
        let mut limit = Limit::default();
        let start = Instant::now();
        let mut allowed = |name: &str, seconds| {
            let object = ObjectReference {
                name: Some(name.to_owned()),
                ..ObjectReference::default()
            };
            let now = start + Duration::from_secs(seconds);
            (0..100).filter(|_| limit.allows(&object, now)).count()
        };
        assert_eq!(
            [
                allowed("a", 0),
                allowed("b", 0),
                allowed("a", 299),
                allowed("a", 300)
            ],
            [25, 25, 0, 1]
        );
    }
}

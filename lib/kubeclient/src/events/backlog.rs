//! The events that wait to be written. A namespace with a flood of events loses only its own.

use super::Occurrence;
use crate::lanes::Lanes;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Notify;

/// Beyond this many waiting events, new ones are dropped, because an event must never delay its sender.
/// There is room for as many again from namespaces that have fewer than `FEW` waiting.
const CAPACITY: usize = 4096;
const FEW: usize = 64;
/// The number of concurrent writes of one namespace.
const IN_FLIGHT: usize = 16;

pub(super) struct Backlog {
    lanes: Mutex<Lanes<Occurrence>>,
    changed: Notify,
}

/// Counts as a running write until it is dropped.
pub(super) struct Permit {
    backlog: Arc<Backlog>,
    namespace: String,
}

impl Backlog {
    pub(super) fn new() -> Self {
        Self {
            lanes: Mutex::new(Lanes::new(IN_FLIGHT)),
            changed: Notify::new(),
        }
    }

    /// Returns whether there was room for the event.
    pub(super) fn push(&self, occurrence: Occurrence) -> bool {
        let namespace = occurrence.object.namespace.clone().unwrap_or_default();
        let mut lanes = self.lanes.lock();
        let has_few = lanes.waiting_in(&namespace) < FEW;
        let has_room = lanes.waiting() < if has_few { 2 * CAPACITY } else { CAPACITY };
        if has_room {
            lanes.push(&namespace, occurrence);
            self.changed.notify_one();
        }
        has_room
    }

    pub(super) async fn next(self: &Arc<Self>) -> (Occurrence, Permit) {
        tokio::task::coop::consume_budget().await;
        loop {
            if let Some(occurrence) = self.lanes.lock().start() {
                let permit = Permit {
                    backlog: Arc::clone(self),
                    namespace: occurrence.object.namespace.clone().unwrap_or_default(),
                };
                return (occurrence, permit);
            }
            self.changed.notified().await;
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.backlog.lanes.lock().finish(&self.namespace);
        self.backlog.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Backlog, CAPACITY, Occurrence};
    use crate::EventKind;
    use k8s_openapi::api::core::v1::ObjectReference;

    #[tokio::test]
    async fn a_flood_neither_drops_nor_delays_the_event_of_another_namespace() {
        let backlog = Arc::new(Backlog::new());
        let push = |namespace: &str| {
            backlog.push(Occurrence {
                component: None,
                object: ObjectReference {
                    namespace: Some(namespace.to_owned()),
                    ..ObjectReference::default()
                },
                kind: EventKind::Warning,
                reason: String::new(),
                message: String::new(),
                combined: None,
            })
        };
        assert_eq!((0..3 * CAPACITY).filter(|_| push("flood")).count(), CAPACITY);
        assert!(push("other"));
        for expected in ["flood", "other"] {
            assert_eq!(backlog.next().await.1.namespace, expected);
        }
    }
}

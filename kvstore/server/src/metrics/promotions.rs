//! Promotions of learners while this member was the leader.

use super::build::Builder;
use prometheus::{IntCounter, IntCounterVec};

pub struct PromotionMetrics {
    succeeded: IntCounter,
    failed: IntCounterVec,
}

impl PromotionMetrics {
    pub fn new(builder: &Builder) -> Self {
        Self {
            succeeded: builder.counter(
                "etcd_server_learner_promote_successes",
                "The total number of successful learner promotions while this member is leader.",
            ),
            failed: builder.counters(
                "etcd_server_learner_promote_failures",
                "The total number of failed learner promotions (likely learner not ready) while this member is leader.",
                &["Reason"],
            ),
        }
    }

    pub fn succeeded(&self) {
        self.succeeded.inc();
    }

    /// Counts a failed promotion. `reason` is the message of a rejection, so the label has few values.
    pub fn failed(&self, reason: &str) {
        self.failed.with_label_values(&[reason]).inc();
    }
}

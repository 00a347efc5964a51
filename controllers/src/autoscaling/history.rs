//! Recent recommendations and changes. A new leader begins with the current size.

use crate::count::{saturated, sum};
use jiff::{SignedDuration, Timestamp};

/// No stabilization window and no policy's period is longer (the API server's limits are an hour and half an hour).
const KEPT: SignedDuration = SignedDuration::from_hours(1);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The recommendations of the metrics.
    recommended: Vec<(Timestamp, i32)>,
    /// By how many replicas the target grew, or shrank if negative.
    changes: Vec<(Timestamp, i32)>,
    /// The last written size, and the one before. It counts as a change when it is visible.
    pub written: Option<(i32, i32)>,
}

impl History {
    /// The first plan: the current size counts as recommended.
    pub fn begin(&mut self, current: i32, now: Timestamp) {
        if self.recommended.is_empty() {
            self.recommended.push((now, current));
        }
    }

    pub fn recommend(&mut self, replicas: i32, now: Timestamp) {
        self.recommended.retain(|(at, _)| *at + KEPT > now);
        self.recommended.push((now, replicas));
    }

    pub fn recommended_since(&self, since: Timestamp) -> impl Iterator<Item = i32> {
        let recent = self.recommended.iter().filter(move |(at, _)| *at > since);
        recent.map(|(_, replicas)| *replicas)
    }

    /// Checks whether the last written size is visible.
    pub fn see(&mut self, current: i32, now: Timestamp) {
        if let Some((before, after)) = self.written.take()
            && after == current
        {
            self.changes.retain(|(at, _)| *at + KEPT > now);
            self.changes.push((now, after.saturating_sub(before)));
        }
    }

    /// The number of replicas at the beginning of a period that ends now.
    pub fn size_before(&self, period_seconds: i32, current: i32, now: Timestamp) -> i32 {
        let since = now - SignedDuration::from_secs(period_seconds.into());
        let recent = self.changes.iter().filter(|(at, _)| *at > since);
        saturated(i64::from(current) - sum(recent.map(|(_, change)| *change)))
    }
}

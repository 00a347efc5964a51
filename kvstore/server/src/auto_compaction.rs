//! Automatic compaction (etcd `server/etcdserver/api/v3compactor`).
//!
//! Every member records the revisions over time, so that a new leader needn't wait for a whole period.
//! Only the leader compacts.

use crate::config::AutoCompaction;
use crate::consensus::Consensus;
use crate::store::Store;
use kvstore_core::{Command, Rejection, Revision};
use proto::etcdserverpb::CompactionRequest;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const HOUR: Duration = Duration::from_secs(3600);
/// How often to check the number of revisions.
const REVISIONS_INTERVAL: Duration = Duration::from_secs(300);
/// How many times the current revision is sampled in each compaction period.
const SAMPLES: u32 = 10;

/// Compacts according to `mode` while this member is the leader, until `cancel`.
pub async fn run(mode: AutoCompaction, consensus: Consensus, store: Arc<Store>, cancel: CancellationToken) {
    let mut plan = match mode {
        AutoCompaction::Off => return,
        AutoCompaction::Periodic(period) if period.is_zero() => return,
        AutoCompaction::Periodic(period) => Plan::Periodic(Periodic::new(period, Instant::now())),
        AutoCompaction::Revisions(kept) => Plan::Revisions {
            kept: i64::try_from(kept).unwrap_or(i64::MAX),
            last: Revision::NONE,
        },
    };
    loop {
        plan.note(store.hub.revision());
        tokio::select! {
            biased;
            () = cancel.cancelled() => return,
            () = tokio::time::sleep(plan.interval()) => {}
        }
        if !consensus.view().is_leader {
            continue;
        }
        let Some(revision) = plan.due_revision(store.hub.revision(), Instant::now()) else {
            continue;
        };
        let command = Command {
            compaction: Some(CompactionRequest {
                revision: revision.0,
                physical: false,
            }),
            ..Command::default()
        };
        match consensus.propose(&command).await {
            // `Compacted` counts as success: a client has compacted this revision already.
            Ok(Ok(_) | Err(Rejection::Compacted)) => {
                tracing::info!(revision = revision.0, "automatic compaction finished");
                plan.done(revision, Instant::now());
            }
            Ok(Err(rejection)) => {
                tracing::warn!(%rejection, revision = revision.0, "failed to compact the history automatically")
            }
            Err(status) => {
                tracing::warn!(%status, revision = revision.0, "failed to compact the history automatically")
            }
        }
    }
}

enum Plan {
    Periodic(Periodic),
    Revisions { kept: i64, last: Revision },
}

impl Plan {
    fn interval(&self) -> Duration {
        match self {
            Self::Periodic(periodic) => periodic.interval(),
            Self::Revisions { .. } => REVISIONS_INTERVAL,
        }
    }

    fn note(&mut self, revision: Revision) {
        if let Self::Periodic(periodic) = self {
            periodic.note(revision);
        }
    }

    /// The revision to compact now, if any.
    fn due_revision(&self, revision: Revision, now: Instant) -> Option<Revision> {
        match self {
            Self::Periodic(periodic) => periodic.due_revision(now),
            Self::Revisions { kept, last } => Some(Revision(revision.0.saturating_sub(*kept)))
                .filter(|target| *target > Revision::NONE && target != last),
        }
    }

    fn done(&mut self, revision: Revision, now: Instant) {
        match self {
            Self::Periodic(periodic) => periodic.done(revision, now),
            Self::Revisions { last, .. } => *last = revision,
        }
    }
}

/// Periodic compaction. It compacts once per period or once per hour, whichever is shorter, and samples the
/// revision ten times in that interval. The first compaction happens after a whole period.
struct Periodic {
    period: Duration,
    noted: VecDeque<Revision>,
    last: Revision,
    last_success: Instant,
    first: bool,
}

impl Periodic {
    fn new(period: Duration, now: Instant) -> Self {
        Self {
            period,
            noted: VecDeque::new(),
            last: Revision::NONE,
            last_success: now,
            first: true,
        }
    }

    fn interval(&self) -> Duration {
        self.period.min(HOUR) / SAMPLES
    }

    fn note(&mut self, revision: Revision) {
        self.noted.push_back(revision);
        let kept = self.period.as_nanos() / self.interval().as_nanos().max(1) + 1;
        while self.noted.len() as u128 > kept {
            self.noted.pop_front();
        }
    }

    fn due_revision(&self, now: Instant) -> Option<Revision> {
        let wait = if self.first {
            self.period
        } else {
            self.period.min(HOUR)
        };
        let oldest = *self.noted.front()?;
        (now - self.last_success >= wait && oldest != self.last).then_some(oldest)
    }

    fn done(&mut self, revision: Revision, now: Instant) {
        self.last = revision;
        self.last_success = now;
        self.first = false;
    }
}

#[cfg(test)]
mod tests {
    use super::{Periodic, Plan};
    use kvstore_core::Revision;
    use std::time::Duration;
    use tokio::time::Instant;

    /// Simulates a plan of `period` for a number of intervals in which the revision grows by 10 each.
    /// Returns the intervals in which it compacted, and the revisions.
    fn compactions(period: Duration, intervals: u32) -> Vec<(u32, i64)> {
        let start = Instant::now();
        let mut plan = Periodic::new(period, start);
        let mut compacted = Vec::new();
        for at in 0..intervals {
            plan.note(Revision(i64::from(at) * 10 + 1));
            let now = start + plan.interval() * (at + 1);
            if let Some(revision) = plan.due_revision(now) {
                plan.done(revision, now);
                compacted.push((at + 1, revision.0));
            }
        }
        compacted
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_period_is_compacted_once_in_it_up_to_its_start() {
        let compacted = compactions(Duration::from_secs(600), 40);
        assert_eq!(compacted, [(10, 1), (20, 91), (30, 191), (40, 291)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_period_is_compacted_every_hour_after_the_first_period() {
        let compacted = compactions(Duration::from_hours(3), 60);
        assert_eq!(compacted, [(30, 1), (40, 91), (50, 191), (60, 291)]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_newest_revisions_are_kept() {
        let mut plan = Plan::Revisions {
            kept: 100,
            last: Revision::NONE,
        };
        let now = Instant::now();
        assert_eq!(plan.due_revision(Revision(100), now), None);
        assert_eq!(plan.due_revision(Revision(150), now), Some(Revision(50)));
        plan.done(Revision(50), now);
        assert_eq!(plan.due_revision(Revision(150), now), None, "nothing new");
        assert_eq!(plan.due_revision(Revision(151), now), Some(Revision(51)));
    }
}

//! The leader's work for leases: it puts readings of its clock into the log, and revokes expired leases.
//! [`crate::lessor`] explains that clock.

mod deadlines;
mod expiry;

pub use deadlines::deadlines_for_peer;

use crate::consensus::{Consensus, done};
use crate::lessor::{self, NotLeader};
use expiry::{Round, revoke_expired};
use proto::etcdserverpb::LeaseClockRequest;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use support::{Bug, WallClock, ticks};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// The longest time between two readings while there are leases. An election adds at most this much to a
/// lease, apart from its own length. It is two [`ticks`], so the readings of an idle cluster need no own sync.
const MAX_INTERVAL: Duration = ticks::TICK.saturating_mul(2);
/// The shortest time between two readings. Grants and deadlines that follow each other share one.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// A reading that is committed this many election timeouts after it was due reveals an outage.
const TIMEOUTS_OF_AN_OUTAGE: u32 = 2;
/// So does one that is this late, however long the election timeout is.
const MAX_DELAY: Duration = Duration::from_secs(1);
/// The pause after a failed proposal.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Ages and expires leases whenever this member is the leader, until `cancel` is cancelled.
pub async fn run(consensus: Consensus, clock: Arc<dyn WallClock>, cancel: CancellationToken) {
    tokio::select! {
        biased;
        () = cancel.cancelled() => {}
        () = follow_roles(&consensus, &*clock) => {}
        () = deadlines::fetch(&consensus) => {}
    }
}

/// Commits a reading of this leader's clock, and waits until it is applied.
pub async fn record_clock(consensus: &Consensus, reading: LeaseClockRequest) -> Result<(), Status> {
    let (reply, _) = consensus.propose_as_leader(lessor::encode(reading)).await?;
    done(reply).map(|_| ())
}

/// Returns when Raft has stopped.
async fn follow_roles(consensus: &Consensus, clock: &dyn WallClock) {
    let store = consensus.store();
    let mut roles = consensus.role_changes();
    let own_term = || {
        let view = consensus.view();
        store.metrics.state.saw_leader(view.leader);
        view.is_leader.then_some(view.term)
    };
    loop {
        let term = own_term();
        let work = async {
            if let Some(term) = term {
                tracing::info!(term, "this member became the leader");
                // The log can show a later term before the role changes.
                let Err(NotLeader) = lead(consensus, clock, term).await;
            }
            std::future::pending().await
        };
        let changed = async {
            while roles.changed().await.is_ok() {
                if own_term() != term {
                    return true;
                }
            }
            false
        };
        let goes_on = tokio::select! {
            biased;
            goes_on = changed => goes_on,
            never = work => never,
        };
        store.lessor.demote();
        if !goes_on {
            return;
        }
    }
}

async fn lead(consensus: &Consensus, clock: &dyn WallClock, term: u64) -> Result<Infallible, NotLeader> {
    let lessor = &consensus.store().lessor;
    while consensus.bounded(consensus.read_index_as_leader()).await.is_err() {
        sleep(RETRY_INTERVAL).await;
    }
    lessor.promote(term);
    let promoted = Instant::now();
    // The next reading is taken between these two times.
    let (mut earliest, mut latest) = (promoted, promoted);
    let mut due: Option<Instant> = None;
    loop {
        let changed = lessor.changed();
        let now = Instant::now();
        due = lessor.next_reading()?.map(|wait| {
            let wanted = (now + wait.min(MAX_INTERVAL)).clamp(earliest, latest).max(now);
            // An earlier plan stands, so that a pause of this process shows as a delay.
            due.map_or(wanted, |due| due.min(wanted))
        });
        if let Some(planned) = due.filter(|due| *due <= now) {
            // The time since the last reading is lost with the leader, so a young one reads more often.
            // Otherwise, leases wouldn't age while leaders change every second.
            let interval = (promoted.elapsed() / 4).clamp(MIN_INTERVAL, MAX_INTERVAL);
            let interval = ticks::align(clock.now(), interval).max(MIN_INTERVAL);
            let recorded = record_clock(consensus, lessor.read_clock(&[])?);
            if consensus.injected_bug.is(Bug::ExpiryByExLeader) {
                drop(tokio::time::timeout(MIN_INTERVAL, recorded).await);
            } else if let Err(status) = recorded.await {
                tracing::debug!(%status, "failed to record the age of the leases");
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            let tolerated = (consensus.contact().timeout() * TIMEOUTS_OF_AN_OUTAGE).min(MAX_DELAY);
            lessor.confirm(planned.elapsed() > tolerated)?;
            (earliest, latest) = (now + MIN_INTERVAL, now + interval);
            // If commits are slow, the next reading is due already. Leases must get their turn first.
            due = Some(latest.max(Instant::now()));
        }
        match (revoke_expired(consensus).await?, due) {
            (Round::Revoked, _) => {}
            (Round::Failed, _) => sleep(RETRY_INTERVAL).await,
            (Round::NoneExpired, None) => changed.await,
            (Round::NoneExpired, Some(due)) => tokio::select! {
                biased;
                () = changed => {}
                () = sleep_until(due) => {}
            },
        }
    }
}

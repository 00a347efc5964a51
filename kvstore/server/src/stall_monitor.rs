//! Notices when this member's work stands still, and applies [`support::HandOver`] to its clients
//! and its leadership.
//!
//! Nothing here waits for Raft's task or for the disk, because either may be what hangs.
//! A member that works sends no messages for this.

use crate::config::{DataDir, MemberConfig};
use crate::consensus::Consensus;
use crate::election::{Peak, Voters};
use crate::stall::{Cause, Stall, Work};
use futures::future::join_all;
use kvstore_storage::RaftLog;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::{Bug, Fitness, Standstill};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const TICK_INTERVAL: Duration = Duration::from_millis(250);
/// If the others elect nobody, the pause before the next offer doubles, at most this many times.
const MAX_DOUBLINGS: u32 = 5;

pub struct StallMonitor {
    consensus: Consensus,
    log: RaftLog,
    stall_timeout: Duration,
    state_directory: Arc<str>,
    log_directory: Arc<str>,
    replication: Mutex<Replication>,
}

#[derive(Default, Clone, Copy)]
struct Replication {
    /// For how long entries have waited to be committed or to arrive.
    standstill: Duration,
    /// Since when large packets have been lost, while tests say so.
    blocked_since: Option<Instant>,
}

/// What the other members can take over from a stalled one.
#[derive(PartialEq, Eq)]
enum Relief {
    /// They are no quorum, but one of them has events that this member's watchers are missing.
    Clients,
    ClientsAndLeadership,
}

impl StallMonitor {
    pub fn new(config: &MemberConfig, consensus: Consensus, log: RaftLog) -> Self {
        let state_directory: Arc<str> = match &config.data_dir {
            DataDir::Directory(path, _) => path.to_string_lossy().into(),
            #[cfg(feature = "simulation")]
            DataDir::Simulated(..) => config.name.as_str().into(),
        };
        let log_directory = match &config.log_dir {
            Some(path) => path.to_string_lossy().into(),
            None => Arc::clone(&state_directory),
        };
        Self {
            consensus,
            log,
            stall_timeout: config.stall_timeout(),
            state_directory,
            log_directory,
            replication: Mutex::default(),
        }
    }

    /// Runs until `cancel` is cancelled.
    pub async fn run(self, cancel: CancellationToken) {
        let hands_over = !self.consensus.injected_bug.is(Bug::StalledLeaderStays);
        tokio::select! {
            biased;
            () = cancel.cancelled() => {}
            () = self.measure() => {}
            () = self.test_links() => {}
            () = self.hand_over(), if hands_over => {}
        }
    }

    async fn measure(&self) {
        let contact = self.consensus.contact();
        let mut syncs = Standstill::default();
        let mut applies = Standstill::default();
        let mut commits = Standstill::default();
        let mut arrivals = Standstill::default();
        let mut recent = Peak::default();
        let mut applied_at_sync = 0;
        // This clock counts ticks, so that a pause of the whole process isn't blamed on the disk.
        let mut now = Instant::now();
        loop {
            sleep(TICK_INTERVAL).await;
            now += TICK_INTERVAL;
            let applied = self.consensus.store().applied.get();
            let committed = self.log.committed().map_or(0, |id| id.index).max(applied);
            let stored = contact.last_log().map_or(0, |id| id.index);
            let known = stored.max(contact.reported_commit());
            self.judge_arrivals(arrivals.observe(stored, contact.lacks_committed(), now));
            let running = contact.running_sync();
            let sync = syncs.observe(running.unwrap_or(0), running.is_some(), now);
            let apply = applies.observe(applied, committed > applied, now);
            self.replication.lock().standstill = commits.observe(committed, known > committed, now);
            let blocked_since = self.replication.lock().blocked_since;
            let blocked = blocked_since.map_or(Duration::ZERO, |since| since.elapsed());
            if sync.is_zero() {
                applied_at_sync = applied;
            }
            recent.record(sync.max(apply), now);
            let stall = [
                (Work::Sync, sync, applied_at_sync, &self.log_directory),
                (Work::Apply, apply, applied, &self.state_directory),
                (Work::Replication, blocked, applied, &self.log_directory),
            ]
            .into_iter()
            .find(|(_, standstill, ..)| *standstill >= self.stall_timeout)
            .map(|(work, standstill, applied, directory)| Stall {
                work,
                standstill,
                applied,
                directory: Arc::clone(directory),
            });
            self.publish(stall.as_ref(), recent.get(now));
        }
    }

    /// The limit is above the stall timeout, so that a stall with a known cause is reported first.
    fn judge_arrivals(&self, standstill: Duration) {
        let is_starved = standstill >= self.stall_timeout * 3 / 2;
        match (self.consensus.store().stalls.set_starved(is_starved), is_starved) {
            (false, true) => {
                tracing::warn!("failed to receive committed entries; refusing watches that require a leader");
            }
            (true, false) => tracing::info!("this member receives entries again"),
            _ => {}
        }
    }

    fn publish(&self, stall: Option<&Stall>, recent_standstill: Duration) {
        let store = self.consensus.store();
        for (work, label) in Work::ALL {
            let is_stalled = stall.is_some_and(|stall| stall.work == work);
            store
                .metrics
                .state
                .stalled
                .with_label_values(&[label])
                .set(is_stalled.into());
        }
        match (store.stalls.replace(stall.cloned(), recent_standstill), stall) {
            (None, Some(stall)) => tracing::warn!(reason = %stall, "this member is stalled"),
            (Some(_), None) => {
                tracing::info!("this member works again");
                store.stalls.set_refusing(Cause::Stall, false);
                self.consensus.contact().hand_over.lock().worked();
            }
            _ => {}
        }
    }

    /// Finds out whether replication stands still because large packets are lost. On a narrow link, or with
    /// followers whose disks are slow or full, the test passes, and another leader would do no better.
    async fn test_links(&self) {
        // A failing test takes seconds, so it starts before the stall timeout is over.
        let suspected_since = || {
            let Replication {
                standstill,
                blocked_since,
            } = *self.replication.lock();
            blocked_since
                .or_else(|| (standstill >= self.stall_timeout / 3).then(|| Instant::now() - standstill))
        };
        loop {
            sleep(TICK_INTERVAL).await;
            if suspected_since().is_none() {
                continue;
            }
            let is_blocked = self.consensus.loses_large_packets().await;
            let since = suspected_since().filter(|_| is_blocked);
            self.replication.lock().blocked_since = since;
            if !is_blocked {
                sleep(self.stall_timeout).await;
            }
        }
    }

    async fn hand_over(&self) {
        let contact = self.consensus.contact();
        let stalls = &self.consensus.store().stalls;
        let mut offers = 0;
        let mut next_offer = Instant::now();
        loop {
            sleep(TICK_INTERVAL).await;
            if stalls.current().is_none() {
                offers = 0;
                next_offer = Instant::now();
                continue;
            }
            let leads = self.consensus.connected_leader() == Some(self.consensus.id);
            let is_due = !stalls.is_refusing() || leads && Instant::now() >= next_offer;
            if !is_due {
                continue;
            }
            let Some(relief) = self.relief().await else {
                continue;
            };
            if !stalls.is_refusing() {
                tracing::warn!(
                    "refusing clients until this member works again, because other members do better"
                );
                stalls.set_refusing(Cause::Stall, true);
                contact.hand_over.lock().handed_over(Instant::now());
            }
            let view = self.consensus.view();
            if view.is_leader && relief == Relief::ClientsAndLeadership {
                tracing::warn!(
                    term = view.term,
                    "giving up the leadership, because this member is stalled"
                );
                // The followers' election timeouts may be longer than this member's, so each
                // offer is longer too.
                let offer = contact.failover_time() * 2 * (offers + 1);
                contact.resign(view.term, offer);
                next_offer = Instant::now() + offer + self.stall_timeout * (1 << offers);
                offers = (offers + 1).min(MAX_DOUBLINGS);
            }
        }
    }

    async fn relief(&self) -> Option<Relief> {
        let consensus = &self.consensus;
        let others = consensus.other_voters();
        let inspections = join_all(others.iter().map(|id| consensus.inspect(*id, None))).await;
        // The work may have moved meanwhile.
        let stall = consensus.store().stalls.current()?;
        let applied = consensus.store().applied.get();
        let is_behind = inspections
            .iter()
            .flatten()
            .any(|report| report.applied > applied);
        let fitness = inspections.iter().map(|inspection| match inspection {
            Some(report) => stall.fitness_of(report),
            None => Fitness::Stalled,
        });
        let others: BTreeMap<_, _> = others.into_iter().zip(fitness).collect();
        let leaves_quorum = stall.leaves_quorum(consensus.id, Voters(&consensus.voter_sets()), &others);
        let rule = consensus.contact().hand_over.lock();
        rule.successor(stall.standstill, others, Instant::now())?;
        if leaves_quorum {
            Some(Relief::ClientsAndLeadership)
        } else {
            is_behind.then_some(Relief::Clients)
        }
    }
}

//! Members compare their data, and a member that differs from the majority stops serving (etcd
//! `server/etcdserver/corrupt.go`, which stops the whole cluster instead).
//!
//! The leader writes a checkpoint to the log. Every member that applies it hashes its whole state
//! at that point; the leader collects the hashes and compares them. The result goes through the
//! log as CORRUPT alarms that name the members that differ. Such a member rejects its clients,
//! gives up leadership and doesn't become leader again. To recover, it needs new state (remove
//! it, wipe it, add it again); then its alarm can be disarmed.

use crate::checkpoints::Checkpoint;
use crate::config::CorruptCheck;
use crate::consensus::{Consensus, LeaderClient};
use crate::quota::propose_alarm;
use crate::store::Store;
use bytes::Bytes;
use kvstore_core::{ALARM_CORRUPT, Command, MemberId, STATE_HASH_DEFINITION, Verdict, compare_hashes};
use prost::Message as _;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmMember, CheckpointRequest};
use proto::raftpb::state_hash_response::Progress;
use proto::raftpb::{CheckSoonRequest, StateHashRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How often the leader checks whether a comparison is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between two consistency checks that members have requested.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which a member that is still hashing is asked again.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout of a request.
const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// A member that can't be reached this many times in a row is skipped.
const FAILURES: u32 = 10;
/// A member that is still hashing after this time is skipped.
/// Only a store of several terabytes would take longer.
const HASH_TIMEOUT: Duration = Duration::from_secs(3600);
/// The pause after a consistency check is the check's duration times this factor.
const PAUSE_FACTOR: u32 = 10;
/// A check is inconclusive if no majority has the same hash and some members didn't respond.
/// Alarms are raised only after this many inconclusive checks in a row.
const INCONCLUSIVE: u32 = 3;

/// Runs the leader's consistency checks.
pub struct Checker {
    pub options: CorruptCheck,
    pub consensus: Consensus,
    pub store: Arc<Store>,
    /// Notified when a member requests a consistency check.
    pub soon: Arc<Notify>,
}

/// When the last comparison ended, how long it took, and the applied index at that time.
struct Last {
    ended: Instant,
    took: Duration,
    applied: u64,
}

impl Checker {
    /// Compares the members' data periodically while this member is the leader, until `cancel` is cancelled.
    pub async fn run(self, cancel: CancellationToken) {
        if self.options.interval.is_zero() {
            return;
        }
        let mut last: Option<Last> = None;
        let mut wanted = false;
        let mut inconclusive = 0;
        let started = Instant::now();
        loop {
            tokio::select! {
                biased;
                () = cancel.cancelled() => return,
                () = self.soon.notified() => wanted = true,
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
            }
            let view = self.consensus.view();
            if !view.is_leader || self.consensus.members().len() < 2 {
                continue;
            }
            let due = match &last {
                None => wanted || started.elapsed() >= self.options.interval,
                Some(last) => {
                    let rested = last.ended.elapsed();
                    let interval = self.options.interval.max(last.took * PAUSE_FACTOR);
                    let changed = self.store.applied.get() > last.applied;
                    (wanted && rested >= MIN_CHECK_INTERVAL.max(last.took)) || (changed && rested >= interval)
                }
            };
            if !due {
                continue;
            }
            wanted = false;
            let began = Instant::now();
            let outcome = tokio::select! {
                biased;
                () = cancel.cancelled() => return,
                outcome = self.check() => outcome,
            };
            if let Some((verdict, silent)) = outcome {
                inconclusive = match verdict {
                    Verdict::Suspects(_) if silent => inconclusive + 1,
                    _ => 0,
                };
                self.announce(&verdict, silent && inconclusive < INCONCLUSIVE)
                    .await;
            }
            last = Some(Last {
                ended: Instant::now(),
                took: began.elapsed(),
                applied: self.store.applied.get(),
            });
        }
    }

    /// Runs one comparison. Returns the result and whether some members didn't respond, or `None` if this
    /// member couldn't complete it.
    async fn check(&self) -> Option<(Verdict, bool)> {
        let command = Command {
            checkpoint: Some(CheckpointRequest {
                definition: STATE_HASH_DEFINITION,
            }),
            ..Command::default()
        };
        let bytes = Bytes::from(command.encode_to_vec());
        let (_, index) = match self.consensus.propose_as_leader(bytes).await {
            Ok(done) => done,
            Err(status) => {
                tracing::debug!(%status, "failed to propose a checkpoint for a consistency check");
                return None;
            }
        };
        let members: BTreeSet<MemberId> = self.consensus.members().into_keys().collect();
        let asked = members.iter().map(|id| self.hash_of(*id, index));
        let responses = futures::future::join_all(asked).await;
        let hashes: BTreeMap<MemberId, u32> = members
            .iter()
            .zip(responses)
            .filter_map(|(id, hash)| Some((*id, hash?)))
            .collect();
        if !self.consensus.view().is_leader {
            return None;
        }
        tracing::debug!(index, ?hashes, "members compared their data");
        Some((
            compare_hashes(&hashes, members.len()),
            hashes.len() < members.len(),
        ))
    }

    /// The hash of a member at the checkpoint; `None` if it has none or doesn't respond.
    async fn hash_of(&self, id: MemberId, index: u64) -> Option<u32> {
        let mut failures = 0;
        let began = Instant::now();
        while failures < FAILURES && began.elapsed() < HASH_TIMEOUT && self.consensus.view().is_leader {
            let response = if id == self.consensus.id {
                Some(self.store.checkpoints.status(index, self.store.applied.get()))
            } else {
                self.ask(id, index).await
            };
            match response {
                Some(Checkpoint::Hash(hash)) => return Some(hash),
                Some(Checkpoint::Unknown) => return None,
                Some(Checkpoint::Pending) => failures = 0,
                None => failures += 1,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        None
    }

    async fn ask(&self, id: MemberId, index: u64) -> Option<Checkpoint> {
        let mut member = self.consensus.integrity_of(id)?;
        let response = member.state_hash(StateHashRequest { index });
        match tokio::time::timeout(RPC_TIMEOUT, response).await {
            Ok(Ok(response)) => {
                let response = response.into_inner();
                Some(match response.progress() {
                    Progress::Pending => Checkpoint::Pending,
                    Progress::Done if response.definition == STATE_HASH_DEFINITION => {
                        Checkpoint::Hash(response.hash)
                    }
                    Progress::Done | Progress::Unknown => Checkpoint::Unknown,
                })
            }
            _ => {
                self.consensus.reconnect(id);
                None
            }
        }
    }

    async fn announce(&self, verdict: &Verdict, wait: bool) {
        let named = match verdict {
            Verdict::Equal => return,
            Verdict::Corrupt(ids) => {
                tracing::error!(?ids, "the data of these members differs from the majority's");
                ids
            }
            Verdict::Suspects(ids) => {
                tracing::error!(
                    ?ids,
                    wait,
                    "the data of the members differs, and no majority agrees on one hash"
                );
                if wait {
                    return;
                }
                ids
            }
        };
        for id in named {
            let alarm = AlarmMember {
                member_id: id.0,
                alarm: ALARM_CORRUPT,
            };
            if self.store.alarms.changes().borrow().contains(&alarm) {
                continue;
            }
            if let Err(status) = propose_alarm(&self.consensus, alarm, AlarmAction::Activate).await {
                // The next comparison will raise the alarm again.
                tracing::warn!(%status, "failed to raise an alarm");
            }
        }
    }
}

/// Waits for a leader and asks it for a consistency check. A member calls this when it has just started.
pub async fn request_check(
    options: CorruptCheck,
    consensus: Consensus,
    soon: Arc<Notify>,
    cancel: CancellationToken,
) {
    if !options.initial || options.interval.is_zero() {
        return;
    }
    let here = || async {
        soon.notify_one();
        Ok(())
    };
    let there = |mut leader: LeaderClient| async move {
        leader.check_soon(CheckSoonRequest {}).await?;
        Ok(())
    };
    loop {
        tokio::select! {
            biased;
            () = cancel.cancelled() => return,
            asked = consensus.at_leader(here, there) => match asked {
                Ok(()) => return,
                Err(status) => tracing::debug!(%status, "failed to request a consistency check"),
            },
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Keeps this member from leading while it has a CORRUPT alarm, provided that a majority of the voters is
/// healthy. Runs until `cancel` is cancelled.
pub async fn avoid_leading_if_corrupt(consensus: Consensus, store: Arc<Store>, cancel: CancellationToken) {
    let mut alarms = store.alarms.changes();
    let mut role = consensus.role_changes();
    let mut barred = false;
    loop {
        let corrupt: BTreeSet<MemberId> = alarms
            .borrow_and_update()
            .iter()
            .filter(|alarm| alarm.alarm == ALARM_CORRUPT)
            .map(|alarm| MemberId(alarm.member_id))
            .collect();
        let voters = consensus
            .members()
            .into_keys()
            .filter(|id| consensus.is_voter(*id));
        let voters: BTreeSet<MemberId> = voters.collect();
        let healthy: Vec<MemberId> = voters.difference(&corrupt).copied().collect();
        // Without a healthy majority, a member with an alarm may lead, because disarming an alarm
        // requires a leader.
        let now = corrupt.contains(&consensus.id) && healthy.len() * 2 > voters.len();
        if now != barred {
            tracing::warn!(
                barred = now,
                "a CORRUPT alarm has changed whether this member may lead"
            );
            consensus.contact().set_may_lead(!now);
            barred = now;
        }
        let must_transfer = barred && consensus.view().is_leader;
        if must_transfer {
            for next in healthy {
                if consensus.transfer_leader(next, RPC_TIMEOUT).await.is_ok() {
                    break;
                }
            }
        }
        tokio::select! {
            biased;
            () = cancel.cancelled() => return,
            changed = alarms.changed() => if changed.is_err() { return },
            changed = role.changed() => if changed.is_err() { return },
            // The transfer fails while all healthy members lag.
            () = tokio::time::sleep(RPC_TIMEOUT), if must_transfer => {}
        }
    }
}

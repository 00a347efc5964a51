//! Linearizable reads: the leader confirms that it still leads, and the reader waits for what was committed
//! by then (Raft dissertation, section 6.4).
//!
//! A later leader needs the votes of a quorum. So there was none when a read began if a quorum's stored votes
//! still named this leader afterwards. No clock takes part in that, and no disk is waited for.

use super::{Consensus, LEADER_POLL_INTERVAL, voters_of};
use crate::election::{Read, Round};
use crate::local_proposals::{LocalError, leader_of};
use crate::status;
use kvstore_core::MemberId;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::linearizable_read::LinearizerOption;
use proto::raftpb::{LeaderId, ReadIndexRequest, Vote};
use support::Bug;
use tokio::time::Instant;
use tonic::{Code, Status};

impl Consensus {
    /// Waits until this member has applied everything committed before the call. Returns the index.
    ///
    /// # Errors
    /// `Unavailable` if no leader confirms in time.
    pub async fn read_index(&self) -> Result<u64, Status> {
        self.bounded(async {
            loop {
                let leader = match self.read_index_here(None).await {
                    Ok(index) => {
                        self.store.applied.wait(index).await;
                        return Ok(index);
                    }
                    Err(LocalError::Failed(status)) => return Err(status),
                    Err(LocalError::Leader(leader)) => leader,
                };
                if let Some((id, node)) = leader.filter(|(id, _)| *id != self.id) {
                    let mut leader = self.peers.leader(id, &node.peer_urls);
                    let asked = leader.read_index(ReadIndexRequest {
                        from: self.id.0,
                        follows: self.contact.follows(),
                    });
                    match self.unless_replaced(id, asked).await {
                        Ok(response) => {
                            let index = response.into_inner().index;
                            self.store.applied.wait(index).await;
                            return Ok(index);
                        }
                        // Reads can be retried safely.
                        Err(status) if status.code() != Code::FailedPrecondition => {
                            self.peers.reconnect(id);
                        }
                        Err(_) => {}
                    }
                }
                tokio::time::sleep(LEADER_POLL_INTERVAL).await;
            }
        })
        .await
    }

    /// Like [`Consensus::read_index`], but only if this member is the leader.
    pub async fn read_index_as_leader(&self) -> Result<u64, Status> {
        let index = self.read_index_for(None).await?;
        self.store.applied.wait(index).await;
        Ok(index)
    }

    /// The index that a reader must wait for, if this member is the leader.
    /// It needn't have applied that index itself.
    pub async fn read_index_for(&self, follower: Option<ReadIndexRequest>) -> Result<u64, Status> {
        match self.read_index_here(follower).await {
            Ok(index) => Ok(index),
            Err(LocalError::Failed(status)) => Err(status),
            Err(LocalError::Leader(_)) => Err(status::not_leader()),
        }
    }

    async fn read_index_here(&self, follower: Option<ReadIndexRequest>) -> Result<u64, LocalError> {
        if self.injected_bug.is(Bug::UncheckedLeaseRead) && self.view().is_leader {
            return Ok(self.store.applied.get());
        }
        let leader = LeaderId {
            term: self.view().term,
            node: self.id.0,
        };
        let witness = follower.filter(|follower| follower.follows == Some(leader));
        let option = LinearizerOption::new(None, true).with_wait_timeout(self.timeout);
        let linearizer = self.raft.get_read_linearizer(option);
        // Unboxed, the future nests too deeply for the compiler in the tasks of its callers.
        match Box::pin(self.seeded(linearizer)).await {
            Ok(linearizer) => {
                self.confirm(leader, witness.map(|witness| MemberId(witness.from)))
                    .await?;
                Ok(linearizer.read_log_id().index())
            }
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Err(LocalError::Leader(leader_of(forward)))
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(LocalError::Leader(None))
            }
            Err(RaftError::Fatal(_)) => Err(LocalError::Failed(status::stopped())),
        }
    }

    /// Waits until it is certain that this member was the only leader when the read began.
    ///
    /// openraft's own ReadIndex isn't used, because it waits for heartbeats, and so for the followers' disks. Nor
    /// does it count the follower that asks, which saves a round trip here.
    async fn confirm(&self, leader: LeaderId, witness: Option<MemberId>) -> Result<(), LocalError> {
        let term = leader.term;
        // Only requests that are sent from now on count. Another leader may have been elected since an
        // earlier one.
        let round = self.contact.rounds.lock().open();
        let read = Read { round, witness };
        let is_confirmed = || {
            self.with_metrics(|metrics| {
                metrics.current_term == term && self.contact.confirms(term, voters_of(metrics), read)
            })
        };
        // A sole voter needs no messages. Of three members, the leader and the follower that asks
        // are a quorum.
        if is_confirmed() {
            return Ok(());
        }
        for member in self.other_voters() {
            let request = self.contact.rounds.lock().begin_request(member);
            if let Some(round) = request {
                support::spawn(self.clone().ask(leader, member, round));
            }
        }
        let asked = Instant::now();
        loop {
            // Subscribe before the check, so that no response is missed.
            let response = self.contact.next_response();
            if is_confirmed() {
                return Ok(());
            }
            let view = self.view();
            if !view.is_leader || view.term != term || asked.elapsed() > self.timeout {
                return Err(LocalError::Leader(None));
            }
            // If no response arrives, check again whether this member still leads.
            let _ = tokio::time::timeout(self.contact.heartbeat, response).await;
        }
    }

    /// Asks `member` whether it follows `leader`, for as long as reads wait for a request.
    /// A failed request isn't repeated, because every heartbeat confirms reads too.
    async fn ask(self, leader: LeaderId, member: MemberId, first: Round) {
        let vote = Vote {
            leader: Some(leader),
            committed: true,
        };
        let mut next = Some(first);
        while let Some(round) = next {
            match self.inspect(member, Some(vote)).await {
                Some(report) if report.follows == Some(leader) => {
                    self.contact.confirmed(leader.term, member, round);
                }
                // Don't connect to a dead member for every read.
                _ => tokio::time::sleep(self.contact.heartbeat).await,
            }
            next = self.contact.rounds.lock().end_request(member);
        }
    }
}

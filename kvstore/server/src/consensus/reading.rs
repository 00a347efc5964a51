//! Linearizable reads: the leader confirms that it still leads, and the reader waits for what was committed by then (Raft
//! dissertation, section 6.4).

use super::{Consensus, LEADER_RETRY, voters_of};
use crate::local_proposals::{LocalError, leader_of};
use crate::status;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::linearizable_read::LinearizerOption;
use proto::raftpb;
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
                let leader = match self.read_index_here().await {
                    Ok(index) => return Ok(index),
                    Err(LocalError::Failed(status)) => return Err(status),
                    Err(LocalError::Leader(leader)) => leader,
                };
                if let Some((id, node)) = leader.filter(|(id, _)| *id != self.id) {
                    let mut leader = self.peers.leader(id, &node.peer_urls);
                    let asked = leader.read_index(raftpb::ReadIndexRequest {});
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
                tokio::time::sleep(LEADER_RETRY).await;
            }
        })
        .await
    }

    /// Like [`Consensus::read_index`], but only if this member is the leader.
    pub async fn read_index_as_leader(&self) -> Result<u64, Status> {
        match self.read_index_here().await {
            Ok(index) => Ok(index),
            Err(LocalError::Failed(status)) => Err(status),
            Err(LocalError::Leader(_)) => Err(status::not_leader()),
        }
    }

    async fn read_index_here(&self) -> Result<u64, LocalError> {
        if self.injected_bug.is(Bug::UncheckedLeaseRead) && self.view().is_leader {
            return Ok(self.store.applied.get());
        }
        let (asked, term) = (Instant::now(), self.view().term);
        let option = LinearizerOption::new(None, true).with_wait_timeout(self.timeout);
        let linearizer = self.raft.get_read_linearizer(option);
        match self.seeded(linearizer).await {
            Ok(linearizer) => {
                self.confirm(term, asked).await?;
                let index = linearizer.read_log_id().index();
                self.store.applied.wait(index).await;
                Ok(index)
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

    /// Waits until it is certain that this member was the only leader at the time `asked`.
    ///
    /// openraft's own ReadIndex isn't used. It treats a follower's response to one append as confirming every request
    /// that ends at the same log entry, including later requests that the follower hasn't seen.
    async fn confirm(&self, term: u64, asked: Instant) -> Result<(), LocalError> {
        let is_confirmed =
            || self.with_metrics(|metrics| self.contact.confirms(term, voters_of(metrics), asked));
        // Most reads are confirmed at once by the leader's read lease.
        if is_confirmed() {
            return Ok(());
        }
        let mut has_asked = false;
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
            if !std::mem::replace(&mut has_asked, true) {
                let triggered = self.raft.trigger().heartbeat().await;
                triggered.map_err(|_| LocalError::Failed(status::stopped()))?;
            }
            // If no response arrives, check again whether this member still leads.
            let _ = tokio::time::timeout(self.contact.heartbeat, response).await;
        }
    }
}

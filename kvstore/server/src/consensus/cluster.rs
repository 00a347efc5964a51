//! Reads and changes the membership through Raft.

use super::{Consensus, LEADER_POLL_INTERVAL};
use crate::member_list::MemberList;
use crate::peers::PeerChannel;
use crate::raft::{PeerNode, log_id_out};
use crate::status;
use futures::FutureExt as _;
use kvstore_core::MemberId;
use openraft::ChangeMembers;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use proto::raftpb::members_client::MembersClient;
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::Status;

/// A member's replication progress, as the leader sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last log index that is known to match the leader's; `None` if the member has never
    /// responded to this leader.
    pub matching: Option<u64>,
    /// How long the member has been silent; `None` if it has never responded.
    pub silence: Option<Duration>,
}

/// The effective membership, which may not be committed yet, and the progress of replication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterStatus {
    pub leads: bool,
    pub last_index: u64,
    /// Whether a change of the voters has begun but isn't complete.
    pub is_joint: bool,
    pub is_committed: bool,
    pub nodes: BTreeMap<MemberId, PeerNode>,
    pub voters: Vec<MemberId>,
    /// The progress of the other members, if this member is the leader.
    pub progress: BTreeMap<MemberId, Progress>,
}

impl Consensus {
    /// The member list according to the log entries that this member has applied.
    pub fn member_list(&self) -> Result<MemberList, Status> {
        MemberList::read(&*self.store.view()).map_err(status::unreadable)
    }

    /// Waits until this leader has applied every change of the membership, and returns a read index.
    /// The log may hold a change whose request was cancelled before it was committed.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if this member isn't the leader.
    pub async fn await_membership(&self) -> Result<u64, Status> {
        loop {
            let applied = self.read_index_as_leader().await?;
            let latest = self
                .raft
                .with_raft_state(|state| *state.membership_state.effective().log_id());
            let latest = latest.await.map_err(|_| status::stopped())?;
            if latest.is_none_or(|id| id.index <= applied) {
                return Ok(applied);
            }
            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        }
    }

    /// Whether member `id` was added as a learner and hasn't been promoted.
    pub fn is_learner(&self, id: MemberId) -> bool {
        self.with_metrics(|metrics| {
            let membership = metrics.membership_config.membership();
            membership.get_node(&id).is_some_and(|node| node.learner)
        })
    }

    pub fn cluster_status(&self) -> ClusterStatus {
        self.with_metrics(|metrics| {
            let membership = metrics.membership_config.membership();
            let progress = metrics
                .replication
                .iter()
                .flatten()
                .map(|(id, matching)| {
                    let progress = Progress {
                        matching: matching.as_ref().map(|id| id.index),
                        silence: self.contact.silence_of(metrics.current_term, *id),
                    };
                    (*id, progress)
                })
                .collect();
            ClusterStatus {
                leads: metrics.state == openraft::ServerState::Leader,
                last_index: metrics.last_log_index.unwrap_or(0),
                is_joint: membership.get_joint_config().len() > 1,
                is_committed: metrics.committed_membership_config == metrics.membership_config,
                nodes: membership.nodes().map(|(id, node)| (*id, node.clone())).collect(),
                voters: membership.voter_ids().collect(),
                progress,
            }
        })
    }

    /// Updates the peer connections with the addresses in the current membership.
    pub fn learn_addresses(&self) {
        for (id, node) in self.members() {
            self.peers.learn(id, &node.peer_urls);
        }
    }

    /// A client of the membership service of member `id`.
    pub fn membership_client(&self, id: MemberId) -> MembersClient<PeerChannel> {
        let node = self.members().remove(&id).unwrap_or_default();
        self.peers.membership(id, &node.peer_urls)
    }

    /// Whether this member leads, but has yet to commit the first entry of its term.
    fn leads_without_commit(&self) -> bool {
        self.with_metrics(|metrics| {
            let committed = metrics.local_committed.as_ref().map(log_id_out);
            metrics.state == openraft::ServerState::Leader
                && committed.is_none_or(|id| id.term < metrics.current_term)
        })
    }

    /// Changes the members through Raft, if this member is the leader.
    /// Returns the log index at which the change is complete.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION`: this member isn't the leader (any more).
    /// The next leader completes a change that has begun.
    pub async fn change_members(&self, changes: ChangeMembers<MemberId, PeerNode>) -> Result<u64, Status> {
        loop {
            // openraft would log an error for each attempt.
            while self.leads_without_commit() {
                tokio::time::sleep(LEADER_POLL_INTERVAL).await;
            }
            let change = self.raft.change_membership(changes.clone(), false);
            // Box the future, because it is large and would inflate the futures of all callers.
            match self.seeded(change).boxed().await {
                Ok(done) => return Ok(done.log_id.index),
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
                    if !self.view().is_leader {
                        return Err(status::not_leader());
                    }
                }
                // The previous change, or this leader's first entry, hasn't reached a quorum yet.
                Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
                ))) => {}
                Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => {
                    return Err(status::not_leader());
                }
                Err(RaftError::APIError(error)) => return Err(Status::internal(error.to_string())),
                Err(RaftError::Fatal(_)) => return Err(status::stopped()),
            }
            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        }
    }
}

//! Raft's clock: triggers heartbeats while this member leads, and elections while it has no leader.

mod campaign;
mod failed_transfer;

use crate::election::{Contact, Voters};
use crate::peers::Peers;
use crate::raft::{Raft, Role, Roles, TypeConfig};
use campaign::Campaign;
use kvstore_core::{ClusterId, MemberId};
use openraft::ServerState;
use openraft::errors::Fatal;
use std::sync::Arc;
use std::time::Duration;
use support::Random;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// After this many election timeouts, a leader stops waiting for the successor that it has named.
const TIMEOUTS_OF_A_TRANSFER: u32 = 3;

pub struct Driver {
    pub cluster: ClusterId,
    pub id: MemberId,
    pub raft: Raft,
    pub contact: Arc<Contact>,
    pub peers: Peers,
    pub random: Random,
}

/// The timers that this member needs in its current term.
enum Duty {
    Leader,
    Voter,
    /// A learner, or the leader of a single-member cluster. Neither needs timers.
    Idle,
}

impl Driver {
    /// Triggers heartbeats and elections until `cancel` is cancelled or Raft stops.
    pub async fn run(self, mut roles: Roles, cancel: CancellationToken) {
        loop {
            let role = roles.borrow_and_update().clone();
            let term = role.vote.leader_id.term;
            let voters = Voters(role.membership.membership().get_joint_config());
            let step = async {
                match self.duty(&role) {
                    Duty::Leader => self.lead(term, voters).await,
                    Duty::Voter => self.follow(term, voters).await,
                    Duty::Idle => std::future::pending().await,
                }
            };
            let goes_on = tokio::select! {
                biased;
                () = cancel.cancelled() => false,
                changed = roles.changed() => changed.is_ok(),
                done = step => done.is_ok(),
            };
            if !goes_on {
                return;
            }
        }
    }

    fn duty(&self, role: &Role) -> Duty {
        let memberships = [&role.membership, &role.committed_membership];
        if role.state == ServerState::Leader {
            let mut members = memberships.iter().flat_map(|membership| membership.nodes());
            if members.all(|(id, _)| *id == self.id) {
                Duty::Idle
            } else {
                Duty::Leader
            }
        } else if memberships
            .iter()
            .any(|of| of.voter_ids().any(|id| id == self.id))
        {
            Duty::Voter
        } else {
            Duty::Idle
        }
    }

    async fn lead(&self, term: u64, voters: Voters<'_>) -> Result<(), Fatal<TypeConfig>> {
        self.contact.review(term, voters);
        // A leader sends no heartbeats once it has begun a transfer, so one that fails costs it its quorum.
        if !self.contact.has_quorum(term, voters, TIMEOUTS_OF_A_TRANSFER) {
            let step_down = failed_transfer::step_down(&self.raft, self.id, term);
            // Raft's task may hang on the disk, and the reviews must go on meanwhile.
            if let Ok(outcome) = tokio::time::timeout(self.contact.timeout(), step_down).await {
                outcome?;
            }
        }
        self.raft.trigger().heartbeat().await?;
        tokio::time::sleep(self.contact.heartbeat).await;
        Ok(())
    }

    async fn follow(&self, term: u64, voters: Voters<'_>) -> Result<(), Fatal<TypeConfig>> {
        if !self.await_silence().await {
            return Ok(());
        }
        let campaign = Campaign {
            cluster: self.cluster,
            id: self.id,
            term,
            voters,
            contact: &self.contact,
            peers: &self.peers,
        };
        if !campaign.pre_vote().await {
            return Ok(());
        }
        if let Some(_ballot) = self.contact.own_ballot() {
            tracing::info!(term, "starting an election");
            self.contact.stood();
            self.raft.trigger().elect(false).await?;
        }
        // Wait until Raft has processed the trigger, so that elections don't pile up in its queue
        // while a disk hangs.
        self.raft.with_raft_state(|_| ()).await
    }

    /// Sleeps until an election may start, plus a random delay.
    /// Returns `false` if the start was postponed meanwhile.
    async fn await_silence(&self) -> bool {
        let quiet = self.contact.quiet_until();
        let spread = self.contact.heartbeat.max(self.contact.timeout() / 8);
        let due = quiet.max(Instant::now()) + self.random.jitter(spread / 4, 3.0);
        tokio::time::sleep_until(due).await;
        // If this process was paused, the leader's messages may still be unread, or the leader may have been
        // paused too. So wait a bit longer.
        let overslept = due.elapsed();
        if overslept > Duration::from_millis(20) && self.contact.quiet_until() <= due {
            tokio::time::sleep((overslept * 2).min(self.contact.timeout())).await;
        }
        self.contact.quiet_until() <= due
    }
}

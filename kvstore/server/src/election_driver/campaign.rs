//! The pre-vote: a member asks whether a quorum would elect it, before it disrupts the cluster with a new
//! term (Raft dissertation, section 9.6).

use crate::election::{Contact, Voters};
use crate::peers::{Lane, Peers};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use kvstore_core::{ClusterId, MemberId};
use proto::raftpb::{LeaderId, Receiver, Vote, VoteRequest};
use std::collections::BTreeSet;
use tokio::time::Instant;

pub struct Campaign<'a> {
    pub cluster: ClusterId,
    pub id: MemberId,
    /// This member's current term.
    pub term: u64,
    pub voters: Voters<'a>,
    pub contact: &'a Contact,
    pub peers: &'a Peers,
}

impl Campaign<'_> {
    /// Runs a pre-vote, and returns whether a quorum would elect this member. Gives up when this member hears
    /// of a leader or a better candidate, or when the first responses have become too old to rely on.
    pub async fn pre_vote(&self) -> bool {
        let others: BTreeSet<MemberId> = self.voters.0.iter().flatten().copied().collect();
        let others = others.into_iter().filter(|id| *id != self.id);
        let mut asking: FuturesUnordered<_> = others.map(|id| self.persuade(id)).collect();
        let mut agreeing = BTreeSet::from([self.id]);
        let end = Instant::now() + self.contact.rpc_timeout() * 2;
        while self.contact.may_campaign() && Instant::now() < end {
            if self.voters.is_quorum(|id| agreeing.contains(&id)) {
                return true;
            }
            tokio::select! {
                biased;
                Some(id) = asking.next() => { agreeing.insert(id); }
                () = tokio::time::sleep(self.contact.heartbeat) => {}
            }
        }
        false
    }

    /// Asks `member` for a pre-vote until it is granted, and returns the member's id. Retries are needed
    /// because `member` promised the last leader not to vote, and that promise may end a little later than
    /// this member's own.
    async fn persuade(&self, member: MemberId) -> MemberId {
        loop {
            let request = VoteRequest {
                vote: Some(Vote {
                    leader: Some(LeaderId {
                        term: self.term.saturating_add(1),
                        node: self.id.0,
                    }),
                    committed: false,
                }),
                last_log: self.contact.last_log(),
                leadership_transfer: false,
                to: Some(Receiver {
                    cluster: self.cluster.0,
                    member: member.0,
                }),
            };
            let link = self.peers.link(member, Lane::Control);
            if let Ok(response) = link
                .call(self.contact.rpc_timeout(), link.raft().pre_vote(request))
                .await
                && response.granted
            {
                return member;
            }
            tokio::time::sleep(self.contact.heartbeat).await;
        }
    }
}

//! Asks other members how they are, without involving Raft's task or a disk on either side.

use super::{Consensus, voters_of};
use crate::election::Voters;
use crate::peers::Lane;
use futures::future::join_all;
use kvstore_core::MemberId;
use proto::raftpb::{InspectRequest, InspectResponse, Receiver, Vote};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The size of the message that tests a link. It fills a packet even with jumbo frames.
const PADDING: usize = 10_000;
/// The time for that message, in addition to its round trips.
const ECHO_TIMEOUT: Duration = Duration::from_secs(3);

impl Consensus {
    /// The voters: one set, or two during a change.
    pub fn voter_sets(&self) -> Vec<BTreeSet<MemberId>> {
        self.with_metrics(|metrics| voters_of(metrics).0.to_vec())
    }

    pub fn other_voters(&self) -> Vec<MemberId> {
        self.with_metrics(|metrics| {
            metrics
                .membership_config
                .voter_ids()
                .filter(|id| *id != self.id)
                .collect()
        })
    }

    /// Asks `member` for its report, which is `None` if the call fails.
    /// A leader that confirms reads passes its `vote`.
    pub async fn inspect(&self, member: MemberId, vote: Option<Vote>) -> Option<InspectResponse> {
        let request = InspectRequest {
            vote,
            ..self.inspection_of(member)
        };
        let link = self.peers.link(member, Lane::Control);
        link.call(self.contact.rpc_timeout(), link.raft().inspect(request))
            .await
            .ok()
    }

    /// The best successor of this leader that doesn't call itself unfit.
    pub async fn fit_successor(&self) -> Option<MemberId> {
        for member in self.successors() {
            if self
                .inspect(member, None)
                .await
                .is_some_and(|report| !report.unfit)
            {
                return Some(member);
            }
        }
        None
    }

    /// Whether small messages reach a quorum, and large ones don't.
    pub async fn loses_large_packets(&self) -> bool {
        let others = self.other_voters();
        let tests = join_all(others.iter().map(|id| self.passes_large_packets(*id))).await;
        let mut passes: BTreeMap<_, _> = others.into_iter().zip(tests).collect();
        passes.insert(self.id, Some(true));
        let passes = |id| passes.get(&id).copied().flatten();
        let sets = self.voter_sets();
        Voters(&sets).is_quorum(|id| passes(id).is_some())
            && !Voters(&sets).is_quorum(|id| passes(id) == Some(true))
    }

    /// Sends a large message to `member` and back. Returns `None` if small ones fail too, before or after it.
    async fn passes_large_packets(&self, member: MemberId) -> Option<bool> {
        let responds = || async { self.inspect(member, None).await.is_some() };
        // The first message may have to open a connection, so only the second one is timed.
        responds().await.then_some(())?;
        let begun = Instant::now();
        responds().await.then_some(())?;
        // The small message has shown how long a round trip takes behind the link's queue.
        let allowed = ECHO_TIMEOUT + begun.elapsed() * 8;
        // One connection may just be unlucky on a busy link, so a second one joins it halfway.
        let second = async {
            sleep(allowed / 2).await;
            self.echoes(member, allowed).await
        };
        tokio::select! {
            biased;
            true = self.echoes(member, allowed * 3 / 2) => Some(true),
            true = second => Some(true),
            else => responds().await.then_some(false),
        }
    }

    async fn echoes(&self, member: MemberId, allowed: Duration) -> bool {
        let request = InspectRequest {
            padding: vec![0; PADDING].into(),
            ..self.inspection_of(member)
        };
        let response = timeout(allowed, self.peers.unshared(member).inspect(request)).await;
        response.is_ok_and(|response| response.is_ok())
    }

    fn inspection_of(&self, member: MemberId) -> InspectRequest {
        InspectRequest {
            to: Some(Receiver {
                cluster: self.cluster_id.0,
                member: member.0,
            }),
            ..InspectRequest::default()
        }
    }
}

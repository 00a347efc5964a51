//! Gets the deadlines of leases from the other members.
//!
//! A snapshot has the leases, but not their deadlines. Without them, its receiver would give every lease its
//! whole time again once it leads. A member also asks after each start, as it may have stopped right after a
//! snapshot.

use crate::consensus::Consensus;
use futures::future::join_all;
use kvstore_core::{LeaseId, MemberId};
use proto::raftpb::{LeaseDeadlinesRequest, LeaseDeadlinesResponse};
use std::time::Duration;
use tonic::{Code, Status};

/// The number of leases in a response, which then has less than 100 KiB.
const PAGE: usize = 4096;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Asks the other members now and after each snapshot. Never returns.
pub async fn fetch(consensus: &Consensus) {
    let lessor = &consensus.store().lessor;
    loop {
        while lessor.has_leases() && !ask_all(consensus).await {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        lessor.reloaded().await;
    }
}

/// Responds to another member's request.
pub async fn deadlines_for_peer(
    consensus: &Consensus,
    request: LeaseDeadlinesRequest,
) -> Result<LeaseDeadlinesResponse, Status> {
    let store = consensus.store();
    // Before that index, this member doesn't know of all renewals that the asker has skipped.
    let caught_up = async {
        store.applied.wait(request.applied).await;
        Ok(())
    };
    consensus.bounded(caught_up).await?;
    Ok(LeaseDeadlinesResponse {
        cluster: consensus.cluster_id.0,
        ..store.lessor.page(request.after.map(LeaseId), PAGE)
    })
}

/// Returns whether a member has responded, or nobody can. All are asked, because some may lack deadlines too.
async fn ask_all(consensus: &Consensus) -> bool {
    let mut members = consensus.members();
    if members.remove(&consensus.id).is_none() {
        // Raft hasn't reported the membership yet.
        return false;
    }
    let asked = members
        .iter()
        .map(|(id, node)| ask(consensus, *id, &node.peer_urls));
    let results = join_all(asked).await;
    // Members of 0.4.0 keep no deadlines.
    let lacks_the_call = |result: &Result<(), Status>| {
        result
            .as_ref()
            .is_err_and(|status| status.code() == Code::Unimplemented)
    };
    results.iter().any(Result::is_ok) || results.iter().all(lacks_the_call)
}

async fn ask(consensus: &Consensus, member: MemberId, peer_urls: &[String]) -> Result<(), Status> {
    let store = consensus.store();
    let mut peer = consensus.peers().leader(member, peer_urls);
    let mut request = LeaseDeadlinesRequest {
        applied: store.lessor.applied(),
        after: None,
    };
    loop {
        let page = consensus
            .bounded(peer.lease_deadlines(request))
            .await?
            .into_inner();
        if page.cluster != consensus.cluster_id.0 {
            return Err(Status::failed_precondition(
                "the member belongs to another cluster",
            ));
        }
        let Some(last) = page.leases.last() else {
            return Ok(());
        };
        request.after = Some(last.id);
        store.applied.wait(page.applied).await;
        store.lessor.merge(&page);
    }
}

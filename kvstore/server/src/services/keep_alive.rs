//! A client's stream of renewals.
//!
//! etcd's clients renew all their leases on one stream. A renewal waits for a quorum, so those that have
//! arrived meanwhile are renewed together. Responses keep the order of the requests.

use super::Shared;
use crate::auth::Origin;
use crate::consensus::LeaderClient;
use crate::leadership::record_clock;
use crate::status;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kvstore_core::{LeaseId, Rejection};
use proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use proto::raftpb::LeaseRenewRequest;
use std::future::ready;
use support::Bug;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

/// The maximum number of renewals in a batch. Further ones stay in the stream, whose flow control then slows
/// the client down. A stream renews this many leases in a round trip, or in two through a follower.
const BATCH: usize = 4096;
/// How many renewals of a batch are in flight to a leader that takes only one in each call.
const SINGLES_IN_FLIGHT: usize = 256;

/// Serves a stream until the client ends it or a renewal fails.
pub async fn serve(
    shared: &Shared,
    origin: &Origin,
    requests: Streaming<LeaseKeepAliveRequest>,
    responses: &mpsc::Sender<Result<LeaseKeepAliveResponse, Status>>,
) -> Result<(), Status> {
    let mut batches = requests
        .take_while(|request| ready(request.is_ok()))
        .filter_map(|request| ready(request.ok().map(|request| LeaseId(request.id))))
        .ready_chunks(BATCH);
    while let Some(mut ids) = batches.next().await {
        // As in etcd, the header is taken before the renewal.
        let header = Some(shared.current_header());
        let permitted = keep_permitted(shared, origin, &mut ids).await;
        for (id, ttl) in ids.iter().zip(renew(shared, &ids).await?) {
            let response = LeaseKeepAliveResponse {
                header,
                id: id.0,
                ttl,
            };
            if responses.send(Ok(response)).await.is_err() {
                return Ok(());
            }
        }
        // A denied renewal ends the stream only after those before it have their responses.
        permitted?;
    }
    Ok(())
}

/// Renews leases on this member. Returns the time to live of each, or 0 if there is no such lease.
///
/// The renewals are committed first. That tells every later leader of them, and proves that this member
/// hasn't been replaced.
///
/// # Errors
/// `FAILED_PRECONDITION` if the renewals have to be sent again, perhaps to another leader.
pub(super) async fn renew_here(shared: &Shared, ids: &[LeaseId]) -> Result<Vec<i64>, Status> {
    let lessor = &shared.store.lessor;
    let bug = shared.consensus.injected_bug;
    let reading = lessor.read_clock(if bug.is(Bug::RenewalNotCounted) { &[] } else { ids })?;
    let term = reading.term;
    if bug.is(Bug::RenewalByExLeader) {
        let consensus = shared.consensus.clone();
        support::spawn(async move { drop(record_clock(&consensus, reading).await) });
    } else {
        // A renewal can be repeated whatever became of it, and a client would give up its lease at an error.
        let recorded = record_clock(&shared.consensus, reading).await;
        recorded.map_err(|_| status::not_leader())?;
    }
    let ttls = lessor.renewed(term, ids).await?;
    let renewed = ttls.iter().filter(|ttl| **ttl > 0).count();
    shared.store.metrics.state.leases_renewed.inc_by(renewed as u64);
    Ok(ttls)
}

async fn renew(shared: &Shared, ids: &[LeaseId]) -> Result<Vec<i64>, Status> {
    let Some((first, more)) = ids.split_first() else {
        return Ok(Vec::new());
    };
    let there = |leader| renew_at(leader, *first, more);
    shared
        .consensus
        .at_leader(|| renew_here(shared, ids), there)
        .await
}

async fn renew_at(mut leader: LeaderClient, first: LeaseId, more: &[LeaseId]) -> Result<Vec<i64>, Status> {
    let request = LeaseRenewRequest {
        id: first.0,
        more: more.iter().map(|id| id.0).collect(),
    };
    let mut response = leader.lease_renew(request).await?.into_inner();
    if response.more.len() != more.len() {
        // A leader of release 0.4.0 has renewed only the first lease.
        let singles = stream::iter(more.to_vec()).map(|id| renew_one_at(leader.clone(), id));
        response.more = singles.buffered(SINGLES_IN_FLIGHT).try_collect().await?;
    }
    Ok(std::iter::once(response.ttl).chain(response.more).collect())
}

async fn renew_one_at(mut leader: LeaderClient, id: LeaseId) -> Result<i64, Status> {
    let request = LeaseRenewRequest {
        id: id.0,
        more: Vec::new(),
    };
    Ok(leader.lease_renew(request).await?.into_inner().ttl)
}

/// Cuts `ids` off at the first lease that the client may not renew, and returns the reason.
async fn keep_permitted(shared: &Shared, origin: &Origin, ids: &mut Vec<LeaseId>) -> Result<(), Status> {
    for position in 0..ids.len() {
        if let Err(denied) = check_renewal(shared, origin, ids[position]).await {
            ids.truncate(position);
            return Err(denied);
        }
    }
    Ok(())
}

/// Checks that the client that renews a lease may write all its keys (etcd `checkLeaseRenew`).
async fn check_renewal(shared: &Shared, origin: &Origin, id: LeaseId) -> Result<(), Status> {
    let caller = shared.access.caller(origin).await?;
    let view = shared.store.view();
    let Some(authorizer) = shared.access.authorizer(&*view, caller.as_ref())? else {
        return Ok(());
    };
    if caller.is_none() {
        return Err(status::rejected(Rejection::UserEmpty));
    }
    authorizer.lease_writes(&*view, id).map_err(status::failed)?;
    // That has read all keys of the lease, and a batch has thousands of leases.
    tokio::task::coop::consume_budget().await;
    Ok(())
}

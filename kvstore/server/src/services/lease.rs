//! The Lease service. Grants and revocations go through the log.
//! Renewals and requests for the remaining time go to the leader.

use super::{Shared, requires_leader};
use crate::auth::Origin;
use crate::consensus::LeaderClient;
use crate::leadership;
use crate::lessor::Renewal;
use crate::reply::expect_response;
use crate::status;
use kvstore_core::{Command, Demand, LEASE_COST, LeaseId, MAX_LEASE_TTL, Rejection, lease_keys, leases};
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, lease_server,
};
use proto::raftpb::{LeaseRemainingRequest, LeaseRemainingResponse, LeaseRenewRequest};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// The maximum number of keep-alive responses queued for the client.
const QUEUE: usize = 16;
/// How often a renewal checks again while its expired lease is being revoked.
const EXPIRING_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// etcd's Lease service.
#[derive(Clone)]
pub struct LeaseService {
    shared: Shared,
}

impl LeaseService {
    pub fn new(shared: Shared) -> Self {
        Self { shared }
    }
}

/// Renews a lease on this member. Returns 0 if there is no such lease, and `FAILED_PRECONDITION` if this
/// member isn't the leader.
///
/// A quorum must first confirm that this member leads: a leader that was replaced without noticing would
/// confirm a renewal that the new leader doesn't know about (etcd `server/etcdserver/v3_server.go`,
/// `ensureLeadership`). The confirmation comes before the renewal, so that any leader elected in the meantime
/// restarts the lease's time to live after the client's call.
pub(super) async fn renew_here(shared: &Shared, id: LeaseId) -> Result<i64, Status> {
    if shared.consensus.injected_bug.is(support::Bug::RenewalNotCounted) {
        return remaining_here(shared, id).map(|lease| lease.granted);
    }
    if !shared.consensus.injected_bug.is(support::Bug::RenewalByExLeader) {
        shared.consensus.read_index_as_leader().await?;
    }
    loop {
        match shared.store.lessor.renew(id) {
            Renewal::Renewed(ttl) => {
                shared.store.metrics.state.leases_renewed.inc();
                return Ok(ttl);
            }
            Renewal::Missing => return Ok(0),
            Renewal::NotLeader => return Err(status::not_leader()),
            Renewal::Expiring => tokio::time::sleep(EXPIRING_POLL_INTERVAL).await,
        }
    }
}

/// The remaining time of a lease; `FAILED_PRECONDITION` if this member isn't the leader.
pub(super) fn remaining_here(shared: &Shared, id: LeaseId) -> Result<LeaseRemainingResponse, Status> {
    if shared.consensus.connected_leader().is_some() {
        leadership::make_up_for_outage(&shared.consensus);
    }
    let remaining = shared
        .store
        .lessor
        .remaining(id)
        .map_err(|_| status::not_leader())?;
    Ok(match remaining {
        None => LeaseRemainingResponse::default(),
        Some(lease) => LeaseRemainingResponse {
            found: true,
            remaining: lease.remaining,
            granted: lease.granted,
        },
    })
}

/// The minimum time to live: 1.5 election timeouts, rounded up to seconds (etcd
/// `server/etcdserver/server.go`, `minTTL`).
fn least_ttl(election: Duration) -> i64 {
    let seconds = election.as_millis().saturating_mul(3).div_ceil(2_000);
    i64::try_from(seconds).unwrap_or(i64::MAX)
}

async fn renew(shared: &Shared, id: LeaseId) -> Result<i64, Status> {
    let there = |mut leader: LeaderClient| async move {
        let response = leader.lease_renew(LeaseRenewRequest { id: id.0 }).await?;
        Ok(response.into_inner().ttl)
    };
    shared.consensus.at_leader(|| renew_here(shared, id), there).await
}

/// Serves a keep-alive stream until the client ends it or a renewal fails.
async fn keep_alive(
    shared: &Shared,
    origin: &Origin,
    requests: &mut Streaming<LeaseKeepAliveRequest>,
    responses: &mpsc::Sender<Result<LeaseKeepAliveResponse, Status>>,
) -> Result<(), Status> {
    while let Ok(Some(request)) = requests.message().await {
        // As in etcd, the header is taken before the renewal.
        let header = shared.current_header();
        check_renewal(shared, origin, LeaseId(request.id)).await?;
        let response = LeaseKeepAliveResponse {
            header: Some(header),
            id: request.id,
            ttl: renew(shared, LeaseId(request.id)).await?,
        };
        if responses.send(Ok(response)).await.is_err() {
            break;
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
    authorizer.lease_writes(&*view, id).map_err(status::failed)
}

#[tonic::async_trait]
impl lease_server::Lease for LeaseService {
    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        self.shared.check_leader(&request)?;
        self.shared.access.require_user(&request).await?;
        let mut request = request.into_inner();
        self.shared.quota.admit(LEASE_COST).await?;
        self.shared.tolerate(Demand::Small)?;
        if request.ttl > MAX_LEASE_TTL {
            return Err(status::rejected(Rejection::LeaseTtlTooLarge));
        }
        request.ttl = request.ttl.max(least_ttl(self.shared.election));
        while request.id == 0 {
            // Choose a positive id, as etcd does.
            request.id = (self.shared.random.u64() >> 1).cast_signed();
        }
        let command = Command {
            lease_grant: Some(request),
            ..Command::default()
        };
        let mut response = expect_response!(self.shared.consensus.propose(&command).await?, LeaseGrant);
        self.shared.consensus.complete_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        self.shared.check_leader(&request)?;
        self.shared.access.require_user(&request).await?;
        let command = Command {
            header: self.shared.access.header(&request).await?,
            lease_revoke: Some(request.into_inner()),
            ..Command::default()
        };
        let mut response = expect_response!(self.shared.consensus.propose(&command).await?, LeaseRevoke);
        self.shared.consensus.complete_header(&mut response.header);
        Ok(Response::new(response))
    }

    type LeaseKeepAliveStream = ReceiverStream<Result<LeaseKeepAliveResponse, Status>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        self.shared.check_leader(&request)?;
        let shared = self.shared.clone();
        // Keep the credentials, because auth may be enabled while the stream is open.
        let origin = Origin::from_request(&request);
        let needs_leader = requires_leader(&request);
        let mut requests = request.into_inner();
        let (sender, receiver) = mpsc::channel(QUEUE);
        support::spawn(async move {
            let end = tokio::select! {
                biased;
                () = shared.cancel.cancelled() => status::stopped(),
                () = sender.closed() => return,
                () = shared.store.stalls.refusing() => status::no_leader(),
                () = shared.lost_leader(needs_leader) => status::no_leader(),
                end = keep_alive(&shared, &origin, &mut requests, &sender) => match end {
                    Ok(()) => return,
                    Err(rejected) => rejected,
                },
            };
            // The client may have disconnected.
            let _ = sender.send(Err(end)).await;
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        self.shared.check_leader(&request)?;
        self.shared.access.require_user(&request).await?;
        let origin = Origin::from_request(&request);
        let request = request.into_inner();
        let id = LeaseId(request.id);
        let there = |mut leader: LeaderClient| async move {
            let reply = leader.lease_remaining(LeaseRemainingRequest { id: id.0 }).await?;
            Ok(reply.into_inner())
        };
        let here = || async { remaining_here(&self.shared, id) };
        let lease = self.shared.consensus.at_leader(here, there).await?;
        let mut response = LeaseTimeToLiveResponse {
            header: Some(self.shared.current_header()),
            id: id.0,
            ttl: -1,
            granted_ttl: 0,
            keys: Vec::new(),
        };
        if lease.found {
            response.ttl = lease.remaining;
            response.granted_ttl = lease.granted;
            if request.keys {
                self.shared.barrier.wait().await?;
                let caller = self.shared.access.caller(&origin).await?;
                let view = self.shared.store.view();
                if let Some(authorizer) = self.shared.access.authorizer(&*view, caller.as_ref())? {
                    authorizer.lease_reads(&*view, id).map_err(status::failed)?;
                }
                response.keys = lease_keys(&*view, id).map_err(status::unreadable)?;
            }
        }
        Ok(Response::new(response))
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        self.shared.check_leader(&request)?;
        self.shared.access.require_user(&request).await?;
        let caller = self.shared.access.caller_of(&request).await?;
        let view = self.shared.store.view();
        // The leader lists leases in the order of their expiry, as etcd does.
        // Other members don't know that order.
        let ids: Vec<LeaseId> = match self.shared.store.lessor.by_expiry() {
            Some(ids) => ids,
            None => leases(&*view)
                .map_err(status::unreadable)?
                .into_iter()
                .map(|lease| lease.id)
                .collect(),
        };
        if let Some(authorizer) = self.shared.access.authorizer(&*view, caller.as_ref())? {
            for id in &ids {
                authorizer.lease_reads(&*view, *id).map_err(status::failed)?;
            }
        }
        Ok(Response::new(LeaseLeasesResponse {
            header: Some(self.shared.current_header()),
            leases: ids.into_iter().map(|id| LeaseStatus { id: id.0 }).collect(),
        }))
    }
}

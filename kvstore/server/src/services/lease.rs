//! The Lease service. Grants and revocations go through the log.
//! Renewals and requests for the remaining time go to the leader.

use super::{Shared, keep_alive, requires_leader};
use crate::auth::Origin;
use crate::consensus::LeaderClient;
use crate::reply::expect_response;
use crate::status;
use kvstore_core::{Command, Demand, LEASE_COST, LeaseId, MAX_LEASE_TTL, Rejection, lease_keys};
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, lease_server,
};
use proto::raftpb::{LeaseRemainingRequest, LeaseRemainingResponse};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// The maximum number of keep-alive responses queued for the client.
const QUEUE: usize = 64;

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

/// The remaining time of a lease; `FAILED_PRECONDITION` if this member isn't the leader.
pub(super) async fn remaining_here(shared: &Shared, id: LeaseId) -> Result<LeaseRemainingResponse, Status> {
    // A leader that lags, or that was replaced, would call a lease expired that it doesn't know yet.
    shared.consensus.read_index_as_leader().await?;
    Ok(match shared.store.lessor.remaining(id)? {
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
        let requests = request.into_inner();
        let (sender, receiver) = mpsc::channel(QUEUE);
        support::spawn(async move {
            let end = tokio::select! {
                biased;
                () = shared.cancel.cancelled() => status::stopped(),
                () = sender.closed() => return,
                () = shared.store.stalls.refusing() => status::no_leader(),
                () = shared.lost_leader(needs_leader) => status::no_leader(),
                end = keep_alive::serve(&shared, &origin, requests, &sender) => match end {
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
        let here = || remaining_here(&self.shared, id);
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
        // etcd lists leases in the order of their expiry too.
        let ids = self.shared.store.lessor.by_expiry();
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

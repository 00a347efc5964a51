//! The gRPC services of a member: etcd v3 for clients, and the services that members call on each other.

mod auth;
mod caller;
mod cluster;
mod downgrade;
mod election;
mod health;
mod integrity;
mod keep_alive;
mod kv;
mod kv_range;
mod kv_stream;
mod kv_unary;
mod leader;
mod learner_guard;
mod lease;
mod lock;
mod maintenance;
mod proposal;
mod snapshot_stream;
mod wait_queue;
mod watch;
mod watch_catch_up;
mod watch_large_revision;
mod watch_responses;
mod watch_stream;

pub use auth::AuthService;
pub use cluster::ClusterService;
pub use election::ElectionService;
pub use health::{PATH as HEALTH_LIST_PATH, health_list_method};
pub use integrity::IntegrityService;
pub use kv::KvService;
pub use kv_range::{PATH as RANGE_PATH, range_method};
pub use kv_unary::frequent_methods;
pub use leader::LeaderService;
pub use learner_guard::LearnerGuard;
pub use lease::LeaseService;
pub use lock::LockService;
pub use maintenance::MaintenanceService;
pub use watch::{PATH as WATCH_PATH, watch_method};

use crate::access::{Access, Settings};
use crate::budget::Claim;
use crate::config::MemberConfig;
use crate::consensus::Consensus;
use crate::quota::Quota;
use crate::read_barrier::ReadBarrier;
use crate::reclaimer::Reclaimer;
use crate::status;
use crate::store::Store;
use kvstore_core::{Authorizer, Demand, Error, PageCounts, Read, ReadError, Rejection};
use proto::etcdserverpb::ResponseHeader;
use snapshot_stream::Snapshots;
use std::sync::Arc;
use std::time::Duration;
use support::Random;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status};

/// The etcd version that clients see. Kubernetes asks for watch progress only from versions it trusts
/// (3.4.31 and later, 3.5.13 and later).
pub const ETCD_VERSION: &str = "3.6.5";
/// The etcd storage version that is reported to clients.
pub const STORAGE_VERSION: &str = "3.6.0";

/// A stream that requires a leader ends after this many checks in a row have found none.
const LEADERLESS_CHECKS: u32 = 3;

/// Minor version of the cluster in etcd's format (`3.6`). All members have the same one.
pub fn cluster_version() -> &'static str {
    ETCD_VERSION
        .rsplit_once('.')
        .map_or(ETCD_VERSION, |(minor, _patch)| minor)
}

/// The state that all services share.
#[derive(Clone)]
pub struct Shared {
    pub store: Arc<Store>,
    pub consensus: Consensus,
    pub barrier: ReadBarrier,
    pub access: Access,
    pub random: Random,
    pub max_txn_ops: usize,
    pub max_request_bytes: usize,
    pub progress_interval: Duration,
    pub election: Duration,
    pub quota: Quota,
    pub reclaimer: Reclaimer,
    /// Notified to make the leader start a consistency check soon.
    pub check_soon: Arc<Notify>,
    pub snapshots: Snapshots,
    pub page_counts: Arc<PageCounts>,
    /// Ends the streams when the member stops.
    pub cancel: CancellationToken,
}

impl Shared {
    pub fn new(
        config: &MemberConfig,
        store: Arc<Store>,
        consensus: Consensus,
        barrier: ReadBarrier,
        auth: Arc<Settings>,
        random: Random,
        cancel: CancellationToken,
    ) -> Self {
        Self {
            quota: Quota::new(config.quota_bytes, Arc::clone(&store), consensus.clone()),
            reclaimer: Reclaimer::new(Arc::clone(store.engine()), cancel.clone()),
            check_soon: Arc::default(),
            page_counts: Arc::default(),
            snapshots: Snapshots::new(Arc::clone(&store), cancel.clone()),
            access: Access::new(auth, Arc::clone(&store), barrier.clone()),
            store,
            consensus,
            barrier,
            random,
            max_txn_ops: config.max_txn_ops,
            max_request_bytes: config.max_request_bytes,
            progress_interval: config.progress_interval,
            election: config.election_timeout,
            cancel,
        }
    }

    /// A response header with the last published revision.
    fn current_header(&self) -> ResponseHeader {
        self.consensus.header(self.store.hub.revision())
    }

    /// Whether this member must not serve, because its data is wrong.
    pub fn is_stopped(&self) -> bool {
        self.store.alarms.stops(self.consensus.id)
    }

    /// Rejects requests that a corrupt or stalled member must not serve, and those that require a
    /// leader if there is none.
    fn check_leader<T>(&self, request: &Request<T>) -> Result<(), Status> {
        if self.is_stopped() {
            return Err(status::rejected(Rejection::Corrupt));
        }
        if self.store.stalls.is_refusing()
            || requires_leader(request) && self.consensus.connected_leader().is_none()
        {
            return Err(status::no_leader());
        }
        Ok(())
    }

    /// Returns when this member has had no leader for longer than a failover takes. If `requires` is false,
    /// the client doesn't require a leader and this never returns (etcd
    /// `server/etcdserver/api/v3rpc/interceptor.go`, `monitorLeader`).
    async fn lost_leader(&self, requires: bool) {
        if !requires {
            return std::future::pending().await;
        }
        let mut missing = 0;
        while missing < LEADERLESS_CHECKS {
            tokio::time::sleep(self.consensus.failover_time() / LEADERLESS_CHECKS).await;
            missing = match self.consensus.connected_leader() {
                Some(_) => 0,
                None => missing + 1,
            };
        }
    }

    /// Rejects the request if this member is a learner, which may be far behind.
    fn check_voter(&self) -> Result<(), Status> {
        if self.consensus.is_learner(self.consensus.id) {
            return Err(status::not_for_learners());
        }
        Ok(())
    }

    /// Checks a write of `cost` bytes against the budget. Keep the result until the write has ended.
    async fn claim_space<T>(
        &self,
        request: &Request<T>,
        cost: u64,
        authorize: fn(&Authorizer, &dyn Read, &T) -> Result<(), Error>,
        demand: fn(&dyn Read, &T) -> Result<Demand, ReadError>,
    ) -> Result<Option<Claim<'_>>, Status> {
        let budget = &self.store.budget;
        if let Some(claim) = budget.claim(self.store.maintenance.in_use(), cost) {
            return Ok(Some(claim));
        }
        // The verdict shows whether a key exists, so only a client with permission gets one.
        let caller = self.access.caller_of(request).await?;
        let view = self.store.view();
        if let Some(authorizer) = self.access.authorizer(&*view, caller.as_ref())? {
            authorize(&authorizer, &*view, request.get_ref()).map_err(status::failed)?;
        }
        let demand = demand(&*view, request.get_ref()).map_err(status::unreadable)?;
        self.tolerate(demand).map(|()| None)
    }

    /// Rejects a write for which not even the reserve has room.
    fn tolerate(&self, demand: Demand) -> Result<(), Status> {
        if !self.store.budget.tolerates(demand, Instant::now()) {
            return Err(status::rejected(Rejection::NoSpace));
        }
        Ok(())
    }

    fn check_size(&self, message: &impl prost::Message) -> Result<(), Status> {
        if message.encoded_len() > self.max_request_bytes {
            return Err(status::too_large());
        }
        Ok(())
    }
}

/// Whether the client only accepts a member that has a leader.
fn requires_leader<T>(request: &Request<T>) -> bool {
    request
        .metadata()
        .get("hasleader")
        .is_some_and(|value| value == "true")
}

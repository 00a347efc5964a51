//! Limits what a learner serves, because it may be far behind and has no vote (etcd
//! `server/etcdserver/api/v3rpc/{interceptor,util}.go`).

use crate::consensus::Consensus;
use crate::status;
use tonic::Status;

/// The methods that a learner serves. `Range` and `MemberList` reject linearizable requests themselves.
const SERVED: [&str; 4] = [
    STATUS,
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Maintenance/Snapshot",
];
const STATUS: &str = "/etcdserverpb.Maintenance/Status";
const HEALTH: &str = "/grpc.health.v1.Health/";

/// Rejects calls while this member is a learner, or has given up its data.
#[derive(Clone)]
pub struct LearnerGuard {
    consensus: Consensus,
}

impl LearnerGuard {
    pub fn new(consensus: Consensus) -> Self {
        Self { consensus }
    }

    /// # Errors
    /// When this member is a learner, and learners don't serve the method at `path`.
    /// Without its data, a member serves only `Status`.
    pub fn check(&self, path: &str) -> Result<(), Status> {
        if self.consensus.store().awaits_data() && path != STATUS {
            // Clients take this error as a reason to try another member.
            return Err(status::no_leader());
        }
        if SERVED.contains(&path) || path.starts_with(HEALTH) || !self.consensus.is_learner(self.consensus.id)
        {
            return Ok(());
        }
        Err(status::not_for_learners())
    }
}

//! Stores this member's identity, and serves the membership requests of other members.

use super::change::Change;
use super::changes::Changes;
use super::reachability::MissedProbes;
use crate::budget::{HEADROOM_HEADER, headroom};
use crate::clocks::CLOCK_HEADER;
use crate::identity::{Epoch, load_identity, save_identity};
use crate::peers::check_addressee;
use crate::raft::node_out;
use crate::status;
use kvstore_core::{ClusterId, MemberId, MemberIds, is_removed_member, recovered_at};
use kvstore_storage::{Engine, StorageError};
use parking_lot::Mutex;
use proto::raftpb::{
    AdmitRequest, AdmitResponse, ChangeRequest, ChangeResponse, DescribeRequest, DescribeResponse, Founder,
    Identity, Standing, members_server,
};
use std::sync::{Arc, OnceLock};
use support::Random;
use tonic::{Request, Response, Status};

/// This member's identity, cached in memory and stored in the data directory.
pub struct IdentityStore {
    engine: Arc<dyn Engine>,
    identity: Mutex<Identity>,
    /// Set once the member has joined its cluster.
    changes: OnceLock<Changes>,
    pub missed_probes: Arc<MissedProbes>,
}

impl IdentityStore {
    /// Loads the identity from the data directory.
    /// An empty or restored directory gets a random id, called its incarnation.
    pub fn open(engine: Arc<dyn Engine>, random: &Random) -> Result<Self, StorageError> {
        let identity = match load_identity(&*engine)? {
            Some(identity) if identity.incarnation != 0 => identity,
            stored => {
                let fresh = Identity {
                    incarnation: random.u64().max(1),
                    ..stored.unwrap_or_default()
                };
                // Store the incarnation before other members see it, so that it survives a restart.
                save_identity(&*engine, &fresh)?;
                fresh
            }
        };
        Ok(Self {
            engine,
            identity: Mutex::new(identity),
            changes: OnceLock::new(),
            missed_probes: Arc::default(),
        })
    }

    pub fn identity(&self) -> Identity {
        self.identity.lock().clone()
    }

    /// Sets the provisional ids of a member with an empty directory. They follow from its flags at each start.
    pub fn set_bootstrap_ids(&self, ids: MemberIds) {
        let mut identity = self.identity.lock();
        identity.cluster = ids.cluster.0;
        identity.member = ids.member.0;
    }

    /// Durably offers to found the cluster in `epoch`, together with `founders`.
    pub fn pledge(&self, epoch: Epoch, founders: Vec<Founder>) -> Result<(), StorageError> {
        self.become_member(Identity {
            epoch: epoch.0,
            founders,
            ..self.identity()
        })
    }

    /// Stores a new identity durably.
    pub fn become_member(&self, identity: Identity) -> Result<(), StorageError> {
        let mut current = self.identity.lock();
        // Store it first, so that peers never act on an identity that a crash could take back.
        save_identity(&*self.engine, &identity)?;
        *current = identity;
        Ok(())
    }

    /// Durably stores this member's new status in the cluster, such as `Removed`.
    pub fn settle(&self, standing: Standing) -> Result<(), StorageError> {
        self.become_member(Identity {
            standing: standing.into(),
            ..self.identity()
        })
    }

    /// Starts serving membership changes, once the member has joined its cluster.
    pub fn open_changes(&self, changes: Changes) {
        // Ignore the result: `set` only fails on a second call, and this method is called only once.
        let _ = self.changes.set(changes);
    }

    /// The membership that `request` may change.
    fn changes<T>(&self, request: &Request<T>) -> Result<&Changes, Status> {
        let changes = self.changes.get();
        let changes = changes.ok_or_else(|| Status::unavailable("this member doesn't take part yet"))?;
        check_addressee(request.metadata().as_ref(), changes.consensus().cluster_id)?;
        Ok(changes)
    }

    fn describe(&self, from: MemberId) -> Result<DescribeResponse, Status> {
        let identity = self.identity();
        let mut response = DescribeResponse {
            cluster: identity.cluster,
            member: identity.member,
            incarnation: identity.incarnation,
            standing: identity.standing,
            founders: identity.founders,
            epoch: Some(identity.epoch),
            predecessor: identity.predecessor,
            recovered_at: recovered_at(&*self.engine.view()).map_err(status::unreadable)?,
            ..DescribeResponse::default()
        };
        if let Some(changes) = self.changes.get() {
            let consensus = changes.consensus();
            let member_list = consensus.member_list()?;
            let members = member_list.members.iter();
            response.members = members.map(|(id, member)| node_out(*id, &member.node)).collect();
            response.leader = consensus.view().leader.unwrap_or_default().0;
            response.removed =
                is_removed_member(&*consensus.store().view(), from).map_err(status::unreadable)?;
        }
        Ok(response)
    }
}

/// The identity with which the member `unattached` founds its cluster in `epoch`.
pub fn founder(unattached: Identity, epoch: Epoch, founders: Vec<Founder>) -> Identity {
    Identity {
        standing: Standing::Founder.into(),
        cluster: epoch.cluster_id(ClusterId(unattached.cluster)).0,
        epoch: epoch.0,
        founders,
        ..unattached
    }
}

/// The peer protocol's Membership service.
#[derive(Clone)]
pub struct MembershipService {
    identity_store: Arc<IdentityStore>,
}

impl MembershipService {
    pub fn new(identity_store: Arc<IdentityStore>) -> Self {
        Self { identity_store }
    }
}

#[tonic::async_trait]
impl members_server::Members for MembershipService {
    async fn describe(
        &self,
        request: Request<DescribeRequest>,
    ) -> Result<Response<DescribeResponse>, Status> {
        let from = MemberId(request.into_inner().from);
        self.identity_store.missed_probes.probed_by(from);
        let mut response = Response::new(self.identity_store.describe(from)?);
        if let Some(consensus) = self.identity_store.changes.get().map(Changes::consensus) {
            let metadata = response.metadata_mut();
            metadata.insert(CLOCK_HEADER, consensus.clocks().now().as_second().into());
            if let Some(disk) = consensus.store().budget.disk() {
                metadata.insert(HEADROOM_HEADER, headroom(disk).into());
            }
        }
        Ok(response)
    }

    async fn admit(&self, request: Request<AdmitRequest>) -> Result<Response<AdmitResponse>, Status> {
        let changes = self.identity_store.changes(&request)?;
        let consensus = changes.consensus();
        let admitted = consensus.bounded(changes.admit(request.get_ref())).await?;
        Ok(Response::new(match admitted {
            Ok(member) => AdmitResponse {
                refusal: String::new(),
                cluster: consensus.cluster_id.0,
                member: member.0,
                epoch: self.identity_store.identity().epoch,
            },
            Err(rejection) => AdmitResponse {
                refusal: rejection.to_string(),
                ..AdmitResponse::default()
            },
        }))
    }

    async fn change(&self, request: Request<ChangeRequest>) -> Result<Response<ChangeResponse>, Status> {
        let changes = self.identity_store.changes(&request)?;
        let request = request.into_inner();
        let repeated = request.repeated;
        let change = Change::requested(request).ok_or_else(|| {
            Status::unimplemented("this release doesn't support the requested membership change")
        })?;
        let changed = changes
            .consensus()
            .bounded(changes.execute(&change, repeated))
            .await?;
        Ok(Response::new(match changed {
            Ok(index) => ChangeResponse {
                refusal: String::new(),
                index,
            },
            Err(rejection) => ChangeResponse {
                refusal: rejection.to_string(),
                index: 0,
            },
        }))
    }
}

//! Maintenance: status, hashes, alarms, snapshots, leader transfer.

use super::{ETCD_VERSION, STORAGE_VERSION, Shared, downgrade};
use crate::background_read;
use crate::budget::{HEADROOM_HEADER, headroom};
use crate::clocks::AGREED_TIME_HEADER;
use crate::own_fault::OwnFault;
use crate::reply::expect_response;
use crate::status;
use kvstore_core::{Command, MemberId, Meta, ReadError, Revision, alarms, hash_kv, state_hash};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, DefragmentRequest, DefragmentResponse, DowngradeInfo, DowngradeRequest,
    DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest,
    MoveLeaderResponse, SnapshotRequest, SnapshotResponse, StatusRequest, StatusResponse, maintenance_server,
};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

/// etcd's Maintenance service.
#[derive(Clone)]
pub struct MaintenanceService {
    shared: Shared,
}

impl MaintenanceService {
    pub fn new(shared: Shared) -> Self {
        Self { shared }
    }
}

#[tonic::async_trait]
impl maintenance_server::Maintenance for MaintenanceService {
    async fn alarm(&self, request: Request<AlarmRequest>) -> Result<Response<AlarmResponse>, Status> {
        if request.get_ref().action() == AlarmAction::Get {
            self.shared.access.require_user(&request).await?;
        } else {
            self.shared.access.require_admin(&request).await?;
        }
        let request = request.into_inner();
        if request.action() == AlarmAction::Get {
            let view = self.shared.store.view();
            let raised = alarms(&*view).map_err(status::unreadable)?;
            let revision = Meta::read(&*view).map_err(status::unreadable)?.revision;
            let wanted = raised
                .into_iter()
                .filter(|alarm| request.alarm == 0 || alarm.alarm == request.alarm);
            return Ok(Response::new(AlarmResponse {
                header: Some(self.shared.consensus.header(revision)),
                alarms: wanted.collect(),
            }));
        }
        let command = Command {
            alarm: Some(request),
            ..Command::default()
        };
        let mut response = expect_response!(self.shared.consensus.propose(&command).await?, Alarm);
        self.shared.consensus.complete_header(&mut response.header);
        Ok(Response::new(response))
    }

    /// Served from this member's own state, even without a quorum.
    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        self.shared.access.require_user(&request).await?;
        let raft = self.shared.consensus.view();
        let leader = self.shared.consensus.connected_leader();
        let revision = self.shared.store.hub.revision();
        let store = &self.shared.store;
        let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let mut errors = Vec::new();
        if leader.is_none() {
            errors.push("etcdserver: no leader".to_owned());
        }
        errors.extend(OwnFault::of(store).map(|fault| fault.to_string()));
        errors.extend(store.repair_problem());
        for alarm in alarms(&*self.shared.store.view()).map_err(status::unreadable)? {
            errors.push(format!(
                "memberID:{} alarm:{} ",
                alarm.member_id,
                alarm.alarm().as_str_name()
            ));
        }
        let mut response = Response::new(StatusResponse {
            header: Some(self.shared.consensus.header(revision)),
            version: ETCD_VERSION.to_owned(),
            db_size: bytes(store.maintenance.file_bytes(&**store.engine())),
            leader: leader.unwrap_or_default().0,
            raft_index: raft.committed_index,
            raft_term: raft.term,
            raft_applied_index: self.shared.store.applied.get(),
            errors,
            db_size_in_use: bytes(store.maintenance.in_use()),
            is_learner: self.shared.consensus.is_learner(self.shared.consensus.id),
            storage_version: STORAGE_VERSION.to_owned(),
            db_size_quota: bytes(self.shared.quota.limit()),
            downgrade_info: Some(DowngradeInfo::default()),
        });
        // The quota is the whole store's, so it doesn't tell whose disk is full.
        if let Some(disk) = store.budget.disk() {
            response
                .metadata_mut()
                .insert(HEADROOM_HEADER, headroom(disk).into());
        }
        let consensus = &self.shared.consensus;
        if let Some(time) = consensus.clocks().agreed_time(&consensus.other_voters()) {
            response
                .metadata_mut()
                .insert(AGREED_TIME_HEADER, time.as_second().into());
        }
        Ok(response)
    }

    /// Returns when the space of all compacted versions is free. Reads and writes continue meanwhile.
    async fn defragment(
        &self,
        request: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        self.shared.access.require_admin(&request).await?;
        let begun = Instant::now();
        let store = &self.shared.store;
        let wanted = Meta::read(&*store.view()).map_err(status::unreadable)?.compacted;
        let mut compacted = store.maintenance.compacted();
        let work = async {
            let is_compacted = compacted.wait_for(|done| *done >= wanted).await.is_ok();
            is_compacted && self.shared.reclaimer.run().await
        };
        if self.shared.cancel.run_until_cancelled(work).await != Some(true) {
            return Err(status::stopped());
        }
        store.maintenance.forget_file_bytes();
        let took = begun.elapsed().as_secs_f64();
        store.metrics.state.defrag.observe(took);
        // etcd's response has no header either.
        Ok(Response::new(DefragmentResponse::default()))
    }

    /// The hash of the whole replicated state, as members compare it.
    async fn hash(&self, request: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        self.shared.access.require_admin(&request).await?;
        let begun = Instant::now();
        let mut work = background_read::start(self.shared.store.state(), |view, on_slice| {
            let revision = Meta::read(view)?.revision;
            Ok::<_, ReadError>((state_hash(view, on_slice)?, revision))
        });
        let outcome = work.result().await.ok_or_else(status::stopped)?;
        let (hash, revision) = outcome.map_err(status::unreadable)?;
        let took = begun.elapsed().as_secs_f64();
        self.shared.store.metrics.state.hash.observe(took);
        Ok(Response::new(HashResponse {
            header: Some(self.shared.consensus.header(revision)),
            hash: hash.ok_or_else(status::stopped)?,
        }))
    }

    async fn hash_kv(&self, request: Request<HashKvRequest>) -> Result<Response<HashKvResponse>, Status> {
        self.shared.access.require_admin(&request).await?;
        let begun = Instant::now();
        let revision = Revision(request.into_inner().revision);
        let mut work = background_read::start(self.shared.store.state(), move |view, on_slice| {
            hash_kv(view, revision, on_slice)
        });
        let outcome = work.result().await.ok_or_else(status::stopped)?;
        let crc = outcome.map_err(status::failed)?;
        let crc = crc.ok_or_else(status::stopped)?;
        let took = begun.elapsed().as_secs_f64();
        let before = self.shared.store.maintenance.compaction_before(revision);
        self.shared.store.metrics.state.hash_at_revision.observe(took);
        Ok(Response::new(HashKvResponse {
            header: Some(self.shared.consensus.header(crc.current)),
            hash: crc.hash,
            compact_revision: before.unwrap_or(crc.compacted).0,
            hash_revision: crc.revision.0,
        }))
    }

    type SnapshotStream = ReceiverStream<Result<SnapshotResponse, Status>>;

    /// Any member serves snapshots, including a learner and a member without a leader.
    async fn snapshot(
        &self,
        request: Request<SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        self.shared.access.require_admin(&request).await?;
        let messages = self.shared.snapshots.stream().await?;
        Ok(Response::new(ReceiverStream::new(messages)))
    }

    async fn move_leader(
        &self,
        request: Request<MoveLeaderRequest>,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        self.shared.access.require_admin(&request).await?;
        let target = MemberId(request.into_inner().target_id);
        let consensus = &self.shared.consensus;
        if !consensus.view().is_leader {
            return Err(status::not_leader());
        }
        if !consensus.is_voter(target) {
            return Err(status::bad_transferee());
        }
        if target != consensus.id {
            consensus
                .transfer_leader(target, self.shared.election * 8)
                .await?;
        }
        Ok(Response::new(MoveLeaderResponse {
            header: Some(consensus.header(Revision::NONE)),
        }))
    }

    async fn downgrade(
        &self,
        request: Request<DowngradeRequest>,
    ) -> Result<Response<DowngradeResponse>, Status> {
        self.shared.access.require_admin(&request).await?;
        let response = downgrade::handle(&self.shared, request.get_ref()).await?;
        Ok(Response::new(response))
    }
}

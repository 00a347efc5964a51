//! Makes room for a snapshot on a member whose disk can't hold it beside the old data.
//!
//! The member removes the stores that `rejoin` has set aside, or gives up its own state. It does so only if
//! that makes enough room, and if a quorum without it reports newer data at that moment. Otherwise it tries
//! whether the snapshot fits after all, and then refuses further ones until something has changed.
//!
//! To give up its state, the member stops, empties its store and starts again in the same process. So no
//! request and no watch sees the state go back. It refuses its clients until it has caught up.

mod restart;

pub use restart::give_up_data;

use crate::config::{DataDir, MemberConfig};
use crate::consensus::Consensus;
use crate::election::Voters;
use crate::member_error::MemberError;
use crate::raft::membership_in;
use crate::snapshot_room::{Admission, Attempt, Lack, SnapshotRoom, is_used_up};
use futures::future::join_all;
use kvstore_core::MemberId;
use kvstore_storage::{RaftLog, SetAside, remove_store, stores_set_aside};
use parking_lot::Mutex;
use proto::raftpb::{LogId, SnapshotMeta};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// A refusal takes this long, because a leader of 0.4.0 would offer its next snapshot at once.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);

/// Decides whether a member takes a snapshot, and what it gives up for it.
pub struct Repair {
    consensus: Consensus,
    log: RaftLog,
    /// `None` in a simulation.
    data_dir: Option<PathBuf>,
    /// The last snapshot that has run out of room.
    failed: Mutex<Option<Attempt>>,
    /// The committed entry for which the member stops to give up its data.
    superseded_by: SetOnce<LogId>,
}

impl Repair {
    pub fn new(config: &MemberConfig, consensus: Consensus, log: RaftLog) -> Arc<Self> {
        consensus.store().repair.set_awaited(log.awaited());
        Arc::new(Self {
            consensus,
            log,
            data_dir: match &config.data_dir {
                DataDir::Directory(path, _) => Some(path.clone()),
                #[cfg(feature = "simulation")]
                DataDir::Simulated(..) => None,
            },
            failed: Mutex::default(),
            superseded_by: SetOnce::new(),
        })
    }

    /// Runs until `cancel` is cancelled.
    ///
    /// # Errors
    /// [`MemberError::Superseded`] when the member must stop to give up its data.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) -> Result<(), MemberError> {
        let committed = cancel.run_until_cancelled(self.superseded_by.wait()).await;
        committed.map_or(Ok(()), |committed| Err(MemberError::Superseded(*committed)))
    }

    async fn refuse(&self, lack: Lack) -> Status {
        if self.consensus.store().repair.set_lack(Some(lack)).is_none() {
            tracing::warn!(%lack, "failed to receive a snapshot");
        }
        sleep(REFUSAL_DELAY).await;
        Status::resource_exhausted(lack.to_string())
    }

    /// Returns whether it has made room.
    async fn make_room(&self, meta: &SnapshotMeta, lack: Lack) -> Result<bool, Status> {
        if self.consensus.store().applied.get() == 0 {
            let stores = self.stores_set_aside();
            let is_enough = lack.is_covered_by(stores.iter().map(|store| store.bytes).sum());
            return Ok(is_enough && self.others_have_newer_data(meta).await && remove(stores, lack));
        }
        if let Some(committed) = meta.last_log
            && lack.is_covered_by_own_state()
            && self.log.is_superseded_by(committed)
            && self.others_have_newer_data(meta).await
        {
            // An earlier entry serves as well, if one is set already.
            let _ = self.superseded_by.set(committed);
            return Err(Status::unavailable("the member is making room for the snapshot"));
        }
        Ok(false)
    }

    fn stores_set_aside(&self) -> Vec<SetAside> {
        let found = self.data_dir.as_deref().map(stores_set_aside).transpose();
        let found = found
            .inspect_err(|error| tracing::warn!(%error, "failed to list the stores that were set aside"));
        found.ok().flatten().unwrap_or_default()
    }

    /// Whether a quorum of sound voters, without this member, has applied more than it has ever stored.
    async fn others_have_newer_data(&self, meta: &SnapshotMeta) -> bool {
        // This member's own membership may be outdated.
        let stored = meta.membership.clone().unwrap_or_default();
        let membership = membership_in(stored.membership.unwrap_or_default());
        let own = self.consensus.contact().last_log().unwrap_or_default();
        // A store that was set aside ends before the entry that has added this member in its place.
        let wanted = (own.index + 1).max(stored.log_id.unwrap_or_default().index);
        let others = membership.nodes().filter(|(id, _)| **id != self.consensus.id);
        let asked = others.map(|(id, node)| async move {
            self.consensus.peers().learn(*id, &node.peer_urls);
            match self.consensus.inspect(*id, None).await {
                Some(report) if report.applied >= wanted && !report.unfit => Some(*id),
                _ => None,
            }
        });
        let holders: BTreeSet<MemberId> = join_all(asked).await.into_iter().flatten().collect();
        Voters(membership.get_joint_config()).is_quorum(|id| holders.contains(&id))
    }
}

#[tonic::async_trait]
impl SnapshotRoom for Repair {
    async fn admit(&self, meta: &SnapshotMeta) -> Result<Admission, Status> {
        let store = self.consensus.store();
        let measure = || {
            let disk = store.engine().stage_space()?;
            Some(Attempt::new(meta.size, disk, Instant::now()))
        };
        let Some(attempt) = measure() else {
            return Ok(Admission(None));
        };
        let is_hopeless = self.failed.lock().is_some_and(|failed| failed.predicts(attempt));
        if let Some(lack) = attempt.lack(is_hopeless)
            && !self.make_room(meta, lack).await?
            && is_hopeless
        {
            return Err(self.refuse(lack).await);
        }
        store.repair.set_lack(None);
        Ok(Admission(measure()))
    }

    fn check_room(&self, admission: &Admission) -> Result<(), Status> {
        let disk = self.consensus.store().engine().stage_space();
        if !disk.is_some_and(is_used_up) {
            return Ok(());
        }
        *self.failed.lock() = admission.0;
        Err(Status::unavailable("the snapshot has used up the member's disk"))
    }
}

/// Removes as many of `stores` as are needed. Returns whether that has made enough room.
fn remove(stores: Vec<SetAside>, lack: Lack) -> bool {
    let mut freed = 0;
    for SetAside { path, bytes } in stores {
        if let Err(error) = remove_store(&path) {
            tracing::warn!(path = %path.display(), %error, "failed to remove a store that was set aside");
            continue;
        }
        // This fails if the directory has other files, which stay.
        let _kept = std::fs::remove_dir(&path);
        tracing::warn!(path = %path.display(), "removed the former store to make room for a snapshot");
        freed += bytes;
        if lack.is_covered_by(freed) {
            return true;
        }
    }
    false
}

//! Decides which messages of other members reach Raft.

use super::types::Raft;
use crate::election::Contact;
use crate::snapshot_room::SnapshotRoom;
use crate::status;
use crate::store::Store;
use kvstore_core::{ClusterId, MemberId, MemberIds, is_removed_member};
use openraft::async_runtime::WatchReceiver as _;
use proto::raftpb::{Receiver, Vote};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tonic::Status;

/// Admits Raft messages once the member knows its identity, if they are addressed to this member and their
/// sender wasn't removed from the cluster.
#[derive(Default)]
pub struct RaftGate {
    inside: OnceLock<Inside>,
    /// The last sender that was admitted. It isn't checked for removal again, so that a leader can finish
    /// removing itself.
    admitted: AtomicU64,
}

/// The Raft node and the related state, to which messages are passed once they have been checked.
pub struct Inside {
    pub raft: Raft,
    pub contact: Arc<Contact>,
    pub store: Arc<Store>,
    pub repair: Arc<dyn SnapshotRoom>,
    pub ids: MemberIds,
}

impl RaftGate {
    pub fn open(&self, inside: Inside) {
        // Ignore the result: `set` only fails on a second call, and this method is called only once.
        let _ = self.inside.set(inside);
    }

    /// Checks that a message that is addressed to `to` is meant for this member.
    pub(super) fn receive(&self, to: Option<Receiver>) -> Result<&Inside, Status> {
        let inside = self
            .inside
            .get()
            .ok_or_else(|| Status::unavailable("this member doesn't take part yet"))?;
        let fits = |wanted: u64, is: u64| wanted == 0 || wanted == is;
        let to = to.unwrap_or_default();
        if !fits(to.cluster, inside.ids.cluster.0) || !fits(to.member, inside.ids.member.0) {
            tracing::debug!(
                cluster = %ClusterId(to.cluster),
                member = %MemberId(to.member),
                "received a Raft message for another member"
            );
            return Err(Status::unavailable("this is another member"));
        }
        Ok(inside)
    }

    /// Checks a message that is addressed to `to` and comes from the leader or candidate named in `vote`.
    pub(super) fn admit(&self, vote: Option<Vote>, to: Option<Receiver>) -> Result<&Inside, Status> {
        let inside = self.receive(to)?;
        let sender = vote.and_then(|vote| vote.leader).unwrap_or_default().node;
        if self.admitted.load(Ordering::Relaxed) != sender {
            if inside.is_removed_sender(MemberId(sender))? {
                return Err(Status::unavailable("the sender was removed from the cluster"));
            }
            self.admitted.store(sender, Ordering::Relaxed);
        }
        Ok(inside)
    }
}

impl Inside {
    /// Whether `sender` was removed. After a forced new cluster, the former members can have a
    /// majority and a later term, and would overwrite the log. A sole voter rejects them even
    /// before it has applied their removal.
    fn is_removed_sender(&self, sender: MemberId) -> Result<bool, Status> {
        let metrics = self.raft.server_metrics();
        let is_only_voter = metrics
            .borrow_watched()
            .membership_config
            .voter_ids()
            .eq([self.ids.member]);
        let is_removed = is_removed_member(&*self.store.view(), sender);
        Ok(is_only_voter || is_removed.map_err(status::unreadable)?)
    }
}

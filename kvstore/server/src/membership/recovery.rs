//! Recovery after most members were lost for good: a survivor becomes the only member, with all its data
//! (etcd `--force-new-cluster`).
//!
//! The survivor keeps its whole log, because an entry that only this member has may have been acknowledged.

use crate::applied_state;
use crate::member_error::MemberError;
use crate::raft::PeerNode;
use crate::raft::{membership_in, node_out};
use kvstore_core::MemberId;
use kvstore_storage::{Engine, RaftLog, StorageError};
use proto::raftpb::{Entry, LogId, Membership, Voters, entry};

/// Appends a membership that contains only `member` to the log, unless it is the only member already.
///
/// # Errors
/// When the directory doesn't belong to a member with this id, or the disk fails.
pub fn force_new_cluster(engine: &dyn Engine, log: &RaftLog, member: MemberId) -> Result<(), MemberError> {
    let newest = newest_membership(engine, log)?;
    let last = log.last().or(log.purged()).unwrap_or_default();
    let known = membership_in(newest);
    let node: PeerNode = known.get_node(&member).cloned().ok_or_else(|| {
        MemberError::Config(format!(
            "the membership in the data directory doesn't contain member {member}"
        ))
    })?;
    let alone = known.nodes().count() == 1 && known.voter_ids().eq([member]);
    if alone {
        return Ok(());
    }
    tracing::warn!(
        others = known.nodes().count() - 1,
        "forcing a new cluster: all other members are removed"
    );
    let node = PeerNode {
        learner: false,
        ..node
    };
    log.append([Entry {
        id: Some(LogId {
            term: last.term,
            index: last.index + 1,
        }),
        payload: Some(entry::Payload::Membership(Membership {
            configs: vec![Voters { ids: vec![member.0] }],
            members: vec![node_out(member, &node)],
        })),
    }])?;
    log.sync()?;
    Ok(())
}

/// The last membership in the log, or the membership in the applied state if the log contains none.
///
/// # Errors
/// When the disk fails or a record is damaged.
pub fn newest_membership(engine: &dyn Engine, log: &RaftLog) -> Result<Membership, StorageError> {
    /// How many bytes of the log are read at once.
    const PAGE: usize = 4 << 20;
    let applied = applied_state::read(&*engine.view())?;
    let mut newest = applied
        .membership
        .unwrap_or_default()
        .membership
        .unwrap_or_default();
    let mut next = applied.log_id.map_or(0, |id| id.index + 1);
    loop {
        let entries = log.read(next, u64::MAX, PAGE)?;
        let Some(last) = entries.last().and_then(|entry| entry.id) else {
            return Ok(newest);
        };
        next = last.index + 1;
        for entry in entries {
            if let Some(entry::Payload::Membership(membership)) = entry.payload {
                newest = membership;
            }
        }
    }
}

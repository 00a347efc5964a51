//! Turns a restored data directory into a member of a new cluster, at the first position of a new log.
//!
//! The state counts as the result of the log's first entry, which doesn't exist any more.
//! Members that join later therefore receive the state instead of a log that starts from nothing.
//!
//! The same backup may be restored twice with the same flags. So the cluster gets its id only when the members
//! start, and agree on an epoch.

use crate::applied_state;
use crate::config::ClusterPeer;
use crate::identity::{member_id, provisional_id, restored_id, save_identity};
use kvstore_core::{MemberId, Overlay, ReadError, state_hash};
use kvstore_storage::{Engine, RaftLog, StorageError};
use proto::raftpb;
use std::sync::Arc;

/// The log position of every member of a restored cluster.
const START: raftpb::LogId = raftpb::LogId { term: 1, index: 1 };

/// Why a restored data directory couldn't be made a member.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    #[error("the initial cluster doesn't name this member, {0:?}")]
    NotNamed(String),
    #[error("two members have the same peer URLs")]
    SameUrls,
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// Makes `engine`, which holds a state but no log, the member `name` of a new cluster.
/// All members in `initial` must be restored from the same state. Returns the member's id.
///
/// # Errors
/// When `initial` doesn't contain `name`, or the disk fails.
pub fn bootstrap_restored_cluster(
    engine: &Arc<dyn Engine>,
    cluster_token: &str,
    initial: &[ClusterPeer],
    name: &str,
) -> Result<MemberId, BootstrapError> {
    let me = initial
        .iter()
        .find(|peer| peer.name == name)
        .ok_or_else(|| BootstrapError::NotNamed(name.to_owned()))?;
    let member = member_id(cluster_token, me);
    let mut members: Vec<raftpb::Member> = initial
        .iter()
        .map(|peer| {
            let mut peer_urls = peer.peer_urls.clone();
            peer_urls.sort_unstable();
            raftpb::Member {
                id: member_id(cluster_token, peer).0,
                name: peer.name.clone(),
                peer_urls,
                ..raftpb::Member::default()
            }
        })
        .collect();
    members.sort_unstable_by_key(|member| member.id);
    members.dedup_by_key(|member| member.id);
    if members.len() < initial.len() {
        return Err(BootstrapError::SameUrls);
    }
    // The hash reads the whole state, and a sole member has nobody to compare it with.
    let hash = match initial {
        [_] => None,
        _ => state_hash(&*engine.view(), &mut || true)?,
    };
    let identity = raftpb::Identity {
        standing: raftpb::Standing::Restored.into(),
        cluster: restored_id(provisional_id(cluster_token, initial), hash.unwrap_or_default()).0,
        member: member.0,
        initial: members.clone(),
        ..raftpb::Identity::default()
    };
    let membership = raftpb::Membership {
        configs: vec![raftpb::Voters {
            ids: members.iter().map(|member| member.id).collect(),
        }],
        members,
    };
    let applied = raftpb::Applied {
        log_id: Some(START),
        membership: Some(raftpb::StoredMembership {
            log_id: Some(START),
            membership: Some(membership),
        }),
    };
    let batch = {
        let view = engine.view();
        let mut state = Overlay::new(&*view);
        applied_state::write(&mut state, &applied);
        state.into_batch()
    };
    engine.write(&batch)?;
    let log = RaftLog::open(engine)?;
    log.purge(START)?;
    // Store an uncommitted vote for this member, so that the first election starts the next term.
    log.set_vote(raftpb::Vote {
        leader: Some(raftpb::LeaderId {
            term: START.term,
            node: member.0,
        }),
        committed: false,
    })?;
    log.sync()?;
    save_identity(&**engine, &identity)?;
    Ok(member)
}

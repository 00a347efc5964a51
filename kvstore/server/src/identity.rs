//! Identities: ids of members and clusters, and their record in the data directory.
//!
//! Ids are derived, so that the members of a new cluster agree on them without communicating. As in etcd
//! (`server/etcdserver/api/membership`, `computeMemberID` and `genID`), a member's id follows from its peer
//! URLs and the token, and the cluster's id from the ids of its first members, but with a different hash
//! function. Members that are added later get a random id.

use crate::config::ClusterPeer;
use bytes::Bytes;
use kvstore_core::{Batch, ClusterId, MemberId, ReadError, Space};
use kvstore_storage::{Engine, StorageError};
use prost::Message as _;
use proto::raftpb::Identity;
use sha2::{Digest as _, Sha256};

const VERSION: u32 = 1;
const IDENTITY: &[u8] = b"identity";

/// The id of a member of a new cluster. The member's name affects the id only if the member has no peer URL.
pub fn member_id(cluster_token: &str, peer: &ClusterPeer) -> MemberId {
    let mut urls = peer.peer_urls.clone();
    urls.sort_unstable();
    let of = if urls.is_empty() {
        peer.name.clone()
    } else {
        urls.concat()
    };
    MemberId(hash(&[of.as_bytes(), cluster_token.as_bytes()]))
}

/// The id of a cluster that is bootstrapped by these members.
pub fn cluster_id(cluster_token: &str, initial: &[ClusterPeer]) -> ClusterId {
    let mut ids: Vec<MemberId> = initial
        .iter()
        .map(|peer| member_id(cluster_token, peer))
        .collect();
    ids.sort_unstable();
    let bytes: Vec<u8> = ids.into_iter().flat_map(|id| id.0.to_be_bytes()).collect();
    ClusterId(hash(&[&bytes]))
}

/// The identity stored in the directory, if the directory was ever used.
///
/// # Errors
/// When the identity can't be read, or was written by an unknown release.
pub fn load_identity(engine: &dyn Engine) -> Result<Option<Identity>, StorageError> {
    let Some(bytes) = engine.view().get(Space::RaftState, IDENTITY)? else {
        return Ok(None);
    };
    let corrupt = |what: String| StorageError::Read(ReadError::corrupt(Space::RaftState, what));
    let identity = Identity::decode(bytes).map_err(|error| corrupt(error.to_string()))?;
    if identity.version != VERSION {
        return Err(corrupt(format!(
            "the member's identity has the unknown version {}",
            identity.version
        )));
    }
    Ok(Some(identity))
}

/// Stores the identity durably.
pub fn save_identity(engine: &dyn Engine, identity: &Identity) -> Result<(), StorageError> {
    let record = Identity {
        version: VERSION,
        ..identity.clone()
    };
    let mut batch = Batch::default();
    batch.put(Space::RaftState, IDENTITY, Bytes::from(record.encode_to_vec()));
    engine.write(&batch)?;
    engine.sync()
}

/// The first eight bytes of a SHA-256. Never zero, which means "none" in etcd.
fn hash(parts: &[&[u8]]) -> u64 {
    let digest = parts
        .iter()
        .fold(Sha256::new(), |digest, part| digest.chain_update(part))
        .finalize();
    let mut first = [0; 8];
    first.copy_from_slice(&digest[..8]);
    u64::from_be_bytes(first).max(1)
}

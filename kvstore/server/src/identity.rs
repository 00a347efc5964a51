//! Identities: ids of members and clusters, and their record in the data directory.
//!
//! As in etcd (`server/etcdserver/api/membership`, `computeMemberID` and `genID`), a first member's id follows
//! from its peer URLs and the token, but with a different hash function. Members that are added later get a
//! random id.
//!
//! Unlike in etcd, the cluster's id doesn't follow from the flags alone, because the same flags may found a
//! cluster twice. It also has a random [`Epoch`]. Members address their messages to that id, so those of two
//! foundings never take part in each other's Raft.

use crate::config::ClusterPeer;
use bytes::Bytes;
use kvstore_core::{Batch, ClusterId, MemberId, ReadError, Space};
use kvstore_storage::{Engine, StorageError};
use prost::Message as _;
use proto::raftpb::{Identity, Standing};
use sha2::{Digest as _, Sha256};
use support::Random;

const VERSION: u32 = 1;
const IDENTITY: &[u8] = b"identity";

/// The random number that tells apart the foundings of a cluster with the same flags.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Epoch(pub u64);

impl Epoch {
    /// The epoch of the clusters that Trireme 0.4 and earlier have founded. They keep their ids, which differ
    /// from that of every later founding.
    pub const NONE: Self = Self(0);

    pub fn random(random: &Random) -> Self {
        Self(random.u64().max(1))
    }

    /// The id of the cluster that members with the `provisional` id found in this epoch.
    pub fn cluster_id(self, provisional: ClusterId) -> ClusterId {
        if self == Self::NONE {
            return provisional;
        }
        ClusterId(hash(&[&provisional.0.to_be_bytes(), &self.0.to_be_bytes()]))
    }
}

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

/// The id by which the members with the same flags recognize each other until they have founded their cluster.
pub fn provisional_id(cluster_token: &str, initial: &[ClusterPeer]) -> ClusterId {
    let mut ids: Vec<MemberId> = initial
        .iter()
        .map(|peer| member_id(cluster_token, peer))
        .collect();
    ids.sort_unstable();
    let bytes: Vec<u8> = ids.into_iter().flat_map(|id| id.0.to_be_bytes()).collect();
    ClusterId(hash(&[&bytes]))
}

/// The provisional id of restored members. Only those whose states have the same hash found a cluster together.
pub fn restored_id(provisional: ClusterId, state_hash: u32) -> ClusterId {
    ClusterId(hash(&[&provisional.0.to_be_bytes(), &state_hash.to_be_bytes()]))
}

/// Whether a member with this standing has yet to found or join a cluster.
pub fn is_unattached(standing: Standing) -> bool {
    matches!(standing, Standing::Fresh | Standing::Restored)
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

//! A cluster's identity, and the clusters that it was restored from.
//!
//! The record is in the store. Agents, cluster files and the prefixes of buckets check it, so that none of them
//! takes a restored copy for the original.
//!
//! A cluster that was never restored has no record. Its id comes from the uid of its namespace `kube-system`,
//! which can't be deleted. So such a cluster has the same id as all its backups.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::fmt;
use std::str::FromStr;
use support::Random;

/// The key of the record in the store. No API request reaches it.
pub const KEY: &str = "/registry/trireme/identity";
/// The key of the object that identifies a cluster without a record.
pub const NAMESPACE_KEY: &str = "/registry/namespaces/kube-system";
const MAX_ANCESTORS: usize = 64;

/// Identifies a cluster for its whole life, through key rotations and recoveries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClusterId(pub u64);

/// What a restored cluster is to the one that saved the backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Relation {
    /// It takes the original's place, with its id, nodes and bucket.
    Successor,
    /// It is another cluster with the same objects.
    Copy,
}

/// One restore in a cluster's past.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestor {
    /// The cluster that saved the backup.
    pub id: ClusterId,
    /// The id of that cluster's store at the time, if the backup has it.
    pub store: Option<u64>,
    pub relation: Relation,
    /// When the backup was restored.
    pub time: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub id: ClusterId,
    /// The last restore comes first.
    pub ancestors: Vec<Ancestor>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    #[error("a cluster's id has 16 hexadecimal digits")]
    Syntax,
    #[error("the cluster has no identity yet, because no API server has used its store")]
    Unused,
    #[error("failed to read the cluster's identity: {0} is damaged")]
    Damaged(&'static str),
}

impl Identity {
    /// Returns the identity of a store that has these decrypted values at [`KEY`] and [`NAMESPACE_KEY`].
    pub fn from_stored(record: Option<&[u8]>, namespace: Option<&[u8]>) -> Result<Self, IdentityError> {
        if let Some(record) = record {
            return serde_json::from_slice(record).map_err(|_| IdentityError::Damaged(KEY));
        }
        let namespace = namespace.ok_or(IdentityError::Unused)?;
        let namespace: serde_json::Value = serde_json::from_slice(namespace).unwrap_or_default();
        let uid = namespace["metadata"]["uid"].as_str();
        let digest = Sha256::digest(uid.ok_or(IdentityError::Damaged(NAMESPACE_KEY))?);
        Ok(Self {
            id: ClusterId(u64::from_be_bytes(std::array::from_fn(|index| digest[index]))),
            ancestors: Vec::new(),
        })
    }

    /// Returns the identity of a cluster that is restored from a backup of this one.
    #[must_use]
    pub fn restored(&self, relation: Relation, store: Option<u64>, time: Timestamp, random: &Random) -> Self {
        let parent = Ancestor {
            id: self.id,
            store,
            relation,
            time,
        };
        let ancestors = std::iter::once(parent).chain(self.ancestors.iter().cloned());
        Self {
            id: match relation {
                Relation::Successor => self.id,
                Relation::Copy => ClusterId(random.u64()),
            },
            ancestors: ancestors.take(MAX_ANCESTORS).collect(),
        }
    }

    /// Returns the cluster of which this one is a copy.
    pub fn original(&self) -> Option<ClusterId> {
        let mut ids = self.ancestors.iter().map(|ancestor| ancestor.id);
        ids.find(|id| *id != self.id)
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.original() {
            Some(original) => write!(f, "{} (a copy of {original})", self.id),
            None => self.id.fmt(f),
        }
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for ClusterId {
    type Err = IdentityError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut bytes = [0; 8];
        hex::decode_to_slice(text, &mut bytes).map_err(|_| IdentityError::Syntax)?;
        Ok(Self(u64::from_be_bytes(bytes)))
    }
}

impl TryFrom<String> for ClusterId {
    type Error = IdentityError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<ClusterId> for String {
    fn from(id: ClusterId) -> Self {
        id.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMESPACE: &[u8] = br#"{"metadata": {"uid": "abc"}}"#;

    #[test]
    fn a_successor_keeps_the_id_and_a_copy_remembers_it() {
        let original = Identity::from_stored(None, Some(NAMESPACE)).unwrap();
        // The start of the SHA-256 of "abc".
        assert_eq!(original.to_string(), "ba7816bf8f01cfea");
        let restored = |of: &Identity, relation| {
            let identity = of.restored(relation, None, Timestamp::UNIX_EPOCH, &Random::from_os());
            Identity::from_stored(Some(&serde_json::to_vec(&identity).unwrap()), Some(NAMESPACE)).unwrap()
        };
        let successor = restored(&original, Relation::Successor);
        assert_eq!((successor.id, successor.original()), (original.id, None));
        let copy = restored(&successor, Relation::Copy);
        assert_ne!(copy.id, original.id);
        assert_eq!(restored(&copy, Relation::Successor).original(), Some(original.id));
    }

    #[test]
    fn a_copy_with_a_damaged_record_is_not_taken_for_its_original() {
        let identity = Identity::from_stored(Some(b"{"), Some(NAMESPACE));
        assert_eq!(identity, Err(IdentityError::Damaged(KEY)));
    }
}

//! What a restore must not take back: the cluster's revocations, and where and how its backups are saved.

use crate::inspect;
use crate::settings::{self, Settings};
use apiserver_server::{Codec, RevocationList};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::File;
use trireme_formats::identity::Identity;

/// The prefix of the store's keys for the Secrets in the namespace of join tokens.
pub const TOKEN_DIRECTORY: &str = "/registry/secrets/kube-system/";

/// It holds secrets, so it doesn't implement `Debug`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ClusterRecord {
    pub identity: Identity,
    /// The id of its store, which each recovery replaces.
    pub store: Option<u64>,
    pub revocations: RevocationList,
    /// The ids of the join tokens that nobody has revoked.
    pub tokens: BTreeSet<String>,
    pub schedule: Option<Settings>,
    /// What the store had in a form that this release can't read. Its field is then outdated or empty.
    #[serde(default)]
    pub unreadable: BTreeSet<Field>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Field {
    Revocations,
    Schedule,
}

impl ClusterRecord {
    pub fn new(identity: Identity) -> Self {
        Self {
            identity,
            store: None,
            revocations: RevocationList::default(),
            tokens: BTreeSet::new(),
            schedule: None,
            unreadable: BTreeSet::new(),
        }
    }

    /// Reads it from the store of a backup.
    pub fn from_snapshot(snapshot: &File, codec: &Codec, identity: Identity) -> anyhow::Result<Self> {
        let mut record = Self::new(identity);
        inspect::scan(snapshot, &mut |key, value| record.read(codec, key, value))?;
        Ok(record)
    }

    /// Takes in one entry of the store. Of a token, only the key counts.
    pub fn read(&mut self, codec: &Codec, key: &str, value: &Bytes) {
        match key {
            RevocationList::KEY => match serde_json::from_slice(value) {
                Ok(list) => self.revocations = list,
                Err(_) => self.unreadable.extend([Field::Revocations]),
            },
            settings::KEY => match Settings::open(codec, value) {
                Ok(schedule) => self.schedule = Some(schedule),
                Err(_) => self.unreadable.extend([Field::Schedule]),
            },
            _ => self.tokens.extend(token_id(key).map(str::to_owned)),
        }
    }

    /// Takes the unreadable fields from a former copy, if that is of the same cluster.
    pub fn fall_back_on(&mut self, former: Option<&Self>) {
        let Some(former) = former.filter(|former| former.identity.id == self.identity.id) else {
            return;
        };
        for field in &self.unreadable {
            match field {
                Field::Revocations => self.revocations.clone_from(&former.revocations),
                Field::Schedule => self.schedule.clone_from(&former.schedule),
            }
        }
    }

    /// Adds what is known of the same cluster from another time. What either has revoked stays revoked.
    pub fn merge(&mut self, other: &Self) {
        for (revoked, revocation) in other.revocations.iter() {
            self.revocations.add(&revoked, revocation.clone());
        }
        self.unreadable.extend(&other.unreadable);
        self.tokens.retain(|id| other.tokens.contains(id));
        self.schedule = Settings::later(self.schedule.take(), other.schedule.clone());
        // Going back to an older backup doesn't undo the restores in between.
        let ancestors = &mut self.identity.ancestors;
        ancestors.extend(other.identity.ancestors.iter().cloned());
        ancestors.sort_by_key(|ancestor| std::cmp::Reverse(ancestor.time));
        ancestors.dedup();
    }
}

/// Returns the id of the token that the store has at `key`, if that is a token's key.
pub fn token_id(key: &str) -> Option<&str> {
    key.strip_prefix(TOKEN_DIRECTORY)?
        .strip_prefix("bootstrap-token-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_formats::identity::ClusterId;

    #[test]
    fn damage_in_the_store_does_not_erase_the_former_copy() {
        let codec = Codec::new(&[[7; 32]], support::Random::from_os());
        let record = |id, revocations: &'static str, schedule: &'static str| {
            let mut record = ClusterRecord::new(Identity {
                id: ClusterId(id),
                ancestors: Vec::new(),
            });
            record.read(&codec, RevocationList::KEY, &revocations.into());
            record.read(&codec, settings::KEY, &schedule.into());
            record
        };
        let former = record(
            1,
            r#"{"serials": {"a1": {"time": "1970-01-01T00:00:05Z"}}, "users": {}}"#,
            r#"{"policy": {}, "origin": "chosen", "key": [1], "begins": 0, "changed": "1970-01-01T00:00:05Z"}"#,
        );
        assert!(former.unreadable.is_empty());
        for (id, is_kept) in [(1, true), (2, false)] {
            let mut damaged = record(id, "{", r#"{"policy": {"later": 1}}"#);
            damaged.fall_back_on(Some(&former));
            assert_eq!(damaged.unreadable, [Field::Revocations, Field::Schedule].into());
            assert_eq!(damaged.revocations == former.revocations, is_kept);
            assert_eq!(damaged.schedule == former.schedule, is_kept);
        }
    }
}

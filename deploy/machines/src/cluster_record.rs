//! What a restore must not take back: the cluster's revocations, and where and how its backups are saved.
//!
//! A restore often follows the loss of the store, so each server keeps a copy beside its keys. The copy also
//! says which cluster the machine belongs to.

use crate::backup::carried::Schedule;
use crate::backup::inspect;
use crate::tokens;
use apiserver_server::{Codec, RevocationList};
use bytes::Bytes;
use disk::Checkpoint;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::time::Duration;
use support::Env;
use tokio::time::{sleep, timeout};
use trireme_config::flags::Server;
use trireme_config::identity::Identity;
use trireme_config::machine::{Part, config};
use trireme_config::saved::server_of;
use trireme_config::store::StoreClient;
use trireme_host::files;
use trireme_host::output::explain;

const FILE: &str = "cluster-record.json";
const LOCK: &str = "cluster-record.lock";
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);
/// How long a command waits for the store.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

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
    pub schedule: Option<Schedule>,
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

/// Returns a server's copy.
pub fn file(pki: &Path) -> Checkpoint<ClusterRecord> {
    Checkpoint::new(pki.join(FILE), "a running server writes it again")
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
            Schedule::KEY => match Schedule::open(codec, value) {
                Ok(schedule) => self.schedule = Some(schedule),
                Err(_) => self.unreadable.extend([Field::Schedule]),
            },
            _ => self.tokens.extend(tokens::id_at(key).map(str::to_owned)),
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
        self.schedule = Schedule::later(self.schedule.take(), other.schedule.clone());
        // Going back to an older backup doesn't undo the restores in between.
        let ancestors = &mut self.identity.ancestors;
        ancestors.extend(other.identity.ancestors.iter().cloned());
        ancestors.sort_by_key(|ancestor| std::cmp::Reverse(ancestor.time));
        ancestors.dedup();
    }
}

/// Reads the record from a store with a quorum. `former` stands in for what is unreadable there.
pub async fn fetch(
    store: &StoreClient,
    codec: &Codec,
    former: Option<&ClusterRecord>,
) -> anyhow::Result<ClusterRecord> {
    let mut record = ClusterRecord::new(store.identity(codec).await?);
    record.store = (store.bytes(inspect::STORE).await?).and_then(|entry| inspect::store_id(&entry.content));
    for key in [RevocationList::KEY, Schedule::KEY] {
        if let Some(entry) = store.bytes(key).await? {
            record.read(codec, key, &entry.content);
        }
    }
    for key in store.keys(tokens::STORE_DIRECTORY).await? {
        record.read(codec, &key, &Bytes::new());
    }
    record.fall_back_on(former);
    Ok(record)
}

/// Keeps this server's copy up to date, until dropped.
pub async fn keep(env: &Env, server: &Server) {
    let mut client = None;
    loop {
        let updating = async {
            // After a failure, a new client knows the store's new members.
            let store = client.take().map_or_else(|| StoreClient::new(env, server), Ok)?;
            update(env, server, &store).await.map(|()| store)
        };
        match updating.await {
            Ok(store) => client = Some(store),
            Err(error) => tracing::debug!(error = explain(&error), "failed to update {FILE}"),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Updates the copy after a command's change, if `pki` belongs to a server. The server may be stopped next.
pub async fn refresh(pki: &Path) {
    let updating = async {
        let env = Env::production();
        let server = server_of(&files::read(&config(pki, Part::Server))?)?;
        anyhow::ensure!(
            server.keys.pki == pki && !server.store_only,
            "this isn't a server"
        );
        timeout(
            COMMAND_TIMEOUT,
            update(&env, &server, &StoreClient::new(&env, &server)?),
        )
        .await?
    };
    if let Err(error) = updating.await {
        tracing::debug!(error = explain(&error), "failed to update {FILE}");
    }
}

async fn update(env: &Env, server: &Server, store: &StoreClient) -> anyhow::Result<()> {
    // Without the lock, an earlier read could be saved after a later one.
    let lock = files::open_secret(&server.keys.pki.join(LOCK))?;
    while matches!(lock.try_lock(), Err(std::fs::TryLockError::WouldBlock)) {
        sleep(LOCK_RETRY_DELAY).await;
    }
    let file = file(&server.keys.pki);
    // A damaged copy is written again.
    let saved = file.load().unwrap_or_default();
    let present = fetch(store, &server.codec(&env.random)?, saved.as_ref()).await?;
    if saved.as_ref() != Some(&present) {
        for field in &present.unreadable {
            tracing::warn!(
                ?field,
                "failed to read a record in the store; {FILE} keeps what it had"
            );
        }
        file.save(&present)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_config::identity::ClusterId;

    #[test]
    fn damage_in_the_store_does_not_erase_the_former_copy() {
        let codec = Codec::new(&[[7; 32]], support::Random::from_os());
        let record = |id, revocations: &'static str, schedule: &'static str| {
            let mut record = ClusterRecord::new(Identity {
                id: ClusterId(id),
                ancestors: Vec::new(),
            });
            record.read(&codec, RevocationList::KEY, &revocations.into());
            record.read(&codec, Schedule::KEY, &schedule.into());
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

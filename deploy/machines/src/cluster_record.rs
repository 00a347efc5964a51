//! What a restore must not take back: the cluster's revocations, and where and how its backups are saved.
//!
//! A restore often follows the loss of the store, so each server keeps a copy beside its keys. The copy also
//! says which cluster the machine belongs to.

use crate::backup::carried::Schedule;
use crate::backup::inspect;
use crate::tokens;
use apiserver_server::{Codec, RevocationList};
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
}

/// Returns a server's copy.
pub fn file(pki: &Path) -> Checkpoint<ClusterRecord> {
    Checkpoint::new(pki.join(FILE), "a running server writes it again")
}

impl ClusterRecord {
    /// Reads it from a store with a quorum.
    pub async fn of_store(store: &StoreClient, codec: &Codec) -> anyhow::Result<Self> {
        let identity = store.identity(codec).await?;
        let revocations = store.bytes(RevocationList::KEY).await?;
        let revocations = revocations.map(|entry| serde_json::from_slice(&entry.content));
        let secrets = store.keys(tokens::STORE_DIRECTORY).await?;
        let schedule = store.bytes(Schedule::KEY).await?;
        Ok(Self {
            identity,
            store: (store.bytes(inspect::STORE).await?).and_then(|entry| inspect::store_id(&entry.content)),
            revocations: revocations.transpose()?.unwrap_or_default(),
            tokens: BTreeSet::from_iter(
                secrets
                    .iter()
                    .filter_map(|key| Some(tokens::id_at(key)?.to_owned())),
            ),
            schedule: schedule.and_then(|entry| Schedule::open(codec, &entry.content)),
        })
    }

    /// Reads it from the store of a backup. A damaged record is left out.
    pub fn of_snapshot(snapshot: &File, codec: &Codec, identity: Identity) -> anyhow::Result<Self> {
        let mut record = Self {
            identity,
            store: None,
            revocations: RevocationList::default(),
            tokens: BTreeSet::new(),
            schedule: None,
        };
        inspect::scan(snapshot, &mut |key, value| match key {
            RevocationList::KEY => record.revocations = serde_json::from_slice(value).unwrap_or_default(),
            Schedule::KEY => record.schedule = Schedule::open(codec, value),
            _ => record.tokens.extend(tokens::id_at(key).map(str::to_owned)),
        })?;
        Ok(record)
    }

    /// Adds what is known of the same cluster from another time. What either has revoked stays revoked.
    pub fn merge(&mut self, other: &Self) {
        for (revoked, revocation) in other.revocations.iter() {
            self.revocations.add(&revoked, revocation.clone());
        }
        self.tokens.retain(|id| other.tokens.contains(id));
        self.schedule = Schedule::later(self.schedule.take(), other.schedule.clone());
        // Going back to an older backup doesn't undo the restores in between.
        let ancestors = &mut self.identity.ancestors;
        ancestors.extend(other.identity.ancestors.iter().cloned());
        ancestors.sort_by_key(|ancestor| std::cmp::Reverse(ancestor.time));
        ancestors.dedup();
    }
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
    let present = ClusterRecord::of_store(store, &server.codec(&env.random)?).await?;
    let file = file(&server.keys.pki);
    if !file.load().is_ok_and(|saved| saved.as_ref() == Some(&present)) {
        file.save(&present)?;
    }
    Ok(())
}

//! A server's copy of the [`ClusterRecord`].
//!
//! A restore often follows the loss of the store, so each server keeps a copy beside its keys. The copy also
//! says which cluster the machine belongs to.
//!
//! So a restore keeps the revocations that came after its backup, which would otherwise give their access back.

use apiserver_server::{Codec, RevocationList};
use bytes::Bytes;
use disk::Checkpoint;
use std::path::Path;
use std::time::Duration;
use support::Env;
use tokio::time::{sleep, timeout};
use trireme_backup::inspect;
use trireme_backup::record::{ClusterRecord, TOKEN_DIRECTORY};
use trireme_backup::settings;
use trireme_config::flags::Server;
use trireme_config::saved::read_server;
use trireme_config::store::StoreClient;
use trireme_host::files;
use trireme_host::output::explain;

const FILE: &str = "cluster-record.json";
const LOCK: &str = "cluster-record.lock";
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);
/// How long a command waits for the store.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a server's copy.
pub fn file(pki: &Path) -> Checkpoint<ClusterRecord> {
    Checkpoint::new(pki.join(FILE), "a running server writes it again")
}

/// Reads the record from a store with a quorum. `former` stands in for what is unreadable there.
pub async fn fetch(
    store: &StoreClient,
    codec: &Codec,
    former: Option<&ClusterRecord>,
) -> anyhow::Result<ClusterRecord> {
    let mut record = ClusterRecord::new(store.identity(codec).await?);
    record.store = (store.bytes(inspect::STORE).await?).and_then(|entry| inspect::store_id(&entry.content));
    for key in [RevocationList::KEY, settings::KEY] {
        if let Some(entry) = store.bytes(key).await? {
            record.read(codec, key, &entry.content);
        }
    }
    for key in store.keys(TOKEN_DIRECTORY).await? {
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
        let server = read_server(pki)?;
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

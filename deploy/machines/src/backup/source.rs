//! This server as the source of the backups in a bucket.

use super::stored::Stored;
use super::{current, ensure_room, open_snapshot, server_files, store_id};
use crate::access::Access;
use crate::desired::files::settings_of;
use anyhow::Context as _;
use kvstore_backup_cli::SnapshotStream;
use std::path::PathBuf;
use support::Env;
use tonic::transport::Channel;
use trireme_backup::archive::Contents;
use trireme_backup::claim::Claimant;
use trireme_backup::folder;
use trireme_backup::progress::{self, Work};
use trireme_backup::settings::Settings;
use trireme_backup::shipping::{self, Source};
use trireme_config::api;
use trireme_config::flags::Server;
use trireme_config::machine::admin_conf;
use trireme_config::members::host_and_port;
use trireme_roles::threads;

struct OwnServer(Server);

/// Takes part in shipping until dropped. Returns at once if there is no bucket.
pub async fn ship(client: &kube::Client, server: &Server, settings: &Settings) {
    while settings.policy.bucket().is_some() {
        let (own, settings) = (server.clone(), settings.clone());
        let shipping = Box::pin(async move {
            let client = api::for_server(&Env::production(), &own)?;
            shipping::run(&client, &OwnServer(own), &settings).await
        });
        if let Err(error) = threads::apart(|| threads::with_threads("backups", 1), shipping).await {
            progress::failed(client, Work::Changes, &server.name, &error).await;
        }
        tokio::time::sleep(shipping::HANDOVER_DELAY).await;
    }
}

/// Asks the cluster who it is. Its backups have one of the `passphrases`.
pub async fn claimant(access: &Access, passphrases: Vec<Vec<u8>>) -> anyhow::Result<Claimant> {
    let identity = Stored::open(access)?.identity().await?;
    Ok(Claimant::new(identity, store_id(access).await?, passphrases))
}

impl OwnServer {
    /// It is read each time, because the store's members and the certificates change.
    fn access(&self) -> anyhow::Result<Access> {
        Access::by_kubeconfig(&admin_conf(&self.0.keys.pki))
    }
}

#[async_trait::async_trait]
impl Source for OwnServer {
    fn name(&self) -> &str {
        &self.0.name
    }

    fn settings(&self) -> anyhow::Result<Vec<u8>> {
        Ok(serde_json::to_vec(&settings_of(&self.0)?.0)?)
    }

    fn contents(&self) -> anyhow::Result<Contents> {
        server_files::collect(&self.0.keys.pki)
    }

    fn member(&self, attempt: usize) -> anyhow::Result<Channel> {
        let access = self.access()?;
        let members = access.members()?.context("the cluster's store is external")?;
        Ok(members.channel(&access.stores[attempt % access.stores.len()]))
    }

    async fn claimant(&self, passphrase: Vec<u8>) -> anyhow::Result<Claimant> {
        claimant(&self.access()?, vec![passphrase]).await
    }

    async fn store_id(&self) -> anyhow::Result<u64> {
        store_id(&self.access()?).await
    }

    async fn spool(&self) -> anyhow::Result<PathBuf> {
        let data = &self.0.data;
        folder::create(data)?;
        ensure_room(&self.access()?, data).await?;
        Ok(data.join(".trireme-backup"))
    }

    async fn snapshot(&self) -> anyhow::Result<SnapshotStream> {
        let mut access = self.access()?;
        let pki = &self.0.keys.pki;
        // The own member is preferred: its snapshot crosses no network, and it has this release.
        let own = self.0.client_url();
        access.stores.sort_by_key(|store| store != host_and_port(&own));
        let endpoint = current(&access, pki).await?.context("the store has no quorum")?;
        open_snapshot(&access, pki, &endpoint).await
    }
}

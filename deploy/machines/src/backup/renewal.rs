//! Gives the cluster a new key for its bucket, when a server's credentials file has one.
//!
//! The file may have other uses, so a lasting key that works is never replaced. The new one goes through the
//! store, because the server that ships may not have the file.

use super::source::claimant;
use super::stored::{IfDamaged, Stored};
use crate::access::Access;
use jiff::Timestamp;
use std::path::Path;
use std::time::Duration;
use tokio::time::sleep;
use trireme_backup::bucket::{Bucket, Connection, Credentials};
use trireme_backup::progress::Progress;
use trireme_backup::settings::Settings;
use trireme_config::flags::Server;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Watches the file until dropped. Returns at once if there is no bucket.
pub async fn follow(client: &kube::Client, server: &Server, settings: &Settings) {
    while settings.policy.bucket().is_some() {
        sleep(POLL_INTERVAL).await;
        if let Err(error) = renew(client, server, settings).await {
            tracing::warn!(
                error = format!("{error:#}"),
                "failed to renew the bucket's credentials"
            );
            sleep(RETRY_DELAY).await;
        }
    }
}

async fn renew(client: &kube::Client, server: &Server, settings: &Settings) -> anyhow::Result<()> {
    let Some((s3, present)) = settings.bucket() else {
        return Ok(());
    };
    // Servers with different files must not take turns.
    let is_newer = |file: &&Path| {
        let modified = file.metadata().and_then(|metadata| metadata.modified());
        let modified = modified.ok().and_then(|time| Timestamp::try_from(time).ok());
        modified.is_some_and(|time| (settings.changed..=Timestamp::now()).contains(&time))
    };
    let Some(file) = s3.credentials_file.as_deref().filter(is_newer) else {
        return Ok(());
    };
    if !present.credentials.expires() && !Progress::read(client).await?.bucket_fails() {
        return Ok(());
    }
    let now = Timestamp::now();
    let connection = Connection {
        credentials: Credentials::read(file)?,
        ..present.clone()
    };
    if connection == *present {
        return Ok(());
    }
    let access = Access::by_kubeconfig(&server.keys.pki.join("admin.conf"))?;
    let bucket = Bucket::open(s3, &connection).await?;
    claimant(&access, vec![settings.passphrase.clone()])
        .await?
        .check(&bucket)
        .await?;
    bucket.probe().await?;
    let next = Settings::chosen(
        Some(settings),
        settings.policy.clone(),
        None,
        Some(connection),
        now,
    );
    let replace = |stored: Option<&Settings>| (stored == Some(settings)).then(|| next.clone());
    if Stored::open(&access)?.update(IfDamaged::Fail, replace).await?.1 {
        tracing::info!(file = %file.display(), "renewed the bucket's credentials");
    }
    Ok(())
}

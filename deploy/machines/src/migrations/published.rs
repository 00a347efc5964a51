//! Corrects the servers' ConfigMaps once after each start. Any user may have written them before 0.4.0,
//! or before an import. The ConfigMaps that aren't named here are rewritten all the time.

use crate::permissions::{self, Publisher, SETTINGS};
use crate::rotation;
use crate::rotation::node::{AUTHORITIES, BUNDLE};
use apiserver_server::RevocationList;
use kuberules::certificates::REVOCATIONS;
use std::time::Duration;
use support::Env;
use trireme_config::flags::Server;
use trireme_config::pki::Pki;
use trireme_config::store::StoreClient;
use trireme_host::output::explain;

const RETRY_DELAY: Duration = Duration::from_secs(2);

pub async fn correct(env: &Env, server: &Server) {
    while let Err(error) = attempt(env, server).await {
        tracing::debug!(
            error = explain(&error),
            "failed to check what the servers have published"
        );
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn attempt(env: &Env, server: &Server) -> anyhow::Result<()> {
    let publisher = Publisher::new(env, server)?;
    if let Some(map) = publisher.read(AUTHORITIES).await?
        && !rotation::command::is_under_way(env, server).await?
    {
        let published = map.data.unwrap_or_default().remove(BUNDLE).unwrap_or_default();
        // Without the ConfigMap, nodes keep their CAs. That is also right if this server's are outdated.
        if published.trim() != Pki::new(&server.keys.pki).ca()?.trim() {
            tracing::warn!(
                "the ConfigMap {AUTHORITIES} has other CAs than this server; check ca.crt on the workers"
            );
            publisher.remove(AUTHORITIES).await?;
        }
    }
    if publisher.read(REVOCATIONS).await?.is_some()
        && StoreClient::new(env, server)?
            .bytes(RevocationList::KEY)
            .await?
            .is_none()
    {
        publisher.remove(REVOCATIONS).await?;
    }
    if publisher.read(SETTINGS).await?.is_some() {
        permissions::publish_settings(env, server).await?;
    }
    Ok(())
}

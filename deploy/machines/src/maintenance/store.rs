//! Keeps the list of store members up to date, both in a local file and in the ConfigMap that
//! joining machines read.

use crate::permissions;
use std::time::Duration;
use support::Env;
use tokio::time::sleep;
use trireme_config::flags::Server;
use trireme_config::members::KnownMember;

/// Interval between updates.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The interval before the first success, and while the store may be moving.
const FAST_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Updates the member list periodically, until dropped.
/// Without `client`, the list is saved but not published.
pub async fn follow(env: &Env, server: &Server, client: Option<&kube::Client>) {
    if !server.external.is_ours() {
        return std::future::pending().await;
    }
    let mut pause = FAST_POLL_INTERVAL;
    loop {
        match once(env, server, client).await {
            Ok(next) => pause = next,
            Err(error) => tracing::debug!(error = format!("{error:#}"), "failed to list the store's members"),
        }
        sleep(pause).await;
    }
}

/// Updates the list once. Returns the time until the next update.
async fn once(env: &Env, server: &Server, client: Option<&kube::Client>) -> anyhow::Result<Duration> {
    let store = server.store_members(env)?;
    let members = store.list().await?;
    let known: Vec<KnownMember> = members.iter().map(KnownMember::from).collect();
    server.remember_members(&known)?;
    if let Some(client) = client {
        permissions::publish_store(env, server, client, &clients(&known)).await?;
    }
    let dedicated = known.iter().filter(|member| member.is_dedicated()).count();
    let is_mixed = (1..known.len()).contains(&dedicated);
    Ok(if is_mixed {
        FAST_POLL_INTERVAL
    } else {
        POLL_INTERVAL
    })
}

/// Returns the members' client addresses, skipping members that have never started.
fn clients(known: &[KnownMember]) -> Vec<String> {
    known.iter().filter_map(KnownMember::endpoint).collect()
}

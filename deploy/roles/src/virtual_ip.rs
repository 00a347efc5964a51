//! Checks and keeps the virtual IP of a server's settings.

use crate::components;
use anyhow::Context as _;
use nodeagent_server::virtual_ip;
use tokio_util::sync::CancellationToken;
use trireme_config::api;
use trireme_config::flags::{Server, VirtualIp};

/// Checks that a new cluster can use the address.
///
/// # Errors
/// Fails if the address is in use, or isn't in one of this machine's subnets.
pub fn check(flag: VirtualIp) -> anyhow::Result<()> {
    flag.virtual_ip.map_or(Ok(()), virtual_ip::check)
}

/// Like [`check`], for a cluster that takes another's place. A former server without a quorum may have the address.
///
/// # Errors
/// As for [`check`].
pub fn check_for_take_over(flag: VirtualIp) -> anyhow::Result<()> {
    flag.virtual_ip.map_or(Ok(()), virtual_ip::check_for_take_over)
}

/// Competes for the virtual IP until cancelled. `ready` fires when the API server has started.
///
/// # Errors
/// Fails if the server has no virtual IP, or its keys can't be read.
pub async fn run(server: Server, ready: CancellationToken, cancel: CancellationToken) -> anyhow::Result<()> {
    let candidate = virtual_ip::Candidate {
        // Requests take the network, as those of clients do.
        client: api::for_server(&support::Env::production(), &server)?,
        env: components::env(),
        name: server.name,
        ready,
    };
    let address = server.virtual_ip.virtual_ip.context("no virtual IP is set")?;
    candidate.run(address, &cancel).await;
    Ok(())
}

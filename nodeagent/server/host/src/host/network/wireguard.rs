//! The WireGuard device. Its private key exists only in the device, so each boot generates a new one.

use super::RoutesSet;
use super::kernel::{apply, links};
use super::tools::{TIMEOUT, read, run};
use netlink::{Change, LinkKind};
use nodeagent_core::{Peer, PublicKey, TUNNEL, TunnelState};
use std::collections::BTreeMap;
use std::io;

/// The number of peers per `wg set` call, which keeps the command line within its limit.
const PEERS_AT_ONCE: usize = 500;

/// Creates the device unless it exists. Like `wg-quick`, this uses `wireguard-go` if the kernel
/// has no WireGuard.
pub(super) async fn create() -> io::Result<()> {
    let exists = async || io::Result::Ok(links().await?.get(TUNNEL).is_some());
    if exists().await? {
        return Ok(());
    }
    let Err(error) = apply(vec![Change::AddLink(TUNNEL.to_owned(), LinkKind::WireGuard)]).await else {
        return Ok(());
    };
    if !exists().await? {
        // Don't capture the output of `wireguard-go`, because it daemonizes and would keep the pipes open.
        let mut command = tokio::process::Command::new("wireguard-go");
        let null = std::process::Stdio::null;
        command
            .arg(TUNNEL)
            // The device ends with the daemon, so a signal to our process group must not reach that.
            .process_group(0)
            .stdin(null())
            .stdout(null())
            .stderr(null())
            .kill_on_drop(true);
        let _not_installed = tokio::time::timeout(TIMEOUT, command.status()).await;
    }
    if exists().await? {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "the kernel module wireguard is missing: {error}"
    )))
}

/// Sets the device's private key, listen port and peers.
pub(super) async fn configure(peers: &BTreeMap<PublicKey, Peer>, set: &mut RoutesSet) -> io::Result<()> {
    let mut state = state().await?;
    if state.key.is_none() {
        let key = read("wg genkey").await?;
        run(&format!("wg set {TUNNEL} private-key /dev/stdin"), &key)
            .await?
            .checked()?;
        (state, set.is_new_key) = (self::state().await?, true);
    }
    set.key = state.key;
    for changes in state.changes(peers).chunks(PEERS_AT_ONCE) {
        read(&format!("wg set {TUNNEL} {}", changes.join(" "))).await?;
    }
    Ok(())
}

pub(super) async fn state() -> io::Result<TunnelState> {
    let dump = read(&format!("wg show {TUNNEL} dump")).await?;
    Ok(TunnelState::parse(&dump))
}

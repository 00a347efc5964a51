//! Tells systemd when the server or the agent has started (`Type=notify`), and how long it takes to stop.
//!
//! The service is reported as started once it is ready, or after a short timeout, because booting must not
//! wait for the cluster.

use crate::setup::node_reports;
use crate::{migrations, systemd};
use jiff::Timestamp;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use support::Env;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use trireme_config::api;
use trireme_config::flags::{Agent, ConfigFile, Server};
use trireme_config::machine::{Part, config};
use trireme_host::output::explain;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// After this time, systemd is told that the service has started, even if it isn't ready.
const START_TIMEOUT: Duration = Duration::from_secs(15);
/// Time that an agent needs to stop, in addition to its pods' grace period.
const STOP_MARGIN: Duration = Duration::from_secs(15);
const SOCKET: &str = "NOTIFY_SOCKET";

/// Notifies systemd and cancels `ready` once the server's API server is ready.
pub async fn for_server(server: Server, ready: CancellationToken) {
    let env = Env::production();
    let mut warn_at = Instant::now() + WARNING_INTERVAL;
    // The probe uses credentials, because anonymous requests may be disabled.
    while let Err(error) = async { api::ready(&api::for_server(&env, &server)?).await }.await {
        if Instant::now() >= warn_at {
            warn_at += WARNING_INTERVAL;
            tracing::warn!(
                error = explain(&error),
                "the API server isn't ready; the scheduler and the controllers wait for it"
            );
        }
        sleep(POLL_INTERVAL).await;
    }
    ready.cancel();
    tracing::info!("the server is ready");
    notify();
}

/// Notifies systemd once the agent that started at `since` has reported its node as ready.
pub async fn for_agent(agent: Agent, since: Timestamp) {
    let env = Env::production();
    while node_reports(&env, &agent, since, None).await.is_err() {
        sleep(POLL_INTERVAL).await;
    }
    tracing::info!("the node is ready");
    notify();
}

/// After a timeout, tells systemd that the service has started, even if it isn't ready.
pub async fn notify_after_timeout() {
    sleep(START_TIMEOUT).await;
    notify();
}

/// When the agent is told to stop, extends systemd's stop timeout to cover the pods' grace period.
pub async fn extend_stop(grace: Duration, cancel: CancellationToken) {
    cancel.cancelled().await;
    send(&format!(
        "EXTEND_TIMEOUT_USEC={}",
        grace.saturating_add(STOP_MARGIN).as_micros()
    ));
}

/// Updates the server's or the agent's unit file to this release's version, if systemd started this process.
pub fn refresh_unit(part: Part, file: &ConfigFile) -> bool {
    let file = file
        .config
        .as_deref()
        .filter(|_| std::env::var_os(SOCKET).is_some());
    let Some(pki) = file.and_then(|file| file.parent().filter(|pki| config(pki, part) == file)) else {
        return false;
    };
    let refreshed = migrations::units::add_digest(pki, part).and_then(|()| systemd::refresh(pki, part));
    match &refreshed {
        Ok(true) => tracing::info!(unit = part.unit(), "updated the systemd unit"),
        Ok(false) => {}
        Err(error) => tracing::warn!(error = explain(error), "failed to update the systemd unit"),
    }
    refreshed.unwrap_or(false)
}

pub fn notify() {
    send("READY=1");
}

/// Sends a notification to systemd, as described in sd_notify(3).
fn send(message: &str) {
    let Ok(socket) = std::env::var(SOCKET) else { return };
    let address = match socket.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&socket),
    };
    if let Err(error) =
        address.and_then(|address| UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address))
    {
        tracing::warn!(%error, "failed to notify the service manager");
    }
}

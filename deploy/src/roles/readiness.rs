//! Tells systemd when a role is ready (`Type=notify`).

use crate::api;
use crate::founding::node_is_ready;
use crate::output::explain;
use crate::roles::cli::{Agent, Server};
use std::time::Duration;
use support::Env;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const PAUSE: Duration = Duration::from_millis(200);
const WARN_AFTER: Duration = Duration::from_secs(30);
const SOCKET: &str = "NOTIFY_SOCKET";

/// Notifies systemd and cancels `ready` once the server's API server is ready.
pub async fn of_server(server: Server, ready: CancellationToken) {
    let env = Env::production();
    let mut warn_at = Instant::now() + WARN_AFTER;
    // With credentials, because anonymous requests may be refused.
    while let Err(error) = async { api::ready(&api::of_server(&env, &server)?).await }.await {
        if Instant::now() >= warn_at {
            warn_at += WARN_AFTER;
            tracing::warn!(
                error = explain(&error),
                "the API server isn't ready; the scheduler and the controllers wait for it"
            );
        }
        sleep(PAUSE).await;
    }
    ready.cancel();
    tracing::info!("the server is ready");
    notify();
}

/// Notifies systemd once the agent's node is ready.
pub async fn of_agent(agent: Agent) {
    let env = Env::production();
    while node_is_ready(&env, &agent).await.is_err() {
        sleep(PAUSE).await;
    }
    tracing::info!("the node is ready");
    notify();
}

pub fn notify() {
    if let Ok(socket) = std::env::var(SOCKET)
        && let Err(error) = kvstore_cli::notify(&socket)
    {
        tracing::warn!(%error, "telling the service manager");
    }
}

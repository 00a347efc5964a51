//! Labels the node of an agent that runs on an API server's machine, so that the agent can get a certificate
//! for the IP address that it shares with the API server.
//!
//! A node can't set this label itself. The agent proves that it runs on a server by using the administrator's
//! key from the server's directory.

use controllers::API_SERVER_LABEL;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use std::time::Duration;
use support::{Backoff, Env};
use trireme_config::api::{self, bounded};
use trireme_config::configuration::api_servers;
use trireme_config::flags::Agent;
use trireme_config::pki::Pki;

/// The label with which a server's node registers. Any node may set it, so it grants nothing.
/// Its only purpose is that a new server isn't mistaken for a worker before it gets the control plane label.
pub const SERVER_LABEL: &str = "trireme.io/server";

const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// Whether the agent runs on an API server's machine.
pub fn is_on_server(agent: &Agent) -> bool {
    keys_of_server(agent).is_some()
}

/// Sets the label as soon as the node is registered. Never returns.
pub async fn apply(env: &Env, agent: &Agent) -> ! {
    if let Some(pki) = keys_of_server(agent) {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF, env.random.fork());
        while let Err(error) = label(env, agent, &pki).await {
            tracing::debug!(error = format!("{error:#}"), "failed to label the server's node");
            tokio::time::sleep(backoff.delay()).await;
        }
    }
    std::future::pending().await
}

/// Returns the PKI in the directory of the agent's CA file, if its API server certificate covers
/// the agent's address.
fn keys_of_server(agent: &Agent) -> Option<Pki> {
    let pki = Pki::new(agent.ca.parent()?);
    let names = pki.api_server_names().ok()?;
    names.contains(&agent.address.to_string()).then_some(pki)
}

async fn label(env: &Env, agent: &Agent, pki: &Pki) -> anyhow::Result<()> {
    let nodes: Api<Node> = Api::all(api::as_admin(env, &api_servers(agent), pki)?);
    let patch = Patch::Merge(json!({"metadata": {"labels": {API_SERVER_LABEL: ""}}}));
    bounded(nodes.patch(&agent.name, &PatchParams::default(), &patch)).await?;
    Ok(())
}

//! Keeps two machines from running under one name, as happens to machines from one image.
//!
//! An agent stops if another machine already runs as its node.

use crate::desired::state::reporting_address;
use crate::discovery::UnverifiedServer;
use crate::setup::as_node;
use k8s_openapi::api::core::v1::Node;
use kube::api::Api;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use support::Env;
use tokio::time::timeout;
use trireme_config::api::{self, is_status};
use trireme_config::configuration::AGENT_PORT;
use trireme_config::flags::Agent;
use trireme_host::ip::is_local;

/// How long a Node may stay ready after its machine has gone: the default grace period, and a margin.
const NODE_GRACE_PERIOD: Duration = Duration::from_secs(20);
/// An agent must start without the cluster, so it doesn't wait longer for it.
const START_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Another machine runs as the node.
#[derive(Debug, thiserror::Error)]
#[error(
    "the machine at {address} is already the node {name}. Give this one another name with --name, after `trireme leave \
     --force` if it has joined; or remove the other one first"
)]
pub struct DuplicateName {
    pub(crate) name: String,
    pub(crate) address: IpAddr,
}

/// Fails if another machine has this address, and an agent with the node's name answers there.
pub async fn refuse_running(name: &str, address: &str) -> Result<(), DuplicateName> {
    let Some(address) = address.parse().ok().filter(|address| !is_local(*address)) else {
        return Ok(());
    };
    match UnverifiedServer::at(&SocketAddr::new(address, AGENT_PORT).to_string()).await {
        Ok(agent) if agent.names().iter().any(|own| own == name) => Err(DuplicateName {
            name: name.to_owned(),
            address,
        }),
        _ => Ok(()),
    }
}

/// Fails if another machine runs as the agent's node. Succeeds if the cluster doesn't say so at once.
pub async fn refuse_at_start(env: &Env, agent: &Agent) -> Result<(), DuplicateName> {
    let asking = async {
        let nodes: Api<Node> = Api::all(as_node(env, agent).ok()??);
        reporting_address(&nodes.get(&agent.name).await.ok()?)
    };
    match timeout(START_CHECK_TIMEOUT, asking).await {
        Ok(Some(address)) => refuse_running(&agent.name, &address).await,
        _ => Ok(()),
    }
}

/// Fails if a ready Node at another address has the name of a joining machine, as `kubeadm join` does.
pub async fn refuse_at_join(client: &kube::Client, name: &str, own: IpAddr) -> anyhow::Result<()> {
    let nodes: Api<Node> = Api::all(client.clone());
    let other = async || {
        let node = match api::with_retries(|| nodes.get_opt(name)).await {
            // Not every token may read Nodes. Those for servers may not.
            Err(error) if is_status(&error, 403) => None,
            node => node?,
        };
        let address = node.as_ref().and_then(api::internal_address);
        let address = address.and_then(|address| address.parse::<IpAddr>().ok());
        match address.filter(|address| *address != own && !is_local(*address)) {
            Some(address) if api::node_ready(client, name).await?.is_ok() => anyhow::Ok(Some(address)),
            _ => Ok(None),
        }
    };
    let start = tokio::time::Instant::now();
    while let Some(address) = other().await? {
        refuse_running(name, &address.to_string()).await?;
        if start.elapsed() >= NODE_GRACE_PERIOD {
            let name = name.to_owned();
            return Err(DuplicateName { name, address }.into());
        }
        tokio::time::sleep(NODE_GRACE_PERIOD / 20).await;
    }
    Ok(())
}

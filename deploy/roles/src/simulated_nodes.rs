//! `trireme simulated-nodes`: runs many nodes without containers. They keep nothing on disk.

use anyhow::{Context as _, bail, ensure};
use nodeagent_server::{NodeAgentConfig, Simulation};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use support::{Env, telemetry};
use tokio::task::JoinSet;
use trireme_config::pki::Pki;
use trireme_config::simulated_nodes::{SimulatedNodes, node_name};
use trireme_host::{process, runtime};

/// The pause between the starts of two nodes. Each begins with a handshake and several lists.
const PACE: Duration = Duration::from_millis(20);
/// The agents' directory, which exists only in their memory.
const DIRECTORY: &str = "/var/lib/trireme-simulated";

/// Runs the nodes until SIGTERM or SIGINT. Their Node objects stay.
///
/// # Errors
/// When the CA can't be read, or a node's agent fails.
pub fn run(options: &SimulatedNodes) -> anyhow::Result<()> {
    ensure!(
        options.first_port.checked_add(options.count - 1).is_some(),
        "{} ports don't fit from --first-port {} on",
        options.count,
        options.first_port
    );
    telemetry::init(telemetry::Format::Text);
    support::panics::install_hook();
    process::allow_many_open_files();
    runtime::multi_threaded()?.block_on(async {
        let stop = support::shutdown_signal()?;
        stop.run_until_cancelled(nodes(options)).await.unwrap_or(Ok(()))
    })
}

async fn nodes(options: &SimulatedNodes) -> anyhow::Result<()> {
    let (env, pki) = (Env::production(), Pki::new(&options.pki));
    let (simulation, address) = (Simulation::new(env.clone()), IpAddr::V4(options.address));
    let ca = pki.ca()?;
    let mut nodes = JoinSet::new();
    for index in 0..options.count {
        let (name, now) = (node_name(&options.prefix, index + 1), env.clock.now());
        let directory = Path::new(DIRECTORY);
        let mut config = NodeAgentConfig::new(&name, address, directory.join("data"), directory.join("run"));
        config.listen = SocketAddr::new(address, options.first_port + index).to_string();
        config.labels = options.location.labels();
        config.ca_pem = Some(ca.clone());
        config.identity = Some(pki.node_identity(&name, now)?);
        config.api_servers.clone_from(&options.servers);
        config
            .api_servers
            .rotate_left(usize::from(index) % options.servers.len());
        let node = simulation.node(config, pki.node_serving_identity(&name, address, now)?);
        nodes.spawn(async move { (name, node.await) });
        tokio::time::sleep(PACE).await;
    }
    let (name, ended) = nodes.join_next().await.context("there are no nodes")??;
    ended.with_context(|| format!("failed to run node {name}"))?;
    bail!("node {name} ended unexpectedly")
}

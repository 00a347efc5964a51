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
    let configs = (0..options.count).map(|index| {
        let listen = SocketAddr::new(IpAddr::V4(options.address), options.first_port + index);
        let mut config = configuration(&node_name(&options.prefix, index + 1), listen, &options.servers);
        config.labels = options.location.labels();
        config
            .api_servers
            .rotate_left(usize::from(index) % options.servers.len());
        config
    });
    run_all(
        Simulation::new(Env::production()),
        Pki::new(&options.pki),
        configs,
    )
    .await
}

/// Returns the settings of a node, without its keys.
pub(crate) fn configuration(name: &str, listen: SocketAddr, servers: &[String]) -> NodeAgentConfig {
    let directory = Path::new(DIRECTORY);
    let mut config = NodeAgentConfig::new(name, listen.ip(), directory.join("data"), directory.join("run"));
    config.listen = listen.to_string();
    config.api_servers = servers.to_vec();
    config
}

/// Gives each node its keys and runs it, until one fails.
pub(crate) async fn run_all(
    simulation: Simulation,
    pki: Pki,
    configs: impl IntoIterator<Item = NodeAgentConfig>,
) -> anyhow::Result<()> {
    let (clock, ca) = (Env::production().clock, pki.ca()?);
    let mut nodes = JoinSet::new();
    for mut config in configs {
        let (name, now) = (config.node_name.clone(), clock.now());
        config.ca_pem = Some(ca.clone());
        config.identity = Some(pki.node_identity(&name, now)?);
        let serving = pki.node_serving_identity(&name, config.node_ip, now)?;
        let node = simulation.node(config, serving);
        nodes.spawn(async move { (name, node.await) });
        tokio::time::sleep(PACE).await;
    }
    let (name, ended) = nodes.join_next().await.context("there are no nodes")??;
    ended.with_context(|| format!("failed to run node {name}"))?;
    bail!("node {name} ended unexpectedly")
}

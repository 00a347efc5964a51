//! `trireme simulated-nodes`: runs many nodes without containers. They keep nothing on disk.

use anyhow::{Context as _, bail, ensure};
use futures::{Stream, StreamExt as _, stream};
use nodeagent_server::{NodeAgentConfig, Simulation};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;
use support::Env;
use tokio::task::JoinSet;
use trireme_config::flags::SimulatedNodes;
use trireme_config::pki::Pki;
use trireme_config::simulated_nodes::{COUNT_FILE, REQUEST_EXTENSION, node_name};
use trireme_host::{process, runtime};

/// The pause between two nodes. Each begins with a handshake, and the last must renew its Lease
/// before that expires.
const NODE_START_INTERVAL: Duration = Duration::from_millis(10);
const REQUEST_POLL_INTERVAL: Duration = Duration::from_millis(250);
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
    trireme_telemetry::init(trireme_telemetry::Format::Text);
    support::panics::install_hook();
    process::allow_many_open_files();
    runtime::multi_threaded()?.block_on(async {
        let stop = support::shutdown_signal()?;
        stop.run_until_cancelled(nodes(options)).await.unwrap_or(Ok(()))
    })
}

async fn nodes(options: &SimulatedNodes) -> anyhow::Result<()> {
    let count_file = std::env::var_os(COUNT_FILE).map(PathBuf::from);
    let ports = usize::from(u16::MAX - options.first_port) + 1;
    let indices = indices(options.count, count_file.as_deref()).take(ports);
    let configs = indices.map(|index| {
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

/// Yields the indices of `count` nodes, and then of those that are requested through the [`COUNT_FILE`].
fn indices(count: u16, count_file: Option<&Path>) -> impl Stream<Item = u16> {
    stream::unfold((0_u16, count), move |(index, mut count)| async move {
        while index >= count {
            tokio::time::sleep(REQUEST_POLL_INTERVAL).await;
            match accept_request(count_file?) {
                Ok(requested) => count = requested,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => tracing::warn!(%error, "failed to accept the request for more nodes"),
            }
        }
        Some((index, (index + 1, count)))
    })
}

fn accept_request(count_file: &Path) -> io::Result<u16> {
    let request = count_file.with_extension(REQUEST_EXTENSION);
    let count = std::fs::read_to_string(&request)?
        .parse()
        .map_err(io::Error::other)?;
    // The rename comes last, because it tells `up` that this process has the new size.
    std::fs::rename(request, count_file)?;
    Ok(count)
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
    configs: impl Stream<Item = NodeAgentConfig>,
) -> anyhow::Result<()> {
    let clock = Env::production().clock;
    let ca = pki.ca()?;
    let mut nodes = JoinSet::<(String, anyhow::Result<()>)>::new();
    let mut configs = pin!(configs);
    let (name, ended) = loop {
        let mut config: NodeAgentConfig = tokio::select! {
            Some(config) = configs.next() => config,
            Some(ended) = nodes.join_next() => break ended?,
            else => bail!("there are no nodes"),
        };
        let name = config.node_name.clone();
        let now = clock.now();
        config.ca_pem = Some(ca.clone());
        config.identity = Some(pki.node_identity(&name, now)?);
        let serving = pki.node_serving_identity(&name, config.node_ip, now)?;
        let node = simulation.node(config, serving);
        nodes.spawn(async move { (name, node.await) });
        tokio::time::sleep(NODE_START_INTERVAL).await;
    };
    ended.with_context(|| format!("failed to run node {name}"))?;
    bail!("node {name} ended unexpectedly")
}

#[cfg(test)]
mod tests {
    use super::{REQUEST_EXTENSION, REQUEST_POLL_INTERVAL, indices};
    use futures::StreamExt as _;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn a_request_adds_only_the_missing_nodes() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("count");
        let mut added = Box::pin(indices(1, Some(file.as_path())));
        let mut next = async || {
            timeout(REQUEST_POLL_INTERVAL * 4, added.next())
                .await
                .ok()
                .flatten()
        };
        assert_eq!([next().await, next().await], [Some(0), None]);
        std::fs::write(file.with_extension(REQUEST_EXTENSION), "damaged").unwrap();
        assert_eq!(next().await, None);
        assert!(!file.exists(), "a damaged request was acknowledged");
        std::fs::write(file.with_extension(REQUEST_EXTENSION), "3").unwrap();
        assert_eq!(
            [next().await, next().await, next().await],
            [Some(1), Some(2), None]
        );
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "3");
    }
}

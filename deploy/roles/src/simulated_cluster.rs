//! Runs a whole cluster in this process: store member, API server, scheduler, controllers and
//! simulated nodes.
//!
//! It needs no privilege, listens only on 127.0.0.1, and changes no route or rule of the machine.

use crate::loopback::Reservation;
use crate::supervisor::Supervisor;
use crate::{components, simulated_nodes, threads};
use anyhow::Context as _;
use kvstore_cli::Surroundings;
use kvstore_server::Member;
pub use nodeagent_server::NodeSize;
use nodeagent_server::Simulation;
use prometheus::Registry;
use serde_json::json;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use support::Env;
use tokio_util::sync::CancellationToken;
use trireme_config::api;
use trireme_config::flags::{Cni, Server};
use trireme_config::pki::Pki;
use trireme_config::saved::server_of;
use trireme_host::runtime;

const API_READY_TIMEOUT: Duration = Duration::from_secs(180);

pub struct SimulatedCluster {
    /// The directory with the keys, which must exist.
    pub pki: PathBuf,
    pub store: PathBuf,
    pub api_address: SocketAddr,
    pub api_faults: bool,
    pub nodes: Vec<String>,
    pub node_size: NodeSize,
}

impl SimulatedCluster {
    /// Runs the cluster until SIGTERM or SIGINT.
    ///
    /// # Errors
    /// Returns the error of the first component that fails.
    pub fn run(&self) -> anyhow::Result<()> {
        trireme_telemetry::init(trireme_telemetry::Format::Text);
        support::panics::install_hook();
        runtime::multi_threaded()?.block_on(async { self.serve(support::shutdown_signal()?).await })
    }

    async fn serve(&self, cancel: CancellationToken) -> anyhow::Result<()> {
        let env = Env::production();
        let server = self.server()?;
        let for_clients = Reservation::any()?;
        let for_peers = Reservation::any()?;
        let member = member(&server, for_clients.address, for_peers.address).context("store")?;
        let store = member.cluster().map(|id| id.0);
        let store_is_ready = member.ready();
        let mut supervisor = Supervisor::default();
        supervisor.start("store", |stop| {
            threads::apart(
                kvstore_server::runtime,
                async move { Ok(member.run(stop).await?) },
            )
        });

        let mut api = server.apiserver(&[])?;
        api.stores = vec![for_clients.address.to_string()];
        // With this, the API server doesn't follow the member's published address, which at first
        // is that of the last run.
        api.store_ca = Some(Pki::new(&self.pki).store_ca_file());
        // With this, it sets no routes to pods.
        api.network.cni = Cni::None;
        let metrics = Registry::new();
        supervisor.start("API server", |stop| {
            let serving = components::apiserver(api, store, metrics.clone(), String::new, stop.clone());
            let ready = async move {
                store_is_ready.cancelled().await;
                Ok(())
            };
            after(ready, stop, serving)
        });

        let client = api::for_server(&env, &server)?;
        let api_is_ready = || {
            let client = client.clone();
            async move { api::wait_until_ready(&client, API_READY_TIMEOUT).await }
        };
        supervisor.start("scheduler", |stop| {
            let role = components::scheduler(server.scheduler(), metrics.clone(), stop.clone());
            after(
                api_is_ready(),
                stop,
                threads::apart(|| threads::runtime("scheduler"), role),
            )
        });
        supervisor.start("controllers", |stop| {
            let role = components::controllers(server.controllers(), metrics, stop.clone());
            after(
                api_is_ready(),
                stop,
                threads::apart(|| threads::runtime("controllers"), role),
            )
        });

        let ports = self.nodes.iter().map(|_| Reservation::any());
        let ports = ports.collect::<anyhow::Result<Vec<_>>>()?;
        let configs = self.nodes.iter().zip(&ports).map(|(name, port)| {
            let mut config = simulated_nodes::configuration(name, port.address, &[server.api_address()]);
            config.size = self.node_size;
            config
        });
        let configs = futures::stream::iter(configs.into_iter().collect::<Vec<_>>());
        let simulation = Simulation::new(env).without_taint();
        let nodes = simulated_nodes::run_all(simulation, Pki::new(&self.pki), configs);
        supervisor.start("nodes", |stop| {
            let nodes = after(api_is_ready(), stop.clone(), nodes);
            async move { stop.run_until_cancelled(nodes).await.unwrap_or(Ok(())) }
        });
        supervisor.run(cancel).await
    }

    fn server(&self) -> anyhow::Result<Server> {
        let settings = json!({
            "name": "control-plane",
            "pki": self.pki.to_str().context("the path of the keys isn't UTF-8")?,
            "data": self.store.to_str().context("the path of the store isn't UTF-8")?,
            "address": self.api_address.ip(),
            "listen": self.api_address,
        });
        let mut server = server_of(&settings.to_string())?;
        server.api.api_faults = self.api_faults;
        Ok(server)
    }
}

/// Opens the only member of the store. Nobody dials its peer address, so that may change between runs.
fn member(server: &Server, clients: SocketAddr, peers: SocketAddr) -> anyhow::Result<Member> {
    let flags = [
        format!("--pki={}", server.keys.pki.display()),
        format!("--name={}", server.name),
        format!("--data-dir={}", server.data.display()),
        format!("--listen-client-urls=https://{clients}"),
        format!("--advertise-client-urls=https://{clients}"),
        format!("--listen-peer-urls=https://{peers}"),
        format!("--initial-advertise-peer-urls=https://{peers}"),
        format!("--initial-cluster={}=https://{peers}", server.name),
    ];
    let env = components::env();
    let config = kvstore_cli::options(&flags, &Surroundings::default())?.member(&env)?;
    Ok(Member::new(config, env)?)
}

/// Runs `role` once `ready` has succeeded, unless `stop` is cancelled first.
async fn after(
    ready: impl Future<Output = anyhow::Result<()>>,
    stop: CancellationToken,
    role: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    match stop.run_until_cancelled(ready).await.transpose()? {
        Some(()) => role.await,
        None => Ok(()),
    }
}

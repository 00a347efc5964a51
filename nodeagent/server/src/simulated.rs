//! Runs a simulated node: the real agent on an in-memory machine and runtime. One process can run thousands.
//!
//! The node has its own identity, connections and watches, so the control plane does the same work for it as for a
//! real node.

mod narrowing;
mod network;

use crate::NodeAgent;
use async_trait::async_trait;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Taint;
use network::NodeNetwork;
use nodeagent_server_host::config::NodeAgentConfig;
use nodeagent_server_host::config::SimulatedNode;
use nodeagent_server_host::host::FakeHost;
use nodeagent_server_network::nftables::RulesetSink;
use nodeagent_server_runtime::runtime::FakeRuntime;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use support::Env;
use support::tls::Identity;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// The label and the taint of every simulated node.
pub const SIMULATED_LABEL: &str = nodeagent_server_network::pod_routes::SIMULATED_LABEL;
const NO_LOAD_BALANCERS: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const CPUS: u32 = 32;
const MEMORY_BYTES: i64 = 128 << 30;
/// How many lists of a whole collection the nodes of one process may receive at a time.
const PARALLEL_LISTS: usize = 8;
/// How many nodes of one process may be starting at a time, so that they start no faster than the servers can follow.
const PARALLEL_STARTS: usize = 8;

/// What the simulated nodes of one process share.
pub struct Simulation {
    env: Env,
    lists: Arc<Semaphore>,
    starts: Arc<Semaphore>,
    is_tainted: bool,
}

impl Simulation {
    pub fn new(env: Env) -> Self {
        Self {
            env,
            lists: Arc::new(Semaphore::new(PARALLEL_LISTS)),
            starts: Arc::new(Semaphore::new(PARALLEL_STARTS)),
            is_tainted: true,
        }
    }

    /// Lets ordinary pods run on the nodes, for a cluster that has no others.
    #[must_use]
    pub fn without_taint(self) -> Self {
        Self {
            is_tainted: false,
            ..self
        }
    }

    /// Runs a node until the future is dropped. `serving` is the certificate of its HTTPS endpoints.
    ///
    /// # Errors
    /// When [`NodeAgent::run`] fails.
    pub fn node(
        &self,
        mut config: NodeAgentConfig,
        serving: Identity,
    ) -> BoxFuture<'static, anyhow::Result<()>> {
        let received = Arc::default();
        let env = Env {
            net: Arc::new(NodeNetwork {
                inner: Arc::clone(&self.env.net),
                listen: config.listen.clone(),
                received: Arc::clone(&received),
            }),
            random: self.env.random.fork(),
            ..self.env.clone()
        };
        config.simulated = Some(SimulatedNode { serving, received });
        for label in [SIMULATED_LABEL, NO_LOAD_BALANCERS] {
            config.labels.insert(label.to_owned(), "true".to_owned());
        }
        config.taints.extend(self.is_tainted.then(|| Taint {
            key: SIMULATED_LABEL.to_owned(),
            value: Some("true".to_owned()),
            effect: "NoSchedule".to_owned(),
            ..Taint::default()
        }));
        // These loops poll the machine, on which almost nothing happens unless the agent causes it.
        config.observe_interval = Duration::from_secs(5);
        config.eviction_interval = Duration::from_secs(60);
        config.volume_refresh = Duration::from_secs(300);
        config.recheck_slowdown = 20;
        let host = Arc::new(FakeHost::new(
            config.size.cpus.unwrap_or(CPUS),
            config.size.memory_bytes.unwrap_or(MEMORY_BYTES),
        ));
        let runtime = FakeRuntime::of_simulated_node(Arc::clone(&env.clock), Arc::clone(&host));
        let (name, lists) = (config.node_name.clone(), Arc::clone(&self.lists));
        let agent = NodeAgent::new(config, env, Arc::new(runtime), host)
            .with_service_rules(Arc::new(NoKernel))
            .with_client_layer(move |client| narrowing::client(client, name.clone(), Arc::clone(&lists)));
        let starts = Arc::clone(&self.starts);
        Box::pin(async move {
            let permit = starts.acquire_owned().await?;
            agent
                .with_start_permit(permit)
                .run(CancellationToken::new())
                .await
        })
    }
}

/// Accepts all rules and applies none.
struct NoKernel;

#[async_trait]
impl RulesetSink for NoKernel {
    async fn apply(&self, _transaction: &str) -> io::Result<()> {
        Ok(())
    }
}

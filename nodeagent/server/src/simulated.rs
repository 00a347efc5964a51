//! Runs a simulated node: the real agent on an in-memory machine and runtime. One process can run thousands.
//!
//! The node has its own identity, connections and watches, so the control plane does the same work for it as
//! for a real node.

mod narrowing;
mod network;

use crate::NodeAgent;
use async_trait::async_trait;
use futures::future::BoxFuture;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Taint;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::{Api, Patch, PatchParams};
use kubeclient::{ClientConfig, ClientError, Credentials};
use network::NodeNetwork;
use nodeagent_server_host::config::NodeAgentConfig;
use nodeagent_server_host::config::SimulatedNode;
use nodeagent_server_host::host::FakeHost;
use nodeagent_server_network::nftables::RulesetSink;
use nodeagent_server_runtime::runtime::FakeRuntime;
use serde_json::json;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use support::Env;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use trireme_tls::Identity;

/// The label and the taint of every simulated node.
pub const SIMULATED_LABEL: &str = nodeagent_server_network::pod_routes::SIMULATED_LABEL;
const NO_LOAD_BALANCERS: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const CPUS: u32 = 32;
const MEMORY_BYTES: i64 = 128 << 30;
/// How many lists of a whole collection the nodes of one process may receive at a time.
const PARALLEL_LISTS: usize = 8;
/// How many nodes of one process may be starting at a time, so that they start no faster than the
/// servers can follow.
const PARALLEL_STARTS: usize = 8;
/// The duration of a waiting node's Lease. It is the longest that an agent chooses, which shortens it again.
const WAITING_LEASE_SECONDS: i32 = 40;
/// The shortest interval between its renewals, and their timeout.
const WAITING_RENEWAL_INTERVAL: Duration = Duration::from_secs(8);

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
        let runtime = FakeRuntime::for_simulated_node(Arc::clone(&env.clock), Arc::clone(&host));
        let identity = config.identity.clone();
        let api = config.api_client(identity.map_or(Credentials::Anonymous, Credentials::Certificate));
        let heartbeats = keep_lease(env.clone(), api, config.node_name.clone());
        let name = config.node_name.clone();
        let lists = Arc::clone(&self.lists);
        let agent = NodeAgent::new(config, env, Arc::new(runtime), host)
            .with_service_rules(Arc::new(NoKernel))
            .with_client_layer(move |client| narrowing::client(client, name.clone(), Arc::clone(&lists)));
        let starts = Arc::clone(&self.starts);
        Box::pin(async move {
            let permit = tokio::select! {
                biased;
                permit = starts.acquire_owned() => permit?,
                Err(error) = heartbeats => return Err(anyhow::Error::from(error)),
            };
            agent
                .with_start_permit(permit)
                .run(CancellationToken::new())
                .await
        })
    }
}

/// Renews the Lease from a node's last run, so that the node isn't declared lost while it waits for its
/// start. Returns if there is none.
async fn keep_lease(env: Env, api: ClientConfig, name: String) -> Result<(), ClientError> {
    let leases: Api<Lease> = Api::namespaced(kubeclient::client(&env, &api)?, "kube-node-lease");
    let params = PatchParams::default();
    loop {
        let pause = sleep(env.random.jitter(WAITING_RENEWAL_INTERVAL, 0.4));
        let now = MicroTime(env.clock.now());
        let spec = json!({"renewTime": now, "leaseDurationSeconds": WAITING_LEASE_SECONDS});
        let patch = Patch::Merge(json!({"spec": spec}));
        match timeout(WAITING_RENEWAL_INTERVAL, leases.patch(&name, &params, &patch)).await {
            Ok(Ok(_)) => {}
            Ok(Err(kube::Error::Api(response))) if response.is_not_found() => return Ok(()),
            Ok(Err(error)) => tracing::warn!(%error, "failed to renew a waiting node's lease"),
            Err(_) => tracing::warn!("failed to renew a waiting node's lease in time"),
        }
        pause.await;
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

#[cfg(test)]
mod tests {
    use super::{Env, Identity, NodeAgentConfig, PARALLEL_STARTS, Simulation, WAITING_LEASE_SECONDS};
    use serde_json::json;
    use std::time::Duration;
    use test_api::{Api, Faults, Server};
    use tokio::time::{sleep, timeout};

    #[tokio::test]
    async fn a_node_that_waits_for_its_start_renews_its_lease() {
        let env = Env::production();
        let api = Api::with_events(&env);
        api.put("leases", "kube-node-lease", "n1", json!({"spec": {}}));
        let server = Server::start(&api, &env, Faults::NONE).await;
        let simulation = Simulation::new(env);
        assert_eq!(simulation.starts.forget_permits(PARALLEL_STARTS), PARALLEL_STARTS);
        let mut config =
            NodeAgentConfig::new("n1", "127.0.0.1".parse().unwrap(), "/data".into(), "/run".into());
        config.api_servers = vec![server.address.clone()];
        let serving = Identity {
            cert_pem: String::new(),
            key_pem: String::new(),
        };
        let node = support::spawn(simulation.node(config, serving));
        let lease = || api.get("leases", "kube-node-lease", "n1").unwrap();
        let renewed = async {
            while lease()["spec"]["renewTime"].is_null() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(60), renewed).await.unwrap();
        assert_eq!(lease()["spec"]["leaseDurationSeconds"], WAITING_LEASE_SECONDS);
        assert!(api.list("nodes").is_empty() && !node.is_finished());
    }
}

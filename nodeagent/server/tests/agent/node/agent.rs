//! An agent whose machine and runtime are in memory. A new one can take over from it.

use nodeagent_server::{NodeAgent, NodeAgentConfig};
use nodeagent_server_host::host::FakeHost;
use nodeagent_server_runtime::runtime::FakeRuntime;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use support::Env;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub struct Node {
    pub host: Arc<FakeHost>,
    pub runtime: Arc<FakeRuntime>,
    agent: JoinHandle<anyhow::Result<()>>,
    cancel: CancellationToken,
}

impl Node {
    pub fn start(address: &str, dir: &Path, host: Arc<FakeHost>, runtime: Arc<FakeRuntime>) -> Self {
        let node_ip = "127.0.0.1".parse().expect("an address");
        let data = dir.join("data");
        let run = dir.join("run");
        let mut config = NodeAgentConfig::new("n1", node_ip, data, run);
        config.api_servers = vec![address.to_owned()];
        config.listen = "127.0.0.1:0".to_owned();
        config.kubelet_dir = dir.to_owned();
        config.observe_interval = Duration::from_millis(50);
        config.status_interval = Duration::from_millis(100);
        let cancel = CancellationToken::new();
        let agent = NodeAgent::new(
            config,
            Env::production(),
            Arc::clone(&runtime) as _,
            Arc::clone(&host) as _,
        );
        Self {
            agent: tokio::spawn(agent.run(cancel.clone())),
            host,
            runtime,
            cancel,
        }
    }

    pub async fn stop(self) -> (Arc<FakeHost>, Arc<FakeRuntime>) {
        self.cancel.cancel();
        self.agent.await.expect("a task").expect("a clean end");
        (self.host, self.runtime)
    }
}

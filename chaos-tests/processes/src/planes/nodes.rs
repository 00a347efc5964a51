//! Simulated nodes: real agents inside this program, on the bridge, with a simulated container runtime.

use super::keys::Keys;
use crate::places::add_own_address;
use chaos_store::Violation;
use chaos_store::history::now;
use chaos_tests::invariants::once_each;
use nodeagent_server::{FakeHost, FakeRuntime, NodeAgent, NodeAgentConfig};
use std::path::Path;
use std::sync::Arc;
use support::Env;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The last byte of the first node's address. The machines have lower ones.
const FIRST: u8 = 101;

/// All agents. They stop when this is dropped.
pub struct Nodes {
    runtimes: Vec<(&'static str, Arc<FakeRuntime>)>,
    agents: JoinSet<(&'static str, String)>,
}

impl Nodes {
    /// Starts an agent for each name.
    ///
    /// # Errors
    /// When an address or a certificate can't be made.
    pub fn start(
        names: &[&'static str],
        servers: &[String],
        keys: &Keys,
        directory: &Path,
        env: &dyn Fn() -> Env,
    ) -> anyhow::Result<Self> {
        let mut nodes = Self {
            runtimes: Vec::new(),
            agents: JoinSet::new(),
        };
        for (number, name) in (1_u8..).zip(names.iter().copied()) {
            let address = add_own_address(FIRST + number)?;
            let env = env();
            let runtime = FakeRuntime::new(Arc::clone(&env.clock), &format!("10.244.{number}"));
            let runtime = Arc::new(runtime);
            nodes.runtimes.push((name, Arc::clone(&runtime)));
            let data = directory.join(name);
            let run = directory.join(name).join("run");
            let mut config = NodeAgentConfig::new(name, address.into(), data, run);
            config.api_servers = servers.to_vec();
            config.ca_pem = Some(keys.ca()?);
            config.identity = Some(keys.node(name, &env)?);
            let agent = NodeAgent::new(config, env, runtime, Arc::new(FakeHost::new(8, 16 << 30)));
            nodes.agents.spawn(async move {
                let ended = match agent.run(CancellationToken::new()).await {
                    Ok(()) => "without being asked".to_owned(),
                    Err(error) => format!("{error:#}"),
                };
                (name, ended)
            });
        }
        Ok(nodes)
    }

    /// Checks that every agent is still running, and that no pod runs twice.
    ///
    /// # Errors
    /// Returns the violation if either check fails.
    pub fn look(&mut self) -> Result<(), Violation> {
        let ended = self.agents.try_join_next();
        if let Some(Ok((name, why))) = ended {
            return Err(Violation::crash(
                "an agent keeps running",
                format!("{name} ended: {why}"),
            ));
        }
        let running = self
            .runtimes
            .iter()
            .map(|(name, runtime)| (*name, runtime.running()));
        once_each(running, now())
    }
}

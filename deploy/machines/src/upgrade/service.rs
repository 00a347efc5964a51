//! Restarts this machine's server or agent through its supervisor, and checks that it comes back.

use super::READY_TIMEOUT;
use super::crashes::{self, STABLE_PERIOD};
use crate::processes::{self, Running, STOP_TIMEOUT};
use crate::regression::{Baseline, Candidate};
use crate::setup::node_is_ready;
use crate::systemd;
use crate::turn::health;
use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use support::Env;
use tokio::time::timeout;
use trireme_config::configuration::AGENT_PORT;
use trireme_config::flags::{Agent, Server};
use trireme_config::machine::{Part, config};
use trireme_config::members::CLIENT_PORT;
use trireme_config::saved::{read_agent, read_server};
use trireme_host::process;
use trireme_host::steps::until;

pub enum Config {
    Server(Box<Server>),
    Agent(Box<Agent>),
}

enum Supervisor {
    Systemd,
    /// An `init`, `join` or `restore` command that runs in the foreground.
    Foreground(Running),
    /// Another service manager, or none.
    Unknown,
}

/// The state that a restarted server or agent must reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    Ready,
    /// The process is ready and keeps running. This is required for a release that hasn't run on
    /// any machine yet.
    Steady,
    /// The process listens and keeps running. Used with `--force` or on a machine that was down, because
    /// readiness needs a working cluster.
    Started,
}

pub struct Service {
    pub part: Part,
    pub config: Config,
    /// The path of the server's or the agent's binary.
    pub program: PathBuf,
    pki: PathBuf,
    supervisor: Supervisor,
    env: Env,
}

impl Service {
    /// Looks up the server or the agent, and what supervises it.
    /// Returns `None` if `part` isn't set up on this machine.
    pub fn find(env: &Env, pki: &Path, part: Part) -> anyhow::Result<Option<Self>> {
        if !config(pki, part).exists() {
            return Ok(None);
        }
        let config = match part {
            Part::Server => Config::Server(Box::new(read_server(pki)?)),
            Part::Agent => Config::Agent(Box::new(read_agent(pki)?)),
        };
        let (supervisor, program) = match (systemd::program(pki, part), processes::supervisor(pki)) {
            (Some(program), _) => (Supervisor::Systemd, Some(program)),
            (None, Some(command)) => (Supervisor::Foreground(command.clone()), command.program()),
            (None, None) => (Supervisor::Unknown, None),
        };
        let program = program.or_else(|| processes::for_part(pki, part)?.program());
        Ok(Some(Self {
            part,
            config,
            program: program.map_or_else(std::env::current_exe, Ok)?,
            pki: pki.to_owned(),
            supervisor,
            env: env.clone(),
        }))
    }

    pub fn running(&self) -> Option<Running> {
        processes::for_part(&self.pki, self.part)
    }

    /// Whether something is expected to start the new binary: true if this service is running or has a known
    /// supervisor.
    pub fn is_restarted(&self) -> bool {
        !matches!(self.supervisor, Supervisor::Unknown) || self.running().is_some()
    }

    /// Whether this service accepts connections. An API server, store member or agent does so
    /// even without a quorum.
    pub async fn serves(&self) -> bool {
        let member = match &self.config {
            Config::Server(server) if server.external.urls.is_empty() => Some(server.address),
            _ => None,
        };
        let member = member.map(|address| SocketAddr::new(address, CLIENT_PORT).to_string());
        match member {
            Some(member) if self.connect(&member).await.is_ok() => true,
            _ => self.listens().await.is_ok(),
        }
    }

    /// Restarts this service, and waits until the new process has reached `goal`.
    ///
    /// # Errors
    /// Fails if the process keeps exiting, or doesn't reach the goal in time.
    pub async fn restart(&self, goal: Goal) -> anyhow::Result<()> {
        let old = self.running().map(|running| running.identity);
        let since = self.env.clock.now();
        if matches!(self.supervisor, Supervisor::Systemd) {
            systemd::restart(self.part)?;
            until(READY_TIMEOUT, async || {
                ensure!(
                    !old.is_some_and(|old| old.is_alive()),
                    "the old process is still running"
                );
                Ok(())
            })
            .await?;
        } else {
            process::end(old.as_slice(), STOP_TIMEOUT).await?;
        }
        let outlasts = async || crashes::outlasts(self.running().map(|running| running.identity)).await;
        let ready = until(READY_TIMEOUT, async || {
            self.is_ready(since).await?;
            if goal == Goal::Steady {
                outlasts().await?;
            }
            Ok(())
        });
        let started = until(READY_TIMEOUT, async || {
            self.listens().await?;
            outlasts().await
        });
        tokio::select! {
            biased;
            ready = ready => ready,
            started = started, if goal == Goal::Started => started,
            error = crashes::noticed(|| Some(self.running()?.identity)) => Err(error),
        }
    }

    /// Notes the problems that this service sees before its restart. A store machine has no diagnosis.
    pub async fn baseline(&self) -> anyhow::Result<Option<Baseline>> {
        match &self.config {
            Config::Server(server) if server.store_only => Ok(None),
            _ => self.candidate().baseline().await,
        }
    }

    /// Fails if there is a new problem that doesn't pass.
    pub async fn compare(&self, baseline: Option<&Baseline>) -> anyhow::Result<()> {
        match baseline {
            Some(_) => self.candidate().observe(baseline, Duration::ZERO).await,
            None => Ok(()),
        }
    }

    fn candidate(&self) -> Candidate<'_> {
        match &self.config {
            Config::Server(server) => Candidate::Server(&self.env, server),
            Config::Agent(agent) => Candidate::Worker(&self.env, agent),
        }
    }

    /// Returns the last lines of this service's log, formatted for an error message.
    pub fn log_tail(&self) -> String {
        let words = match &self.supervisor {
            Supervisor::Systemd => systemd::log_tail(self.part),
            Supervisor::Foreground(command) => command.log_tail(),
            Supervisor::Unknown => self.running().and_then(|running| running.log_tail()),
        };
        match words {
            Some(words) => format!("--- last lines of its log\n{}\n---", words.trim_end()),
            None => "its log isn't a file; see the output of the command that runs it".to_owned(),
        }
    }

    async fn listens(&self) -> anyhow::Result<()> {
        let address = match &self.config {
            // The agent opens this port once it has found its running pods again.
            Config::Agent(agent) => SocketAddr::new(agent.address, AGENT_PORT).to_string(),
            Config::Server(server) if server.store_only => {
                SocketAddr::new(server.address, CLIENT_PORT).to_string()
            }
            Config::Server(server) => server.api_address(),
        };
        self.connect(&address).await
    }

    async fn connect(&self, address: &str) -> anyhow::Result<()> {
        let connected = timeout(STABLE_PERIOD, self.env.net.connect(address)).await?;
        connected
            .map(drop)
            .with_context(|| format!("nothing listens on {address}"))
    }

    /// Checks that this service is ready. A Node's condition only counts if it was reported after `since`.
    async fn is_ready(&self, since: Timestamp) -> anyhow::Result<()> {
        self.listens().await?;
        match &self.config {
            Config::Agent(agent) => node_is_ready(&self.env, agent, since, None).await,
            Config::Server(server) => health::is_ready(&self.env, server).await,
        }
    }

    /// Whether this is a server that the cluster would miss.
    pub async fn is_working_server(&self) -> bool {
        matches!(&self.config, Config::Server(server) if health::is_ready(&self.env, server).await.is_ok())
    }
}

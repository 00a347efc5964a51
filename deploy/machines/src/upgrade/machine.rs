//! `trireme upgrade` on a machine that was set up by `init` or `join`.
//!
//! The binary is replaced on disk, and the server and the agent are each stopped gracefully.
//! Then systemd or the foreground command restarts them with the new binary.
//!
//! - A machine waits for its turn ([`crate::turn`]). A server also waits until the cluster can tolerate its
//!   loss. A machine that is down doesn't wait, because the upgrade may be what repairs it.
//! - If the server or the agent doesn't start, or the cluster is worse off than before, the whole machine
//!   rolls back to the previous binary, and the other machines abort their upgrades.

use super::TURN_TIMEOUT;
use super::release::{Installed, Release};
use super::restarts::Trial;
use super::service::{Config, Goal, Service};
use super::skew::{self, Versions};
use crate::regression::Baseline;
use crate::turn::{Nodes, Outcome, Purpose, Refusal, Turn, health, offer_to_nodes};
use anyhow::{bail, ensure};
use futures::future::BoxFuture;
use std::path::Path;
use std::time::Duration;
use support::Env;
use trireme_config::api;
use trireme_config::machine::Part;
use trireme_config::store::StoreClient;
use trireme_host::output::explain;
use trireme_host::steps::{Steps, Waiting, until};

/// How long to retry reporting the outcome to the other machines. If that fails, the turn expires by itself.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
#[error("the order to upgrade was withdrawn")]
pub(crate) struct Withdrawn;

/// Tells whether the upgrade is still wanted.
type Condition<'a> = &'a (dyn Fn() -> BoxFuture<'a, anyhow::Result<bool>> + Sync);

struct Machine {
    env: Env,
    /// The machine's server and agent, in this order. At least one of them is present.
    services: Vec<Service>,
    /// The digest of the release.
    digest: String,
    steps: Steps,
}

/// Installs the release on this machine and restarts everything with it.
///
/// # Errors
/// Fails if the machine isn't set up, a machine runs a release that is too old, the release has failed on
/// another machine, or the server or agent doesn't become ready.
pub async fn upgrade(pki: &Path, release: &Release, force: bool) -> anyhow::Result<()> {
    upgrade_while(pki, release, force, &|| Box::pin(async { Ok(true) })).await
}

/// Like [`upgrade`], but fails with [`Withdrawn`] if the condition ends before this machine's turn has come.
pub(crate) async fn upgrade_while(
    pki: &Path,
    release: &Release,
    force: bool,
    is_wanted: Condition<'_>,
) -> anyhow::Result<()> {
    let env = Env::production();
    let mut services = Vec::new();
    for part in [Part::Server, Part::Agent] {
        services.extend(Service::find(&env, pki, part)?);
    }
    let name = match services.first().map(|service| &service.config) {
        Some(Config::Server(server)) => server.name.clone(),
        Some(Config::Agent(agent)) => agent.name.clone(),
        None => bail!(
            "this machine isn't part of a cluster: {} has no configuration",
            pki.display()
        ),
    };
    versions(&env, &name, &services, force).await.check_for(release)?;
    let machine = Machine {
        env,
        services,
        steps: Steps::begin(&format!("upgrading {name}:")),
        digest: release.digest.clone(),
    };
    if !machine.services.iter().any(Service::is_restarted) {
        machine.install(release)?;
        let program = machine.services[0].program.display();
        machine
            .steps
            .finish(&format!("{program} is the new release; nothing runs it yet"));
        return Ok(());
    }
    let goal = if !force && machine.is_up().await {
        Goal::Ready
    } else {
        Goal::Started
    };
    machine.upgrade(release, goal, is_wanted).await
}

/// Finds the versions that this machine and its cluster run. A worker may read nothing about other machines.
async fn versions(env: &Env, name: &str, services: &[Service], force: bool) -> Versions {
    let mut versions = Versions::default();
    for process in services.iter().filter_map(Service::running) {
        versions.add_process(name, process.identity);
    }
    // `--force` doesn't ask the cluster. When all machines start with a new binary, the store has their old
    // records until they have written new ones.
    if !force && let Config::Server(server) = &services[0].config {
        let clients = StoreClient::new(env, server).and_then(|store| {
            let admin = (!server.store_only).then(|| api::for_server(env, server));
            Ok((store, admin.transpose()?))
        });
        match clients {
            Ok((store, admin)) => versions.add_cluster(env, &store, admin.as_ref()).await,
            Err(error) => skew::warn("the other machines", &error),
        }
    }
    versions
}

impl Machine {
    /// Whether the machine's server, or on a worker its agent, is running and listening, and
    /// isn't crash-looping.
    async fn is_up(&self) -> bool {
        self.services[0].running().is_some() && self.services[0].serves().await
    }

    async fn upgrade(&self, release: &Release, goal: Goal, is_wanted: Condition<'_>) -> anyhow::Result<()> {
        let mut turn = self.turn();
        let mut baseline = None;
        let installing = async {
            if goal == Goal::Ready {
                baseline = self
                    .steps
                    .step("waiting for this machine's turn", self.wait(&mut turn, is_wanted))
                    .await?;
            }
            // Install only after the wait. Otherwise, a restart during it would run the release out of turn.
            let installed = self.install(release)?;
            if goal == Goal::Ready
                && let Err(error) = until(REPORT_TIMEOUT, async || turn.confirm().await).await
            {
                installed.iter().try_for_each(Installed::undo)?;
                return Err(error.context("failed to renew this machine's turn, so it isn't upgraded"));
            }
            Ok(installed)
        };
        let installed = match installing.await {
            Ok(installed) => installed,
            Err(error) => {
                self.report_outcome(Outcome::NotTried, Duration::ZERO).await;
                return Err(error);
            }
        };
        let is_new = installed.iter().any(|installed| installed.previous.is_some());
        let wanted = match goal {
            Goal::Ready if is_new && !turn.is_proven().await => Goal::Steady,
            goal => goal,
        };
        let trial = Trial {
            steps: &self.steps,
            turn: &turn,
            services: &self.services,
            goal: wanted,
            baseline,
            action: "upgrading its",
            former: "the previous program",
        };
        let undo = || {
            ensure!(
                is_new,
                "this machine ran the same program before, so there is none to return to"
            );
            installed.iter().try_for_each(Installed::undo)?;
            Ok("this machine runs the previous release again")
        };
        // The turn ends after a rollback, so that no other machine restarts while this one is down.
        if let Err(error) = trial.run(undo).await {
            self.report_outcome(Outcome::Failed, REPORT_TIMEOUT).await;
            return Err(error);
        }
        let time_limit = if goal == Goal::Ready {
            REPORT_TIMEOUT
        } else {
            Duration::ZERO
        };
        self.report_outcome(Outcome::Worked, time_limit).await;
        if let Some(previous) = installed.iter().find_map(|installed| installed.previous.as_ref()) {
            println!("  the previous program is {}", previous.display());
        }
        self.steps.finish("this machine runs the new release");
        Ok(())
    }

    fn install(&self, release: &Release) -> anyhow::Result<Vec<Installed>> {
        let mut installed = Vec::new();
        for (index, service) in self.services.iter().enumerate() {
            if self.services[..index]
                .iter()
                .all(|other| other.program != service.program)
            {
                let working = service.running().map(|running| running.image());
                installed.push(release.install(&service.program, working.as_deref())?);
            }
        }
        Ok(installed)
    }

    /// Waits until it is this machine's turn and the cluster can tolerate its loss.
    async fn wait(&self, turn: &mut Turn<'_>, is_wanted: Condition<'_>) -> anyhow::Result<Option<Baseline>> {
        let mut waiting = Waiting::new(TURN_TIMEOUT);
        loop {
            let asking = async {
                let baseline = match turn.acquire(self.prepare()).await {
                    Ok(()) => self.services[0].baseline().await,
                    Err(error) => Err(error),
                };
                ensure!(is_wanted().await?, Withdrawn);
                baseline
            };
            let error = match asking.await {
                Ok(baseline) => return Ok(baseline),
                Err(error) => error,
            };
            let reason = match error.downcast_ref() {
                Some(Refusal::FailedOn(_)) => return Err(error),
                None if error.is::<Withdrawn>() => return Err(error),
                Some(refusal) => refusal.to_string(),
                None => format!("{} (--force doesn't wait)", explain(&error)),
            };
            waiting.because(&reason).await?;
        }
    }

    /// On a server, checks that the cluster can do without it, and creates the nodes' record.
    async fn prepare(&self) -> anyhow::Result<()> {
        if let Config::Server(server) = &self.services[0].config {
            health::can_spare(&self.env, server, &server.address.to_string()).await?;
            if !server.store_only {
                offer_to_nodes(&api::for_server(&self.env, server)?).await?;
            }
        }
        Ok(())
    }

    fn turn(&self) -> Turn<'_> {
        let (env, purpose) = (&self.env, Purpose::Upgrade(&self.digest));
        match &self.services[0].config {
            Config::Server(server) => Turn::among_servers(env, server, purpose),
            Config::Agent(agent) => Turn::among_nodes(env, Nodes::AsNode(env, agent), &agent.name, purpose),
        }
    }

    /// Reports the upgrade's outcome, and lets the next machine proceed. Tries at least once, even if
    /// `time_limit` is zero.
    async fn report_outcome(&self, outcome: Outcome, time_limit: Duration) {
        // Success on a server without an agent proves nothing for nodes, so it isn't reported to them.
        let has_agent = self.services.iter().any(|service| service.part == Part::Agent);
        let telling = until(time_limit, async || {
            self.turn().finish(outcome).await?;
            if let Config::Server(server) = &self.services[0].config
                && !server.store_only
                && (outcome == Outcome::Failed || has_agent)
            {
                let (env, purpose) = (&self.env, Purpose::Upgrade(&self.digest));
                let nodes = Turn::among_nodes(env, Nodes::AsServer(env, server), &server.name, purpose);
                nodes.finish(outcome).await?;
            }
            Ok(())
        });
        if let Err(error) = telling.await {
            eprintln!(
                "failed to tell the other machines how the upgrade went: {}",
                explain(&error)
            );
        }
    }
}

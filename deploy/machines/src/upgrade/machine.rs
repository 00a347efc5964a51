//! `trireme upgrade` on a machine that was set up by `init` or `join`.
//!
//! The binary is replaced on disk, and the server and the agent are each stopped gracefully.
//! Then systemd or the foreground command restarts them with the new binary.
//!
//! - A machine waits for its turn ([`super::turns`]). A server also waits until the cluster can tolerate its
//!   loss. A machine that is down doesn't wait, because the upgrade may be what repairs it.
//! - If the server or the agent doesn't start, or the cluster is worse off than before, the whole machine
//!   rolls back to the previous binary, and the other machines abort their upgrades.

use super::TURN_TIMEOUT;
use super::release::{Installed, Release};
use super::service::{Config, Goal, Service};
use super::turns::{Attempt, Board, Outcome, Permission, offer_to_nodes};
use crate::access::Access;
use crate::overview::{self, Overview};
use crate::regression::Baseline;
use crate::setup::as_node;
use anyhow::{Context as _, bail, ensure};
use futures::future::BoxFuture;
use std::path::Path;
use std::time::Duration;
use support::Env;
use trireme_config::api;
use trireme_config::flags::Server;
use trireme_config::machine::{Part, admin_conf};
use trireme_config::members::{self, Members};
use trireme_config::pki::Pki;
use trireme_config::store::StoreClient;
use trireme_host::output::explain;
use trireme_host::steps::{Steps, Waiting, until};

/// How long to retry reporting the outcome to the other machines. If that fails, the turn expires by itself.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// The release wasn't tried, because it has failed on this other machine.
#[derive(Debug, thiserror::Error)]
#[error("this release has failed on {0}, so it isn't installed here. Upgrade {0} first, or use --force")]
pub(crate) struct FailedElsewhere(pub String);

#[derive(Debug, thiserror::Error)]
#[error("the order to upgrade was withdrawn")]
pub(crate) struct Withdrawn;

/// Tells whether the upgrade is still wanted.
type Condition<'a> = &'a (dyn Fn() -> BoxFuture<'a, anyhow::Result<bool>> + Sync);

struct Machine {
    env: Env,
    /// The machine's server and agent, in this order. At least one of them is present.
    services: Vec<Service>,
    attempt: Attempt,
    steps: Steps,
}

/// Installs the release on this machine and restarts everything with it.
///
/// # Errors
/// Fails if the machine isn't set up, the release has failed on another machine, or the server or agent
/// doesn't become ready.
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
    let machine = Machine {
        env,
        services,
        steps: Steps::begin(&format!("upgrading {name}:")),
        attempt: Attempt {
            machine: name,
            release: release.digest.clone(),
        },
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

impl Machine {
    /// Whether the machine's server, or on a worker its agent, is running and listening, and
    /// isn't crash-looping.
    async fn is_up(&self) -> bool {
        self.services[0].running().is_some() && self.services[0].serves().await
    }

    async fn upgrade(&self, release: &Release, goal: Goal, is_wanted: Condition<'_>) -> anyhow::Result<()> {
        let mut baseline = None;
        let installing = async {
            if goal == Goal::Ready {
                baseline = self
                    .steps
                    .step("waiting for this machine's turn", self.wait(is_wanted))
                    .await?;
            }
            // Install only after the wait. Otherwise, a restart during it would run the release out of turn.
            self.install(release)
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
            Goal::Ready if is_new && !self.is_proven().await => Goal::Steady,
            goal => goal,
        };
        for (index, service) in self.services.iter().enumerate() {
            let step = format!("upgrading its {}", service.part.role());
            let restarting = async {
                service.restart(wanted).await?;
                let is_last = index + 1 == self.services.len();
                self.services[0]
                    .compare(baseline.as_ref().filter(|_| is_last))
                    .await
            };
            if let Err(error) = self.steps.step(&step, restarting).await {
                eprintln!("{}", service.log_tail());
                // Roll back before ending the turn, so that no other machine restarts while this one is down.
                let back = self.roll_back(&installed, &self.services[..=index], goal).await;
                self.report_outcome(Outcome::Failed, REPORT_TIMEOUT).await;
                let now = back.unwrap_or_else(|error| explain(&error));
                bail!("{}; {now}", explain(&error));
            }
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

    async fn is_proven(&self) -> bool {
        match self.boards() {
            Ok(boards) => boards[0].has_proven(&self.attempt).await,
            Err(_) => false,
        }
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

    /// Restores the previous binary and restarts the services in `restarted` with it.
    /// Returns a message that says what the machine runs now.
    async fn roll_back(
        &self,
        installed: &[Installed],
        restarted: &[Service],
        goal: Goal,
    ) -> anyhow::Result<String> {
        ensure!(
            installed.iter().any(|installed| installed.previous.is_some()),
            "this machine ran the same program before, so there is none to return to"
        );
        installed.iter().try_for_each(Installed::undo)?;
        for service in restarted {
            let step = format!("returning its {} to the previous program", service.part.role());
            self.steps.step(&step, service.restart(goal)).await?;
        }
        Ok("this machine runs the previous release again".to_owned())
    }

    /// Waits until it is this machine's turn and the cluster can tolerate its loss.
    async fn wait(&self, is_wanted: Condition<'_>) -> anyhow::Result<Option<Baseline>> {
        let mut waiting = Waiting::new(TURN_TIMEOUT);
        loop {
            let mut baseline = None;
            let asking = async {
                let permission = self.request_turn().await;
                if matches!(permission, Ok(Permission::Go)) {
                    baseline = self.services[0].baseline().await?;
                }
                ensure!(is_wanted().await?, Withdrawn);
                permission
            };
            let reason = match asking.await {
                Ok(Permission::Go) => return Ok(baseline),
                Err(error) if error.is::<Withdrawn>() => return Err(error),
                Ok(Permission::Stop(machine)) => return Err(FailedElsewhere(machine).into()),
                Ok(Permission::Wait(machine)) => format!("{machine} is being upgraded"),
                Err(error) => format!("{} (--force doesn't wait)", explain(&error)),
            };
            waiting.because(&reason).await?;
        }
    }

    async fn request_turn(&self) -> anyhow::Result<Permission> {
        let boards = self.boards()?;
        // Take the turn before checking the cluster's health, so that two servers can't both pass the check.
        let permission = boards[0].take(&self.attempt).await?;
        if let (Permission::Go, Config::Server(server)) = (&permission, &self.services[0].config) {
            let overview = overview(&self.env, server).await?;
            overview.can_spare(&server.address.to_string())?;
            if let Some(Board::Nodes(admin)) = boards.get(1) {
                offer_to_nodes(admin).await?;
            }
        }
        Ok(permission)
    }

    /// Returns the shared upgrade records that this machine can access.
    /// The first one is used to wait for its turn.
    fn boards(&self) -> anyhow::Result<Vec<Board>> {
        Ok(match &self.services[0].config {
            Config::Agent(agent) => {
                let client = as_node(&self.env, agent)?.context("the cluster hasn't admitted this node")?;
                vec![Board::Nodes(client)]
            }
            Config::Server(server) if server.store_only => {
                vec![Board::Servers(StoreClient::new(&self.env, server)?)]
            }
            Config::Server(server) => vec![
                Board::Servers(StoreClient::new(&self.env, server)?),
                Board::Nodes(api::of_server(&self.env, server)?),
            ],
        })
    }

    /// Reports the upgrade's outcome, and lets the next machine proceed. Tries at least once, even if
    /// `time_limit` is zero.
    async fn report_outcome(&self, outcome: Outcome, time_limit: Duration) {
        // Success on a server without an agent proves nothing for nodes, so it isn't reported to them.
        let has_agent = self.services.iter().any(|service| service.part == Part::Agent);
        let concerned = if outcome == Outcome::Failed || has_agent {
            2
        } else {
            1
        };
        let telling = until(time_limit, async || {
            for board in self.boards()?.iter().take(concerned) {
                board.finish(&self.attempt, outcome).await?;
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

/// Returns the cluster state that this machine can see. A dedicated store member sees only the store.
pub(super) async fn overview(env: &Env, server: &Server) -> anyhow::Result<Overview> {
    let pki = &server.keys.pki;
    if !server.store_only {
        let access = Access::by_kubeconfig(&admin_conf(pki))?;
        return Ok(Overview::of_control_plane(&access).await.0);
    }
    let known = members::known(pki)?;
    let members = Members::new(env, &Pki::new(pki), server.store_endpoints(&known))?;
    Ok(Overview {
        store: overview::store(&members, known).await,
        ..Overview::default()
    })
}

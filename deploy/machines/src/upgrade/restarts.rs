//! Restarts a machine's services with a new program or configuration, and rolls back if that fails.

use super::TURN_TIMEOUT;
use super::service::{Goal, Service};
use crate::desired::local::Local;
use crate::regression::Baseline;
use crate::turn::{Purpose, Refusal, Turn, health};
use anyhow::{Context as _, bail};
use support::Env;
use trireme_config::flags::Server;
use trireme_config::machine::{Part, config};
use trireme_host::files;
use trireme_host::output::explain;
use trireme_host::steps::{Steps, until};

/// A change that is on disk, and takes effect with a restart.
pub struct Trial<'a> {
    pub steps: &'a Steps,
    pub turn: &'a Turn<'a>,
    pub services: &'a [Service],
    pub goal: Goal,
    pub baseline: Option<Baseline>,
    /// The words before a service's role in the names of the steps, such as "upgrading its".
    pub action: &'a str,
    /// What a rollback returns to.
    pub former: &'a str,
}

impl Trial<'_> {
    /// Restarts the services in their order. If one fails or the cluster is worse off, calls `undo` and
    /// restarts them again. `undo` returns a sentence about the result, for the error.
    pub async fn run(&self, undo: impl FnOnce() -> anyhow::Result<&'static str>) -> anyhow::Result<()> {
        for (index, service) in self.services.iter().enumerate() {
            let step = format!("{} {}", self.action, service.part.role());
            let restarting = self.turn.keep_alive(async {
                service.restart(self.goal).await?;
                let baseline = self
                    .baseline
                    .as_ref()
                    .filter(|_| index + 1 == self.services.len());
                self.services[0].compare(baseline).await
            });
            if let Err(error) = self.steps.step(&step, restarting).await {
                eprintln!("{}", service.log_tail());
                let returning = self.turn.keep_alive(async {
                    let result = undo()?;
                    for service in &self.services[..=index] {
                        let step = format!("returning its {} to {}", service.part.role(), self.former);
                        self.steps.step(&step, self.roll_back(service)).await?;
                    }
                    anyhow::Ok(result.to_owned())
                });
                let result = returning.await.unwrap_or_else(|error| explain(&error));
                bail!("{}; {result}", explain(&error));
            }
        }
        Ok(())
    }

    async fn roll_back(&self, service: &Service) -> anyhow::Result<()> {
        if self.goal == Goal::Started {
            return service.restart(Goal::Started).await;
        }
        // This command may have been suspended until it lost its turn. No other error holds up a repair.
        let waiting = until(TURN_TIMEOUT, async || {
            if service.is_working_server().await
                && let Err(error) = self.turn.reclaim().await
                && matches!(error.downcast_ref(), Some(Refusal::Taken(_)))
            {
                return Err(error);
            }
            Ok(())
        });
        waiting.await?;
        service.restart(Goal::Ready).await
    }
}

/// Restarts a working server for a changed configuration, in its turn.
/// If that makes anything worse, it returns to the `former` text of its configuration file.
pub async fn restart_server(
    steps: &Steps,
    server: &Server,
    former: Option<&str>,
    is_new_unit: bool,
) -> anyhow::Result<()> {
    let env = Env::production();
    let pki = &server.keys.pki;
    let service = Service::find(&env, pki, Part::Server)?.context("the server's configuration is gone")?;
    let mut turn = Turn::among_servers(&env, server, Purpose::Restart);
    let waiting = until(TURN_TIMEOUT, async || {
        turn.acquire(health::can_restart(&env, server)).await?;
        let baseline = service.baseline().await?;
        turn.confirm().await.map(|()| baseline)
    });
    let baseline = steps.step("waiting for this server's turn", waiting).await?;
    // The server may have restarted meanwhile, because another one has given the cluster the same settings.
    let is_current = service.running().is_some_and(|process| process.is_this_program());
    let is_done = is_current && !is_new_unit && Local::new(pki, Part::Server).is_unchanged();
    let trial = Trial {
        steps,
        turn: &turn,
        services: &[service],
        goal: Goal::Steady,
        baseline,
        action: "restarting the",
        former: "the former settings",
    };
    let undo = || {
        let former = former.context("there are no former settings to return to")?;
        files::write_theirs(&config(pki, Part::Server), former.as_bytes())?;
        Ok("the server runs with its former settings again")
    };
    let restarted = if is_done { Ok(()) } else { trial.run(undo).await };
    if let Err(error) = turn.release().await {
        eprintln!("failed to end this server's turn: {}", explain(&error));
    }
    restarted
}

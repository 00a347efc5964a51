//! Turns for restarts that aren't upgrades. They use the records of upgrades, so that the two never overlap.

use super::TURN_TIMEOUT;
use super::machine::overview;
use super::service::{Goal, Service};
use super::turns::{Attempt, Board, Outcome, Permission};
use crate::desired::local::Local;
use crate::rotation;
use anyhow::{Context as _, bail, ensure};
use support::Env;
use trireme_config::flags::Server;
use trireme_config::machine::{Part, config};
use trireme_config::store::StoreClient;
use trireme_host::files;
use trireme_host::output::explain;
use trireme_host::steps::{Steps, until};

/// A server's right to restart. One server has it at a time.
pub struct Turn<'a> {
    env: &'a Env,
    server: &'a Server,
    board: Board,
    attempt: Attempt,
}

impl<'a> Turn<'a> {
    /// Returns the turn in which a server takes the cluster's settings over.
    pub fn of_settings(env: &'a Env, server: &'a Server) -> anyhow::Result<Self> {
        Self::new(env, server, "settings")
    }

    fn new(env: &'a Env, server: &'a Server, purpose: &str) -> anyhow::Result<Self> {
        Ok(Self {
            env,
            server,
            board: Board::Servers(StoreClient::new(env, server)?),
            attempt: Attempt {
                machine: format!("{} ({purpose})", server.name),
                release: purpose.to_owned(),
            },
        })
    }

    /// Takes the turn if it is free and the cluster can do without this server.
    ///
    /// # Errors
    /// Says what to wait for.
    pub async fn take(&self) -> anyhow::Result<()> {
        ensure!(
            !rotation::command::is_under_way(self.env, self.server).await?,
            "the cluster's keys are being replaced"
        );
        match self.board.take(&self.attempt).await? {
            Permission::Go => {}
            Permission::Wait(machine) | Permission::Stop(machine) => {
                bail!("{machine} has the turn, which expires after 15 minutes")
            }
        }
        let address = self.server.address.to_string();
        let overview = overview(self.env, self.server).await;
        let spared = overview.and_then(|overview| overview.can_restart(&address).map_err(anyhow::Error::new));
        if spared.is_err() {
            self.end().await?;
        }
        spared
    }

    /// Whether any server has the turn.
    pub async fn is_taken(&self) -> anyhow::Result<bool> {
        self.board.is_taken().await
    }

    /// Ends the turn, if this server has it.
    pub async fn end(&self) -> anyhow::Result<()> {
        self.board.finish(&self.attempt, Outcome::NotTried).await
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
    let turn = Turn::new(&env, server, "restart")?;
    let waiting = until(TURN_TIMEOUT, async || {
        turn.take().await?;
        service.baseline().await
    });
    let baseline = steps.step("waiting for this server's turn", waiting).await?;
    // The server may have restarted meanwhile, because another one has given the cluster the same settings.
    let is_current = service.running().is_some_and(|process| process.is_this_program());
    let is_done = is_current && !is_new_unit && Local::new(pki, Part::Server).is_unchanged();
    let mut restarted = Ok(());
    if !is_done {
        restarted = steps
            .step("restarting the server", async {
                service.restart(Goal::Steady).await?;
                service.compare(baseline.as_ref()).await
            })
            .await;
    }
    if let (Err(error), Some(former)) = (&restarted, former) {
        eprintln!("{}", service.log_tail());
        files::write_theirs(&config(pki, Part::Server), former.as_bytes())?;
        steps
            .step("returning to the former settings", service.restart(Goal::Ready))
            .await?;
        restarted = Err(anyhow::anyhow!(
            "{}; the server runs with its former settings again",
            explain(error)
        ));
    }
    if let Err(error) = turn.end().await {
        eprintln!("failed to end this server's turn: {}", explain(&error));
    }
    restarted
}

//! Starts a machine's server and agent. Of its systemd units, it restarts only those whose configuration or
//! program has changed.

use crate::cli::Machine;
use crate::desired::local::Local;
use crate::duplicate_name::DuplicateName;
use crate::foreground::Children;
use crate::setup::{Revoked, supervise_children};
use crate::{processes, systemd, upgrade};
use jiff::Timestamp;
use std::time::Duration;
use support::Env;
use tokio_util::sync::CancellationToken;
use trireme_config::api;
use trireme_config::flags::Server;
use trireme_config::machine::{Directories, Part};
use trireme_host::output::explain;
use trireme_host::steps::Steps;

/// The pause after a failed wait doubles, so that a lasting failure doesn't fill the log.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

/// Whether the machine belonged to its cluster before this command.
pub enum Membership {
    New,
    Existing {
        /// The server's configuration before this command changed it.
        former: Option<String>,
    },
}

/// Starts the machine's server and agent, and waits for `ready`.
/// If a signal interrupts the wait, the error calls the machine `what`.
///
/// With systemd, this returns once the processes are ready, and leaves them running even after a failure.
/// In the foreground, it supervises them until a signal arrives, and may call `ready` several times.
///
/// `ready` gets the time since which the agent must have reported.
pub async fn run(
    steps: &Steps,
    machine: &Machine,
    what: &str,
    membership: &Membership,
    mut ready: impl AsyncFnMut(Timestamp) -> anyhow::Result<()>,
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    let directories = &machine.directories;
    let now = Timestamp::now();
    if machine.foreground || !systemd::is_running() {
        if !machine.foreground {
            println!("  systemd isn't running: everything runs in the foreground until SIGTERM or Ctrl-C");
        }
        let children = Children::start(directories, &directories.parts())?;
        let waiting = wait_in_foreground(membership, children.is_any_removed(), async || ready(now).await);
        return supervise_children(Some(children), what, Box::pin(waiting), cancel).await;
    }
    let former = match membership {
        Membership::New => None,
        Membership::Existing { former } => former.as_deref(),
    };
    let starting = async {
        let started = start_units(steps, directories, former).await?;
        if started.is_empty() {
            println!("  nothing has changed, so nothing is restarted");
        }
        ready(if started.contains(&Part::Agent) {
            now
        } else {
            Timestamp::UNIX_EPOCH
        })
        .await
    };
    supervise_children(None, what, starting, cancel).await
}

/// Waits for `ready`. An error stops the machine, and the cluster may need an existing member for its quorum.
/// So such a member fails only if the cluster has turned it away.
pub async fn wait_in_foreground(
    membership: &Membership,
    is_removed: impl Fn() -> bool,
    mut ready: impl AsyncFnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut delay = MIN_RETRY_DELAY;
    loop {
        let Err(error) = ready().await else {
            return Ok(());
        };
        let is_refused = error.is::<Revoked>() || error.is::<DuplicateName>() || is_removed();
        if is_refused || matches!(membership, Membership::New) {
            return Err(error);
        }
        eprintln!(
            "warning: {}\n  this machine keeps running, and tries again",
            explain(&error)
        );
        tokio::time::sleep(delay).await;
        delay = (delay * 2).min(MAX_RETRY_DELAY);
    }
}

/// Returns the parts that were started or restarted. A server that works waits for its turn, and returns to
/// the `former` text of its configuration if it doesn't start.
async fn start_units(
    steps: &Steps,
    directories: &Directories,
    former: Option<&str>,
) -> anyhow::Result<Vec<Part>> {
    let pki = &directories.pki;
    crate::proxy::save(directories)?;
    let mut started = Vec::new();
    for part in directories.parts() {
        let is_new_unit = systemd::install(directories, part)?;
        let running = processes::for_part(pki, part);
        let is_current = running.as_ref().is_some_and(|process| process.is_this_program());
        if is_current && !is_new_unit && Local::new(pki, part).is_unchanged() {
            continue;
        }
        started.push(part);
        if part == Part::Server && running.is_some() {
            let server = directories.server()?;
            if works(&server).await {
                upgrade::restart_server(steps, &server, former, is_new_unit).await?;
                continue;
            }
        }
        systemd::restart(part)?;
    }
    Ok(started)
}

/// A server that doesn't work needs no turn. The restart may be what repairs it.
async fn works(server: &Server) -> bool {
    let env = Env::production();
    if !server.store_only {
        return async { api::ready(&api::for_server(&env, server)?).await }
            .await
            .is_ok();
    }
    let own = server.store_endpoints(&[]);
    let found = crate::quorum::find(&env, &trireme_config::pki::Pki::new(&server.keys.pki), &own).await;
    found.is_ok_and(|member| member.is_some())
}

#[cfg(test)]
mod tests {
    use super::{DuplicateName, Membership, Revoked, wait_in_foreground};
    use anyhow::{Context as _, anyhow};

    const EXISTING: Membership = Membership::Existing { former: None };

    /// Waits for a machine that gets ready after these errors. Returns the error that ends the wait.
    async fn wait(membership: &Membership, is_removed: bool, errors: Vec<anyhow::Error>) -> Option<String> {
        let mut errors = errors.into_iter();
        let ready = async || errors.next().map_or(Ok(()), Err).context("a step failed");
        let result = wait_in_foreground(membership, || is_removed, ready).await;
        result.err().map(|error| error.root_cause().to_string())
    }

    fn outage() -> Vec<anyhow::Error> {
        (0..100).map(|_| anyhow!("no leader")).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_existing_member_outlasts_an_outage_of_the_api() {
        assert_eq!(wait(&EXISTING, false, outage()).await, None);
        assert_eq!(
            wait(&Membership::New, false, outage()).await.unwrap(),
            "no leader"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_stops_when_the_cluster_turns_it_away() {
        assert_eq!(wait(&EXISTING, true, outage()).await.unwrap(), "no leader");
        let duplicate = DuplicateName {
            name: "w1".to_owned(),
            address: [192, 0, 2, 1].into(),
        };
        for refusal in [anyhow::Error::new(Revoked), duplicate.into()] {
            let expected = refusal.to_string();
            let errors = vec![anyhow!("no leader"), refusal];
            assert_eq!(wait(&EXISTING, false, errors).await, Some(expected));
        }
    }
}

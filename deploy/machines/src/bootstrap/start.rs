//! Starts a machine's server and agent. Of its systemd units, it restarts only those whose configuration or
//! program has changed.

use crate::cli::Machine;
use crate::desired::local::Local;
use crate::foreground::Children;
use crate::setup::supervise_children;
use crate::{processes, systemd, upgrade};
use jiff::Timestamp;
use support::Env;
use tokio_util::sync::CancellationToken;
use trireme_config::api;
use trireme_config::flags::Server;
use trireme_config::machine::{Directories, Part};
use trireme_host::steps::Steps;

/// Starts the machine's server and agent, and waits for `ready`.
/// If a signal interrupts the wait, the error calls the machine `what`.
///
/// With systemd, this returns once the processes are ready, and leaves them running even after a failure.
/// In the foreground, it supervises them until a signal arrives.
///
/// `former` is the server's configuration before this command changed it.
/// `ready` gets the time since which the agent must have reported.
pub async fn run(
    steps: &Steps,
    machine: &Machine,
    what: &str,
    former: Option<&str>,
    ready: impl AsyncFnOnce(Timestamp) -> anyhow::Result<()>,
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    let directories = &machine.directories;
    let now = Timestamp::now();
    if machine.foreground || !systemd::is_running() {
        if !machine.foreground {
            println!("  systemd isn't running: everything runs in the foreground until SIGTERM or Ctrl-C");
        }
        let children = Children::start(directories, &directories.parts())?;
        return supervise_children(Some(children), what, ready(now), cancel).await;
    }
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

/// Returns the parts that were started or restarted. A server that works waits for its turn, and returns to
/// the `former` text of its configuration if it doesn't start.
async fn start_units(
    steps: &Steps,
    directories: &Directories,
    former: Option<&str>,
) -> anyhow::Result<Vec<Part>> {
    let pki = &directories.pki;
    let mut started = Vec::new();
    for part in directories.parts() {
        let is_new_unit = systemd::install(directories, part)?;
        let running = processes::of_part(pki, part);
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
        return async { api::ready(&api::of_server(&env, server)?).await }
            .await
            .is_ok();
    }
    let own = server.store_endpoints(&[]);
    let found = crate::quorum::find(&env, &trireme_config::pki::Pki::new(&server.keys.pki), &own).await;
    found.is_ok_and(|member| member.is_some())
}

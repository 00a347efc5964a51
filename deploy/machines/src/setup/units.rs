//! Starts a machine's systemd units, and restarts only those whose configuration or program has changed.

use crate::desired::local::Local;
use crate::{processes, systemd, upgrade};
use support::Env;
use trireme_config::api;
use trireme_config::flags::Server;
use trireme_config::machine::{Directories, Part};
use trireme_host::steps::Steps;

/// Returns the parts that were started or restarted. A server that works waits for its turn, and returns to the
/// `former` text of its configuration if it doesn't start.
pub async fn start(
    steps: &Steps,
    directories: &Directories,
    former: Option<&str>,
) -> anyhow::Result<Vec<Part>> {
    let (pki, mut started) = (&directories.pki, Vec::new());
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

//! `trireme server rejoin`: sets this machine's store aside, and starts its server with the data
//! of the other members.
//!
//! It needs no token, keeps the machine's keys, settings, pods and volumes, and can be repeated. The member gets a new
//! id, so no vote counts twice. When the command gives up waiting, the transfer goes on.

use crate::bootstrap::start::{Membership, wait_in_foreground};
use crate::foreground::Children;
use crate::{integrity, processes, quorum, setup, systemd, unfinished};
use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use kvstore_server::Member;
use std::slice;
use std::time::Duration;
use support::Env;
use trireme_config::flags::Server;
use trireme_config::machine::{Directories, Part};
use trireme_config::members::{self, KnownMember};
use trireme_config::pki::Pki;
use trireme_config::{api, configuration};
use trireme_host::steps::{Steps, until};
use trireme_host::sudo;

/// How long the others may take to elect a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a large store may take to arrive. In the foreground, the command only warns after this time.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1800);

/// Runs `trireme server rejoin`.
///
/// # Errors
/// Fails without a change if this machine has no member, or the others have no quorum without it.
pub async fn rejoin(directories: &Directories) -> anyhow::Result<()> {
    sudo::require_root()?;
    let env = Env::production();
    let pki = &directories.pki;
    let server = directories.server()?;
    unfinished::reject_if_restoring(pki)?;
    unfinished::reject_if_leaving(pki)?;
    ensure!(
        server.external.urls.is_empty(),
        "this server has no member of the store"
    );
    integrity::prepare(&server)?;
    let config = configuration::member(&server)?;
    let steps = Steps::begin("replacing this member's data:");
    let asking = until(ELECTION_TIMEOUT, async || is_dispensable(&env, &server).await);
    steps
        .step("asking the other members", asking)
        .await
        .context("nothing was changed")?;

    let has_unit = systemd::is_installed(pki, Part::Server);
    if has_unit {
        systemd::stop(Part::Server)?;
    } else {
        processes::stop(pki).await?;
    }
    // The member isn't run here, because a server without a store joins by itself.
    let moving = async { Ok(Member::rejoin(config, env.clone()).await.map(drop)?) };
    let moved = steps.step("setting the store's files aside", moving).await;
    let children = if has_unit {
        systemd::restart(Part::Server)?;
        moved?;
        None
    } else {
        moved.context("this machine is stopped; start it as usual, or repeat the command")?;
        println!("  everything runs in the foreground until SIGTERM or Ctrl-C");
        Some(Children::start(directories, &directories.parts())?)
    };
    let is_removed = children.as_ref().map(Children::is_any_removed);
    let ready = async {
        receive(&steps, is_removed, async || serves(&env, &server).await).await?;
        println!(
            "  you can delete the former files in {}",
            server.data.join("damaged-*").display()
        );
        steps.finish("ready");
        Ok(())
    };
    setup::supervise_children(children, "server", ready, support::shutdown_signal()?).await
}

/// Waits until `check` succeeds. `is_removed` is given in the foreground, where an error stops the machine.
async fn receive(
    steps: &Steps,
    is_removed: Option<impl Fn() -> bool>,
    check: impl AsyncFn() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let transfer = async || {
        steps
            .step("receiving the data", until(TRANSFER_TIMEOUT, &check))
            .await
    };
    match is_removed {
        Some(is_removed) => {
            wait_in_foreground(&Membership::Existing { former: None }, is_removed, transfer).await
        }
        None => transfer().await,
    }
}

/// Checks that this member may be stopped. It may still be running, and be needed for the quorum.
async fn is_dispensable(env: &Env, server: &Server) -> anyhow::Result<()> {
    let own = server.peer_url();
    let pki = Pki::new(&server.keys.pki);
    let known = members::known(&server.keys.pki)?;
    let others = known.iter().filter(|member| !member.peer_urls.contains(&own));
    let others: Vec<String> = others.filter_map(KnownMember::endpoint).collect();
    let asked = others
        .iter()
        .map(|other| quorum::find(env, &pki, slice::from_ref(other)));
    let answers: Vec<_> = try_join_all(asked).await?.into_iter().flatten().collect();
    let voters = |answer: &quorum::Current| answer.members.iter().filter(|member| !member.is_learner).count();
    let current = answers.iter().find(|answer| answers.len() > voters(answer) / 2).context(
        "the other members have no quorum without this one: start them, run `trireme server reset-quorum` on a sound one, \
         or restore a backup",
    )?;
    ensure!(
        current.lists(&own),
        "the store no longer lists this member: run `trireme leave --keep-volumes`, and join again"
    );
    Ok(())
}

/// Checks that this machine's member votes, and that its API server is ready.
async fn serves(env: &Env, server: &Server) -> anyhow::Result<()> {
    let own = server.peer_url();
    let endpoint = members::host_and_port(&server.client_url()).to_owned();
    let current = quorum::find(env, &Pki::new(&server.keys.pki), &[endpoint]).await?;
    let members = current
        .context("the member doesn't serve; see the server's log")?
        .members;
    ensure!(
        members
            .iter()
            .any(|member| member.peer_ur_ls.contains(&own) && !member.is_learner),
        "the member doesn't vote yet"
    );
    if !server.store_only {
        api::ready(&api::for_server(env, server)?).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Steps, TRANSFER_TIMEOUT, ensure, receive};
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn a_slow_transfer_stops_a_machine_in_the_foreground_only_after_its_removal() {
        for (is_removed, succeeds) in [(Some(false), true), (Some(true), false), (None, false)] {
            let start = Instant::now();
            let check = async || {
                ensure!(
                    start.elapsed() > TRANSFER_TIMEOUT * 2,
                    "the member doesn't vote yet"
                );
                Ok(())
            };
            let removal = is_removed.map(|is_removed| move || is_removed);
            let received = receive(&Steps::begin_quietly("rejoining"), removal, check).await;
            assert_eq!(received.is_ok(), succeeds, "{is_removed:?}");
        }
    }
}

//! `trireme server rejoin`: sets this machine's store aside, and starts its server with the data
//! of the other members.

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
/// How long a large store may take to arrive.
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
    let ready = async {
        let waiting = until(TRANSFER_TIMEOUT, async || serves(&env, &server).await);
        steps.step("receiving the data", waiting).await?;
        println!(
            "  you can delete the former files in {}",
            server.data.join("damaged-*").display()
        );
        steps.finish("ready");
        Ok(())
    };
    setup::supervise_children(children, "server", ready, support::shutdown_signal()?).await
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
    let answers = Vec::from_iter(try_join_all(asked).await?.into_iter().flatten());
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
        api::ready(&api::of_server(env, server)?).await?;
    }
    Ok(())
}

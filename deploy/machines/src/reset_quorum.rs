//! `trireme server reset-quorum`: turns this machine's member into a new single-member cluster
//! with the same data.

use crate::survivors::Survivors;
use crate::{processes, quorum, systemd, unfinished};
use anyhow::{Context as _, bail, ensure};
use jiff::{SignedDuration, Timestamp};
use support::Env;
use trireme_config::flags::Server;
use trireme_config::machine::{Directories, Part};
use trireme_config::members::{self, KnownMember};
use trireme_config::pki::Pki;
use trireme_roles::member::recover_store;

/// Runs `trireme server reset-quorum`.
///
/// # Errors
/// Fails if this machine has no member, the store still has a quorum, the member is still running, or another
/// member has more writes.
pub async fn reset_quorum(directories: &Directories) -> anyhow::Result<()> {
    let server = directories.server()?;
    let pki = &directories.pki;
    unfinished::reject_if_restoring(pki)?;
    ensure!(
        server.external.urls.is_empty(),
        "this server has no member of the store: run the command on one of {}",
        server.external.urls.join(", ")
    );
    let own = server.peer_url();
    let known = members::known(pki)?;
    let others = known.iter().filter(|member| !member.peer_urls.contains(&own));
    let others: Vec<String> = others.filter_map(KnownMember::endpoint).collect();
    let env = Env::production();
    let current = quorum::find(&env, &Pki::new(pki), &others).await?;
    if let Some(current) = current.filter(|current| current.lists(&own)) {
        bail!(
            "the store still has a quorum: its member at {} works. `trireme remove --server` removes lost servers",
            current.endpoint
        );
    }
    let has_unit = systemd::program(pki, Part::Server).is_some();
    let was_running = processes::for_part(pki, Part::Server).is_some();
    if has_unit {
        systemd::stop(Part::Server)?;
    }
    ensure!(
        processes::for_part(pki, Part::Server).is_none(),
        "this server is running; stop it first"
    );
    let survivors = match compare(&env, &server).await {
        Ok(survivors) => survivors,
        Err(error) => {
            // The command on the right machine must be able to ask this member.
            if has_unit && was_running {
                systemd::restart(Part::Server)?;
            }
            return Err(error.context("the quorum wasn't reset"));
        }
    };
    let recovered =
        recover_store(&server, None).context("failed to make this member the store's only member")?;
    members::remember(pki, &[])?;
    if recovered.was_corrupt {
        eprintln!(
            "WARNING: a check had found that this member's data differs from the others'; consider restoring a backup"
        );
    }
    println!(
        "{} is the only member of a new cluster, {}, and has kept its data",
        server.name, recovered.cluster
    );
    report(&survivors, env.clock.now());
    if has_unit {
        for part in directories.parts() {
            systemd::install(directories, part)?;
            systemd::restart(part)?;
        }
    } else {
        println!("start this server as usual");
    }
    Ok(())
}

/// Returns the survivors if none of them speaks against a reset on this server.
async fn compare(env: &Env, server: &Server) -> anyhow::Result<Survivors> {
    let survivors = Survivors::survey(env, server).await?;
    survivors.check_reset()?;
    Ok(survivors)
}

/// Prints what may have been lost, and what to do with the other members.
fn report(survivors: &Survivors, now: Timestamp) {
    if let Some(Ok(written)) = survivors.own.last_write.map(Timestamp::try_from) {
        let age = SignedDuration::from_secs(now.duration_since(written).as_secs().max(0));
        println!("its last write was {age:#} ago, at {written:.0}");
    }
    let compared = survivors.compared().join(", ");
    if !compared.is_empty() {
        println!(
            "these members have no later writes, and stop when they reach this one: {compared}. Run \
             `trireme leave --force --keep-volumes` on their machines, and join them again"
        );
    }
    let silent = survivors.silent().join(", ");
    if !silent.is_empty() {
        eprintln!(
            "WARNING: these members couldn't be compared, and may have the only copy of later writes: {silent}. \
             Keep their disks until you know that nothing is missing"
        );
    }
}

//! `trireme server reset-quorum`: turns this machine's member into a new single-member cluster
//! with the same data.

use crate::{processes, quorum, systemd, unfinished};
use anyhow::{Context as _, bail, ensure};
use support::Env;
use trireme_config::machine::{Directories, Part};
use trireme_config::members::{self, KnownMember};
use trireme_config::pki::Pki;
use trireme_roles::member::recover_store;

/// Runs `trireme server reset-quorum`.
///
/// # Errors
/// Fails if this machine has no member, the store still has a quorum, or the member is still running.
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
    let current = quorum::find(&Env::production(), &Pki::new(pki), &others).await?;
    if let Some(current) = current.filter(|current| current.lists(&own)) {
        bail!(
            "the store still has a quorum: its member at {} works. `trireme remove --server` removes lost servers",
            current.endpoint
        );
    }
    let has_unit = systemd::program(pki, Part::Server).is_some();
    if has_unit {
        systemd::stop(Part::Server)?;
    }
    ensure!(
        processes::for_part(pki, Part::Server).is_none(),
        "this server is running; stop it first"
    );
    let recovered = recover_store(&server).context("failed to make this member the store's only member")?;
    members::remember(pki, &[])?;
    if recovered.was_corrupt {
        eprintln!(
            "WARNING: a check had found that this member's data differs from the others'; consider restoring a backup"
        );
    }
    println!(
        "{} is the only member of a new cluster, {}, and has kept its data. The other members stop when they reach it; \
         run `trireme leave --force --keep-volumes` on their machines, and join them again",
        server.name, recovered.cluster
    );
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

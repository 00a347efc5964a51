//! `trireme server reset-quorum`: continues with the data of this machine's member alone, as a new cluster.

use super::restore;
use crate::founding::machine::{Folders, Part};
use crate::founding::members::{self, Known};
use crate::founding::{processes, quorum, systemd};
use crate::pki::Pki;
use crate::roles::recover_store;
use anyhow::{Context as _, bail, ensure};
use support::Env;

/// Does what the command says.
///
/// # Errors
/// When this machine has no member, the store has a quorum, or the member runs.
pub async fn reset_quorum(folders: &Folders) -> anyhow::Result<()> {
    let (server, pki) = (folders.server()?, &folders.pki);
    restore::refuse_unfinished(pki)?;
    ensure!(
        server.external.urls.is_empty(),
        "this server has no member of the store: run the command on one of {}",
        server.external.urls.join(", ")
    );
    let own = server.peer_url();
    let known = members::known(pki)?;
    let others = known.iter().filter(|member| !member.peer_urls.contains(&own));
    let others: Vec<String> = others.filter_map(Known::endpoint).collect();
    let current = quorum::find(&Env::production(), &Pki::new(pki), &others).await?;
    if let Some(current) = current.filter(|current| current.lists(&own)) {
        bail!(
            "the store still has a quorum: its member at {} works. `trireme server remove` removes lost servers",
            current.endpoint
        );
    }
    let has_unit = systemd::program(pki, Part::Server).is_some();
    if has_unit {
        systemd::stop(Part::Server)?;
    }
    ensure!(
        processes::of_part(pki, Part::Server).is_none(),
        "this server is running; stop it first"
    );
    let recovered = recover_store(&server).context("resetting the store to this member")?;
    members::remember(pki, &[])?;
    if recovered.was_corrupt {
        eprintln!(
            "WARNING: a check had found that this member's data differs from the others'; consider restoring a backup"
        );
    }
    println!(
        "{} is the only member of a new cluster, {:x}, and has kept its data. The other members stop when they reach it; \
         run `trireme leave --force --keep-volumes` on their machines, and join them again",
        server.name, recovered.cluster
    );
    if has_unit {
        systemd::start(folders, &folders.parts())?;
    } else {
        println!("start this server as usual");
    }
    Ok(())
}

//! Keeps and removes the records of servers and store machines. See [`Machine`].

use apiserver_server::store_health::{MACHINES, Machine};
use std::time::Duration;
use support::Env;
use tokio::time::sleep;
use trireme_config::flags::Server;
use trireme_config::members::{self, KnownMember};
use trireme_config::store::Notes;

/// The key with which an API server makes a store its own. Nothing is written to any other store.
const TAKEN: &str = "/registry/trireme/store";
const RETRY: Duration = Duration::from_millis(500);
/// A record changes when the store moves, and is gone after a restore.
const LOOK: Duration = Duration::from_secs(5);

/// Keeps this machine's record up to date, until dropped.
pub async fn keep(env: &Env, server: &Server) {
    let mut notes = None;
    loop {
        let pause = match update(env, server, &mut notes).await {
            Ok(()) => LOOK,
            Err(error) => {
                // The store's members may have changed.
                notes = None;
                tracing::debug!(
                    error = format!("{error:#}"),
                    "failed to update this machine's record"
                );
                RETRY
            }
        };
        sleep(pause).await;
    }
}

async fn update(env: &Env, server: &Server, notes: &mut Option<Notes>) -> anyhow::Result<()> {
    let notes = match notes {
        Some(notes) => notes,
        None => notes.insert(Notes::new(env, server)?),
    };
    let (own, present) = (record(server)?, all(notes).await?);
    if present.contains(&own) {
        return Ok(());
    }
    anyhow::ensure!(
        notes.bytes(TAKEN).await?.is_some(),
        "no API server has used the store yet"
    );
    // The names of members are unique, so this is the same machine at an earlier address.
    let is_former = |other: &&Machine| {
        own.member && other.member && other.name == own.name && other.address != own.address
    };
    for former in present.iter().filter(is_former) {
        remove(notes, &former.address).await?;
    }
    notes.write(&format!("{MACHINES}{}", own.address), &own).await
}

fn record(server: &Server) -> anyhow::Result<Machine> {
    // When the store moves, the server loses its member and goes on running.
    let (own, known) = (server.peer_url(), members::known(&server.keys.pki)?);
    let has_moved = known.iter().any(KnownMember::is_dedicated)
        && !server.store_only
        && !known.iter().any(|member| member.peer_urls.contains(&own));
    Ok(Machine {
        name: server.name.clone(),
        address: server.address.to_string(),
        api: (!server.store_only).then(|| server.api_address()),
        member: server.external.urls.is_empty() && !has_moved,
        region: server.place.region.clone(),
        zone: server.place.zone.clone(),
        release: env!("CARGO_PKG_VERSION").to_owned(),
    })
}

/// # Errors
/// When no member answers.
pub async fn all(notes: &Notes) -> anyhow::Result<Vec<Machine>> {
    let found = notes.below::<Machine>(MACHINES).await?;
    Ok(found.into_iter().map(|note| note.content).collect())
}

/// Removes the record of the machine at this address. If it still runs, it writes a new one.
///
/// # Errors
/// When no member accepts it.
pub async fn remove(notes: &Notes, address: &str) -> anyhow::Result<()> {
    notes.remove(&format!("{MACHINES}{address}"), false).await
}

/// Removes the record of this machine after it has stopped. One with a member has left together with that.
pub async fn withdraw(env: &Env, server: &Server) {
    if server.external.urls.is_empty() {
        return;
    }
    let removing = async { remove(&Notes::new(env, server)?, &server.address.to_string()).await };
    if let Err(error) = removing.await {
        println!(
            "  the cluster still counts this server ({error:#}); `trireme server remove {}` on another one removes it",
            server.name
        );
    }
}

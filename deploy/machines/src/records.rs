//! Maintains the store records that describe servers and dedicated store machines. See [`Machine`].

use apiserver_server::store_health::{MACHINES, Machine, host};
use std::net::IpAddr;
use std::time::Duration;
use support::Env;
use tokio::time::sleep;
use trireme_config::flags::Server;
use trireme_config::machine::{Part, config, moving};
use trireme_config::saved::read_server;
use trireme_config::store::{StoreClient, UPGRADES};

/// The key that an API server writes to claim a store. Machine records are written only once this key exists.
const TAKEN: &str = "/registry/trireme/store";
/// The prefix of the servers' reports on their settings. An address follows it.
pub const REPORTS: &str = "/registry/trireme/reports/";
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Interval between checks of this machine's record. The record must be rewritten after the store migrates to
/// dedicated machines, and after a restore deletes it.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps this machine's record up to date, until dropped.
pub async fn keep(env: &Env, server: &Server) {
    let mut store = None;
    loop {
        let pause = match update(env, server, &mut store).await {
            Ok(()) => POLL_INTERVAL,
            Err(error) => {
                // Rebuild the client, because the store members may have changed.
                store = None;
                tracing::debug!(
                    error = format!("{error:#}"),
                    "failed to update this machine's record in the store"
                );
                RETRY_DELAY
            }
        };
        sleep(pause).await;
    }
}

/// Updates this machine's record now.
pub async fn refresh(env: &Env, server: &Server) -> anyhow::Result<()> {
    update(env, server, &mut None).await
}

async fn update(env: &Env, server: &Server, store: &mut Option<StoreClient>) -> anyhow::Result<()> {
    let store = match store {
        Some(store) => store,
        None => store.insert(StoreClient::new(env, server)?),
    };
    let own = record(server)?;
    let present = all(store).await?;
    if present.contains(&own) {
        return Ok(());
    }
    anyhow::ensure!(
        store.bytes(TAKEN).await?.is_some(),
        "no API server has used the store yet"
    );
    // Member names are unique, so a record with the same name describes this machine at an earlier address.
    let is_former = |other: &&Machine| {
        own.member && other.member && other.name == own.name && other.address != own.address
    };
    for former in present.iter().filter(is_former) {
        remove(store, &former.address).await?;
    }
    store.write(&format!("{MACHINES}{}", own.address), &own).await
}

fn record(server: &Server) -> anyhow::Result<Machine> {
    // A server that gives up its member keeps running. It changes its file before it removes the marker.
    let pki = &server.keys.pki;
    let has_moved = moving(pki).exists()
        || server.file.config.as_deref() == Some(&config(pki, Part::Server))
            && !read_server(pki)?.external.urls.is_empty();
    Ok(Machine {
        name: server.name.clone(),
        address: server.address.to_string(),
        api: (!server.store_only).then(|| server.api_address()),
        member: server.external.urls.is_empty() && !has_moved,
        region: server.place.region.clone(),
        zone: server.place.zone.clone(),
        release: trireme_host::version::get().to_owned(),
        architecture: trireme_host::architecture::OWN.to_owned(),
    })
}

/// Returns the records of all machines.
pub async fn all(store: &StoreClient) -> anyhow::Result<Vec<Machine>> {
    let found = store.below::<Machine>(MACHINES).await?;
    Ok(found.into_iter().map(|note| note.content).collect())
}

/// Returns the records of the machines that still belong to the cluster. `reset-quorum` removes
/// store members, but not their records.
pub async fn current(store: &StoreClient) -> anyhow::Result<Vec<Machine>> {
    // The records are read first, because a member is added before its machine writes one.
    let mut machines = all(store).await?;
    if machines.iter().any(|machine| machine.member) {
        let peer_urls = store.peer_urls().await?;
        machines.retain(|machine| is_current(machine, &peer_urls));
    }
    Ok(machines)
}

fn is_current(machine: &Machine, peer_urls: &[String]) -> bool {
    // `--member` also takes host names, and such a member may be that of any machine.
    let may_be_own = |peer: &str| peer == machine.address || peer.parse::<IpAddr>().is_err();
    !machine.member || peer_urls.iter().any(|url| may_be_own(host(url)))
}

/// Removes the record of the machine at this address. If that machine is still running, it writes a new one.
pub async fn remove(store: &StoreClient, address: &str) -> anyhow::Result<()> {
    store.remove(&format!("{REPORTS}{address}"), false).await?;
    store.remove(&format!("{UPGRADES}{address}"), false).await?;
    store.remove(&format!("{MACHINES}{address}"), false).await
}

#[cfg(test)]
mod tests {
    use super::{Machine, is_current};

    #[test]
    fn a_machine_leaves_the_cluster_with_its_store_member() {
        let peer_urls = ["https://192.0.2.10:2380".to_owned()];
        let machine = |address: &str, member| Machine {
            address: address.to_owned(),
            member,
            ..Machine::default()
        };
        assert!(is_current(&machine("192.0.2.10", true), &peer_urls));
        assert!(!is_current(&machine("192.0.2.1", true), &peer_urls));
        assert!(is_current(&machine("192.0.2.1", false), &peer_urls));
        let named = ["https://m1:2380".to_owned()];
        assert!(is_current(&machine("192.0.2.1", true), &named));
    }
}

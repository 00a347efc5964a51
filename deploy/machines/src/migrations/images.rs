//! Repairs the record of loaded images once. Before 0.4.0, any writer of ConfigMaps could change it.
//!
//! The archives on the servers' machines show what was loaded. If no server has a node, only workers have
//! what was loaded from elsewhere, so their archives count too.

use crate::access::Access;
use crate::images::agent::Agent;
use crate::images::catalog::{Catalog, NAME};
use crate::images::spread;
use crate::permissions::Publisher;
use crate::records;
use apiserver_server::store_health::Machine;
use kube::ResourceExt as _;
use std::collections::BTreeSet;
use support::Env;
use trireme_config::flags::Server;
use trireme_config::machine::admin_conf;
use trireme_config::store::StoreClient;

/// This key exists once the record was repaired.
const REPAIRED: &str = "/registry/trireme/images-repaired";

/// Repairs the record unless that was done.
pub async fn repair(env: &Env, server: &Server) -> anyhow::Result<()> {
    let store = StoreClient::new(env, server)?;
    if store.bytes(REPAIRED).await?.is_some() {
        return Ok(());
    }
    let mut confirmed: BTreeSet<String> = spread::archives(server)?.into_keys().collect();
    let mut servers = records::current(&store).await?;
    servers.retain(|machine| machine.api.is_some());
    let publisher = Publisher::new(env, server)?;
    if let Some(map) = publisher.read(NAME).await? {
        let mut catalog = Catalog::parse(&map).unwrap_or_else(|_| {
            tracing::warn!("failed to parse the ConfigMap {NAME}; rebuilding it from the servers' archives");
            Catalog::default()
        });
        let mut missing: Vec<_> = catalog.to_send(&[]).into_iter().map(str::to_owned).collect();
        missing.retain(|archive| !confirmed.contains(archive));
        if !missing.is_empty() {
            confirmed.extend(archives_on_nodes(server, &servers, &missing).await?);
        }
        catalog.repair(&confirmed);
        publisher.replace(NAME, Some(map), &catalog.to_data()?).await?;
        for archive in missing.iter().filter(|archive| !catalog.knows(archive)) {
            tracing::warn!(
                archive,
                "failed to find a recorded image archive; if it is yours, load it again"
            );
        }
    }
    store.write(REPAIRED, &true).await
}

/// Fails if a node that doesn't answer may have the only copy of a `wanted` archive.
async fn archives_on_nodes(
    server: &Server,
    servers: &[Machine],
    wanted: &[String],
) -> anyhow::Result<Vec<String>> {
    let access = Access::by_kubeconfig(&admin_conf(&server.keys.pki))?;
    let nodes = access.real_nodes().await?.into_iter();
    let (on_servers, workers): (Vec<_>, Vec<_>) =
        nodes.partition(|node| servers.iter().any(|server| server.name == node.name_any()));
    let mut archives = Vec::new();
    let mut failure = None;
    for node in if on_servers.is_empty() {
        workers
    } else {
        on_servers
    } {
        match async { Agent::new(&access, &node)?.archives().await }.await {
            Ok(held) => archives.extend(held),
            Err(error) => failure = Some(error.context(format!("failed to ask node {}", node.name_any()))),
        }
    }
    match failure {
        Some(error) if !wanted.iter().all(|archive| archives.contains(archive)) => Err(error),
        _ => Ok(archives),
    }
}

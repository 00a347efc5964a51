//! Finds the addresses and ports that the cluster's own traffic needs on this machine.

use super::host_ports::reserve_listeners;
use super::routes::route_settings;
use ipnet::IpNet;
use nodeagent_core::{Reservations, control_plane_bypass};
use nodeagent_server_host::config::NodeAgentConfig;
use nodeagent_server_host::host::NodeHost;
use nodeagent_server_network::nftables::{Nft, RulesetSink as _};
use nodeagent_server_network::pod_routes::{literal_addresses, resolve};
use nodeagent_server_runtime::context::Context;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How often the servers' names and the machine's list of store members are read again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// Returns what is reserved before any API server has responded. On a real machine, which has `nft`, this
/// also clears the way to the servers of the routes and rules that an earlier process has left.
pub(crate) async fn reserve(
    config: &NodeAgentConfig,
    host: &dyn NodeHost,
    nft: Option<&Nft>,
) -> watch::Sender<Reservations> {
    let services = config.service_cidr.parse().into_iter();
    let mut reserved = Reservations {
        address: Some(config.node_ip),
        pods: config.pod_ranges(),
        services: services.chain(config.service_cidr_v6.map(IpNet::V6)).collect(),
        servers: literal_addresses(&config.api_servers),
        unreserved: config.unreserved_ports.clone(),
        ..Reservations::default()
    };
    if let Some(nft) = nft {
        reserved.servers.extend(configured_servers(config).await);
        if let Some(settings) = route_settings(config) {
            settings
                .remove_harmful_routes(host.route_table(), &reserved)
                .await;
        }
        bypass_old_rules(config, &reserved, nft).await;
    }
    let reserved = watch::Sender::new(reserved);
    reserve_listeners(host, config.node_ip, &reserved).await;
    reserved
}

async fn bypass_old_rules(config: &NodeAgentConfig, reserved: &Reservations, nft: &Nft) {
    for family in config.families() {
        // There is no table after a boot.
        if let Some(bypass) = control_plane_bypass(reserved, family)
            && let Err(error) = nft.apply(&bypass).await
        {
            tracing::debug!(%error, "failed to exempt the control plane from earlier rules for Services");
        }
    }
}

/// Reserves the addresses of new servers and store members, until dropped.
/// None is given up, because a name that doesn't resolve may still be in use.
pub(crate) async fn reserve_new_servers(context: Arc<Context>) {
    loop {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        let servers = configured_servers(&context.config).await;
        context.reserved.send_if_modified(|reserved| {
            let has_new = !servers.is_subset(&reserved.servers);
            reserved.servers.extend(servers);
            has_new
        });
    }
}

/// Reserves the addresses of the API servers that the cluster publishes.
pub(crate) fn reserve_published_servers(context: &Context, servers: &[String]) {
    context.reserved.send_if_modified(|reserved| {
        let old = std::mem::replace(&mut reserved.published_servers, literal_addresses(servers));
        old != reserved.published_servers
    });
}

async fn configured_servers(config: &NodeAgentConfig) -> BTreeSet<SocketAddr> {
    let mut servers = config.api_servers.clone();
    if let Some(local) = config.local_server.clone() {
        servers.extend(
            tokio::task::spawn_blocking(move || local.endpoints())
                .await
                .unwrap_or_default(),
        );
    }
    resolve(&servers).await
}

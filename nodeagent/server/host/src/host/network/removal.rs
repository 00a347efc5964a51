//! Removes the pod network from a machine.

use super::kernel::{apply, apply_each, links, own_routes};
use super::tools::{nat_rules, run};
use super::{FENCE_TABLE, addresses, cni, cni_cache, firewall, routes};
use futures::future::BoxFuture;
use netlink::Change;
use nodeagent_core::{
    AllowedTraffic, Held, OVERLAY, POD_BRIDGE, POLICY_TABLE, PROXY_TABLE, PodRoutes, Reservations,
    RouteOrigin, TUNNEL, Uplink, host_ports_removal, unreachable_ranges,
};
use std::io;
use std::net::Ipv4Addr;
use std::path::Path;

/// Removes the tables, firewall rules, devices, addresses and routes of the agent and of an API server.
/// Both must have stopped, and the pods of the node must have ended. This function is idempotent.
///
/// Forwarding stays on, because other programs may rely on it by now.
pub fn remove_network<'a>(node_name: Option<&'a str>, run_dir: &'a Path) -> BoxFuture<'a, io::Result<()>> {
    Box::pin(async move {
        if let Some(network) = node_name.map(cni::network_name) {
            remove_host_ports(&network).await?;
            // Delete the pods' ports explicitly, because the kernel removes a namespace's
            // devices only after a delay.
            let ports = cni_cache::ports_of_network(&network).await?.ports;
            let mut devices: Vec<_> = ports.iter().map(|port| port.name().to_owned()).collect();
            devices.extend(cni_cache::shapers_of_network(&network).await?);
            let removals: Vec<_> = devices.into_iter().map(Change::DeleteLink).collect();
            let _may_be_gone = apply_each(removals).await?;
            // The cache goes last, because it shows which chains and devices are ours.
            cni_cache::forget_network(&network, run_dir).await?;
        }
        match remove_rules().await {
            // A machine without nft has no rules to remove.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
        let origin = RouteOrigin {
            node_name: None,
            address: Ipv4Addr::UNSPECIFIED,
            uplink: Uplink::default(),
            reserved: Reservations::default(),
            held: Held::default(),
        };
        routes::set_routes(&origin, &PodRoutes::default()).await?;
        addresses::claim(&[]).await?;
        let links = links().await?;
        // Other container engines use the same bridge name.
        // So keep a bridge that still has ports, or that no agent made.
        let unused = [OVERLAY, TUNNEL].into_iter().chain(node_name.map(|_| POD_BRIDGE));
        let unused = unused.filter(|name| links.get(name).is_some() && !links.has_ports(name));
        let removals: Vec<_> = unused.map(|name| Change::DeleteLink(name.to_owned())).collect();
        apply(removals).await
    })
}

/// Removes the rules of the `portmap` plugin, which uses the machine's default iptables backend.
async fn remove_host_ports(network: &str) -> io::Result<()> {
    let sandboxes = cni_cache::sandboxes_of_network(network).await?;
    for program in ["iptables", "ip6tables"] {
        // If the program or the table is missing, the plugin has created no rules.
        if let Ok(listing) = nat_rules(program).await
            && let Some(removal) = host_ports_removal(&listing, network, &sandboxes)
        {
            run(&format!("{program}-restore --wait 5 --noflush"), &removal)
                .await?
                .checked()?;
        }
    }
    Ok(())
}

async fn remove_rules() -> io::Result<()> {
    let allowed_traffic = AllowedTraffic {
        pods: unreachable_ranges(&own_routes().await?),
        dns: Vec::new(),
    };
    firewall::close(&allowed_traffic).await?;
    let tables = run("nft --terse list tables", "").await?.checked()?;
    let is_ours = |line: &&str| {
        let name = line.rsplit(' ').next().unwrap_or_default();
        [PROXY_TABLE, POLICY_TABLE, FENCE_TABLE].contains(&name)
    };
    let removals: String = tables
        .lines()
        .filter(is_ours)
        .map(|table| format!("delete {table}\n"))
        .collect();
    run("nft -f -", &removals).await?.checked().map(drop)
}

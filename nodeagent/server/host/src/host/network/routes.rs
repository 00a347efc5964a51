//! Programs the kernel's routes to the pods of other nodes. A route that the kernel rejects doesn't block the others.

use super::grants::Grants;
use super::notifications::{Received, Subscription};
use super::tools::{batch, links, read, run};
use super::{RouteTable, RoutesSet, sysctls, wireguard};
use async_trait::async_trait;
use ipnet::IpNet;
use nodeagent_core::{
    Held, OVERLAY, PodRoutes, ROUTE_PROTOCOL, RouteChanges, RouteOrigin, TUNNEL, TUNNEL_TABLE, TunnelState,
    Uplink, device_changes, harmful_routes_removal, held, may_affect_routes, neighbour_changes,
    route_changes,
};
use rustix::thread::{CapabilitySet, capabilities};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::OnceLock;

/// rtnetlink's groups for devices, IPv4 addresses, IPv4 routes, IPv4 rules and IPv6 routes.
const GROUPS: [u32; 5] = [1, 5, 7, 8, 11];

pub struct KernelRoutes {
    notifications: OnceLock<Option<Subscription>>,
    grants: Option<Grants>,
}

impl KernelRoutes {
    /// `peers_file` keeps the WireGuard peers across reboots.
    pub fn new(peers_file: Option<PathBuf>) -> Self {
        Self {
            notifications: OnceLock::new(),
            grants: peers_file.map(Grants::load),
        }
    }

    /// Adds `unreachable` routes for the cluster's pod CIDRs, and leaves all other routes alone.
    pub async fn reject_unknown(cluster: &[IpNet]) {
        Self::rejections("add", cluster).await;
    }

    pub async fn allow_unknown(cluster: &[IpNet]) {
        Self::rejections("del", cluster).await;
    }

    async fn rejections(verb: &str, cluster: &[IpNet]) {
        let command = |range: &IpNet| {
            format!(
                "route {verb} unreachable {} proto {ROUTE_PROTOCOL}",
                range.trunc()
            )
        };
        // The command fails harmlessly if the change was already made.
        if let Err(error) = batch("ip", &Vec::from_iter(cluster.iter().map(command))).await {
            tracing::debug!(%error, "failed to {verb} the route that rejects unknown pod addresses");
        }
    }

    fn notifications(&self) -> Option<&Subscription> {
        let subscribe = || {
            Subscription::new(None, &GROUPS)
                .inspect_err(|error| tracing::warn!(%error, "failed to watch the machine's routes"))
                .ok()
        };
        self.notifications.get_or_init(subscribe).as_ref()
    }
}

#[async_trait]
impl RouteTable for KernelRoutes {
    async fn observe(&self, address: Ipv4Addr) -> io::Result<(Uplink, Held)> {
        // Discard pending notifications, because the kernel's current state is read below.
        if let Some(notifications) = self.notifications() {
            while notifications.try_receive().is_ok() {}
        }
        let links = links().await?;
        let tunnel = match links.get(TUNNEL) {
            // If the cluster still uses the device, `set` reports why it can't be read.
            Some(_) => wireguard::state().await.unwrap_or_default(),
            None => TunnelState::default(),
        };
        let mut held = held(&listing().await?, &tunnel, &links);
        if let Some(grants) = &self.grants {
            grants.add_to(&mut held);
        }
        Ok((links.uplink(address), held))
    }

    async fn remove_harmful(&self, origin: &RouteOrigin) -> io::Result<()> {
        let commands = harmful_routes_removal(origin, &listing().await?, &links().await?);
        if !commands.is_empty() {
            tracing::warn!(
                ?commands,
                "removing routes to pods that take the cluster's own traffic"
            );
        }
        batch("ip", &commands).await
    }

    async fn set(&self, origin: &RouteOrigin, plan: &PodRoutes) -> io::Result<RoutesSet> {
        if let Some(grants) = &self.grants {
            grants.replace(plan.grants());
        }
        let mut set = RoutesSet::default();
        if let Some(peers) = &plan.peers {
            let tunnel = async {
                wireguard::create().await?;
                batch("ip", &device_changes(origin, plan, &links().await?)).await?;
                wireguard::configure(peers, &mut set).await
            };
            if let Err(error) = tunnel.await {
                // If there is no WireGuard device, remove the earlier routes, which would carry pod traffic
                // unencrypted.
                if links().await?.get(TUNNEL).is_none() {
                    set_routes(origin, &PodRoutes::default()).await?;
                }
                return Err(io::Error::other(format!("failed to set up WireGuard: {error}")));
            }
        }
        let overlay = match plan.peers {
            Some(_) => Ok(()),
            None => set_overlay(origin, plan).await,
        };
        if plan.peers.is_some() || plan.uses_overlay() {
            sysctls::allow_asymmetric_routes(origin.uplink.device.as_deref());
        }
        set.rejected = set_routes(origin, plan).await?;
        // An overlay failure doesn't make this node unready, because nodes on the same link are still reachable.
        if let Err(error) = overlay {
            for route in plan.others.values().filter(|route| route.uses_overlay()) {
                set.rejected.insert(
                    route.node.clone(),
                    format!("failed to set up the overlay network: {error}"),
                );
            }
        }
        Ok(set)
    }

    async fn changed(&self) {
        if let Some(notifications) = self.notifications() {
            loop {
                match notifications.receive().await {
                    Ok(Received::Datagram(datagram)) if !may_affect_routes(&datagram) => {}
                    _ => return,
                }
            }
        }
        std::future::pending().await
    }
}

async fn set_overlay(origin: &RouteOrigin, plan: &PodRoutes) -> io::Result<()> {
    let links = links().await?;
    if batch("ip", &device_changes(origin, plan, &links)).await.is_err() {
        // An API server on this machine may have made the same changes concurrently, so compare again.
        batch("ip", &device_changes(origin, plan, &super::tools::links().await?)).await?;
    }
    if !plan.uses_overlay() && links.get(OVERLAY).is_none() {
        return Ok(());
    }
    let gateways = read(&format!("ip neighbour show dev {OVERLAY} nud permanent")).await?;
    let machines = read(&format!("bridge fdb show dev {OVERLAY}")).await?;
    let changes = neighbour_changes(plan, &gateways, &machines);
    let gateways = batch("ip", &changes.gateways).await;
    batch("bridge", &changes.machines).await.and(gateways)
}

/// Lists our IPv4 and IPv6 routes.
pub(super) async fn listing() -> io::Result<String> {
    let four = read(&format!("ip -4 route show table all proto {ROUTE_PROTOCOL}")).await?;
    // Failure is ignored, because the kernel may not support IPv6.
    let six = run(&format!("ip -6 route show table all proto {ROUTE_PROTOCOL}"), "").await?;
    Ok(four + &six.output)
}

/// Updates the kernel's routes. Returns the nodes whose routes were rejected, with the kernel's message.
pub(super) async fn set_routes(
    origin: &RouteOrigin,
    plan: &PodRoutes,
) -> io::Result<BTreeMap<String, String>> {
    let changes = pending_changes(origin, plan).await?;
    let mut rejected = BTreeMap::new();
    if changes.is_empty() {
        return Ok(rejected);
    }
    let input: String = changes
        .iter()
        .map(|(command, _)| format!("{command}\n"))
        .collect();
    let outcome = run("ip -force -batch -", &input).await?;
    if outcome.success {
        return Ok(rejected);
    }
    let is_permitted = capabilities(None)?.effective.contains(CapabilitySet::NET_ADMIN);
    // A change also fails if the other process on this machine has just made it. So ask the kernel what is left.
    let left = pending_changes(origin, plan).await?;
    let left: BTreeSet<String> = left.into_iter().map(|(command, _)| command).collect();
    let messages = outcome.rejections();
    for (line, (command, node)) in (1..)
        .zip(&changes)
        .filter(|(_, (command, _))| left.contains(command))
    {
        let message = messages.iter().find(|(at, _)| *at == line);
        let text = message
            .map_or("the kernel hasn't made the change", |(_, text)| text)
            .to_owned();
        // A missing policy routing rule is an error, because pod traffic to other machines would then be unencrypted.
        if command.starts_with("rule add") || !is_permitted {
            return Err(io::Error::other(format!("ip {command}: {text}")));
        }
        match node {
            Some(node) => rejected.extend([(node.clone(), text)]),
            None => tracing::debug!(command, error = text, "failed to change a route"),
        }
    }
    Ok(rejected)
}

async fn pending_changes(origin: &RouteOrigin, plan: &PodRoutes) -> io::Result<RouteChanges> {
    // Failure is ignored, because the kernel may not support policy routing.
    let rules = run(&format!("ip -4 rule show table {TUNNEL_TABLE}"), "").await?;
    Ok(route_changes(origin, plan, &listing().await?, &rules.output))
}

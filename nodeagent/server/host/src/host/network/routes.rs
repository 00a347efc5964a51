//! Programs the kernel's routes to the pods of other nodes.
//! A route that the kernel rejects doesn't block the others.

use super::grants::Grants;
use super::kernel::{apply, apply_each, links, own_routes};
use super::notifications::{Received, Subscription};
use super::tools::TIMEOUT;
use super::{RouteTable, RoutesSet, sysctls, wireguard};
use async_trait::async_trait;
use ipnet::IpNet;
use netlink::{Change, Kernel, Route, RouteKind, Verb, call, events};
use nodeagent_core::{
    Held, OVERLAY, PodRoutes, ROUTE_PROTOCOL, RouteChanges, RouteOrigin, TUNNEL, TunnelState, Uplink,
    device_changes, harmful_routes_removal, held, may_affect_routes, neighbour_changes, route_changes,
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
        Self::rejections(Verb::Add, cluster).await;
    }

    pub async fn allow_unknown(cluster: &[IpNet]) {
        Self::rejections(Verb::Delete, cluster).await;
    }

    async fn rejections(verb: Verb, cluster: &[IpNet]) {
        let route = |range: &IpNet| Route {
            kind: RouteKind::UNREACHABLE,
            ..Route::new(range.trunc(), ROUTE_PROTOCOL)
        };
        let changes: Vec<_> = cluster
            .iter()
            .map(|range| Change::Route(verb, route(range)))
            .collect();
        // This fails harmlessly if the change was already made.
        if let Err(error) = apply(changes).await {
            tracing::debug!(%error, "failed to change the route that rejects unknown pod addresses");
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
        let mut held = held(&own_routes().await?, &tunnel, &links);
        if let Some(grants) = &self.grants {
            grants.add_to(&mut held);
        }
        Ok((links.uplink(address), held))
    }

    async fn remove_harmful(&self, origin: &RouteOrigin) -> io::Result<()> {
        let changes = harmful_routes_removal(origin, &own_routes().await?, &links().await?);
        if !changes.is_empty() {
            tracing::warn!(
                changes = ?changes.iter().map(Change::to_string).collect::<Vec<_>>(),
                "removing routes to pods that take the cluster's own traffic"
            );
        }
        apply(changes).await
    }

    async fn set(&self, origin: &RouteOrigin, plan: &PodRoutes) -> io::Result<RoutesSet> {
        if let Some(grants) = &self.grants {
            grants.replace(plan.grants());
        }
        let mut set = RoutesSet::default();
        if let Some(peers) = &plan.peers {
            let tunnel = async {
                wireguard::create().await?;
                apply(device_changes(origin, plan, &links().await?)).await?;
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
        // An overlay failure doesn't make this node unready, because nodes on the same link are
        // still reachable.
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
                    Ok(Received::Datagram(datagram)) if !events(&datagram).any(may_affect_routes) => {}
                    _ => return,
                }
            }
        }
        std::future::pending().await
    }
}

async fn set_overlay(origin: &RouteOrigin, plan: &PodRoutes) -> io::Result<()> {
    let links = links().await?;
    if apply(device_changes(origin, plan, &links)).await.is_err() {
        // An API server on this machine may have made the same changes concurrently, so compare again.
        apply(device_changes(origin, plan, &super::kernel::links().await?)).await?;
    }
    if !plan.uses_overlay() && links.get(OVERLAY).is_none() {
        return Ok(());
    }
    let present = call(TIMEOUT, |kernel| kernel.neighbours(OVERLAY)).await?;
    apply(neighbour_changes(plan, &present)).await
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
    let requests: Vec<_> = changes.iter().map(|(change, _)| change.clone()).collect();
    let results = apply_each(requests).await?;
    if results.iter().all(Result::is_ok) {
        return Ok(rejected);
    }
    let is_permitted = capabilities(None)?.effective.contains(CapabilitySet::NET_ADMIN);
    // A change also fails if the other process on this machine has just made it.
    // So ask the kernel what is left.
    let left = pending_changes(origin, plan).await?;
    let left: BTreeSet<Change> = left.into_iter().map(|(change, _)| change).collect();
    for ((change, node), result) in changes.iter().zip(results) {
        if !left.contains(change) {
            continue;
        }
        let text = match result {
            Ok(()) => "the kernel hasn't made the change".to_owned(),
            Err(error) => error.to_string(),
        };
        // A missing policy routing rule is an error, because pod traffic to other machines would
        // then be unencrypted.
        if matches!(change, Change::Rule(Verb::Add, _)) || !is_permitted {
            return Err(io::Error::other(format!("{change}: {text}")));
        }
        match node {
            Some(node) => rejected.extend([(node.clone(), text)]),
            None => tracing::debug!(%change, error = text, "failed to change a route"),
        }
    }
    Ok(rejected)
}

async fn pending_changes(origin: &RouteOrigin, plan: &PodRoutes) -> io::Result<RouteChanges> {
    let rules = call(TIMEOUT, Kernel::rules).await?;
    Ok(route_changes(origin, plan, &own_routes().await?, &rules))
}

//! The machine's part of the pod network, in the network namespace that this process runs in.

pub(crate) mod addresses;
mod cni;
pub(crate) mod cni_cache;
pub(crate) mod firewall;
pub(crate) mod notifications;
pub(crate) mod port_mappings;
mod removal;
mod routes;
pub(crate) mod sysctls;
pub(crate) mod tools;
mod wireguard;

pub(super) use cni::PodNetworkFiles;
pub use removal::remove_network;
pub(crate) use routes::KernelRoutes;

use async_trait::async_trait;
use nodeagent_core::{PodRoutes, PublicKey, RouteOrigin, Uplink};
use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;

/// The nftables table with which an API server's machine rejects packets to unknown Services.
pub(crate) const FENCE_TABLE: &str = "trireme-fence";

/// The machine's routes to pods, with the devices that they need.
#[async_trait]
pub trait RouteTable: Send + Sync {
    /// Returns the uplink of the machine that has this address.
    async fn uplink(&self, address: Ipv4Addr) -> io::Result<Uplink>;
    /// Compares the kernel's state with the plan, and changes what differs.
    async fn set(&self, origin: &RouteOrigin, routes: &PodRoutes) -> io::Result<RoutesSet>;
    /// Returns when something may have changed devices, addresses or routes since it last returned. Cancel safe.
    async fn changed(&self);
}

#[derive(Debug, Default)]
pub struct RoutesSet {
    /// The nodes whose routes the kernel rejected, with its message.
    pub rejected: BTreeMap<String, String>,
    /// The machine's WireGuard key.
    pub key: Option<PublicKey>,
    /// Whether this call generated the key. The agent and an API server share the device, so the other may have
    /// replaced it since.
    pub is_new_key: bool,
}

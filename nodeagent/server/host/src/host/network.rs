//! Configures the host side of the pod network, in the network namespace of this process.

pub mod addresses;
pub mod cni;
pub mod cni_cache;
pub mod cni_directories;
pub mod firewall;
mod grants;
pub(crate) mod kernel;
pub mod notifications;
pub mod port_mappings;
mod removal;
mod routes;
pub mod sysctls;
pub mod tools;
mod wireguard;

pub(super) use cni::PodNetworkFiles;
pub use removal::remove_network;
pub use routes::KernelRoutes;

use async_trait::async_trait;
use nodeagent_core::{Held, PodRoutes, PublicKey, RouteOrigin, Uplink};
use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;

/// The nftables table with which an API server's machine rejects packets to unknown Services.
pub const FENCE_TABLE: &str = "trireme-fence";

/// The machine's routes to pods, with the devices that they need.
#[async_trait]
pub trait RouteTable: Send + Sync {
    /// Returns the uplink of the machine that has this address, and whom its present routes lead to.
    async fn observe(&self, address: Ipv4Addr) -> io::Result<(Uplink, Held)>;
    /// Removes those of our routes and addresses that take reserved traffic.
    async fn remove_harmful(&self, origin: &RouteOrigin) -> io::Result<()>;
    /// Compares the kernel's state with the plan, and changes what differs.
    async fn set(&self, origin: &RouteOrigin, routes: &PodRoutes) -> io::Result<RoutesSet>;
    /// Waits until devices, addresses or routes may have changed since the previous call.
    /// This method is cancel safe.
    async fn changed(&self);
}

#[derive(Debug, Default)]
pub struct RoutesSet {
    /// The nodes whose routes the kernel rejected, each with the kernel's error message.
    pub rejected: BTreeMap<String, String>,
    /// The machine's WireGuard key.
    pub key: Option<PublicKey>,
    /// Whether `RouteTable::set` generated `key` in this call. An agent and an API server on one machine
    /// share the WireGuard device, so the other process may have replaced the key since.
    pub is_new_key: bool,
}

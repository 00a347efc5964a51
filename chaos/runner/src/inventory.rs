//! The description of a real cluster.

use chaos_engine::Layout;
use std::net::Ipv4Addr;
use std::path::PathBuf;

/// The machines of a cluster, and where they are.
#[derive(Clone)]
pub struct Inventory {
    pub name: String,
    /// The cluster's shape in words, for reports.
    pub topology: String,
    pub layout: Layout,
    /// The machines, in the order of the layout.
    pub hosts: Vec<Host>,
    /// The ends of links that stand for the cluster's clients.
    pub clients: Vec<&'static str>,
    /// The directory for records that must end with the cluster's processes.
    pub run_directory: PathBuf,
}

#[derive(Clone)]
pub struct Host {
    pub name: String,
    pub address: Ipv4Addr,
    /// `host:port` of its API server.
    pub api: Option<String>,
    /// `host:port` of its store member.
    pub store: Option<String>,
    /// The path of its network namespace.
    pub network: PathBuf,
    /// The state directory of its containerd.
    pub runtime: Option<PathBuf>,
}

impl Inventory {
    /// Iterates over the machines that run containers.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().filter(|host| host.runtime.is_some())
    }
}

//! What a chaos test needs of a cluster.

pub use crate::inventory::{Host, Inventory};
pub use tonic::transport::Channel;

use crate::links::Links;
use chaos_engine::{Effect, Timings};
use futures::future::LocalBoxFuture;
use std::sync::Arc;

/// An operation on a cluster that is under way.
pub type Operation<'a> = LocalBoxFuture<'a, anyhow::Result<()>>;
/// Creates a client for a `host:port`, with a connection of its own.
pub type Connector<T> = Arc<dyn Fn(&str) -> T + Send + Sync>;

/// A cluster that can have faults. Nothing else may change it while this value exists.
pub trait Cluster {
    fn inventory(&self) -> &Inventory;
    /// Returns the administrator's access to the API.
    fn access(&self) -> anyhow::Result<Access>;
    /// Returns access to the store's members.
    fn store(&self) -> anyhow::Result<Connector<Channel>>;
    /// Returns the timings that the servers are configured with.
    fn timings(&self) -> anyhow::Result<Timings>;
    /// Begins an effect on a machine's processes, disks or clock.
    fn begin(&self, effect: Effect) -> Operation<'_>;
    /// Ends such an effect, and starts the machine if the effect has stopped it.
    fn end(&self, effect: Effect) -> anyhow::Result<()>;
    /// Says why such an effect changes nothing, if that is so.
    fn idleness(&self, effect: Effect) -> Option<String>;
    /// Replaces the set of faulty links.
    fn set_links<'a>(&'a self, links: &'a Links) -> Operation<'a>;
    /// Describes the present faults.
    fn faults(&self) -> anyhow::Result<Vec<String>>;
    /// Ends all faults, and starts all machines.
    fn heal(&self) -> Operation<'_>;
    /// Fails with the first part of the cluster that doesn't work.
    fn check_health(&self) -> Operation<'_>;
}

/// A user's access to the API.
pub struct Access {
    /// A client for the cluster's endpoint.
    pub client: kube::Client,
    /// `host:port` of that endpoint.
    pub server: String,
    pub connect: Connector<anyhow::Result<kube::Client>>,
}

impl Access {
    pub(crate) fn client_of(&self, server: &str) -> anyhow::Result<kube::Client> {
        (self.connect)(server)
    }
}

/// The kubeconfig context in which an operator is tested.
pub struct KubeContext {
    pub name: String,
    pub access: Access,
    pub ca_pem: String,
    /// `host:port` of each API server.
    pub api_servers: Vec<String>,
    /// The cluster's machines, if this user may kill their pods.
    pub inventory: Option<Inventory>,
}

//! The flags of `trireme simulated-nodes`, and how commands tell simulated nodes from real ones.

use crate::flags::Location;
use clap::Args;
use kube::api::{ListParams, ObjectMeta};
use kuberules::names::is_dns1123_label;
use std::net::Ipv4Addr;
use std::path::PathBuf;

pub use nodeagent_server::SIMULATED_LABEL;

/// The most nodes of one process. With the default first port, their ports stay below those that
/// the kernel assigns.
pub const MAX_SIMULATED_NODES: u16 = 10_000;
/// The default port of the first node's HTTPS endpoints.
pub const FIRST_PORT: u16 = 20_001;
/// The environment variable with the path of a file that holds the number of a process's nodes.
/// It isn't a flag, because a failed upgrade starts 0.4.0 again, which has no such flag.
pub const COUNT_FILE: &str = "TRIREME_SIMULATOR_COUNT_FILE";
/// The extension of a file beside that one, which asks for a higher number.
/// The process accepts by renaming it.
pub const REQUEST_EXTENSION: &str = "next";
/// With its number, a node's name must fit into the label `kubernetes.io/hostname`.
const MAX_PREFIX_LENGTH: usize = 57;

#[derive(Debug, Clone, Args)]
pub struct SimulatedNodes {
    /// Number of nodes
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_SIMULATED_NODES)))]
    pub count: u16,
    /// The nodes are called PREFIX-1, PREFIX-2 and so on
    #[arg(long, default_value = "simulated", value_parser = prefix)]
    pub prefix: String,
    /// `host:port` of an API server; repeatable
    #[arg(long = "server", required = true)]
    pub servers: Vec<String>,
    /// Directory with the cluster's `ca.crt` and `ca.key`, which sign the nodes' certificates
    #[arg(long, value_name = "DIRECTORY")]
    pub pki: PathBuf,
    /// Address of this machine at which API servers reach the nodes
    #[arg(long)]
    pub address: Ipv4Addr,
    /// Port of the first node; each further node takes the next one
    #[arg(long, default_value_t = FIRST_PORT, value_parser = clap::value_parser!(u16).range(1..))]
    pub first_port: u16,
    #[command(flatten)]
    pub location: Location,
}

/// Returns the name of a simulated node. Numbers start at 1.
pub fn node_name(prefix: &str, number: u16) -> String {
    format!("{prefix}-{number}")
}

pub fn is_simulated(node: &ObjectMeta) -> bool {
    node.labels
        .iter()
        .any(|labels| labels.contains_key(SIMULATED_LABEL))
}

/// Selects the Nodes that run containers.
pub fn real_nodes() -> ListParams {
    ListParams::default().labels(&format!("!{SIMULATED_LABEL}"))
}

#[derive(Debug, thiserror::Error)]
#[error("expected up to {MAX_PREFIX_LENGTH} of a-z, 0-9 and `-`, without `-` at an end")]
struct InvalidPrefix;

fn prefix(text: &str) -> Result<String, InvalidPrefix> {
    (text.len() <= MAX_PREFIX_LENGTH && is_dns1123_label(text))
        .then(|| text.to_owned())
        .ok_or(InvalidPrefix)
}

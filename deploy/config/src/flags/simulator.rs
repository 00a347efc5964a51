//! The flags of `trireme run simulated-nodes`.

use super::Location;
use crate::simulated_nodes::{FIRST_PORT, MAX_SIMULATED_NODES};
use clap::Args;
use kuberules::names::is_dns1123_label;
use std::net::Ipv4Addr;
use std::path::PathBuf;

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

#[derive(Debug, thiserror::Error)]
#[error("expected up to {MAX_PREFIX_LENGTH} of a-z, 0-9 and `-`, without `-` at an end")]
struct InvalidPrefix;

fn prefix(text: &str) -> Result<String, InvalidPrefix> {
    (text.len() <= MAX_PREFIX_LENGTH && is_dns1123_label(text))
        .then(|| text.to_owned())
        .ok_or(InvalidPrefix)
}

//! The flags of `cargo xtask scale`.

use super::workload::REPLICAS;
use crate::programs::existing;
use anyhow::ensure;
use clap::{ArgAction, Parser, ValueEnum, value_parser};
use serde_json::{Value, json};
use std::num::{NonZeroU32, ParseIntError};
use std::path::PathBuf;
use std::time::Duration;

/// One Deployment for each node, so that a cluster grows by whole Deployments.
const PODS_FOR_EACH_NODE: u32 = REPLICAS;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Servers {
    #[value(name = "1")]
    One,
    #[value(name = "3")]
    Three,
}

impl Servers {
    pub fn count(self) -> usize {
        match self {
            Self::One => 1,
            Self::Three => 3,
        }
    }

    pub fn topology(self) -> &'static str {
        match self {
            Self::One => "single",
            Self::Three => "ha-stacked",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    pub nodes: u16,
    pub pods: u32,
}

/// Measures a cluster with simulated nodes under churn and faults. Needs root.
#[derive(Debug, Parser)]
#[command(args_override_self = true)]
pub struct Options {
    /// A build of trireme.
    #[arg(long, value_name = "FILE", value_parser = existing)]
    pub binary: PathBuf,
    /// The name of the cluster, which must not exist.
    #[arg(long, default_value = "scale")]
    pub profile: String,
    #[arg(long, default_value = "3")]
    pub servers: Servers,
    /// Rising numbers of nodes at which to measure. Each of the three zones needs one.
    #[arg(long, default_value = "1000", value_delimiter = ',', action = ArgAction::Set, value_parser = value_parser!(u16).range(3..))]
    nodes: Vec<u16>,
    /// The default is 30 for each node.
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    pods: Option<u32>,
    /// The percentage of Deployments that have a Service.
    #[arg(long, default_value_t = 50, value_parser = value_parser!(u32).range(..=100))]
    pub services: u32,
    /// Creations and deletions of pods in a second.
    #[arg(long, default_value = "20")]
    pub rate: NonZeroU32,
    /// Whether the cluster loses a server and a zone at its last size.
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    pub losses: bool,
    /// The servers' `node-eviction-rate`.
    #[arg(long, default_value = "1")]
    pub eviction_rate: NonZeroU32,
    /// The length of the churn.
    #[arg(long = "seconds", value_name = "SECONDS", default_value = "300", value_parser = seconds)]
    pub churn: Duration,
    /// How long to wait for pods and nodes.
    #[arg(long, value_name = "SECONDS", default_value = "1800", value_parser = seconds)]
    pub patience: Duration,
    /// Write the figures to this file, such as docs/results/scale.json.
    #[arg(long, value_name = "FILE")]
    pub results: Option<PathBuf>,
}

impl Options {
    pub fn sizes(&self) -> anyhow::Result<Vec<Size>> {
        ensure!(
            self.nodes.is_sorted_by(|earlier, later| earlier < later),
            "--nodes must ascend, because the cluster only grows"
        );
        ensure!(
            self.pods.is_none() || self.nodes.len() == 1,
            "--pods needs a single number of --nodes"
        );
        let size = |&nodes| Size {
            nodes,
            pods: self.pods.unwrap_or(u32::from(nodes) * PODS_FOR_EACH_NODE),
        };
        Ok(self.nodes.iter().map(size).collect())
    }

    /// Returns the parameters for the results file.
    pub fn parameters(&self) -> anyhow::Result<Value> {
        let pods: Vec<_> = self.sizes()?.iter().map(|size| size.pods).collect();
        Ok(json!({
            "servers": self.servers.count(), "nodes": self.nodes, "pods": pods, "services": self.services,
            "rate": self.rate, "seconds": self.churn.as_secs(), "losses": self.losses,
            "eviction_rate": self.losses.then_some(self.eviction_rate), "rounds": 1, "client": "direct",
        }))
    }
}

fn seconds(text: &str) -> Result<Duration, ParseIntError> {
    Ok(Duration::from_secs(text.parse::<NonZeroU32>()?.get().into()))
}

#[cfg(test)]
mod tests {
    use super::{Options, Parser as _, Size};

    fn parse(line: &str) -> anyhow::Result<Vec<Size>> {
        Options::try_parse_from(format!("scale --binary / {line}").split_whitespace())?.sizes()
    }

    #[test]
    fn pods_follow_the_nodes_unless_they_are_given() {
        let size = |nodes, pods| Size { nodes, pods };
        assert_eq!(parse("").unwrap(), [size(1000, 30_000)]);
        assert_eq!(parse("--nodes 5,10").unwrap(), [size(5, 150), size(10, 300)]);
        assert_eq!(parse("--pods 7 --nodes 5").unwrap(), [size(5, 7)]);
    }

    #[test]
    fn an_error_names_its_flag() {
        for line in [
            "--nodes 2",
            "--nodes 5,5",
            "--nodes 5,",
            "--pods 7 --nodes 5,10",
            "--servers 2",
            "--losses no",
        ] {
            let (flag, _) = line.split_once(' ').unwrap();
            let error = parse(line).unwrap_err().to_string();
            assert!(error[error.find("--").unwrap()..].starts_with(flag), "{line}");
        }
    }
}

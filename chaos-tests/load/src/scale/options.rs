//! The flags of `cargo xtask scale`.

use super::workload::REPLICAS;
use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;

/// One Deployment for each node, so that a cluster grows by whole Deployments.
const PODS_FOR_EACH_NODE: u32 = REPLICAS;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Servers {
    One,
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

#[derive(Debug)]
pub struct Options {
    pub binary: PathBuf,
    pub profile: String,
    pub servers: Servers,
    /// In ascending order.
    pub sizes: Vec<Size>,
    /// The percentage of Deployments that have a Service.
    pub services: u32,
    /// Creations and deletions of pods in a second.
    pub rate: u32,
    /// Whether the cluster loses a server and a zone at its last size.
    pub losses: bool,
    /// The servers' `node-eviction-rate`.
    pub eviction_rate: u32,
    pub churn: Duration,
    pub patience: Duration,
    pub results: Option<PathBuf>,
}

impl Options {
    pub fn parse(arguments: &[&str]) -> anyhow::Result<Self> {
        let mut options = Self {
            binary: PathBuf::new(),
            profile: "scale".to_owned(),
            servers: Servers::Three,
            sizes: Vec::new(),
            services: 50,
            rate: 20,
            losses: true,
            eviction_rate: 1,
            churn: Duration::from_secs(300),
            patience: Duration::from_secs(1800),
            results: None,
        };
        let mut nodes = "1000";
        let mut pods = None;
        for pair in arguments.chunks(2) {
            let [flag, value] = *pair else {
                bail!("{} needs a value", pair[0]);
            };
            let number = || {
                let number = value.parse::<u32>().ok().filter(|number| *number > 0);
                number.with_context(|| format!("{flag} needs a positive number"))
            };
            match flag {
                "--binary" => options.binary = std::path::absolute(value)?,
                "--profile" => value.clone_into(&mut options.profile),
                "--servers" => {
                    options.servers = match value {
                        "1" => Servers::One,
                        "3" => Servers::Three,
                        _ => bail!("--servers needs 1 or 3"),
                    };
                }
                "--nodes" => nodes = value,
                "--pods" => pods = Some(number()?),
                "--services" => {
                    let percent = value.parse().ok().filter(|percent| *percent <= 100);
                    options.services = percent.context("--services needs a percentage from 0 to 100")?;
                }
                "--rate" => options.rate = number()?,
                "--losses" => options.losses = value.parse().ok().context("--losses needs true or false")?,
                "--eviction-rate" => options.eviction_rate = number()?,
                "--seconds" => options.churn = Duration::from_secs(number()?.into()),
                "--patience" => options.patience = Duration::from_secs(number()?.into()),
                "--results" => options.results = Some(std::path::absolute(value)?),
                _ => bail!("unknown flag {flag}"),
            }
        }
        options.sizes = sizes(nodes, pods)?;
        Ok(options)
    }

    /// Returns the parameters for the results file.
    pub fn parameters(&self) -> Value {
        let (nodes, pods): (Vec<_>, Vec<_>) = self.sizes.iter().map(|size| (size.nodes, size.pods)).unzip();
        json!({
            "servers": self.servers.count(), "nodes": nodes, "pods": pods, "services": self.services,
            "rate": self.rate, "seconds": self.churn.as_secs(), "losses": self.losses,
            "eviction_rate": self.losses.then_some(self.eviction_rate), "rounds": 1,
        })
    }
}

fn sizes(nodes: &str, pods: Option<u32>) -> anyhow::Result<Vec<Size>> {
    let nodes: Result<Vec<u16>, _> = nodes.split(',').map(str::parse).collect();
    let nodes = nodes.context("--nodes needs numbers with commas between them")?;
    ensure!(
        nodes.iter().all(|count| *count >= 3),
        "--nodes must be at least 3, one for each zone"
    );
    ensure!(
        nodes.is_sorted_by(|earlier, later| earlier < later),
        "--nodes must ascend, because the cluster only grows"
    );
    ensure!(
        pods.is_none() || nodes.len() == 1,
        "--pods needs a single number of --nodes"
    );
    let size = |nodes| Size {
        nodes,
        pods: pods.unwrap_or(u32::from(nodes) * PODS_FOR_EACH_NODE),
    };
    Ok(nodes.into_iter().map(size).collect())
}

#[cfg(test)]
mod tests {
    use super::{Options, Size};

    fn parse(line: &str) -> anyhow::Result<Options> {
        Options::parse(&line.split_whitespace().collect::<Vec<_>>())
    }

    #[test]
    fn pods_follow_the_nodes_unless_they_are_given() {
        let size = |nodes, pods| Size { nodes, pods };
        assert_eq!(parse("").unwrap().sizes, [size(1000, 30_000)]);
        assert_eq!(
            parse("--nodes 5,10").unwrap().sizes,
            [size(5, 150), size(10, 300)]
        );
        assert_eq!(parse("--pods 7 --nodes 5").unwrap().sizes, [size(5, 7)]);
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
            assert!(parse(line).unwrap_err().to_string().starts_with(flag), "{line}");
        }
    }
}

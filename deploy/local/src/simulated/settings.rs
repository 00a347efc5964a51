//! The stored description of a simulated cluster, and the flags of `up` that change it.

use crate::cli::Up;
use crate::cli::minikube::Driver;
use crate::profile::{self, Size};
use anyhow::{Context as _, bail, ensure};
use disk::Checkpoint;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::Path;

pub const FILE: &str = "cluster.json";
const FORMAT: u32 = 1;
const REMEDY: &str = "restore it, or move its directory away to give the cluster up";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    version: u32,
    pub nodes: u8,
    pub node_size: Size,
    pub api_faults: bool,
    /// The API server's port at the last start, or 0 before the first one.
    pub port: u16,
}

impl Settings {
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let read = || {
            let value: Value = Checkpoint::new(path, REMEDY).load()?.context("it is missing")?;
            ensure!(
                value["version"] == FORMAT,
                "its format {} is not known to this release; use the release that wrote it",
                value["version"]
            );
            Ok(serde_json::from_value(value)?)
        };
        read().with_context(|| format!("failed to read {}", path.display()))
    }

    pub fn save(&self, directory: &Path) -> anyhow::Result<()> {
        Ok(Checkpoint::new(directory.join(FILE), REMEDY).save(self)?)
    }

    /// Applies the flags of `up`. `known` has the settings of an existing cluster.
    pub fn planned(known: Option<Self>, options: &Up) -> anyhow::Result<Self> {
        let name = &options.selected.profile;
        ensure!(
            options.driver.is_none_or(|driver| driver == Driver::Simulated),
            "cluster `{name}` exists, with --driver simulated; {}",
            profile::ways_out(name)
        );
        refuse_flags(options)?;
        Ok(Self {
            version: FORMAT,
            nodes: options.nodes.max(known.map(|known| known.nodes)).unwrap_or(1),
            node_size: options.limits.size(known.map(|known| known.node_size)),
            api_faults: options.has_api_faults(known.map(|known| known.api_faults))?,
            port: known.map_or(0, |known| known.port),
        })
    }
}

fn refuse_flags(options: &Up) -> anyhow::Result<()> {
    const MACHINES: &str = "it has no machines";
    const CONTAINERS: &str = "it runs no containers";
    const NETWORK: &str = "it has no pod network";
    let flags = [
        (options.topology.is_some(), "--topology or --ha", MACHINES),
        (options.servers.is_some(), "--servers", MACHINES),
        (options.regions.is_some(), "--regions", MACHINES),
        (options.region_rtt.is_some(), "--region-rtt", MACHINES),
        (options.store_disk.is_some(), "--store-disk", MACHINES),
        (options.volume_disk.is_some(), "--volume-disk", MACHINES),
        (options.upstream_timings, "--upstream-timings", MACHINES),
        (options.cni.is_some(), "--cni", NETWORK),
        (options.dual_stack, "--dual-stack", NETWORK),
        (!options.addons.is_empty(), "--addons", CONTAINERS),
        (
            !options.runtime_handlers.is_empty(),
            "--runtime-handler",
            CONTAINERS,
        ),
        (
            !options.registry_mirrors.is_empty(),
            "--registry-mirror",
            CONTAINERS,
        ),
        (
            !options.disable.is_empty(),
            "--disable",
            "use `trireme addons disable` once it runs",
        ),
        (
            options.simulated_nodes.is_some(),
            "--simulated-nodes",
            "all its nodes are simulated, and -n counts them",
        ),
    ];
    match flags.into_iter().find(|(is_given, ..)| *is_given) {
        Some((_, flag, reason)) => bail!("a simulated cluster doesn't take {flag}: {reason}"),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::Settings;
    use crate::cli::{Cli, Command};
    use clap::Parser as _;

    fn planned(known: Option<Settings>, flags: &str) -> Result<Settings, String> {
        let Command::Up(up) = Cli::parse_from(format!("trireme up {flags}").split_whitespace()).command
        else {
            panic!("another command");
        };
        Settings::planned(known, &up).map_err(|error| error.to_string())
    }

    #[test]
    fn a_cluster_grows_and_keeps_its_other_settings() {
        let first = planned(None, "--driver simulated -n 2 --api-faults --cpus 4").unwrap();
        assert_eq!(
            (first.nodes, first.api_faults, first.node_size.cpus),
            (2, true, Some(4))
        );
        assert_eq!(planned(Some(first), ""), Ok(first));
        assert_eq!(planned(Some(first), "-n 1 --api-faults"), Ok(first));
        assert_eq!(planned(Some(first), "-n 3"), Ok(Settings { nodes: 3, ..first }));
    }

    #[test]
    fn flags_that_cannot_apply_are_refused() {
        let known = planned(None, "--driver simulated").ok();
        for (flags, said) in [
            ("--api-faults", "without --api-faults"),
            ("--driver none", "with --driver simulated"),
            ("--topology single", "doesn't take --topology"),
        ] {
            let error = planned(known, flags).unwrap_err();
            assert!(error.contains(said), "{error}");
        }
    }
}

//! Boots machines, and installs the package.

use super::inventory::Inventory;
use anyhow::Context as _;
use std::path::PathBuf;
use std::sync::Arc;
use test_harness::Machine;
use test_harness::debian::network::Network;
use test_harness::debian::{self, Kind};

/// The path in an environment variable.
pub fn input(variable: &str) -> anyhow::Result<PathBuf> {
    let path = std::env::var_os(variable).map(PathBuf::from);
    path.with_context(|| format!("{variable} isn't set; run `cargo xtask vm`"))
}

pub fn boot(scenario: &str, names: &[&'static str]) -> anyhow::Result<(Arc<Network>, Vec<Machine>)> {
    let kind = std::env::var_os("TRIREME_VM_CONTAINERS").map_or(Kind::Virtual, |_| Kind::Container);
    let network = Arc::new(Network::create(input("TRIREME_VM_DIRECTORY")?.join(scenario))?);
    let machines = debian::boot(&network, kind, &input("TRIREME_VM_IMAGE")?, names)?;
    Ok((network, machines))
}

/// Installs the package, and returns what each machine has then.
pub fn install(machines: &[Machine]) -> anyhow::Result<Vec<Inventory>> {
    let package = input("TRIREME_VM_PACKAGE")?;
    let name = package.file_name().context("the package has no name")?;
    let name = name.to_string_lossy();
    let install = |machine: &Machine| {
        machine.upload(&package, &name)?;
        machine.enter(&format!("sudo apt-get install ./{name}"))?;
        Inventory::take(machine)
    };
    machines.iter().map(install).collect()
}

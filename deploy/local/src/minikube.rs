//! Commands that minikube's users expect, for local clusters.

pub(crate) mod copy;
pub mod defaults;
mod engine;
pub(crate) mod kubectl;
pub(crate) mod mount;
pub(crate) mod ssh;

pub(crate) use engine::docker_env;
pub use engine::{build as build_image, saved as saved_image};

use crate::cli::Shown;
use crate::cli::minikube::{CopyFile, Defaults, Ip, Kubectl, Mount, Ssh};
use crate::cluster::Cluster;
use crate::driver;
use crate::profile::{self, Machine, Profile};
use anyhow::Context as _;
use trireme_host::output::print_json;
use trireme_machines::cli::Output;

/// Runs `trireme node ip`.
pub(crate) fn print_address(options: &Ip) -> anyhow::Result<()> {
    let Shown { selected, format } = &options.shown;
    let profile = Cluster::open(&selected.profile)?.profile;
    let node = named_or_first(&profile, options.node.as_deref())?;
    let address = profile.address_of(node);
    match format.output {
        Output::Text => println!("{address}"),
        Output::Json => print_json(&serde_json::json!({"name": node.name, "address": address}))?,
    }
    Ok(())
}

/// Runs `trireme profile update-context`.
pub(crate) fn update_context(name: &str) -> anyhow::Result<()> {
    driver::find(name).write_kubeconfig()?;
    println!("kubectl uses context `{}`", profile::context(name));
    Ok(())
}

fn named_or_first<'a>(profile: &'a Profile, name: Option<&str>) -> anyhow::Result<&'a Machine> {
    match name {
        Some(name) => profile.known_machine(name),
        None => profile.with_runtime().next().context("the cluster has no node"),
    }
}

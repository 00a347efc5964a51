//! Commands that minikube's users expect, for local clusters.

pub(crate) mod copy;
pub mod defaults;
mod engine;
pub(crate) mod kubectl;
pub(crate) mod mount;
pub(crate) mod ssh;

pub(crate) use engine::docker_env;
pub use engine::{build as build_image, saved as saved_image};

use crate::cli::{Format, Selected, Shown};
use crate::cluster::Cluster;
use crate::driver;
use crate::profile::{self, Machine, Profile};
use anyhow::Context as _;
use clap::{Args, Subcommand};
use std::ffi::OsString;
use std::path::PathBuf;
use trireme_host::output::print_json;
use trireme_machines::cli::Output;

#[derive(Debug, Args)]
pub struct Ssh {
    #[command(flatten)]
    pub selected: Selected,
    /// Name of a node or a store machine; the cluster name prefix is optional [default: the first node]
    pub machine: Option<String>,
    /// The machine, as minikube names it; an argument is then a command line for the shell
    #[arg(short, long, value_name = "MACHINE")]
    pub node: Option<String>,
    /// Command to run instead of a shell
    #[arg(last = true)]
    pub command: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Ip {
    #[command(flatten)]
    pub shown: Shown,
    /// Name of the node [default: the first node]
    #[arg(short, long)]
    pub node: Option<String>,
}

#[derive(Debug, Args)]
pub struct CopyFile {
    #[command(flatten)]
    pub selected: Selected,
    /// A file of this machine, or NODE:/PATH
    pub source: String,
    /// NODE:/PATH; a path alone is on the first node, or on this machine if the source is on a node
    pub target: String,
    /// Replace a file that the node shares with this machine
    #[arg(long)]
    pub force: bool,
}

impl CopyFile {
    /// Returns the side that is on this machine: the source, unless that is `NODE:/PATH`.
    pub fn own_file(&self) -> Option<PathBuf> {
        let mut sides = [&self.source, &self.target].into_iter();
        sides.find(|side| !side.contains(":/")).map(PathBuf::from)
    }
}

#[derive(Debug, Args)]
pub struct Mount {
    #[command(flatten)]
    pub selected: Selected,
    /// A directory of this machine, and its absolute path on the nodes
    #[arg(value_name = "SOURCE:TARGET")]
    pub directories: String,
}

impl Mount {
    /// Returns the directory of this machine.
    pub fn source(&self) -> Option<PathBuf> {
        self.directories.rsplit_once(':').map(|(source, _)| source.into())
    }
}

#[derive(Debug, Args)]
pub struct Kubectl {
    #[command(flatten)]
    pub selected: Selected,
    /// Arguments of kubectl
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub arguments: Vec<OsString>,
}

/// Arguments that make no difference.
#[derive(Debug, Args)]
pub struct Anything {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    pub arguments: Vec<OsString>,
}

#[derive(Debug, Subcommand)]
pub enum Defaults {
    /// Set the default of a flag
    Set {
        /// Name of the flag, such as `nodes`
        name: String,
        /// Its value, or several values for a repeatable flag
        #[arg(required = true)]
        values: Vec<String>,
    },
    /// Remove the default of a flag
    Unset {
        /// Name of the flag, such as `nodes`
        name: String,
    },
    /// Print the default of a flag
    Get {
        /// Name of the flag, such as `nodes`
        name: String,
        #[command(flatten)]
        format: Format,
    },
    /// Print all defaults
    View(Format),
}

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

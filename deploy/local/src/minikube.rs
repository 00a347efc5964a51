//! Commands that minikube's users expect, for local clusters.

mod copy;
pub mod defaults;
mod engine;
mod kubectl;
mod mount;
mod ssh;

pub use engine::{build as build_image, saved as saved_image};

use crate::cli::{Format, Selected, Shown};
use crate::cluster::{Cluster, pause};
use crate::driver;
use crate::profile::{self, Machine, Profile};
use anyhow::Context as _;
use clap::{Args, Subcommand};
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use trireme_host::output::print_json;
use trireme_host::runtime::single_threaded;
use trireme_machines::cli::Output;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Open a shell on a machine of a local cluster, or run a command there.
    ///
    /// On a node, `ctr` shows the containers. In a rootless cluster without a container, the shell has no job
    /// control.
    Ssh(Ssh),
    /// Copy a file to a node of a local cluster, from a node, or between nodes.
    ///
    /// A new file gets the mode of the source, and an existing one keeps its own. Outside of a node's own
    /// directories, the copy also appears on this machine, and outlives the cluster.
    Cp(CopyFile),
    /// Mount a directory of this machine on all nodes of a local cluster, until Ctrl-C.
    ///
    /// Running containers keep what they have mounted, and files keep their owners. Meanwhile, this machine
    /// has an empty directory at the target. A node's own directories, such as `/var/lib/kubelet`, are
    /// refused as targets.
    Mount(Mount),
    /// Suspend a local cluster's control plane and agents; its pods keep running
    Pause(Selected),
    /// Resume a local cluster after `trireme profile pause`
    Unpause(Selected),
    /// Rewrite a local cluster's kubeconfig entry and make it the current context
    UpdateContext(Selected),
    /// Manage the defaults for the flags of `trireme up`; they apply to new clusters
    #[command(subcommand)]
    Config(Config),
    /// Print the address of a local cluster's node
    Ip(Ip),
    /// Run kubectl on a local cluster, whatever the current context is
    Kubectl(Kubectl),
    /// Not needed: images are built with `trireme image build`
    #[command(hide = true, alias = "podman-env")]
    DockerEnv(Anything),
    /// Not needed: this machine reaches the nodes directly
    #[command(hide = true)]
    Tunnel,
    /// Ambiguous: says which commands end a cluster
    #[command(hide = true)]
    Down(Anything),
}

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

#[derive(Debug, Args)]
pub struct Mount {
    #[command(flatten)]
    pub selected: Selected,
    /// A directory of this machine, and its absolute path on the nodes
    #[arg(value_name = "SOURCE:TARGET")]
    pub directories: String,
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
pub enum Config {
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

/// Supports `-p NAME` before the subcommand, as minikube does.
/// In that case, re-executes this program with the name in `TRIREME_PROFILE`.
pub fn accept_leading_profile() -> anyhow::Result<()> {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let Some((name, rest)) = leading_profile(&arguments) else {
        return Ok(());
    };
    let flag = crate::choice::check_leading_profile(&name, rest)?;
    let program = std::env::current_exe().context("failed to find the path of the running executable")?;
    let mut again = std::process::Command::new(program);
    again.args(rest).args(flag).env("TRIREME_PROFILE", name);
    Err(anyhow::anyhow!(again.exec()).context("failed to re-execute trireme with the selected profile"))
}

/// Splits off a leading `-p NAME`. Returns the name and the remaining arguments.
fn leading_profile(arguments: &[OsString]) -> Option<(String, &[OsString])> {
    let (first, rest) = arguments.split_first()?;
    let first = first.to_str()?;
    if let "-p" | "--profile" = first {
        let (name, rest) = rest.split_first()?;
        return Some((name.to_str()?.to_owned(), rest));
    }
    let name = first.strip_prefix("--profile=")?;
    Some((name.to_owned(), rest))
}

/// Runs one of the minikube-compatible commands.
pub fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Ssh(options) => ssh::enter(&options),
        Command::Cp(options) => copy::copy(&options),
        Command::Mount(options) => single_threaded()?.block_on(mount::mount(&options)),
        Command::Down(_) => anyhow::bail!(
            "there is no command `down`: `trireme stop` keeps a cluster's state, `trireme delete` removes it"
        ),
        Command::Pause(selected) => pause::pause(&selected.profile),
        Command::Unpause(selected) => single_threaded()?.block_on(pause::unpause(&selected.profile)),
        Command::UpdateContext(selected) => {
            driver::find(&selected.profile).write_kubeconfig()?;
            println!("kubectl uses context `{}`", profile::context(&selected.profile));
            Ok(())
        }
        Command::Config(command) => defaults::run(&command),
        Command::Ip(Ip { shown, node }) => {
            let Shown { selected, format } = shown;
            let profile = Cluster::open(&selected.profile)?.profile;
            let node = named_or_first(&profile, node.as_deref())?;
            match format.output {
                Output::Text => println!("{}", profile.address_of(node)),
                Output::Json => {
                    print_json(&serde_json::json!({"name": node.name, "address": profile.address_of(node)}))?
                }
            }
            Ok(())
        }
        Command::Kubectl(options) => kubectl::run(&options),
        Command::DockerEnv(_) => engine::docker_env(),
        Command::Tunnel => {
            println!(
                "no tunnel is needed: `trireme service NAME --url` prints where this machine reaches a Service"
            );
            Ok(())
        }
    }
}

fn named_or_first<'a>(profile: &'a Profile, name: Option<&str>) -> anyhow::Result<&'a Machine> {
    match name {
        Some(name) => profile.known_machine(name),
        None => profile.with_runtime().next().context("the cluster has no node"),
    }
}

#[cfg(test)]
mod tests {
    use super::leading_profile;
    use std::ffi::OsString;

    #[test]
    fn a_profile_may_be_named_before_the_command() {
        for (typed, name) in [
            ("-p blue up -n 2", "blue"),
            ("--profile=blue up -n 2", "blue"),
            ("--profile blue up -n 2", "blue"),
        ] {
            let words: Vec<OsString> = typed.split(' ').map(OsString::from).collect();
            let rest = &words[words.len() - 3..];
            assert_eq!(leading_profile(&words), Some((name.to_owned(), rest)), "{typed}");
        }
        assert_eq!(leading_profile(&["up".into(), "-p".into(), "blue".into()]), None);
        assert_eq!(leading_profile(&["-p".into()]), None);
    }
}

//! The `trireme` binary, which contains every component of a cluster and the commands that manage clusters.
//!
//! Components run in the foreground and are configured by flags.
//! The commands for local clusters start them in the background, with each node in its own network namespace.

mod cli;
mod connection;
mod manual;
mod operations;
mod version;

use clap::FromArgMatches as _;
use cli::{Cli, Command};
use connection::ChosenCluster;
use std::path::PathBuf;
use std::process::ExitCode;
use trireme_client::advice;
use trireme_config::flags::{self, ServerAction, ServerRole};
use trireme_config::kube_apiserver;
use trireme_host::runtime::single_threaded;
use trireme_host::{output, sudo};
use trireme_local::cluster::Cluster;
use trireme_local::{choice, commands, minikube, sandbox};
use trireme_machines::cli::Target;
use trireme_machines::commands::doctor;
use trireme_machines::{bootstrap, daemon, foreground};
use trireme_memory as _;
use trireme_roles::{member, simulated_nodes};

/// Under this name, for example through a link, the binary runs a store member as a replacement for etcd.
const ETCD: &str = "etcd";

fn main() -> ExitCode {
    trireme_host::version::set(version::VERSION);
    let mut arguments = std::env::args_os();
    let program = arguments.next().map(PathBuf::from).unwrap_or_default();
    let arguments = arguments.map(|argument| argument.to_string_lossy().into_owned());
    let done = match program.file_name().and_then(|name| name.to_str()) {
        Some(ETCD) => return member::run(ETCD, &Vec::from_iter(arguments)),
        Some(kube_apiserver::PROGRAM) => daemon::kube_apiserver(&Vec::from_iter(arguments)),
        Some(daemon::DNS_PROGRAM) => return daemon::run_dns_process(),
        _ => foreground::follow_parent()
            .and_then(|()| trireme_host::bundle::add_to_path())
            .and_then(|()| cli::tree::execute_original())
            .and_then(|()| minikube::accept_leading_profile())
            .and_then(|()| {
                // The parser leaves a sparse heap behind.
                let _pages = daemon::SmallPages::prefer();
                Cli::read(std::env::args_os())
            })
            .and_then(run),
    };
    match done {
        Ok(code) => code,
        Err(error) => {
            eprintln!(
                "trireme: {}{}",
                advice::text(&output::explain(&error)),
                sudo::hint(&error)
            );
            ExitCode::FAILURE
        }
    }
}

fn run(
    Cli {
        command,
        listing,
        arguments,
        invocation,
    }: Cli,
) -> anyhow::Result<ExitCode> {
    if !matches!(command, Command::Role(_) | Command::SimulatedNodes(_)) {
        output::end_with_reader();
    }
    let local = choice::make(&invocation)?;
    if let Some(code) = sandbox::divert(&invocation, local.as_deref())? {
        return Ok(code);
    }
    match command {
        Command::Sandbox(command) => sandbox::run(&command).map(|()| ExitCode::SUCCESS),
        Command::Local(command) => commands::run(command),
        Command::Client(command) => {
            let cluster = ChosenCluster::new(Target::from_arg_matches(&arguments)?);
            single_threaded()?.block_on(command.run(&cluster))
        }
        Command::Doctor(options) => single_threaded()?.block_on(doctor(&options)),
        Command::Bootstrap(command) => {
            bootstrap::run(command, listing.output, |name| Cluster::open(name)?.client())
                .map(|()| ExitCode::SUCCESS)
        }
        Command::Operations(command) => operations::run(command),
        Command::Minikube(command) => minikube::run(command).map(|()| ExitCode::SUCCESS),
        Command::Manual(command) => manual::run(&command, Cli::with_help()).map(|()| ExitCode::SUCCESS),
        Command::Role(flags::Command::Server(ServerRole::Manage(ServerAction::List { directories }))) => {
            output::end_with_reader();
            operations::list_servers(&directories, listing.output).map(|()| ExitCode::SUCCESS)
        }
        Command::Role(command) => daemon::run(command),
        Command::SimulatedNodes(options) => simulated_nodes::run(&options).map(|()| ExitCode::SUCCESS),
    }
}

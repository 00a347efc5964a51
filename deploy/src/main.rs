//! The `trireme` binary: all roles of a cluster, and commands for clusters.
//!
//! Roles run in the foreground and are configured by flags. The commands for local clusters start roles in the background,
//! each node in its own network namespace.

mod api;
mod balancer;
mod cli;
mod command;
mod dashboard;
mod debug;
mod doctor;
mod files;
mod founding;
mod kubeconfig;
mod local;
mod manual;
mod minikube;
mod operations;
mod output;
mod pki;
mod roles;
mod rotation;
mod steps;
mod store;
mod sudo;
mod virtual_ip;
mod yaml_edit;

use anyhow::Context as _;
use cli::{Cli, Command};
use std::path::PathBuf;
use std::process::ExitCode;
use tokio::runtime::{Builder, Runtime};

/// If the binary is started by this name, for example through a link, it is a store member and takes etcd's place.
const ETCD: &str = "etcd";

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let mut arguments = std::env::args_os();
    let program = arguments.next().map(PathBuf::from).unwrap_or_default();
    if program.file_name().is_some_and(|name| name == ETCD) {
        let arguments: Vec<String> = arguments
            .map(|argument| argument.to_string_lossy().into_owned())
            .collect();
        return roles::store(ETCD, &arguments);
    }
    let done = founding::follow_parent()
        .and_then(|()| minikube::accept_leading_profile())
        .and_then(|()| Cli::read(std::env::args_os()))
        .and_then(|cli| run(cli.command));
    match done {
        Ok(code) => code,
        Err(error) => {
            eprintln!("trireme: {}{}", output::explain(&error), sudo::hint(&error));
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> anyhow::Result<ExitCode> {
    if !matches!(command, Command::Role(_)) {
        output::end_with_reader();
    }
    match command {
        Command::Local(command) => local::run(command),
        Command::Dashboard(options) => commands()?
            .block_on(dashboard::open(&options))
            .map(|()| ExitCode::SUCCESS),
        Command::Doctor(options) => commands()?.block_on(doctor::run(&options)),
        Command::Founding(command) => founding::run(command).map(|()| ExitCode::SUCCESS),
        Command::Operations(command) => operations::run(command).map(|()| ExitCode::SUCCESS),
        Command::Minikube(command) => minikube::run(command).map(|()| ExitCode::SUCCESS),
        Command::Debug(command) => debug::run(&command).map(|()| ExitCode::SUCCESS),
        Command::Manual(command) => manual::run(&command).map(|()| ExitCode::SUCCESS),
        Command::Role(command) => roles::run(command),
    }
}

/// Commands mostly wait, so one thread is enough.
fn commands() -> anyhow::Result<Runtime> {
    Builder::new_current_thread()
        .enable_all()
        .build()
        .context("starting the runtime")
}

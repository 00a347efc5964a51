//! The `trireme` binary, which contains every component of a cluster and the commands that manage clusters.
//!
//! Components run in the foreground and are configured by flags.
//! The commands for local clusters start them in the background, with each node in its own network namespace.

mod cli;
mod connection;
mod manual;
mod operations;
mod version;

use cli::{Command, Invocation};
use connection::ChosenCluster;
use std::path::PathBuf;
use std::process::ExitCode;
use trireme_client::advice;
use trireme_config::kube_apiserver;
use trireme_host::runtime::single_threaded;
use trireme_host::{output, sudo};
use trireme_local::cluster::Cluster;
use trireme_local::{choice, commands, sandbox};
use trireme_machines::cli::Command as Bootstrap;
use trireme_machines::commands::doctor;
use trireme_machines::{bootstrap, daemon, foreground};
use trireme_memory as _;
use trireme_roles::member;

/// Under this name, for example through a link, the binary runs a store member as a replacement for etcd.
const ETCD: &str = "etcd";

fn main() -> ExitCode {
    trireme_host::version::set(version::VERSION);
    let mut arguments = std::env::args_os();
    let program = arguments.next().map(PathBuf::from).unwrap_or_default();
    let arguments = arguments.map(|argument| argument.to_string_lossy().into_owned());
    let done = match program.file_name().and_then(|name| name.to_str()) {
        Some(ETCD) => return member::run(ETCD, &arguments.into_iter().collect::<Vec<_>>()),
        Some(kube_apiserver::PROGRAM) => daemon::kube_apiserver(&arguments.into_iter().collect::<Vec<_>>()),
        Some(daemon::DNS_PROGRAM) => return daemon::run_dns_process(),
        _ => foreground::follow_parent()
            .and_then(|()| trireme_host::bundle::add_to_path())
            .and_then(|()| {
                // The parser leaves a sparse heap behind.
                let _pages = daemon::SmallPages::prefer();
                cli::read(std::env::args_os())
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

fn run(invocation: Invocation) -> anyhow::Result<ExitCode> {
    let Invocation {
        command,
        needs,
        arguments,
    } = invocation;
    // A daemon outlives the reader of its log.
    if !matches!(command, Command::Run(_) | Command::Kvstore(_)) {
        output::end_with_reader();
    }
    let local = choice::make(&needs, &arguments)?;
    if let Some(code) = sandbox::divert(&needs, local.as_deref())? {
        return Ok(code);
    }
    match command {
        Command::Sandbox(command) => sandbox::run(&command).map(|()| ExitCode::SUCCESS),
        Command::Local(command) => commands::run(command),
        Command::Client(command) => {
            let cluster = ChosenCluster::new(command.selection().clone());
            single_threaded()?.block_on(command.run(&cluster))
        }
        Command::Doctor(options) => single_threaded()?.block_on(doctor(&options)),
        Command::Bootstrap(command) => {
            if matches!(command, Bootstrap::Init(_) | Bootstrap::Join(_)) {
                version::warn_of_quick_build();
            }
            bootstrap::run(command, |name| Cluster::open(name)?.client()).map(|()| ExitCode::SUCCESS)
        }
        Command::Operations(command) => operations::run(command),
        Command::Manual(command) => manual::run(&command, &cli::tree()).map(|()| ExitCode::SUCCESS),
        Command::Run(command) => daemon::run(command),
        Command::Kvstore(options) => Ok(member::run("trireme kvstore", &options.arguments)),
    }
}

//! The top-level command line, which combines the subcommands that the other crates and modules declare.

mod examples;
mod headings;
mod help;
mod listings;
mod paths;
#[cfg(test)]
mod reference;
mod selection;
#[cfg(test)]
mod tests;
mod tips;
pub mod tree;

pub use listings::Listing;

use crate::{manual, version};
use clap::error::ErrorKind;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use std::ffi::OsString;
use trireme_config::{config_file, flags, simulated_nodes};
use trireme_local::{minikube, sandbox};
use trireme_machines::doctor;
use trireme_machines::given_flags::GivenFlags;

/// A highly available Kubernetes control plane, its node agents and its store.
#[derive(Debug, Parser)]
#[command(
    name = "trireme",
    version = version::VERSION,
    mut_subcommand("server", listings::add),
    mut_subcommand("token", listings::add),
    mut_subcommands(selection::add),
    propagate_version = true,
    max_term_width = 100,
    after_help = "`trireme up` starts a cluster on this machine; `trireme help COMMAND` explains a command.\n\
                  TRIREME_LOG sets the log level: `debug`, or `info,apiserver_server=debug`"
)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
    #[arg(skip)]
    pub listing: Listing,
    /// The arguments of the innermost subcommand, with those that this module has added to it.
    #[arg(skip)]
    pub arguments: clap::ArgMatches,
    #[arg(skip)]
    pub invocation: sandbox::Invocation,
}

#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process has one")]
pub enum Command {
    #[command(flatten)]
    Local(trireme_local::cli::Command),
    #[command(flatten)]
    Client(trireme_client::Command),
    #[command(flatten)]
    Bootstrap(trireme_machines::cli::Command),
    /// Check this machine and its cluster, and say how to repair each problem; exits with 4 if
    /// there are errors
    Doctor(Box<doctor::Doctor>),
    #[command(flatten)]
    Operations(trireme_machines::cli::operations::Command),
    #[command(flatten)]
    Minikube(minikube::Command),
    #[command(flatten)]
    Manual(manual::Command),
    #[command(flatten)]
    Role(flags::Command),
    /// Run many nodes without containers in one process, to test a control plane at scale
    SimulatedNodes(simulated_nodes::SimulatedNodes),
    /// The processes around a cluster without root or in a container; `up` starts them
    #[command(subcommand, hide = true, name = "enclosure")]
    Sandbox(sandbox::Command),
}

impl Cli {
    /// Returns the command line as users see it, with the headings and examples of its help.
    pub fn with_help() -> clap::Command {
        help::complete(tree::visible(&Self::command()))
    }

    /// Turns the parser's error or help page into that of the visible tree. Hidden commands keep theirs.
    fn explain(error: clap::Error, arguments: &[OsString]) -> clap::Error {
        let is_unknown = |error: &clap::Error| error.kind() == ErrorKind::InvalidSubcommand;
        match Self::with_help().try_get_matches_from(tree::to_visible(arguments.to_vec())) {
            Err(visible) if !is_unknown(&visible) || is_unknown(&error) => tips::add(visible, arguments),
            _ => error,
        }
    }

    /// Parses the arguments and the configuration file that they name.
    /// Exits with a message if the arguments are invalid.
    ///
    /// # Errors
    /// When the file can't be used, or a URL is given for a path.
    pub fn read(arguments: impl Iterator<Item = OsString>) -> anyhow::Result<Self> {
        let typed = Vec::from_iter(arguments);
        let mut program = Self::command();
        let arguments = config_file::expand(&program, typed.clone())?;
        let arguments = minikube::defaults::expand(arguments)?;
        let file = config_file::named_in(&arguments);
        let matches = program
            .try_get_matches_from_mut(&arguments)
            .unwrap_or_else(|error| {
                if let Some(file) = file.filter(|_| error.kind() == ErrorKind::MissingRequiredArgument) {
                    eprintln!(
                        "trireme: {} lacks a setting; add it, or restore the file",
                        file.display()
                    );
                }
                Self::explain(error, &arguments).exit()
            });
        paths::refuse_urls(&program, &matches)?;
        let mut cli =
            Self::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut program).exit());
        let given = match &mut cli.command {
            Command::Bootstrap(command) => command.machine_mut().map(|machine| &mut machine.given),
            Command::Doctor(doctor) => Some(&mut doctor.given),
            _ => None,
        };
        if let Some(given) = given
            && let Some((name, matches)) = matches.subcommand()
            && let Some(command) = program.find_subcommand(name)
        {
            *given = GivenFlags::from_matches(command, matches);
        }
        // On a machine that is set up, an old copy of the cluster file must not undo what `apply`
        // has changed since.
        if let Command::Bootstrap(command) = &mut cli.command
            && let Some(machine) = command.machine_mut()
            && !machine.directories.parts().is_empty()
            && machine.cluster_file()?.is_some()
        {
            machine.given.retain(|flag| config_file::is_given(&typed, flag));
        }
        cli.listing = Listing::from_matches(&matches);
        cli.invocation = sandbox::Invocation::from_matches(&program, &matches);
        cli.arguments = matches;
        while let Some((_, inner)) = cli.arguments.remove_subcommand() {
            cli.arguments = inner;
        }
        Ok(cli)
    }
}

//! The command line: each part of the program declares its own commands.

use crate::founding::flags::Given;
use crate::{dashboard, debug, doctor, founding, local, manual, minikube, operations, roles};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use std::ffi::OsString;
use std::time::Duration;

/// A highly available Kubernetes control plane, its node agents and its store.
#[derive(Debug, Parser)]
#[command(
    name = "trireme",
    version,
    propagate_version = true,
    max_term_width = 100,
    after_help = "TRIREME_LOG sets the log level: `debug`, or `info,apiserver_server=debug`"
)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    #[command(flatten)]
    Local(local::cli::Command),
    /// Open the web console, signed in as the user of the kubeconfig
    Dashboard(dashboard::Dashboard),
    #[command(flatten)]
    Founding(founding::cli::Command),
    /// Check this machine and its cluster, and say how to repair each problem; exits with 4 if there are errors
    Doctor(Box<doctor::Doctor>),
    #[command(flatten)]
    Operations(operations::cli::Command),
    #[command(flatten)]
    Minikube(minikube::Command),
    /// Find out what is wrong with a cluster
    #[command(subcommand)]
    Debug(debug::Command),
    #[command(flatten)]
    Manual(manual::Command),
    #[command(flatten)]
    Role(roles::cli::Command),
}

impl Cli {
    /// Parses the arguments and the configuration file that they name. Ends the process with a message when they are
    /// invalid.
    ///
    /// # Errors
    /// When the file can't be used.
    pub fn read(arguments: impl Iterator<Item = OsString>) -> anyhow::Result<Self> {
        let arguments = roles::config_file::expand(&Self::command(), arguments.collect())?;
        let arguments = minikube::defaults::expand(arguments)?;
        let mut program = Self::command();
        let matches = program
            .try_get_matches_from_mut(arguments)
            .unwrap_or_else(|error| error.exit());
        let mut cli =
            Self::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut program).exit());
        if let Command::Founding(command) = &mut cli.command
            && let Some(machine) = command.machine_mut()
            && let Some((name, matches)) = matches.subcommand()
            && let Some(command) = program.find_subcommand(name)
        {
            machine.given = Given::of(command, matches);
        }
        Ok(cli)
    }
}

/// Parses a duration in the format of upstream's flags: `12s`, `1m30s`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let duration: jiff::SignedDuration = text.parse().map_err(|error| format!("{error}"))?;
    match Duration::try_from(duration) {
        Ok(duration) if !duration.is_zero() => Ok(duration),
        _ => Err("must be longer than zero".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Cli, Command, roles};
    use clap::{CommandFactory as _, Parser as _};

    #[test]
    fn the_command_line_is_sound() {
        Cli::command().debug_assert();
    }

    #[test]
    fn everything_behind_kvstore_is_left_to_the_store() {
        let arguments = ["--name=m1", "-version", "--help", "-V", "word", "--pki"];
        let parsed = Cli::try_parse_from(["trireme", "kvstore"].into_iter().chain(arguments));
        let Command::Role(roles::cli::Command::Kvstore(options)) = parsed.expect("anything goes").command
        else {
            panic!("another command");
        };
        assert_eq!(options.arguments, arguments);
    }
}

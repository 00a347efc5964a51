//! The command tree. Each crate declares its own commands, under the names that the help shows, and this module
//! combines them. [`aliases`] has their other names, and [`needs`] what must happen before each one runs.

mod examples;
mod headings;
mod help;
mod needs;
mod paths;
#[cfg(test)]
mod reference;
#[cfg(test)]
pub mod tests;
mod tips;

use crate::{manual, version};
use clap::error::ErrorKind;
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use std::ffi::OsString;
use trireme_config::{aliases, config_file, flags};
use trireme_local::needs::Needs;
use trireme_local::{minikube, sandbox};
use trireme_machines::cli::Target;
use trireme_machines::doctor;
use trireme_machines::given_flags::GivenFlags;

/// A highly available Kubernetes control plane, its node agents and its store.
#[derive(Debug, Parser)]
#[command(
    name = "trireme",
    version = version::VERSION,
    propagate_version = true,
    max_term_width = 100,
    after_help = "`trireme up` starts a cluster on this machine; `trireme help COMMAND` explains a command.\n\
                  TRIREME_LOG sets the log level: `debug`, or `info,apiserver_server=debug`"
)]
pub struct Cli {
    // As in minikube, `-p` may come before the command, or between its words. A command that acts on a local
    // cluster declares the flag itself, and clap passes the value on. The others refuse or ignore it.
    #[arg(short, long, global = true, hide = true, overrides_with = "profile")]
    profile: Option<String>,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process has one")]
pub enum Command {
    #[command(flatten)]
    Local(trireme_local::cli::Command),
    #[command(flatten)]
    Client(trireme_client::Command<Target>),
    #[command(flatten)]
    Bootstrap(trireme_machines::cli::Command),
    /// Check this machine and its cluster, and say how to repair each problem; exits with 4 if
    /// there are errors
    Doctor(Box<doctor::Doctor>),
    #[command(flatten)]
    Operations(trireme_machines::cli::operations::Command),
    #[command(flatten)]
    Manual(manual::Command),
    /// Run a server, a node agent or one component in the foreground
    #[command(subcommand, after_help = "`trireme kvstore` runs a store member.")]
    Run(flags::Command),
    /// Run a store member; it speaks etcd v3 and takes etcd's flags
    #[command(disable_help_flag = true, disable_version_flag = true)]
    Kvstore(flags::Kvstore),
    /// The processes around a cluster without root or in a container; `up` starts them
    #[command(subcommand, hide = true, name = "enclosure")]
    Sandbox(sandbox::Command),
}

/// A command line that was parsed.
#[derive(Debug)]
pub struct Invocation {
    pub command: Command,
    pub needs: Needs,
    /// The arguments of the innermost subcommand.
    pub arguments: ArgMatches,
}

/// Returns the command tree, with the headings and examples of its help.
pub fn tree() -> clap::Command {
    help::complete(Cli::command())
}

/// Parses the arguments and the configuration file that they name.
/// Exits with a message if the arguments are invalid.
///
/// # Errors
/// When the file can't be used, or a URL is given for a path.
pub fn read(arguments: impl Iterator<Item = OsString>) -> anyhow::Result<Invocation> {
    let typed = aliases::resolve(arguments.collect());
    let mut program = tree();
    let words = config_file::expand(&program, typed.clone())?;
    let words = minikube::defaults::expand(&program, words)?;
    let matches = program.try_get_matches_from_mut(&words).unwrap_or_else(|error| {
        // After a lone `-p NAME`, clap would list the hidden commands too.
        if error.kind() == ErrorKind::MissingSubcommand && aliases::command_index(&words) == words.len() {
            tree().get_matches_from(&words[..1]);
        }
        if error.kind() == ErrorKind::MissingRequiredArgument
            && let Some(file) = config_file::named_in(&words)
        {
            eprintln!(
                "trireme: {} lacks a setting; add it, or restore the file",
                file.display()
            );
        }
        tips::add(error, &words).exit()
    });
    let Cli { mut command, .. } =
        Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut program).exit());
    let (mut declared, mut arguments) = (&program, &matches);
    while let Some((name, inner)) = arguments.subcommand() {
        declared = declared.find_subcommand(name).expect("the parser has found it");
        arguments = inner;
    }
    paths::refuse_urls(declared, arguments)?;
    note_given_flags(
        &mut command,
        || GivenFlags::from_matches(declared, arguments),
        &typed,
    )?;
    let mut needs = needs::of(&command);
    needs
        .client
        .paths
        .extend(paths::named_by_user(declared, arguments));
    Ok(Invocation {
        command,
        needs,
        arguments: arguments.clone(),
    })
}

/// Tells the commands that compare flags with a machine's settings which flags aren't defaults.
fn note_given_flags(
    command: &mut Command,
    given: impl FnOnce() -> GivenFlags,
    typed: &[OsString],
) -> anyhow::Result<()> {
    if let Command::Doctor(doctor) = command {
        doctor.given = given();
    } else if let Command::Bootstrap(command) = command
        && let Some(machine) = command.machine_mut()
    {
        machine.given = given();
        // On a machine that is set up, an old copy of the cluster file must not undo what `apply`
        // has changed since.
        if !machine.directories.parts().is_empty() && machine.cluster_file()?.is_some() {
            machine.given.retain(|flag| config_file::is_given(typed, flag));
        }
    }
    Ok(())
}

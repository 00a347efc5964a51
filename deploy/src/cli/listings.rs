//! Adds `-o` to `token list`, and `-o` and `-p` to `server list`.
//! The crate that declares the latter knows no local clusters.

use clap::{Arg, ArgMatches, Command, value_parser};
use trireme_machines::cli::Output;

const PROFILE: &str = "profile";
const OUTPUT: &str = "output";

/// The values of the added flags.
#[derive(Debug, Default)]
pub struct Listing {
    /// The local cluster; `None` if `--pki` names a machine's directory.
    pub profile: Option<String>,
    pub output: Output,
}

impl Listing {
    /// Reads the flags from the matches of the whole command line.
    pub(super) fn of(matches: &ArgMatches) -> Self {
        let Some(("server" | "token", command)) = matches.subcommand() else {
            return Self::default();
        };
        let Some(list) = command.subcommand_matches("list") else {
            return Self::default();
        };
        let has_directory = list.value_source("pki") == Some(clap::parser::ValueSource::CommandLine);
        Self {
            profile: list.get_one(PROFILE).cloned().filter(|_| !has_directory),
            output: list.get_one(OUTPUT).copied().unwrap_or_default(),
        }
    }
}

pub(super) fn of_servers(server: Command) -> Command {
    let profile = Arg::new(PROFILE).short('p').long(PROFILE).value_name("PROFILE");
    let profile = profile.env("TRIREME_PROFILE").help("Name of a local cluster");
    server.mut_subcommand("list", |list| list.arg(profile).arg(output()))
}

pub(super) fn of_tokens(token: Command) -> Command {
    token.mut_subcommand("list", |list| list.arg(output()))
}

fn output() -> Arg {
    let output = Arg::new(OUTPUT).short('o').long(OUTPUT).value_name("OUTPUT");
    output
        .value_parser(value_parser!(Output))
        .default_value("text")
        .help("Format of the output")
}

//! Adds `-o` to `token list` and `server list`.

use clap::{Arg, ArgMatches, Command, value_parser};
use trireme_machines::cli::Output;

const OUTPUT: &str = "output";

/// The values of the added flags.
#[derive(Debug, Default)]
pub struct Listing {
    pub output: Output,
}

impl Listing {
    /// Reads the flags from the matches of the whole command line.
    pub(super) fn from_matches(matches: &ArgMatches) -> Self {
        let Some(("server" | "token", command)) = matches.subcommand() else {
            return Self::default();
        };
        let Some(list) = command.subcommand_matches("list") else {
            return Self::default();
        };
        Self {
            output: list.get_one(OUTPUT).copied().unwrap_or_default(),
        }
    }
}

pub(super) fn add(parent: Command) -> Command {
    parent.mut_subcommand("list", |list| list.arg(output()))
}

fn output() -> Arg {
    let output = Arg::new(OUTPUT).short('o').long(OUTPUT).value_name("OUTPUT");
    output
        .value_parser(value_parser!(Output))
        .default_value("text")
        .help("Format of the output")
}

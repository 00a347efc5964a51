//! The API server's security flags as flags of `init`.

use clap::{ArgMatches, Args, Command, FromArgMatches};
use trireme_config::flags::Protection;

/// These flags come last in the help.
const DISPLAY_ORDER: usize = 900;

/// [`Protection`] without a `--hardened` of its own.
/// `init` has that flag among those of the node, and it is for both.
#[derive(Debug, Clone)]
pub struct InitProtection(pub Protection);

impl FromArgMatches for InitProtection {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Protection::from_arg_matches(matches).map(Self)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.update_from_arg_matches(matches)
    }
}

impl Args for InitProtection {
    fn augment_args(command: Command) -> Command {
        let all = Protection::augment_args(Command::new("protection"));
        let flags = all.get_arguments().filter(|flag| flag.get_id() != "hardened");
        command
            .args(flags.map(|flag| flag.clone().display_order(DISPLAY_ORDER)))
            .groups(all.get_groups().cloned())
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

//! Gives the flags that select a cluster to the commands that don't see them. The client's commands are handed
//! the cluster. Those that read a machine's files aren't run for a cluster whose files they can't use.

use clap::{Args as _, Command};
use trireme_local::choice;
use trireme_machines::cli::Target;

#[rustfmt::skip]
const COMMANDS: &[&str] = &[
    "remove", "backup schedule", "backup key", "keys list", "keys renew", "keys rotate", "keys revoke",
    "keys revoked", "keys unrevoke", "server list", "server remove",
    "why", "history", "undo", "release", "dashboard", "addons list", "addons enable", "addons disable", "debug bundle",
];

pub(super) fn add(command: Command) -> Command {
    below(command, "")
}

fn below(command: Command, prefix: &str) -> Command {
    let path = format!("{prefix}{}", command.get_name());
    if !COMMANDS.contains(&path.as_str()) {
        return command.mut_subcommands(|inner| below(inner, &format!("{path} ")));
    }
    let target = Target::augment_args(Command::new("target"));
    let mut missing = Vec::from_iter(target.get_arguments().cloned());
    missing.retain(|flag| command.get_arguments().all(|own| own.get_id() != flag.get_id()));
    let command = command.args(missing);
    // Such a command takes `-p` only to say what to do instead.
    match choice::acts_on_this_machine(&path) {
        true => command.mut_arg("profile", |flag| flag.hide(true)),
        false => command,
    }
}

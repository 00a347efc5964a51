//! Groups the commands by nouns.
//!
//! A command is declared under its original name, which every release understands. The help shows it under its
//! path in [`PATHS`]. A process that is started with that path executes itself again with the original name. So
//! the choice of a cluster, the earlier release in a container, and whoever looks for a running server see only
//! one spelling.

use anyhow::Context as _;
use clap::Command;
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;

/// The original name of each command that has moved, with its group and its name there.
pub(crate) const PATHS: &[(&str, [&str; 2])] = &[
    ("pause", ["profile", "pause"]),
    ("unpause", ["profile", "unpause"]),
    ("update-context", ["profile", "update-context"]),
    ("config", ["profile", "defaults"]),
    ("ssh", ["node", "ssh"]),
    ("cp", ["node", "cp"]),
    ("mount", ["node", "mount"]),
    ("ip", ["node", "ip"]),
    ("restore", ["backup", "restore"]),
    ("import", ["kubeadm", "import"]),
    ("export", ["kubeadm", "export"]),
    ("server", ["run", "server"]),
    ("agent", ["run", "agent"]),
    ("apiserver", ["run", "apiserver"]),
    ("scheduler", ["run", "scheduler"]),
    ("controllers", ["run", "controllers"]),
    ("balancer", ["run", "balancer"]),
    ("simulated-nodes", ["run", "simulated-nodes"]),
];
/// This command is declared as both a daemon and a group. Only the daemon moves.
const SERVER: &str = "server";
/// The groups that take `-p NAME` before their verb.
#[rustfmt::skip]
const NOUNS: &[&str] = &[
    "profile", "node", "snapshot", "fault", "chaos", "image", "addons", "server", "token", "backup", "keys",
    "kubeadm", "debug", "store",
];

/// Returns the tree that help pages, completions and the manual show.
pub(super) fn visible(declared: &Command) -> Command {
    let find = |name| declared.find_subcommand(name).expect("a declared command");
    let stays = |command: &&Command| {
        !command.is_hide_set() && PATHS.iter().all(|(name, _)| *name != command.get_name())
    };
    let actions = find(SERVER).get_subcommands().filter(stays);
    let mut program = without_subcommands("trireme", declared)
        .version(crate::version::VERSION)
        .propagate_version(true)
        .max_term_width(100)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands(declared.get_subcommands().filter(stays))
        .subcommands([
            group(SERVER, "List or repair the servers of a cluster")
                .after_help("`trireme run server --help` lists a server's flags. `trireme remove --server` removes a lost server.")
                .subcommands(actions),
            group("kubeadm", "Migrate a cluster from kubeadm, or back to it"),
            group(
                "run",
                "Run a server, a node agent or one component in the foreground",
            )
            .after_help("`trireme kvstore` runs a store member."),
        ]);
    for (order, &(original, [group, name])) in PATHS.iter().enumerate() {
        let command = match original {
            SERVER => without_subcommands(name, find(original)),
            _ => find(original).clone().name(name),
        };
        program = program.mut_subcommand(group, |group| {
            let order = group.get_subcommands().count() + order;
            group.subcommand(command.display_order(order))
        });
    }
    program
}

fn group(name: &'static str, about: &'static str) -> Command {
    Command::new(name)
        .about(about)
        .subcommand_required(true)
        .arg_required_else_help(true)
}

/// clap can't remove a subcommand, and completions would offer a hidden one.
fn without_subcommands(name: &'static str, command: &Command) -> Command {
    let copy = Command::new(name)
        .about(command.get_about().cloned().unwrap_or_default())
        .args(command.get_arguments())
        .groups(command.get_groups());
    match command.get_after_help() {
        Some(notes) => copy.after_help(notes.clone()),
        None => copy,
    }
}

/// Replaces this process if its command has another original name, or `-p NAME` before its verb.
pub fn execute_original() -> anyhow::Result<()> {
    let typed = Vec::from_iter(std::env::args_os());
    let original = to_original(with_leading_profile(typed.clone()));
    if original == typed {
        return Ok(());
    }
    let program = std::env::current_exe().context("failed to find the path of the running executable")?;
    let mut again = std::process::Command::new(program);
    Err(again.arg0(&original[0]).args(&original[1..]).exec()).context("failed to re-execute trireme")
}

/// Turns `NOUN -p NAME VERB` into `-p NAME NOUN VERB`. `words` start with the program's name.
pub(super) fn with_leading_profile(mut words: Vec<OsString>) -> Vec<OsString> {
    let end = 2 + profile_length(words.get(2));
    if end <= words.len() && NOUNS.iter().any(|noun| words[1] == *noun) {
        words[1..end].rotate_left(1);
    }
    words
}

/// Gives the command in a command line its original name. `words` start with the program's name.
pub fn to_original(mut words: Vec<OsString>) -> Vec<OsString> {
    let at = command_index(&words);
    let typed = words.get(at..at + 2).unwrap_or_default();
    if let Some((original, _)) = PATHS.iter().find(|(_, path)| typed == path)
        && (*original != SERVER || is_daemon_flag(words.get(at + 2)))
    {
        words.splice(at..at + 2, [original.into()]);
    }
    words
}

/// Gives the command in a command line the path that the help shows.
pub(super) fn to_visible(mut words: Vec<OsString>) -> Vec<OsString> {
    let at = command_index(&words);
    let word = |at: usize| words.get(at).and_then(|word| word.to_str()).unwrap_or_default();
    let moved = PATHS.iter().find(|(original, _)| *original == word(at));
    if let Some((_, path)) = moved.filter(|_| word(at) != SERVER || is_daemon_flag(words.get(at + 1))) {
        words.splice(at..=at, path.map(OsString::from));
    }
    words
}

/// Without such a flag after it, `server` is the group, and `run server` only prints its help or an error.
fn is_daemon_flag(word: Option<&OsString>) -> bool {
    word.is_some_and(|word| word.as_encoded_bytes().starts_with(b"--") && word != "--help")
}

/// Skips the program's name, and `help` or a leading `-p NAME`.
pub(super) fn command_index(words: &[OsString]) -> usize {
    match words.get(1) {
        Some(word) if word == "help" => 2,
        word => 1 + profile_length(word),
    }
}

/// Counts the words of a `-p NAME` that begins with `first`.
fn profile_length(first: Option<&OsString>) -> usize {
    match first.and_then(|word| word.to_str()) {
        Some("-p" | "--profile") => 2,
        Some(word) if word.starts_with("--profile=") => 1,
        _ => 0,
    }
}

//! Lays out the help: groups of commands on the main page, and headings and examples on the others.

use super::examples::{self, Examples};
use super::headings;
use clap::Command;

/// Each heading with its commands, in the order of the page.
#[rustfmt::skip]
pub(super) const GROUPS: [(&str, &[&str]); 6] = [
    ("Local clusters", &[
        "up", "start", "stop", "delete", "profile", "node", "logs", "kubectl", "snapshot", "fault", "chaos",
    ]),
    ("Any cluster", &["status", "why", "history", "undo", "dashboard", "service", "image", "addons"]),
    ("Machines", &["init", "join", "apply", "leave", "remove", "server", "token", "doctor"]),
    ("Maintenance", &["upgrade", "store", "backup", "release", "keys", "kubeadm", "debug"]),
    ("Components", &["run", "kvstore"]),
    ("This program", &["version", "completion", "man"]),
];

/// Returns `program` with the layout of all its help pages.
pub(super) fn complete(program: Command) -> Command {
    grouped(complete_subcommands(program, "", &examples::all()))
}

fn complete_subcommands(parent: Command, prefix: &str, examples: &Examples) -> Command {
    parent.mut_subcommands(|command| {
        let path = format!("{prefix}{}", command.get_name());
        let mut command = headings::add(command, &path);
        if let Some(lines) = examples.get(path.as_str()) {
            command = examples::add(command, lines);
        }
        complete_subcommands(command, &format!("{path} "), examples)
    })
}

/// Groups the commands on the main page, which clap can't do by itself.
fn grouped(program: Command) -> Command {
    let names = GROUPS.iter().flat_map(|(_, names)| *names);
    let width = names.map(|name| name.len()).max().unwrap_or_default();
    let header = program.get_styles().get_header();
    let literal = program.get_styles().get_literal();
    let mut page = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, names) in GROUPS {
        page += &format!("{header}{heading}:{header:#}\n");
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            page += &format!("  {literal}{:<width$}{literal:#}  {about}\n", command.get_name());
        }
        page.push('\n');
    }
    page += &format!("{header}Options:{header:#}\n{{options}}{{after-help}}");
    program.help_template(page)
}

//! Generates `docs/commands.md`.

use super::flags::{self, Description};
use super::markdown::{code, link, row, sentence, table};
use crate::cli::help::GROUPS;
use clap::{Command, Subcommand as _};
use std::collections::BTreeMap;
use trireme_config::aliases::ALIASES;
use trireme_roles::member::{self, SnapshotCommand};

const INTRODUCTION: &str = "\
# Command reference

This page lists the commands of `trireme` with their flags. `trireme COMMAND --help` prints the same
information. A flag that several commands share is described once, and the other commands link to it.
[Configuration](configuration.md) lists the keys of the configuration files.

The environment variable `TRIREME_LOG` sets the log level, such as `debug` or `info,apiserver_server=debug`.";

const ALIASES_INTRODUCTION: &str = "\
## Aliases

These names work too, with the same flags. `server` is an alias only before a flag.";

#[derive(Default)]
struct Page {
    blocks: Vec<String>,
    /// The rows of the flags so far, each with the path of the command whose table has it.
    described: BTreeMap<String, String>,
}

/// Returns the Markdown blocks of the page.
pub fn page(program: &Command) -> Vec<String> {
    let mut page = Page::default();
    let index = GROUPS.map(|(heading, names)| {
        let links: Vec<_> = names
            .iter()
            .map(|name| format!("[`{name}`](#trireme-{name})"))
            .collect();
        row(&[heading, &links.join(", ")])
    });
    page.blocks
        .extend([INTRODUCTION.to_owned(), table(&["group", "commands"], &index)]);
    for (heading, names) in GROUPS {
        page.blocks.push(format!("## {heading}"));
        for name in names {
            page.add_command(program.find_subcommand(name).expect("a command"), name);
        }
    }
    let aliases = ALIASES.iter().map(|(alias, command)| {
        let target = match command.split_once(" --") {
            Some((path, flag)) => format!("{} with `--{flag}`", link("", path)),
            None => link("", command),
        };
        row(&[&code(alias), &target])
    });
    page.blocks.extend([
        ALIASES_INTRODUCTION.to_owned(),
        table(&["alias", "command"], &aliases.into_iter().collect::<Vec<_>>()),
    ]);
    page.blocks
}

impl Page {
    fn add_command(&mut self, command: &Command, path: &str) {
        let level = if path.contains(' ') { "####" } else { "###" };
        let about = command.get_long_about().or(command.get_about()).expect(path);
        self.blocks.extend([
            format!("{level} trireme {path}"),
            sentence(&about.to_string()),
            format!("```text\n{}\n```", command.clone().render_usage()),
        ]);
        self.blocks.extend(
            command
                .get_visible_aliases()
                .map(|alias| format!("Alias: `{alias}`.")),
        );
        let after = command
            .get_after_help()
            .map(ToString::to_string)
            .unwrap_or_default();
        let (notes, examples) = after.split_once("Examples:").unwrap_or((after.as_str(), ""));
        if !notes.is_empty() {
            self.blocks.push(sentence(notes));
        }
        if !examples.is_empty() {
            self.blocks.push(format!(
                "Examples:\n\n```sh{}\n```",
                examples.replace("\n  ", "\n")
            ));
        }
        self.add_flags(command, path);
        if path == "kvstore" {
            self.add_store();
        }
        for inner in command.get_subcommands() {
            if !inner.is_hide_set() && inner.get_name() != "help" {
                self.add_command(inner, &format!("{path} {}", inner.get_name()));
            }
        }
    }

    /// `trireme kvstore` passes its arguments on to parsers of its own.
    fn add_store(&mut self) {
        let usage = member::usage("trireme kvstore").replace("\n\n  --", "\n  --");
        self.blocks.push(format!("```text\n{usage}```"));
        let snapshot = Command::new("snapshot").bin_name("trireme kvstore snapshot");
        let mut snapshot = SnapshotCommand::augment_subcommands(snapshot).subcommand_required(true);
        snapshot.build();
        self.add_command(&snapshot, "kvstore snapshot");
    }

    fn add_flags(&mut self, command: &Command, path: &str) {
        let mut shared: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for group in flags::groups(command) {
            let mut rows = Vec::new();
            for flag in group.flags {
                let name = match flag.get_short() {
                    Some(short) => format!("-{short}, {flag}"),
                    None => flag.to_string(),
                };
                let description = Description::from_flag(flag);
                let line = row(&[&code(&name), &description.default, &description.text]);
                let first = self
                    .described
                    .entry(line.clone())
                    .or_insert_with(|| path.to_owned());
                match flag.get_long().filter(|_| first.as_str() != path) {
                    Some(long) => shared
                        .entry(first.clone())
                        .or_default()
                        .push(format!("`--{long}`")),
                    None => rows.push(line),
                }
            }
            if !rows.is_empty() {
                self.blocks
                    .extend(group.heading.map(|heading| format!("**{heading}**")));
                self.blocks
                    .push(table(&["argument", "default", "description"], &rows));
            }
        }
        for (first, names) in shared {
            self.blocks.push(format!(
                "Flags shared with {}: {}.",
                link("", &first),
                names.join(", ")
            ));
        }
    }
}

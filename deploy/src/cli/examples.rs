//! The examples at the end of each command's help.
//!
//! `examples.txt` has a paragraph for each command: its path in brackets, then shell commands and comments.

use clap::Command;
use std::collections::BTreeMap;

/// The lines of the examples, by the path of their command, such as `chaos run`.
pub(super) type Examples = BTreeMap<&'static str, &'static str>;

pub(super) fn all() -> Examples {
    let paragraphs = include_str!("examples.txt").trim_end().split("\n\n");
    paragraphs
        .filter_map(|text| text.strip_prefix('[')?.split_once("]\n"))
        .collect()
}

/// Appends the lines to the command's help.
pub(super) fn add(command: Command, lines: &str) -> Command {
    let header = *command.get_styles().get_header();
    let notes = command
        .get_after_help()
        .map(|notes| format!("{notes}\n\n"))
        .unwrap_or_default();
    let lines = lines.replace('\n', "\n  ");
    command.after_help(format!("{notes}{header}Examples:{header:#}\n  {lines}"))
}

//! Describes the flags of a built command. Of an environment variable, only the name is used.

use super::markdown::{code, escape, sentence};
use clap::{Arg, ArgAction, Command};

/// The flags under one heading of the help.
pub struct Group<'a> {
    pub heading: Option<&'a str>,
    pub flags: Vec<&'a Arg>,
}

/// Two cells of a table, in Markdown.
pub struct Description {
    pub default: String,
    pub text: String,
}

impl Description {
    /// Splits off the final `[default: ...]` with which a help text states a default that clap doesn't know.
    pub fn from_help(help: &str) -> Self {
        let parts = help
            .strip_suffix(']')
            .and_then(|help| help.rsplit_once(" [default: "));
        let (text, default) = parts.unwrap_or((help, ""));
        Self {
            default: escape(default),
            text: sentence(text),
        }
    }

    pub fn from_flag(flag: &Arg) -> Self {
        let mut description = Self::from_help(&help(flag));
        let defaults = flag.get_default_values();
        if flag.get_action().takes_values() && !defaults.is_empty() {
            let defaults = defaults.iter().map(|value| code(&value.to_string_lossy()));
            description.default = defaults.into_iter().collect::<Vec<_>>().join(", ");
        }
        let values = flag.get_possible_values();
        let visible = values.iter().filter(|value| !value.is_hide_set());
        let values: Vec<_> = visible
            .map(|value| match value.get_help() {
                Some(help) => format!("`{}` ({})", value.get_name(), escape(&help.to_string())),
                None => code(value.get_name()),
            })
            .collect();
        if !values.is_empty() {
            description.text += &format!(" Values: {}.", values.join(", "));
        }
        if let Some(variable) = flag.get_env() {
            description.text += &format!(" Environment variable: `{}`.", variable.to_string_lossy());
        }
        description
    }
}

pub fn help(flag: &Arg) -> String {
    flag.get_long_help()
        .or(flag.get_help())
        .map(ToString::to_string)
        .unwrap_or_default()
}

/// Returns the visible arguments, except for `--help` and `--version`.
pub fn groups(command: &Command) -> Vec<Group<'_>> {
    let mut flags: Vec<_> = command
        .get_arguments()
        .filter(|flag| {
            !flag.is_hide_set() && !matches!(flag.get_action(), ArgAction::Help | ArgAction::Version)
        })
        .collect();
    flags.sort_by_key(|flag| !flag.is_positional());
    // The flags of a heading are adjacent: see `headings::add`.
    let chunks = flags.chunk_by(|a, b| a.get_help_heading() == b.get_help_heading());
    chunks
        .map(|chunk| Group {
            heading: chunk[0].get_help_heading(),
            flags: chunk.to_vec(),
        })
        .collect()
}

#[test]
fn a_description_has_default_values_and_variable() {
    let flag = Arg::new("mode")
        .help("Mode")
        .value_parser(["a", "b"])
        .default_value("a")
        .env("PATH");
    let description = Description::from_flag(&flag.num_args(1));
    assert_eq!(description.default, "`a`");
    assert_eq!(
        description.text,
        "Mode. Values: `a`, `b`. Environment variable: `PATH`."
    );
    assert_eq!(
        Description::from_help("Name [default: the host name]").default,
        "the host name"
    );
}

//! Reads a command line in the syntax of Go's pflag, and sorts its flags by the catalogue.

use super::catalogue::{self, Support};
use crate::config_file::has_flag;
use anyhow::{Context as _, bail, ensure};
use apiserver_server::OptionalApi;
use clap::Command;

/// The flags that work, as `--name=value`, and a notice for each flag without effect.
#[derive(Debug, Default)]
pub struct Sorted {
    pub flags: Vec<String>,
    pub notices: Vec<String>,
    /// The APIs that `--runtime-config` disables.
    pub disabled: Vec<OptionalApi>,
}

/// # Errors
/// Fails for a flag that is unknown or refused.
pub fn sort(command: &Command, arguments: &[String]) -> anyhow::Result<Sorted> {
    let mut sorted = Sorted::default();
    let is_on = |value: &str| matches!(value.trim(), "" | "1" | "t" | "T" | "true" | "True" | "TRUE");
    let is_off = |value: &str| matches!(value.trim(), "0" | "f" | "F" | "false" | "False" | "FALSE");
    let mut words = arguments.iter().peekable();
    while let Some(word) = words.next() {
        ensure!(word.starts_with('-'), "{word:?} isn't a flag");
        let word = word.trim_start_matches('-');
        let (name, value) = match word.split_once('=') {
            Some((name, value)) => (name, value),
            // kube-apiserver has no positional arguments, so a word that isn't a flag is a value.
            None => (
                word,
                words
                    .next_if(|next| *next == "-" || !next.starts_with('-'))
                    .map_or("true", String::as_str),
            ),
        };
        let name = name.replace('_', "-");
        if matches!(name.as_str(), "h" | "help" | "version") {
            sorted
                .flags
                .push(if name == "version" { "--version" } else { "--help" }.to_owned());
        } else if has_flag(command, &name) {
            // In Go, an empty value is the same as none.
            sorted
                .flags
                .extend((!value.is_empty()).then(|| format!("--{name}={value}")));
        } else {
            let group = catalogue::find(&name).with_context(|| format!("unknown flag: --{name}"))?;
            let reason = group.reason;
            match group.support {
                _ if value.is_empty() => {}
                Support::NoEffect | Support::Fixed(_) => {
                    sorted.notices.push(format!("--{name} has no effect: {reason}"))
                }
                Support::Refused if name == "runtime-config" => {
                    for entry in value.split(',') {
                        let (api, state) = entry.split_once('=').unwrap_or((entry, ""));
                        let optional = OptionalApi::find(api.trim());
                        sorted.disabled.retain(|disabled| Some(*disabled) != optional);
                        match optional {
                            // Test suites enable every API, and then use those that discovery lists.
                            _ if is_on(state) => sorted
                                .notices
                                .push(format!("--{name}={entry} has no effect: {reason}")),
                            Some(api) if is_off(state) => sorted.disabled.push(api),
                            _ => bail!("--{name}={entry} isn't supported: {reason}"),
                        }
                    }
                }
                Support::Only(only) if only == value => {}
                Support::Only(only) => bail!("--{name} is only supported with the value {only}: {reason}"),
                Support::Refused => bail!("--{name} isn't supported: {reason}"),
            }
        }
    }
    Ok(sorted)
}

//! Defaults for the flags of `trireme up`, kept in the user's configuration directory.
//!
//! They apply only to new clusters; an existing one keeps its settings.

use super::Defaults;
use crate::cli::Cli;
use crate::profile::{self, Profile};
use crate::{sandbox, simulated};
use anyhow::{Context as _, bail, ensure};
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory as _};
use serde_json::{Map, Value};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use trireme_config::{aliases, config_file};
use trireme_host::output::print_json;
use trireme_host::{files, yaml_edit};
use trireme_machines::cli::Output;

const UP: &str = "up";

/// Runs a `trireme profile defaults` subcommand.
///
/// # Errors
/// When the flag doesn't exist or doesn't accept the value, or the file can't be read or written.
pub fn run(command: &Defaults) -> anyhow::Result<()> {
    let path = path()?;
    let mut defaults = load(&path)?;
    match command {
        Defaults::Set { name, values } => {
            check(name, values)?;
            let values: Vec<Value> = values.iter().map(|value| value.as_str().into()).collect();
            let value = match <[Value; 1]>::try_from(values) {
                Ok([value]) if is_switch(name) => Value::Bool(value == "true"),
                Ok([value]) => value,
                Err(values) => Value::Array(values),
            };
            defaults.insert(name.as_str().into(), value);
            return save(&path, &defaults);
        }
        Defaults::Unset { name } => {
            defaults.remove(name.as_str());
            return save(&path, &defaults);
        }
        Defaults::Get { name, format } => match defaults.get(name.as_str()) {
            Some(value) if format.output == Output::Json => print_json(value)?,
            Some(value) => print!("{}", yaml::to_string(value)?),
            None => bail!("no default is set for `{name}`"),
        },
        Defaults::View(format) if format.output == Output::Json => print_json(&defaults)?,
        Defaults::View(_) if defaults.is_empty() => {}
        Defaults::View(_) => print!("{}", yaml::to_string(&defaults)?),
    }
    Ok(())
}

/// Appends the user's defaults to `arguments` if the command is an `up` or a `start` that creates
/// a new cluster. `program` is the whole command tree.
pub fn expand(program: &clap::Command, mut arguments: Vec<OsString>) -> anyhow::Result<Vec<OsString>> {
    let command = arguments.get(aliases::command_index(&arguments));
    if command.is_none_or(|command| command != UP && command != "start") {
        return Ok(arguments);
    }
    // The caller parses the arguments again and reports errors.
    let Ok(matches) = program.clone().try_get_matches_from(&arguments) else {
        return Ok(arguments);
    };
    let (Some(up), Some((_, given))) = (program.find_subcommand(UP), matches.subcommand()) else {
        return Ok(arguments);
    };
    let name = given.get_one::<String>("profile");
    if !name.is_some_and(|name| is_new(name)) {
        return Ok(arguments);
    }
    let Ok(path) = path() else {
        return Ok(arguments);
    };
    if !path.exists() {
        return Ok(arguments);
    }
    let text = files::read(&path)?;
    let flags = config_file::flags(up, &text, |flag| is_given(up, given, flag))
        .with_context(|| format!("in {}", path.display()))?;
    arguments.extend(flags.into_iter().map(OsString::from));
    Ok(arguments)
}

fn is_new(name: &str) -> bool {
    let is_of_user = simulated::exists(name) || sandbox::exists(name);
    !is_of_user && (profile::is_hidden(name) || matches!(Profile::load(name), Ok(None)))
}

fn is_given(up: &clap::Command, given: &ArgMatches, flag: &str) -> bool {
    let argument = up
        .get_arguments()
        .find(|argument| argument.get_long() == Some(flag));
    argument.is_some_and(|argument| {
        given.value_source(argument.get_id().as_str()) == Some(ValueSource::CommandLine)
    })
}

/// # Errors
/// When `up` has no such flag, or doesn't take these values.
fn check(name: &str, values: &[String]) -> anyhow::Result<()> {
    let program = Cli::command();
    let known: Vec<&str> = program
        .find_subcommand(UP)
        .into_iter()
        .flat_map(clap::Command::get_arguments)
        .filter(|argument| !argument.is_hide_set())
        .filter_map(|argument| argument.get_long())
        .filter(|flag| {
            !matches!(
                *flag,
                "profile" | "config" | "restore" | "key-file" | "help" | "version"
            )
        })
        .collect();
    if !known.contains(&name) {
        bail!("`trireme up` has no flag `{name}`; flags: {}", known.join(", "));
    }
    if is_switch(name) {
        ensure!(
            matches!(values, [value] if value == "true" || value == "false"),
            "`{name}` takes `true` or `false`"
        );
        return Ok(());
    }
    let flags = values.iter().map(|value| format!("--{name}={value}"));
    let words = ["trireme", UP].map(str::to_owned).into_iter().chain(flags);
    if let Err(error) = program.try_get_matches_from(words) {
        let text = error.to_string();
        let reason = text.lines().next().unwrap_or_default();
        bail!("{}", reason.trim_start_matches("error: "));
    }
    Ok(())
}

fn path() -> anyhow::Result<PathBuf> {
    let directory = match std::env::var_os("XDG_CONFIG_HOME") {
        Some(directory) if !directory.is_empty() => PathBuf::from(directory),
        _ => PathBuf::from(std::env::var_os("HOME").context("neither XDG_CONFIG_HOME nor HOME is set")?)
            .join(".config"),
    };
    Ok(directory.join("trireme/up.yaml"))
}

fn load(path: &Path) -> anyhow::Result<Map<String, Value>> {
    yaml_edit::load(path, &is_switch)
}

fn is_switch(key: &str) -> bool {
    let program = Cli::command();
    let mut flags = program
        .find_subcommand(UP)
        .into_iter()
        .flat_map(clap::Command::get_arguments);
    flags.any(|flag| flag.get_long() == Some(key) && !flag.get_action().takes_values())
}

fn save(path: &Path, defaults: &Map<String, Value>) -> anyhow::Result<()> {
    yaml_edit::change(path, &is_switch, |saved| {
        saved.clone_from(defaults);
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::check;

    #[test]
    fn only_flags_and_values_of_up_are_taken() {
        let check = |name: &str, value: &str| check(name, &[value.to_owned()]);
        check("nodes", "3").expect("good");
        check("registry-mirror", "docker.io=http://10.0.0.1:5000").expect("good");
        check("ha", "true").expect("a switch");
        check("ha", "3").expect_err("no value of a switch");
        let wrong = check("nodes", "many").expect_err("no number").to_string();
        assert!(wrong.starts_with("invalid value 'many'"), "{wrong}");
        assert!(!wrong.contains('\n'), "{wrong}");
        let unknown = check("node", "3").expect_err("no such flag").to_string();
        assert!(unknown.contains("nodes"), "{unknown}");
    }
}

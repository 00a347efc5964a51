//! Applies the flags of a repeated `init` or `join` to the saved configuration.
//!
//! A flag maps to the key of the same name in `server.yaml` and `agent.yaml`, so new flags need no code here.
//! A changed flag is applied or rejected. An omitted flag keeps its saved value.

use anyhow::bail;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use trireme_config::config_file::has_flag;
use trireme_config::machine::Part;
use trireme_config::saved::role;
use trireme_config::saved::{agent_of, server_of};
use trireme_config::settings::{Mutability, Scope, Setting};
use trireme_host::yaml_edit;

/// The settings that the user gave on the command line or with `--config`, by flag name.
#[derive(Debug, Clone, Default)]
pub struct GivenFlags(BTreeMap<String, Value>);

/// A setting whose value changes.
#[derive(Debug, PartialEq)]
pub struct Change {
    pub key: String,
    pub before: Value,
    pub after: Value,
}

/// A configuration file with the flags applied.
pub struct Applied {
    pub text: String,
    pub changes: Vec<Change>,
}

impl GivenFlags {
    pub fn from_matches(command: &Command, matches: &ArgMatches) -> Self {
        let mut given = BTreeMap::new();
        for argument in command.get_arguments() {
            let (id, Some(flag)) = (argument.get_id().as_str(), argument.get_long()) else {
                continue;
            };
            let setting = setting(argument).filter(|setting| setting.mutability != Mutability::ByCommand);
            let Some((setting, values)) = setting.zip(matches.try_get_raw(id).ok().flatten()) else {
                continue;
            };
            if matches.value_source(id) == Some(ValueSource::DefaultValue) {
                continue;
            }
            let is_directory = matches!(setting.scope, Scope::Directory(..));
            let mut values = values.map(|value| match std::path::absolute(value) {
                Ok(path) if is_directory => Value::from(path.to_string_lossy()),
                _ => Value::from(value.to_string_lossy()),
            });
            let value = match argument.get_action() {
                ArgAction::SetTrue => Value::Bool(true),
                ArgAction::Append => values.collect(),
                _ => values.next().unwrap_or_default(),
            };
            given.insert(flag.to_owned(), value);
        }
        Self(given)
    }

    pub fn contains(&self, flag: &str) -> bool {
        self.0.contains_key(flag)
    }

    /// Keeps only the flags for which `is_kept` returns true.
    pub fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.0.retain(|flag, _| is_kept(flag));
    }

    /// Adds a setting that isn't a flag of the command.
    pub fn insert(&mut self, key: &str, value: Value) {
        self.0.insert(key.to_owned(), value);
    }

    /// Prints a warning for each flag that applies to neither a server nor an agent on this machine.
    pub fn warn_of_unused(&self, parts: &[Part]) {
        for flag in self.unused(parts) {
            let lacking = if parts.contains(&Part::Agent) {
                "is only a node"
            } else {
                "has no node"
            };
            println!("warning: --{flag} has no effect, because this machine {lacking}");
        }
    }

    fn unused(&self, parts: &[Part]) -> Vec<&str> {
        let roles: Vec<_> = parts.iter().map(|part| (*part, role(*part))).collect();
        let flags = self.0.keys().map(String::as_str);
        flags
            .filter(|flag| roles.iter().all(|(part, role)| key(*part, role, flag).is_none()))
            .collect()
    }

    /// Applies the flags to the text of `server.yaml` or `agent.yaml`, preserving comments and other keys.
    ///
    /// # Errors
    /// Fails if the text is invalid, or flags would change immutable settings.
    /// The error lists all such flags.
    pub fn apply(&self, part: Part, saved: &str) -> anyhow::Result<Applied> {
        let role = role(part);
        let before = settings(part, saved)?;
        let mut wanted = Vec::new();
        for (flag, value) in &self.0 {
            let Some(key) = key(part, &role, flag) else {
                continue;
            };
            let grows = Setting::named(key).is_some_and(|setting| setting.mutability == Mutability::Growing);
            let value = match (key, value, before.get(key)) {
                (_, Value::Array(new), Some(Value::Array(old))) if grows => {
                    let new = new.iter().filter(|value| !old.contains(value));
                    old.iter().chain(new).cloned().collect()
                }
                // A dedicated store member's name is saved with a prefix.
                // Don't treat the same name without the prefix as a change.
                ("name", Value::String(name), Some(Value::String(old)))
                    if old.strip_prefix(trireme_config::members::DEDICATED) == Some(name) =>
                {
                    continue;
                }
                _ => value.clone(),
            };
            wanted.push((flag, key, value));
        }
        let edited = |values: &[(&String, &str, Value)]| {
            yaml_edit::edit(saved, &|key| is_switch(&role, key), |settings| {
                settings.extend(
                    values
                        .iter()
                        .map(|(_, key, value)| ((*key).to_owned(), value.clone())),
                );
                Ok(())
            })
        };
        // Compare parsed values, so that `1m` equals `60s`.
        let after = settings(part, &edited(&wanted)?)?;
        wanted.retain(|(_, key, _)| before.get(*key) != after.get(*key));
        let value = |settings: &Map<String, Value>, key: &str| settings.get(key).cloned().unwrap_or_default();
        let rejections = wanted.iter().filter_map(|(flag, key, _)| {
            let saved = shown(&value(&before, key));
            Some(format!(
                "--{flag} differs from this machine's setting ({saved}): {}",
                Setting::named(key)?.why_fixed()?
            ))
        });
        let rejections: Vec<String> = rejections.collect();
        if !rejections.is_empty() {
            bail!("nothing was changed:\n  {}", rejections.join("\n  "));
        }
        let changes = wanted.iter().map(|(_, key, _)| Change {
            key: (*key).to_owned(),
            before: value(&before, key),
            after: value(&after, key),
        });
        Ok(Applied {
            text: edited(&wanted)?,
            changes: changes.collect(),
        })
    }
}

impl std::fmt::Display for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} changes from {} to {}",
            self.key,
            shown(&self.before),
            shown(&self.after)
        )
    }
}

pub(crate) fn shown(value: &Value) -> String {
    match value {
        Value::Null => "the default".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(values) => values.iter().map(shown).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}

/// Returns the setting that a flag of `init` or `join` stands for.
fn setting(flag: &Arg) -> Option<&'static Setting> {
    // `join --server` and `join --store` choose a role. The settings with these names are unrelated.
    let is_role = matches!(flag.get_id().as_str(), "as_server" | "as_store");
    Setting::named(flag.get_long()?).filter(|_| !is_role)
}

/// Whether this key is a flag without a value.
pub fn is_switch(role: &Command, key: &str) -> bool {
    let mut arguments = role.get_arguments();
    arguments.any(|argument| {
        argument.get_long() == Some(key) && matches!(argument.get_action(), ArgAction::SetTrue)
    })
}

/// Returns the key for `flag` in the server's or the agent's configuration file, or `None` if
/// there is no such key.
fn key<'a>(part: Part, role: &Command, flag: &'a str) -> Option<&'a str> {
    match Setting::named(flag)?.scope {
        Scope::Directory(owner, key) => (owner == part).then_some(key),
        _ => has_flag(role, flag).then_some(flag),
    }
}

/// Returns all settings of the server or the agent, including the defaults.
pub(crate) fn settings(part: Part, text: &str) -> anyhow::Result<Map<String, Value>> {
    let value = match part {
        Part::Server => serde_json::to_value(server_of(text)?),
        Part::Agent => serde_json::to_value(agent_of(text)?),
    };
    Ok(serde_json::from_value(value?)?)
}

#[cfg(test)]
mod tests {
    use super::{GivenFlags, Part, setting};
    use crate::cli::Cli;
    use clap::CommandFactory as _;

    const SERVER: &str =
        "# Ours\npki: /p\naddress: 10.0.0.1\nname: m1 # in rack 4\nendpoint:\n- a\nanonymous-auth: false\n";

    fn given(line: &str) -> GivenFlags {
        let program = Cli::command();
        let matches = program
            .clone()
            .get_matches_from(format!("trireme {line}").split(' '));
        let (name, matches) = matches.subcommand().expect("a command");
        GivenFlags::from_matches(program.find_subcommand(name).expect("it exists"), matches)
    }

    #[test]
    fn every_flag_is_a_setting_of_some_part_or_known_to_the_command() {
        let program = Cli::command();
        for (name, expected) in [
            ("init", "foreground no-tokens token token-hours"),
            ("join", "wait token server store foreground"),
        ] {
            let arguments = program.find_subcommand(name).expect("it exists").get_arguments();
            let others = arguments
                .filter(|flag| setting(flag).is_none())
                .filter_map(|flag| flag.get_long());
            assert_eq!(others.into_iter().collect::<Vec<_>>().join(" "), expected);
        }
    }

    #[test]
    fn flags_that_mean_the_same_change_nothing() {
        let flags = "init --name m1 --endpoint a --node-startup-grace-period 60s --service-cidr 10.96.0.0/16 --foreground";
        let applied = given(flags).apply(Part::Server, SERVER).expect("applied");
        assert_eq!((applied.text.as_str(), applied.changes.len()), (SERVER, 0));
        let store_config = SERVER.replace("m1", "store/m1");
        let applied = given("join a --store --name m1").apply(Part::Server, &store_config);
        assert_eq!(applied.expect("applied").text, store_config);
    }

    #[test]
    fn flags_that_differ_are_applied_and_the_rest_of_the_file_stays() {
        let flags = given("init --endpoint b --zone 010 --election-timeout 2000");
        let applied = flags.apply(Part::Server, SERVER).expect("applied");
        let changes: Vec<String> = applied.changes.iter().map(ToString::to_string).collect();
        let expected = [
            "election-timeout changes from the default to 2000",
            "endpoint changes from a to a, b",
            "zone changes from the default to 010",
        ];
        assert_eq!(changes, expected);
        assert!(
            applied.text.starts_with(&SERVER.replace("- a\n", "- a\n- b\n")),
            "{}",
            applied.text
        );
    }

    #[test]
    fn all_flags_that_cannot_change_are_named() {
        let flags = given("init --name m2 --pod-cidr 10.1.0.0/16 --server-data /disk --zone z");
        let rejection = flags
            .apply(Part::Server, SERVER)
            .err()
            .expect("refused")
            .to_string();
        for words in [
            "--name differs",
            "(m1)",
            "--pod-cidr differs",
            "--server-data differs",
        ] {
            assert!(rejection.contains(words), "{rejection}");
        }
    }

    #[test]
    fn a_flag_for_a_part_that_the_machine_lacks_is_found() {
        let flags = given("init --no-node --registry-mirror a=b --zone z");
        assert_eq!(flags.unused(&[Part::Server]), ["registry-mirror"]);
    }
}

//! The settings that machines share, and how they are compared, merged and written to a configuration file.
//!
//! A value is normalised by parsing it with its flag, so `1m` equals `60s`.

use crate::given_flags::{Change, is_switch, settings};
use anyhow::bail;
use clap::Parser as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use trireme_config::config_file::cluster::Flags;
use trireme_config::flags::{Agent, Cli, Command, Server};
use trireme_config::machine::Part;
use trireme_config::saved::role;
use trireme_config::saved::server_of;
use trireme_config::settings::{Setting, entries};
use trireme_host::yaml_edit;

/// Values by the name of their flag. An absent value and `null` stand for the default.
pub type Values = BTreeMap<String, Value>;

/// What all servers have in common, or what the cluster prescribes for a node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    pub values: Values,
    /// The SHA-256 digests of the files that the values name, such as an audit policy.
    pub files: BTreeMap<PathBuf, String>,
}

impl Settings {
    /// Returns the keys and the files in which two settings differ.
    pub fn differences(&self, other: &Self) -> Vec<String> {
        let paths: BTreeSet<_> = self.files.keys().chain(other.files.keys()).collect();
        let paths = paths
            .into_iter()
            .filter(|path| self.files.get(*path) != other.files.get(*path));
        let keys = changes(&self.values, &other.values).into_iter();
        keys.map(|change| change.key)
            .chain(paths.map(|path| path.display().to_string()))
            .collect()
    }
}

/// Whether this key belongs to the desired state, and not to one machine.
pub fn is_shared(key: &str) -> bool {
    Setting::named(key).is_some_and(Setting::is_shared)
}

/// Returns the shared values of a server that aren't defaults.
pub fn for_server(server: &Server) -> anyhow::Result<Values> {
    let mut values: Values = serde_json::from_value(serde_json::to_value(server)?)?;
    let defaults = serde_json::to_value(server_with(&Flags::new())?)?;
    values.retain(|key, value| is_shared(key) && defaults[key] != *value);
    Ok(values)
}

/// Returns the values of a configuration file in the form in which [`for_server`] and [`for_nodes`] give them.
pub fn from_text(part: Part, text: &str) -> anyhow::Result<Values> {
    match part {
        Part::Server => for_server(&server_of(text)?),
        Part::Agent => Ok(settings(part, text)?.into_iter().collect()),
    }
}

/// Returns a server with these flags, on no particular machine.
pub fn server_with(flags: &Flags) -> anyhow::Result<Server> {
    match parsed(&["server", "--pki=/", "--address=0.0.0.0"], flags)? {
        Command::Server(server) => Ok(*server),
        _ => bail!("internal error: the flags of a server select another command"),
    }
}

/// Returns the servers' values that a cluster file with these `flags` asks for.
///
/// # Errors
/// Fails if the flags contradict each other, or would change what is fixed.
pub fn for_servers(flags: &Flags, present: &Values) -> anyhow::Result<Values> {
    let mut values = for_server(&server_with(flags)?)?;
    // JSON has no infinity and no NaN.
    if let Some((key, _)) = values.iter().find(|(_, value)| value.is_null()) {
        bail!("{key}: expected a finite number");
    }
    let is_kept =
        |key: &String| !flags.contains_key(key) && Setting::named(key).is_some_and(Setting::is_kept);
    values.extend(present.clone().into_iter().filter(|(key, _)| is_kept(key)));
    refuse_fixed(present, &values)?;
    Ok(values)
}

/// Fails if a value differs that can't change.
pub fn refuse_fixed(present: &Values, wanted: &Values) -> anyhow::Result<()> {
    for change in changes(present, wanted) {
        if let Some(why) = Setting::named(&change.key).and_then(Setting::why_fixed) {
            bail!("{change}, but {why}");
        }
    }
    Ok(())
}

/// Returns a server with these shared values, on no particular machine.
pub fn server_from(values: &Values) -> anyhow::Result<Server> {
    let mut values = values.clone();
    values.extend([("pki", "/"), ("address", "0.0.0.0")].map(|(key, value)| (key.to_owned(), value.into())));
    server_of(&yaml::to_string(&values)?)
}

/// Returns an agent with these shared values in the cluster of `server`, on no particular machine.
pub fn agent_from(values: &Values, server: &Server) -> anyhow::Result<Agent> {
    Ok(Agent {
        network: server.network.clone(),
        ..agent_with(&flags_of(values))?
    })
}

/// Returns the flags that stand for the values of nodes.
pub fn flags_of(values: &Values) -> Flags {
    let words = |key: &String, value| {
        entries(value)
            .iter()
            .map(|entry| match entry {
                Value::Bool(true) => format!("--{key}"),
                Value::String(text) => format!("--{key}={text}"),
                number => format!("--{key}={number}"),
            })
            .collect::<Vec<_>>()
    };
    values
        .iter()
        .map(|(key, value)| (key.clone(), words(key, value)))
        .collect()
}

/// Returns the values of the keys in `flags` that a running node can get.
/// `inherited` has flags that they may need.
pub fn for_nodes(flags: &Flags, inherited: &Flags) -> anyhow::Result<Values> {
    let mut all = inherited.clone();
    all.extend(flags.clone());
    all.retain(|key, _| is_shared(key));
    let values = serde_json::to_value(agent_with(&all)?)?;
    let keys = flags.keys().filter(|key| is_shared(key));
    Ok(keys.map(|key| (key.clone(), values[key].clone())).collect())
}

fn agent_with(flags: &Flags) -> anyhow::Result<Agent> {
    match parsed(
        &["agent", "--name=n", "--address=0.0.0.0", "--server=s", "--ca=/"],
        flags,
    )? {
        Command::Agent(agent) => Ok(agent),
        _ => bail!("internal error: the flags of an agent select another command"),
    }
}

fn parsed(base: &[&str], flags: &Flags) -> anyhow::Result<Command> {
    let words = flags.values().flatten().map(String::as_str);
    let words = ["trireme"].iter().chain(base).copied().chain(words);
    // The rest of clap's message is the usage of a command that the user hasn't run.
    let brief = |error: clap::Error| {
        let text = error.to_string();
        let text = text.split("\n\n").next().unwrap_or_default();
        anyhow::anyhow!("{}", text.trim_start_matches("error: "))
    };
    Ok(Cli::try_parse_from(words).map_err(brief)?.command)
}

/// Returns the keys whose values differ.
pub fn changes(before: &Values, after: &Values) -> Vec<Change> {
    let keys: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    let change = |key: &String| Change {
        key: key.clone(),
        before: before.get(key).cloned().unwrap_or_default(),
        after: after.get(key).cloned().unwrap_or_default(),
    };
    let all = keys.into_iter().map(change);
    all.filter(|change| change.before != change.after).collect()
}

/// Returns the values that a machine must take over, given the cluster's `former` and `wanted` ones.
/// A key that the cluster hasn't changed keeps the machine's edit, unless it is `enforced`.
pub fn to_take<'a>(
    former: &'a Values,
    wanted: &'a Values,
    enforced: impl Iterator<Item = &'a String>,
) -> Values {
    let keys = former.keys().chain(wanted.keys());
    let changed = keys.filter(|key| former.get(*key) != wanted.get(*key));
    changed
        .chain(enforced)
        .map(|key| (key.clone(), wanted.get(key).cloned().unwrap_or_default()))
        .collect()
}

/// Writes `values` into the text of a configuration file. Comments and other keys stay.
pub fn write_into(part: Part, text: &str, values: &Values) -> anyhow::Result<String> {
    let role = role(part);
    let present = from_text(part, text)?;
    yaml_edit::edit(text, &|key| is_switch(&role, key), |file| {
        for (key, value) in values {
            if present.get(key).unwrap_or(&Value::Null) == value {
                continue;
            }
            match value {
                Value::Null => file.remove(key),
                value => file.insert(key.clone(), value.clone()),
            };
        }
        Ok(())
    })
}

//! The cluster file: one YAML document that describes a cluster, for `init`, `join`, `apply` and `up`.
//!
//! The keys of its sections are flags, and each value is checked by its flag's parser.
//! So a new flag needs only its row in [`crate::settings`]. The file holds no token or key.

pub mod backups;
mod metadata;
mod release;
mod schema;
mod section;
#[cfg(test)]
mod tests;

pub use metadata::Metadata;
pub use release::{Binary, WantedRelease};
pub use schema::schema;

use super::has_flag;
use crate::machine::check_name;
use crate::settings::{Section, Setting};
use anyhow::{Context as _, bail, ensure};
use clap::Command;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use yaml::{Content, Node};

pub const API_VERSION: &str = "trireme.io/v1";
pub const KIND: &str = "Cluster";

/// The words of a command line, by the name of their flag. A key with an empty value has no words.
pub type Flags = BTreeMap<String, Vec<String>>;

/// A cluster as its file describes it.
#[derive(Debug, Clone, Default)]
pub struct ClusterFile {
    pub metadata: Metadata,
    /// Which of the next three the file has. The cluster keeps its settings for the others.
    pub sections: Vec<Section>,
    /// The settings of all servers.
    pub servers: Flags,
    /// The settings of all nodes, including those on servers.
    pub nodes: Flags,
    pub machines: Vec<ListedMachine>,
    /// Without it, the cluster keeps its policy.
    pub backups: Option<backups::Policy>,
    /// The add-ons, or `None` if the file leaves them alone.
    pub addons: Option<Vec<String>>,
    pub release: Option<WantedRelease>,
}

/// An entry of `machines`.
#[derive(Debug, Clone)]
pub struct ListedMachine {
    pub name: String,
    pub role: Role,
    /// They take precedence over those of `nodes`.
    pub flags: Flags,
}

/// What a machine runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    #[serde(alias = "control-plane")]
    Server,
    #[default]
    #[serde(alias = "worker")]
    Node,
    Store,
}

impl ClusterFile {
    /// Reads a file that `--config` names. Returns `None` if it is another kind of file.
    pub fn read(path: &Path) -> anyhow::Result<Option<Self>> {
        Self::parse(&trireme_host::files::read(path)?).with_context(|| format!("in {}", path.display()))
    }

    /// Returns `None` if the text is another kind of file.
    ///
    /// # Errors
    /// Fails if the text isn't a YAML map, or has an unknown key or an invalid value.
    pub fn parse(text: &str) -> anyhow::Result<Option<Self>> {
        let root = yaml::Document::parse(text.as_bytes())?.into_strict()?;
        let entries = root.entries("")?;
        let string = |name: &str| {
            let (_, node) = entries.iter().find(|(key, _)| *key == name)?;
            node.as_scalar()?.as_str()
        };
        if string("kind") != Some(KIND) {
            return Ok(None);
        }
        ensure!(
            string("apiVersion") == Some(API_VERSION),
            "expected `apiVersion: {API_VERSION}`"
        );
        let mut file = Self::default();
        for &(key, node) in &entries {
            let section = Section::ALL.into_iter().find(|section| section.name() == key);
            file.sections.extend(section.filter(|_| !node.is_null()));
            match key {
                "apiVersion" | "kind" => {}
                "servers" | "nodes" | "machines" | "backups" | "addons" | "release" if node.is_null() => {}
                "metadata" => file.metadata = Metadata::parse(node)?,
                "servers" => file.servers = Section::Servers.parse(&node.entries(key)?)?,
                "nodes" => file.nodes = Section::Nodes.parse(&node.entries(key)?)?,
                "machines" => file.machines = machines(node)?,
                "backups" => file.backups = Some(backups::parse(node)?),
                "addons" => file.addons = Some(node.read(key)?),
                "release" => file.release = Some(WantedRelease::parse(node)?),
                _ => bail!(
                    "line {}: unknown key `{key}`; expected metadata, servers, nodes, machines, backups, addons or release",
                    node.line
                ),
            }
        }
        Ok(Some(file))
    }

    pub fn has(&self, section: Section) -> bool {
        self.sections.contains(&section)
    }

    /// Returns the machines with this role, in the order of the file.
    pub fn with_role(&self, role: Role) -> impl Iterator<Item = &ListedMachine> {
        self.machines.iter().filter(move |machine| machine.role == role)
    }

    /// Returns the flags of `init` or `join` on the machine with this name.
    /// A machine that isn't listed joins as a node.
    ///
    /// # Errors
    /// Fails if the file gives the machine the other command. So a file can't found two clusters.
    pub fn flags(&self, command: &Command, name: &str) -> anyhow::Result<Flags> {
        let own = self.machines.iter().find(|machine| machine.name == name);
        let first = self.with_role(Role::Server).next();
        let mut flags = self.nodes.clone();
        match (command.get_name(), first) {
            ("init", Some(first)) if first.name != name => bail!(
                "only the first server, {}, runs `trireme init`; {name} runs `trireme join`",
                first.name
            ),
            ("init", _) => flags.extend(self.servers.clone()),
            ("join", _) => {}
            // These read the file themselves.
            ("up" | "start", _) => return Ok(Flags::new()),
            (other, _) => bail!("`trireme {other}` takes no cluster file"),
        }
        if let Some(own) = own {
            for (key, words) in &own.flags {
                let entries = |flags| {
                    values(flags, key)
                        .flat_map(|value| value.split(','))
                        .collect::<Vec<_>>()
                };
                let merged = Setting::named(key)
                    .and_then(|setting| setting.merge(&entries(&self.nodes), &entries(&own.flags)));
                let merged = merged.map(|entries| vec![format!("--{key}={}", entries.join(","))]);
                flags.insert(key.clone(), merged.unwrap_or_else(|| words.clone()));
            }
            let role = match own.role {
                Role::Server => Some("server"),
                Role::Store => Some("store"),
                Role::Node => None,
            };
            let role = role.filter(|_| command.get_name() == "join");
            flags.extend(role.map(|role| (role.to_owned(), vec![format!("--{role}")])));
        }
        // The machine gets the remaining settings from the cluster, once it runs.
        flags.retain(|key, _| has_flag(command, key));
        Ok(flags)
    }

    /// Returns the names or addresses at which a joining machine may find a server: those of the listed
    /// servers, and then those that all servers share.
    pub fn contacts(&self, joining: &str) -> Vec<String> {
        let others = self
            .with_role(Role::Server)
            .filter(|machine| machine.name != joining);
        let listed = others.map(|machine| {
            let address = values(&machine.flags, "address").next();
            address.unwrap_or(&machine.name)
        });
        let shared = values(&self.servers, "endpoint").chain(values(&self.servers, "virtual-ip"));
        listed.chain(shared).map(str::to_owned).collect()
    }
}

/// Returns the values of a flag.
pub fn values<'a>(flags: &'a Flags, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let words = flags.get(key).into_iter().flatten();
    words.filter_map(|word| Some(word.split_once('=')?.1))
}

fn machines(list: &Node) -> anyhow::Result<Vec<ListedMachine>> {
    let Content::List(items) = &list.content else {
        return Err(list.mismatch("machines", "a list").into());
    };
    let mut machines: Vec<ListedMachine> = Vec::new();
    for item in items.iter() {
        let line = item.line;
        let mut entries = item.entries("machines")?;
        let mut take = |name: &str| {
            let index = entries.iter().position(|(key, _)| *key == name)?;
            Some(entries.remove(index).1)
        };
        let name = take("name").and_then(Node::as_scalar);
        let name = name.with_context(|| format!("line {line}: the machine has no name"))?;
        let machine = ListedMachine {
            name: name.text().to_owned(),
            role: take("role").map_or(Ok(Role::Node), |role| role.read("role"))?,
            flags: Section::Machines.parse(&entries)?,
        };
        check_name(&machine.name).with_context(|| format!("line {line}"))?;
        let address = values(&machine.flags, "address").next();
        for other in &machines {
            ensure!(
                other.name != machine.name,
                "line {line}: two machines are called {}",
                other.name
            );
            ensure!(
                address.is_none() || address != values(&other.flags, "address").next(),
                "line {line}: {} has the address of {}",
                machine.name,
                other.name
            );
        }
        machines.push(machine);
    }
    Ok(machines)
}

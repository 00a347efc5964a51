//! The desired state that a cluster file asks for. A section that the file lacks keeps its settings.

use crate::desired::files::{self, Contents};
use crate::desired::record::{Record, Stored};
use crate::desired::rollout::Part;
use crate::desired::settings::{self, Settings, changes};
use crate::desired::state::{NodeSettings, State};
use crate::given_flags::Change;
use anyhow::{Context as _, bail};
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::path::Path;
use trireme_config::config_file::cluster::{ClusterFile, Flags};
use trireme_config::settings::Section;

pub(super) struct Wanted {
    pub servers: Settings,
    pub contents: Contents,
    pub nodes: NodeSettings,
}

impl Wanted {
    /// Returns the settings of a revision, without the contents of its files.
    pub fn from_state(state: &State) -> Self {
        Self {
            servers: state.servers.clone(),
            contents: Contents::default(),
            nodes: state.nodes.clone(),
        }
    }

    /// Reads the files that the servers' settings name from this machine, whose keys are in `pki`.
    pub fn new(file: &ClusterFile, state: &State, pki: &Path) -> anyhow::Result<Self> {
        let mut wanted = Self::from_state(state);
        if file.has(Section::Servers) {
            (wanted.servers, wanted.contents) =
                server_settings(&file.servers, state, pki).context("servers")?;
        }
        if file.has(Section::Nodes) {
            wanted.nodes.all = settings::for_nodes(&file.nodes, &Flags::new()).context("nodes")?;
        }
        if file.has(Section::Machines) {
            wanted.nodes.machines.clear();
        }
        let common = settings::flags_of(&wanted.nodes.all);
        for machine in &file.machines {
            let own = settings::for_nodes(&machine.flags, &common).with_context(|| machine.name.clone())?;
            if !own.is_empty() {
                wanted.nodes.machines.insert(machine.name.clone(), own);
            }
        }
        Ok(wanted)
    }

    /// Returns the values that differ from the state, each with whom it concerns.
    pub fn changes(&self, state: &State) -> Vec<(String, Change)> {
        let mut all = Vec::new();
        let mut add = |subject: &str, changes: Vec<Change>| {
            all.extend(changes.into_iter().map(|change| (subject.to_owned(), change)))
        };
        add("servers", changes(&state.servers.values, &self.servers.values));
        let (before, after) = (&state.nodes, &self.nodes);
        add("nodes", changes(&before.all, &after.all));
        for name in before
            .machines
            .keys()
            .chain(after.machines.keys())
            .collect::<BTreeSet<_>>()
        {
            let listed = [before, after].map(|nodes| nodes.machines.get(name));
            let mut own = changes(&before.for_node(name), &after.for_node(name));
            own.retain(|change| {
                listed
                    .iter()
                    .flatten()
                    .any(|values| values.contains_key(&change.key))
            });
            add(&format!("node {name}"), own);
        }
        all
    }

    /// Describes how this differs from the state, with a line for each setting and file.
    pub fn differences(&self, state: &State) -> Vec<String> {
        let changes = self.changes(state).into_iter();
        let mut lines: Vec<_> = changes
            .map(|(subject, change)| format!("{subject}: {change}"))
            .collect();
        for (path, digest) in &self.servers.files {
            if state
                .servers
                .files
                .get(path)
                .is_some_and(|former| former != digest)
            {
                lines.push(format!("servers: the content of {} changes", path.display()));
            }
        }
        lines
    }

    /// Writes the next revision, which replaces the machines' edits of the `enforced` parts.
    /// Returns `None` if another one was written first.
    pub async fn write(
        self,
        record: &Record,
        stored: &Stored,
        enforced: &[Part],
    ) -> anyhow::Result<Option<State>> {
        let now = Timestamp::now().as_second();
        let mut next = stored.state.next(self.servers, &record.servers().await?, now);
        if enforced.contains(&Part::Server) {
            next.enforced = next.revision;
        }
        if enforced.contains(&Part::Node) || self.nodes != next.nodes {
            next.nodes = NodeSettings {
                revision: next.revision,
                ..self.nodes
            };
        }
        let is_written = record.replace(stored, &next, &self.contents).await?;
        Ok(is_written.then_some(next))
    }
}

fn server_settings(flags: &Flags, state: &State, pki: &Path) -> anyhow::Result<(Settings, Contents)> {
    let mut server = settings::server_with(flags)?;
    (server.keys.pki, server.external) = (pki.to_owned(), Default::default());
    if let Some(path) = crate::named_files::collect(&server, Path::new("/"))?
        .left_out()
        .find(|path| !path.is_file())
    {
        bail!("there is no file {} on this machine", path.display());
    }
    let (mut servers, contents) = files::settings_of(&server)?;
    servers.values = settings::for_servers(flags, &state.servers.values)?;
    Ok((servers, contents))
}

//! `trireme apply`: compares a cluster file with the desired state, writes a new revision, and
//! waits for the machines.

use super::waiting::{absent, nodes, wait};
use super::{encryption, locations};
use crate::access::Access;
use crate::backup;
use crate::desired::files::{self, Contents};
use crate::desired::record::{Record, Stored};
use crate::desired::rollout::{self, Part, Rollout};
use crate::desired::settings::{self, Settings, changes};
use crate::desired::state::{NodeSettings, State};
use crate::named_files::NamedFiles;
use crate::records;
use anyhow::{Context as _, bail};
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::path::Path;
use trireme_config::config_file::cluster::{self, ClusterFile, Flags};
use trireme_config::flags::Server;
use trireme_host::output::{explain, printable};
use trireme_host::steps::Steps;

/// What a cluster file asks for.
pub(super) struct Wanted {
    pub servers: Settings,
    pub contents: Contents,
    pub nodes: NodeSettings,
}

impl Wanted {
    /// Reads the files that the servers' settings name from this machine, whose keys are in `pki`.
    pub fn new(file: &ClusterFile, state: &State, pki: &Path) -> anyhow::Result<Self> {
        let mut server = settings::server_with(&file.servers).context("servers")?;
        (server.keys.pki, server.external) = (pki.to_owned(), Default::default());
        server.api.check().context("servers")?;
        if let Some(path) = NamedFiles::of(&server, Path::new("/"))?
            .left_out()
            .find(|path| !path.is_file())
        {
            bail!("servers: there is no file {} on this machine", path.display());
        }
        let (mut servers, contents) = files::settings_of(&server)?;
        servers.values = settings::of_servers(&file.servers, &state.servers.values).context("servers")?;
        let mut nodes = NodeSettings {
            all: settings::of_nodes(&file.nodes, &Flags::new()).context("nodes")?,
            revision: state.nodes.revision,
            ..NodeSettings::default()
        };
        for machine in &file.machines {
            let own =
                settings::of_nodes(&machine.flags, &file.nodes).with_context(|| machine.name.clone())?;
            if !own.is_empty() {
                nodes.machines.insert(machine.name.clone(), own);
            }
        }
        Ok(Self {
            servers,
            contents,
            nodes,
        })
    }

    /// Describes how this differs from the state, with a line for each setting.
    pub fn differences(&self, state: &State) -> Vec<String> {
        let before = &state.servers;
        let after = &self.servers;
        let mut lines = Vec::new();
        lines.extend(
            changes(&before.values, &after.values)
                .iter()
                .map(|change| format!("servers: {change}")),
        );
        for (path, digest) in &after.files {
            if before.files.get(path).is_some_and(|former| former != digest) {
                lines.push(format!("servers: the content of {} changes", path.display()));
            }
        }
        let before = &state.nodes;
        let after = &self.nodes;
        lines.extend(
            changes(&before.all, &after.all)
                .iter()
                .map(|change| format!("nodes: {change}")),
        );
        for name in BTreeSet::from_iter(before.machines.keys().chain(after.machines.keys())) {
            let is_own = |key: &String| {
                let own = [before, after].map(|nodes| nodes.machines.get(name));
                own.iter().flatten().any(|values| values.contains_key(key))
            };
            let own = changes(&before.of(name), &after.of(name));
            let own = own.iter().filter(|change| is_own(&change.key));
            lines.extend(own.map(|change| format!("node {name}: {change}")));
        }
        lines
    }

    /// Writes the next revision. It concerns nodes if their settings change, or `renews_nodes` is set.
    async fn write(
        self,
        record: &Record,
        stored: &Stored,
        renews_nodes: bool,
    ) -> anyhow::Result<Option<State>> {
        let now = Timestamp::now().as_second();
        let mut next = stored.state.next(self.servers, &record.servers().await?, now);
        next.enforced = next.revision;
        if renews_nodes || self.nodes != next.nodes {
            next.nodes = NodeSettings {
                revision: next.revision,
                ..self.nodes
            };
        }
        let is_written = record.replace(stored, &next, &self.contents).await?;
        Ok(is_written.then_some(next))
    }
}

/// Reads a file that must be a cluster file.
pub fn read(path: &Path) -> anyhow::Result<ClusterFile> {
    ClusterFile::read(path)?.with_context(|| {
        format!(
            "{} isn't a cluster file: it lacks `kind: Cluster`",
            path.display()
        )
    })
}

/// Gives a cluster the settings and then the release of a file, and waits until its machines run with them.
/// Returns whether the file differs from the cluster.
pub async fn apply(access: &Access, file: &ClusterFile, is_dry_run: bool) -> anyhow::Result<bool> {
    let (server, record) = rollout::open(access)?
        .context("run the command on a server, or on the host of a local cluster with a topology")?;
    // This comes first, because a waiting upgrade may have the turn that the settings need.
    let mut differs = file.release.is_none() && super::apply_release::withdraw(&record, is_dry_run).await?;
    differs |= apply_settings(access, &server, &record, file, is_dry_run).await?;
    if let Some(release) = &file.release {
        differs |= super::apply_release::apply(access, &record, release, is_dry_run).await?;
    }
    Ok(differs)
}

async fn apply_settings(
    access: &Access,
    server: &Server,
    record: &Record,
    file: &ClusterFile,
    is_dry_run: bool,
) -> anyhow::Result<bool> {
    let stored = record.read().await?;
    let stored =
        stored.context("no server of the cluster follows a desired state yet; upgrade the servers first")?;
    let state = &stored.state;
    let wanted = Wanted::new(file, state, &server.keys.pki)?;
    let checked = encryption::check(
        record,
        &server.keys.pki,
        &state.servers,
        &wanted.servers,
        &wanted.contents,
    )
    .await;
    // The servers of a local cluster have copies of the host's file.
    let is_here = access
        .own_server()?
        .is_some_and(|own| own.keys.pki == server.keys.pki);
    if is_here
        && checked
            .as_ref()
            .is_err_and(|error| error.is::<encryption::Refused>())
    {
        if is_dry_run {
            eprintln!(
                "warning: if you have edited the file that this server runs with, change it back before the server restarts"
            );
        } else if let Err(error) = encryption::take_back(record, &state.servers).await {
            eprintln!(
                "warning: change the file back before this server restarts: {}",
                explain(&error)
            );
        }
    }
    checked?;
    let backups_change = backup::declared::apply(access, file, is_dry_run).await?;
    let nodes = nodes(access).await?;
    let before = Rollout::of(record, state, &nodes).await?;
    let mut lines = wanted.differences(state);
    let deviating = Vec::from_iter(before.machines.iter().filter(|machine| machine.deviates()));
    lines.extend(
        deviating
            .iter()
            .map(|machine| format!("{}: {}", machine.title(), machine.state())),
    );
    lines.iter().for_each(|line| println!("{}", printable(line)));
    note_machines(file, &before);
    for note in locations::notes(file, &records::current(&record.store).await?, &nodes) {
        println!("{}", printable(&note));
    }
    let changes = !deviating.is_empty() || wanted.servers != state.servers || wanted.nodes != state.nodes;
    if !changes {
        println!("the settings are those of revision {}", state.revision);
    } else if lines
        .iter()
        .any(|line| line.starts_with("node") && line.contains("register-with-taints"))
    {
        println!(
            "note: register-with-taints only concerns nodes that join later; use `kubectl taint` for the others"
        );
    }
    if is_dry_run {
        return Ok(changes || backups_change);
    }
    let absent = absent(access, &before, &nodes).await;
    if !changes {
        return wait(access, record, state, &absent).await.map(|_| backups_change);
    }
    if changes_virtual_ip(&wanted, state) {
        trireme_roles::virtual_ip::check(settings::server_with(&file.servers)?.virtual_ip)?;
    }
    let renews_nodes = deviating.iter().any(|machine| machine.part == Part::Node);
    let next = wanted.write(record, &stored, renews_nodes).await?;
    let next = next.context("the cluster's settings have just changed; run the command again")?;
    let steps = Steps::begin(&format!("rolling out revision {}:", next.revision));
    steps.finish(&match wait(access, record, &next, &absent).await? {
        0 => format!("the cluster runs with revision {}", next.revision),
        behind => format!(
            "revision {} is stored; {behind} of the servers and nodes get it when they are back",
            next.revision
        ),
    });
    Ok(true)
}

fn changes_virtual_ip(wanted: &Wanted, state: &State) -> bool {
    wanted.servers.values.get("virtual-ip") != state.servers.values.get("virtual-ip")
}

/// Gives a new cluster the settings of the file with which `init` founds it.
/// Returns whether the cluster has them, which it may not if the file has changed since.
pub async fn initialize(record: &Record, server: &Server, file: &ClusterFile) -> anyhow::Result<bool> {
    loop {
        let stored = record.read_or_create(server).await?;
        let mut wanted = Wanted::new(file, &stored.state, &server.keys.pki)?;
        if stored.state.enforced != 0 || stored.state.revision > 1 {
            return Ok(wanted.differences(&stored.state).is_empty());
        }
        backup::declared::initialize(server, file).await?;
        // The server has the file's settings already, and those of the command line.
        wanted.servers = stored.state.servers.clone();
        if wanted.write(record, &stored, false).await?.is_some() {
            return Ok(true);
        }
    }
}

/// Names the machines of the file that the cluster lacks. `apply` adds and removes none.
fn note_machines(file: &ClusterFile, rollout: &Rollout) {
    let listed = file
        .machines
        .iter()
        .filter(|listed| listed.role != cluster::Role::Store);
    for listed in listed.filter(|listed| rollout.machines.iter().all(|machine| machine.name != listed.name)) {
        println!(
            "note: {} hasn't joined; run `trireme join --config FILE` on it",
            listed.name
        );
    }
}

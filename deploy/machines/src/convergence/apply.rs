//! `trireme apply`: compares a cluster file with the desired state, writes a new revision, and
//! waits for the machines.

use super::removals::Removals;
use super::review::{self, Facts};
use super::target_cluster::{self, ClusterKind, Naming};
use super::waiting::{absent, wait};
use super::wanted::Wanted;
use super::{encryption, locations};
use crate::access::Access;
use crate::backup;
use crate::desired::record::{Record, Stored};
use crate::desired::rollout::{self, Part, Rollout};
use crate::desired::settings;
use crate::desired::state::State;
use crate::records;
use anyhow::{Context as _, bail};
use std::path::Path;
use support::Random;
use trireme_config::check::Severity;
use trireme_config::config_file::cluster::ClusterFile;
use trireme_config::flags::Server;
use trireme_config::settings::Section;
use trireme_host::output::{explain, printable};
use trireme_host::steps::Steps;

/// How a file is applied.
#[derive(Debug, Clone)]
pub struct Options {
    pub is_dry_run: bool,
    /// Whether the user has agreed to all removals.
    pub is_confirmed: bool,
    /// The least severity of a finding that stops the change. With `None`, all findings are warnings.
    pub refuses: Option<Severity>,
    pub cluster_kind: ClusterKind,
    /// The add-ons that the caller is going to disable.
    pub removed_addons: Vec<String>,
}

/// A cluster, as one of its servers sees it.
pub(super) struct Cluster {
    server: Server,
    /// Whether that server is this machine. The servers of a local cluster have their own files.
    is_here: bool,
    pub record: Record,
    pub stored: Stored,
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
pub async fn apply(access: &Access, file: &ClusterFile, options: &Options) -> anyhow::Result<bool> {
    let cluster = Cluster::open(access).await?;
    let wanted = |state: &State| Wanted::new(file, state, &cluster.server.keys.pki);
    if let Some(release) = &file.release {
        super::apply_release::check(access, &cluster.record, release).await?;
    }
    let withdraws_order = file.release.is_none();
    let mut differs = cluster
        .change(access, file, wanted, withdraws_order, options)
        .await?;
    if let Some(release) = &file.release {
        differs |= super::apply_release::apply(access, &cluster.record, release, options.is_dry_run).await?;
    }
    Ok(differs)
}

/// Whether the file has the id of this cluster.
pub async fn is_own(access: &Access, file: &ClusterFile) -> anyhow::Result<bool> {
    let Some(uid) = file.metadata.uid else {
        return Ok(false);
    };
    Ok(
        target_cluster::identity(access, &Cluster::open(access).await?.record)
            .await?
            .id
            == uid,
    )
}

impl Cluster {
    pub async fn open(access: &Access) -> anyhow::Result<Self> {
        let (server, record) = rollout::open(access)?
            .context("run the command on a server, or on the host of a local cluster")?;
        let stored = record.read().await?;
        Ok(Self {
            stored: stored
                .context("no server of the cluster follows a desired state yet; upgrade the servers first")?,
            is_here: access
                .own_server()?
                .is_some_and(|own| own.keys.pki == server.keys.pki),
            server,
            record,
        })
    }

    /// Shows, checks, stores and rolls out the `wanted` settings and the file's backups, in this order.
    /// Returns whether they differ from the cluster's.
    pub async fn change(
        &self,
        access: &Access,
        file: &ClusterFile,
        wanted: impl FnOnce(&State) -> anyhow::Result<Wanted>,
        withdraws_order: bool,
        options: &Options,
    ) -> anyhow::Result<bool> {
        let (record, state) = (&self.record, &self.stored.state);
        let nodes = access.real_nodes().await?;
        let machines = target_cluster::machines(record, &nodes).await?;
        let naming = options
            .cluster_kind
            .check(access, record, file, &machines)
            .await?;
        let wanted = wanted(state)?;
        if file.has(Section::Servers) {
            self.check_encryption(&wanted, options.is_dry_run).await?;
        }
        let before = Rollout::from_record(record, state, &nodes).await?;
        let deviating = before
            .machines
            .iter()
            .filter(|machine| machine.deviates() && describes(file, machine.part));
        let deviating: Vec<_> = deviating.into_iter().collect();
        let changes = !deviating.is_empty() || wanted.servers != state.servers || wanted.nodes != state.nodes;
        let mut lines = wanted.differences(state);
        lines.extend(
            deviating
                .iter()
                .map(|machine| format!("{}: {}", machine.title(), machine.state())),
        );
        if wanted
            .changes(state)
            .iter()
            .any(|(_, change)| change.key == "register-with-taints")
        {
            lines.push("note: register-with-taints only concerns nodes that join later; use `kubectl taint` for the others".to_owned());
        }
        // `up --config` labels a twin's nodes itself.
        if options.cluster_kind != ClusterKind::Twin {
            let records = records::current(&record.store).await?;
            lines.extend(locations::notes(file, &records, &nodes));
        }
        let name = naming.as_ref().and_then(|naming| naming.name.as_ref());
        lines.extend(name.map(|name| format!("note: the file names this cluster {name}")));
        lines.extend(locations::ignored(file, &machines));
        lines.extend((!changes).then(|| format!("the settings are those of revision {}", state.revision)));
        lines.iter().for_each(|line| println!("{}", printable(line)));

        let mut facts = Facts::from_file(file);
        facts.add_machines(&machines, &nodes);
        self.approve(access, file, &wanted, facts, options).await?;
        let mut others_change = backup::declared::apply(access, file, options.is_dry_run).await?;
        // A waiting upgrade may have the turn that the settings need.
        others_change |=
            withdraws_order && super::apply_release::withdraw(record, options.is_dry_run).await?;
        if options.is_dry_run {
            return Ok(changes || others_change);
        }
        if let Some(naming) = naming {
            naming.write(&record.store).await?;
        }
        if file.sections.is_empty() {
            return Ok(others_change);
        }
        let absent = absent(access, &before, &nodes).await;
        if !changes {
            return wait(access, record, state, &absent).await.map(|_| others_change);
        }
        let mut enforced: Vec<_> = deviating.iter().map(|machine| machine.part).collect();
        enforced.extend(file.has(Section::Servers).then_some(Part::Server));
        let next = wanted.write(record, &self.stored, &enforced).await?;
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

    /// Fails unless the change passes the check, and the user agrees to what it removes.
    async fn approve(
        &self,
        access: &Access,
        file: &ClusterFile,
        wanted: &Wanted,
        mut facts: Facts,
        options: &Options,
    ) -> anyhow::Result<()> {
        let state = &self.stored.state;
        let usage = facts.add_usage(access, wanted, state).await;
        let mut findings = review::findings(wanted, Some(state), &facts)?;
        if let Err(error) = usage {
            findings.risk(format!(
                "failed to read what the cluster uses: {}",
                explain(&error)
            ));
        }
        if self.is_here
            && findings.0.is_empty()
            && let Err(error) = review::check_own_node(&self.server.keys.pki, wanted, state)
        {
            findings.add(Severity::Implausible, explain(&error));
        }
        let mut removals = Removals::from_settings(wanted, state);
        let addons = options.removed_addons.iter();
        removals
            .guarded
            .extend(addons.map(|name| format!("addons: {name} is disabled")));
        if let Some(after) = &file.backups
            && let Some(before) = backup::declared::policy(access).await?
        {
            findings.include("backups", review::check_backups(&before, after));
            removals.add_backups(&before, after);
        }
        match options.refuses.map(|least| findings.refuse(least)) {
            Some(Err(refused)) => bail!("{refused}\nIf you mean them, run `apply` with --force."),
            Some(Ok(())) => {}
            None => findings.warn(),
        }
        if wanted.servers.values.get("virtual-ip") != state.servers.values.get("virtual-ip") {
            trireme_roles::virtual_ip::check(settings::server_from(&wanted.servers.values)?.virtual_ip)?;
        }
        match (options.is_confirmed, options.is_dry_run) {
            (true, _) => {}
            (false, true) => removals.announce(),
            (false, false) => removals.confirm()?,
        }
        Ok(())
    }

    async fn check_encryption(&self, wanted: &Wanted, is_dry_run: bool) -> anyhow::Result<()> {
        let (pki, present) = (&self.server.keys.pki, &self.stored.state.servers);
        let checked = encryption::check(&self.record, pki, present, &wanted.servers, &wanted.contents).await;
        if self.is_here
            && checked
                .as_ref()
                .is_err_and(|error| error.is::<encryption::Refused>())
        {
            if is_dry_run {
                eprintln!(
                    "warning: if you have edited the file that this server runs with, change it back before the server restarts"
                );
            } else if let Err(error) = encryption::take_back(&self.record, present).await {
                eprintln!(
                    "warning: change the file back before this server restarts: {}",
                    explain(&error)
                );
            }
        }
        checked
    }
}

/// Whether the file has settings for this part of the machines. Otherwise their edits stay.
fn describes(file: &ClusterFile, part: Part) -> bool {
    match part {
        Part::Server => file.has(Section::Servers),
        Part::Node => file.has(Section::Nodes) || file.has(Section::Machines),
    }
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
        if let Some(name) = &file.metadata.name {
            let identity = record.store.identity(&server.codec(&Random::from_os())?).await?;
            Naming::new(identity.id, name).write(&record.store).await?;
        }
        backup::declared::initialize(server, file).await?;
        // The server has the file's settings already, and those of the command line.
        wanted.servers = stored.state.servers.clone();
        if wanted.write(record, &stored, &[Part::Server]).await?.is_some() {
            return Ok(true);
        }
    }
}

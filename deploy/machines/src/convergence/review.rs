//! Runs the [`check`] on the settings that each machine would get.

use super::target_cluster::Joined;
use super::wanted::Wanted;
use crate::access::Access;
use crate::desired::files::Contents;
use crate::desired::settings::{self, Settings, Values};
use crate::desired::state::{State, report_of};
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams};
use kuberules::resources::{self, Amounts};
use kuberules::status::is_terminal;
use nodeagent_server::NodeResources;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use trireme_config::api::with_retries;
use trireme_config::check::{self, ClusterFacts, Configured, Findings, NodeFacts, Severity};
use trireme_config::config_file::cluster::backups::Policy;
use trireme_config::config_file::cluster::{ClusterFile, values};
use trireme_config::configuration::check_agent;
use trireme_config::machine::{Part, config};
use trireme_config::saved::agent_of;
use trireme_config::settings::Range;
use trireme_host::files;

const PAGE: u32 = 500;
/// With a shorter one, new backups soon displace all that were saved before a mistake.
const BACKUP_INTERVAL: Range = Range::Time("1m", "31d");

/// What the check knows of a cluster besides its settings.
#[derive(Default)]
pub(super) struct Facts {
    pub cluster: ClusterFacts,
    /// The nodes that follow the cluster's settings.
    pub nodes: BTreeMap<String, NodeFacts>,
    /// The files of the present settings.
    pub contents: Contents,
}

/// Checks the file from which `init` or `up` is about to create a cluster.
pub fn check_new_cluster(file: &ClusterFile, pki: &Path) -> anyhow::Result<()> {
    let state = State::first(Settings {
        values: settings::for_server(&settings::server_with(&file.servers)?)?,
        ..Settings::default()
    });
    let mut findings = findings(&Wanted::new(file, &state, pki)?, None, &Facts::from_file(file))?;
    // Each machine warns of its own risks.
    findings.0.retain(|finding| finding.severity > Severity::Risky);
    Ok(findings.refuse(Severity::Implausible)?)
}

/// Returns what is wrong with `wanted`, and isn't with the `present` state.
pub(super) fn findings(wanted: &Wanted, present: Option<&State>, facts: &Facts) -> anyhow::Result<Findings> {
    let text = |settings: &Settings, path: &Path| {
        let digest = settings.files.get(path)?;
        let content = wanted.contents.get(digest).or(facts.contents.get(digest))?;
        Some(yaml::decode(content).ok()?.into_owned())
    };
    let server = &settings::server_from(&wanted.servers.values)?;
    // Settings that this release can't read must not prevent their own repair.
    let former = present.and_then(|state| settings::server_from(&state.servers.values).ok());
    let read = &|path: &Path| text(&present?.servers, path);
    let before = former.as_ref().map(|server| Configured { server, read });
    let read = &|path: &Path| text(&wanted.servers, path);
    let mut all = Findings::default();
    all.include(
        "servers",
        check::for_server(before, Configured { server, read }, &facts.cluster),
    );

    let agents = |before: Option<Values>, after: Values| {
        let before = before.and_then(|values| settings::agent_from(&values, server).ok());
        anyhow::Ok((before, settings::agent_from(&after, server)?))
    };
    let review_node = |(before, after): &(Option<_>, _), facts: &NodeFacts| {
        check::for_node(
            before.as_ref().map(|agent| (agent, former.as_ref())),
            (after, Some(server)),
            facts,
        )
    };
    let common = agents(
        present.map(|state| state.nodes.all.clone()),
        wanted.nodes.all.clone(),
    )?;
    let known = common.0.as_ref().map(check::for_all_nodes).unwrap_or_default();
    all.include("nodes", check::for_all_nodes(&common.1).without(&known));
    let common_findings = review_node(&common, &NodeFacts::default());
    all.include("nodes", common_findings.clone());
    for name in facts
        .nodes
        .keys()
        .chain(wanted.nodes.machines.keys())
        .collect::<BTreeSet<_>>()
    {
        let has_own = wanted.nodes.machines.contains_key(name)
            || present.is_some_and(|state| state.nodes.machines.contains_key(name));
        let own = has_own
            .then(|| {
                agents(
                    present.map(|state| state.nodes.for_node(name)),
                    wanted.nodes.for_node(name),
                )
            })
            .transpose()?;
        let found = review_node(
            own.as_ref().unwrap_or(&common),
            &facts.nodes.get(name).copied().unwrap_or_default(),
        );
        all.include(&format!("node {name}"), found.without(&common_findings));
    }
    Ok(all)
}

/// Checks that the agent of this machine, if it has one, finds the files and programs that it is to use.
pub(super) fn check_own_node(pki: &Path, wanted: &Wanted, present: &State) -> anyhow::Result<()> {
    let file = config(pki, Part::Agent);
    if !file.try_exists()? || wanted.nodes == present.nodes {
        return Ok(());
    }
    let text = files::read(&file)?;
    let name = agent_of(&text)?.name;
    let (former, values) = (present.nodes.for_node(&name), wanted.nodes.for_node(&name));
    let taken = settings::to_take(&former, &values, values.keys());
    let agent = agent_of(&settings::write_into(Part::Agent, &text, &taken)?)?;
    match check_agent(&agent) {
        Err(error) if former != values => Err(error.context(format!("node {name}"))),
        _ => Ok(()),
    }
}

pub(super) fn check_backups(before: &Policy, after: &Policy) -> Findings {
    let mut findings = Findings::default();
    let every = after.every.as_ref().filter(|_| before.every != after.every);
    if let Some(every) = every.filter(|every| !BACKUP_INTERVAL.contains(every)) {
        findings.risk(format!("every is `{every}`; expected {BACKUP_INTERVAL}"));
    }
    let folder = after.folder.as_ref().filter(|_| before.folder != after.folder);
    let is_volatile = |folder: &Path| {
        ["/dev", "/proc", "/run", "/sys"]
            .iter()
            .any(|top| folder.starts_with(top))
    };
    if let Some(folder) = folder.filter(|folder| is_volatile(folder)) {
        findings.risk(format!("folder {} isn't on a disk", folder.display()));
    }
    // A file without a name leaves nothing behind, so a dry run can try it too.
    let existing = folder.and_then(|folder| folder.ancestors().find(|path| path.symlink_metadata().is_ok()));
    if let Some(path) = existing
        && let Err(error) = tempfile::tempfile_in(path)
    {
        findings.risk(format!("folder: failed to write in {}: {error}", path.display()));
    }
    findings
}

impl Facts {
    pub fn from_file(file: &ClusterFile) -> Self {
        let mut facts = Self::default();
        for machine in &file.machines {
            facts.add_machine(&machine.name, values(&machine.flags, "address").next());
        }
        facts
    }

    fn add_machine(&mut self, name: &str, address: Option<&str>) {
        let address = address.and_then(|address| address.parse().ok());
        self.cluster.machines.extend(address.zip(Some(name.to_owned())));
    }

    pub fn add_machines(&mut self, machines: &[Joined], nodes: &[Node]) {
        for machine in machines {
            self.add_machine(&machine.name, machine.address.as_deref());
        }
        for node in nodes.iter().filter(|node| report_of(node).is_some()) {
            let capacity = resources::parse(node.status.as_ref().and_then(|status| status.capacity.as_ref()));
            self.nodes.entry(node.name_any()).or_default().capacity = amounts(&capacity);
        }
    }

    /// Reads what the cluster uses, as far as the change concerns it.
    pub async fn add_usage(&mut self, access: &Access, wanted: &Wanted, state: &State) -> anyhow::Result<()> {
        let changes = |key: &str| wanted.servers.values.get(key) != state.servers.values.get(key);
        if !state.servers.files.is_empty() {
            self.contents = Contents::fetch(&access.client).await?;
        }
        if wanted.nodes != state.nodes || changes("enable-admission-plugins") {
            let pods: Api<Pod> = Api::all(access.client.clone());
            let mut parameters = ListParams::default().limit(PAGE);
            loop {
                let page = with_retries(|| pods.list(&parameters)).await?;
                page.items.iter().for_each(|pod| self.add_pod(pod));
                parameters.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
                if parameters.continue_token.is_none() {
                    break;
                }
            }
        }
        if changes("service-node-port-range") {
            let services: Api<Service> = Api::all(access.client.clone());
            let parameters = ListParams::default();
            let services = with_retries(|| services.list(&parameters)).await?.items;
            let ports = services
                .into_iter()
                .filter_map(|service| service.spec?.ports)
                .flatten();
            self.cluster.node_ports = ports.filter_map(|port| port.node_port?.try_into().ok()).collect();
        }
        if changes("store-quota")
            && let Some((members, own)) = access.members()?.zip(access.stores.first())
        {
            self.cluster.store_bytes = members.status(own).await?.db_size_in_use.unsigned_abs();
        }
        Ok(())
    }

    fn add_pod(&mut self, pod: &Pod) {
        let Some(spec) = pod
            .spec
            .as_ref()
            .filter(|_| !pod.status.as_ref().is_some_and(is_terminal))
        else {
            return;
        };
        if let Some(node) = spec.node_name.as_ref().and_then(|name| self.nodes.get_mut(name)) {
            node.pods += 1;
            node.requested = node
                .requested
                .plus(amounts(&resources::requests(pod, Default::default())));
        }
        for container in &spec.containers {
            let image = container.image.as_deref().unwrap_or_default();
            let is_built_in = image.trim_start_matches("docker.io/").starts_with("trireme/");
            if is_built_in || container.image_pull_policy.as_deref() == Some("Never") {
                self.cluster.local_image.get_or_insert_with(|| image.to_owned());
            }
        }
    }
}

fn amounts(amounts: &Amounts) -> NodeResources {
    let whole = |name: &str| amounts.get(name).map_or(0, |amount| amount.value());
    NodeResources {
        cpu_milli: amounts.get("cpu").map_or(0, |amount| amount.milli_value()),
        memory_bytes: whole("memory"),
        storage_bytes: whole("ephemeral-storage"),
        pids: 0,
    }
}

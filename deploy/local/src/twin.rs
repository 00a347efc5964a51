//! `trireme up --config FILE`: a local cluster with the shape and the settings of a cluster file.
//!
//! A twin must not touch what belongs to the real cluster.
//! So it has its own addresses and store, saves no backups, and sends no traces.

use crate::cli::Up;
use crate::cli::minikube::Driver;
use crate::cluster::Cluster;
use crate::cluster::{UPSTREAM_NODE_TIMINGS, UPSTREAM_SERVER_TIMINGS};
use crate::machine::DIRECTORIES;
use crate::profile::{self, Profile, Topology, regions};
use anyhow::{Context as _, bail, ensure};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use kube::api::{Api, PostParams};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use trireme_config::api::{bounded, is_status, with_retries};
use trireme_config::check::Severity;
use trireme_config::config_file::cluster::{ClusterFile, Flags, ListedMachine, Role, values};
use trireme_config::flags::node_taints;
use trireme_config::settings::{Setting, Twin};
use trireme_host::steps::until;
use trireme_machines::cli::DEFAULT_PKI;
use trireme_machines::convergence::apply::Options;
use trireme_machines::convergence::review;
use trireme_machines::convergence::target_cluster::ClusterKind;
use trireme_machines::desired::state::report_of;

/// How long a new node may take to report its settings.
const REPORT_TIMEOUT: Duration = Duration::from_mins(2);

/// Fills in the flags of `up` that the file implies and the command line lacks.
pub fn shape(options: &mut Up, file: &ClusterFile) -> anyhow::Result<()> {
    ensure!(
        options.driver != Some(Driver::Simulated),
        "a cluster file needs machines, which --driver simulated lacks"
    );
    let count = |role| file.with_role(role).count();
    let is_external = count(Role::Store) > 0 || file.servers.contains_key("store");
    let topology = match (count(Role::Server), is_external) {
        (0 | 1, false) if count(Role::Node) == 0 => Topology::AllInOne,
        (0 | 1, false) => Topology::Single,
        (0 | 1, true) => Topology::SingleExternal,
        (_, false) => Topology::HaStacked,
        (_, true) => Topology::HaExternal,
    };
    if options.topology.get_or_insert(topology).is_highly_available() {
        options
            .servers
            .get_or_insert(if count(Role::Server) > 3 { 5 } else { 3 });
    }
    let nodes = u8::try_from(count(Role::Node))
        .unwrap_or(u8::MAX)
        .min(profile::MAX_NODES);
    options.nodes = options.nodes.or((nodes > 0).then_some(nodes));
    let regions: BTreeSet<_> = file
        .machines
        .iter()
        .flat_map(|machine| values(&machine.flags, "region"))
        .collect();
    if options.regions.is_none() && regions.len() > 1 {
        let names = regions::Names::parse(&regions.into_iter().collect::<Vec<_>>().join(","));
        options.regions = Some(names.context("the machines' regions")?);
    }
    options.dual_stack |= values(&file.servers, "pod-cidr").any(|ranges| ranges.contains(':'));
    options.addons.extend(file.addons.iter().flatten().cloned());
    for part in values(&file.servers, "disable")
        .flat_map(|parts| parts.split(','))
        .filter(|part| !part.is_empty())
    {
        options.disable.push(
            part.parse()
                .map_err(|error| anyhow::anyhow!("disable: {error}"))?,
        );
    }
    Ok(())
}

/// Starts a twin, and gives it the file's settings.
pub async fn up(options: &Up, file: &ClusterFile) -> anyhow::Result<()> {
    let name = &options.selected.profile;
    let is_new = Profile::load(name)?.is_none();
    if is_new {
        review::check_new_cluster(&without_original(file).0, DEFAULT_PKI.as_ref())?;
    }
    crate::cluster::up(options).await?;
    let how = Options {
        is_dry_run: false,
        is_confirmed: is_new,
        refuses: Some(if is_new {
            Severity::Implausible
        } else {
            Severity::Risky
        }),
        cluster_kind: ClusterKind::Twin,
        removed_addons: Vec::new(),
    };
    let cluster = Cluster::open(name)?;
    let access = cluster.access()?;
    if is_new {
        for machine in cluster.profile.with_runtime() {
            await_report(&access.client, &machine.name).await?;
        }
    }
    let twin = adapt(file, &cluster.profile);
    if !trireme_machines::commands::follow(&access, &twin, &how).await? {
        println!("nothing to change");
    }
    for machine in cluster.profile.with_runtime() {
        let listed = twin.machines.iter().find(|listed| listed.name == machine.name);
        let mut flags = twin.nodes.clone();
        flags.extend(listed.map(|listed| listed.flags.clone()).unwrap_or_default());
        register(&access.client, &machine.name, &flags).await?;
    }
    Ok(())
}

/// Waits for a node's first report. Until then it passes for a kubelet, for which a roll-out doesn't wait.
async fn await_report(client: &kube::Client, name: &str) -> anyhow::Result<()> {
    let nodes: Api<Node> = Api::all(client.clone());
    until(REPORT_TIMEOUT, async || {
        let report = report_of(&bounded(nodes.get(name)).await?);
        ensure!(report.is_some(), "node {name} hasn't reported its settings yet");
        Ok(())
    })
    .await
}

/// Gives a Node what a real machine sets when it registers.
/// A twin's nodes have registered before they get the settings.
async fn register(client: &kube::Client, name: &str, flags: &Flags) -> anyhow::Result<()> {
    let taints = values(flags, "register-with-taints").flat_map(|taints| taints.split(','));
    let taints = node_taints(&taints.into_iter().collect::<Vec<_>>()).context("register-with-taints")?;
    let nodes: Api<Node> = Api::all(client.clone());
    loop {
        let present = with_retries(|| nodes.get(name)).await?;
        let mut node = present.clone();
        for key in ["region", "zone"] {
            for value in values(flags, key) {
                let label = node.labels_mut().entry(format!("topology.kubernetes.io/{key}"));
                label.or_insert_with(|| value.to_owned());
            }
        }
        for taint in &taints {
            let own = node.spec.get_or_insert_default().taints.get_or_insert_default();
            if own
                .iter()
                .all(|own| (&own.key, &own.effect) != (&taint.key, &taint.effect))
            {
                own.push(taint.clone());
            }
        }
        if node == present {
            return Ok(());
        }
        match bounded(nodes.replace(name, &PostParams::default(), &node)).await {
            Err(error) if is_status(&error, 409) => {}
            written => {
                return written
                    .map(drop)
                    .with_context(|| format!("failed to change node {name}"));
            }
        }
    }
}

/// Returns the file for a local cluster, and says what it leaves out.
pub fn adapt(file: &ClusterFile, profile: &Profile) -> ClusterFile {
    let (twin, left_out) = translate(file, profile);
    if !left_out.is_empty() {
        println!(
            "a local cluster leaves out: {}",
            left_out.into_iter().collect::<Vec<_>>().join(", ")
        );
    }
    if values(&file.servers, "cni").any(|cni| cni == "wireguard") {
        eprintln!(
            "WARNING: a local cluster has no WireGuard, so the traffic between its nodes isn't encrypted"
        );
    }
    twin
}

/// Keeps the server of a cluster without a topology out of the directories of a real server on this
/// host. Unlike other machines, it has no private copies of them.
pub fn protect_host(file: &mut ClusterFile, profile: &Profile) -> anyhow::Result<()> {
    if profile.topology.is_some() {
        return Ok(());
    }
    let is_private = |path: &&str| {
        DIRECTORIES
            .iter()
            .any(|directory| Path::new(path).starts_with(directory))
    };
    if values(&file.servers, "audit-log-path").any(|path| is_private(&path)) {
        let flag = format!("--audit-log-path={}", profile.logs().join("audit.log").display());
        file.servers.insert("audit-log-path".to_owned(), vec![flag]);
    }
    for key in file.servers.keys() {
        if let Some(path) = values(&file.servers, key).find(is_private) {
            bail!("{key}: {path} may belong to a server on this host; name a copy in another directory");
        }
    }
    Ok(())
}

/// Returns the adapted file, and the keys that it lacks.
/// Machines of one role correspond in their order, unless the file has the local cluster's own names.
fn translate(file: &ClusterFile, profile: &Profile) -> (ClusterFile, BTreeSet<String>) {
    let (mut twin, left_out) = without_original(file);
    let mut own = profile.servers.iter().chain(&profile.nodes);
    if !own.any(|machine| file.machines.iter().any(|listed| listed.name == machine.name)) {
        let servers = twin.with_role(Role::Server).zip(&profile.servers);
        let pairs = servers.chain(twin.with_role(Role::Node).zip(&profile.nodes));
        twin.machines = pairs
            .map(|(listed, machine)| ListedMachine {
                name: machine.name.clone(),
                ..listed.clone()
            })
            .collect();
    }
    if profile.upstream_timings {
        let flag = |(key, value): (&str, &str)| (key.to_owned(), vec![format!("--{key}={value}")]);
        twin.servers.extend(UPSTREAM_SERVER_TIMINGS.map(flag));
        twin.nodes.extend(UPSTREAM_NODE_TIMINGS.map(flag));
    }
    if profile.api_faults {
        twin.servers
            .insert("api-faults".to_owned(), vec!["--api-faults".to_owned()]);
    }
    (twin, left_out)
}

/// Returns the file without what belongs to the real cluster, and the keys that it then lacks.
fn without_original(file: &ClusterFile) -> (ClusterFile, BTreeSet<String>) {
    let mut twin = ClusterFile {
        backups: None,
        release: None,
        ..file.clone()
    };
    let mut left_out = BTreeSet::new();
    let machines = twin.machines.iter_mut().map(|machine| &mut machine.flags);
    for flags in machines.chain([&mut twin.servers, &mut twin.nodes]) {
        flags.retain(
            |key, words| match Setting::named(key).map_or(Twin::LeftOut, |setting| setting.twin) {
                Twin::Same => true,
                Twin::Anew => false,
                Twin::Replaced(value) => {
                    words.fill(format!("--{key}={value}"));
                    true
                }
                Twin::LeftOut => {
                    left_out.insert(key.clone());
                    false
                }
            },
        );
    }
    left_out.extend(file.backups.as_ref().map(|_| "backups".to_owned()));
    left_out.extend(file.release.as_ref().map(|_| "release".to_owned()));
    (twin, left_out)
}

#[cfg(test)]
mod tests {
    use super::{ClusterFile, Profile, Topology, protect_host, shape, translate};
    use crate::cli::{Cli, Command};
    use clap::Parser as _;

    const FILE: &str = "{apiVersion: trireme.io/v1, kind: Cluster, addons: [ingress], \
        servers: {virtual-ip: 10.0.0.9, anonymous-auth: false, tracing-config-file: /hook, disable: [metrics]}, \
        machines: [{name: a, role: server, region: eu}, {name: b, role: server, region: us}, {name: c, role: server}, \
        {name: w, max-pods: 7}, {name: x}]}";

    #[test]
    fn a_plain_cluster_stays_out_of_the_directories_of_a_real_server() {
        let profile = Profile::parse(r#"{"version":1,"name":"b","slot":7,"nodes":[]}"#).unwrap();
        let audit_log = |policy: &str| {
            let servers = format!("audit-log-path: /var/log/a.log, audit-policy-file: {policy}");
            let text = FILE.replace("anonymous-auth: false", &servers);
            let (mut file, _) = translate(&ClusterFile::parse(&text).unwrap().unwrap(), &profile);
            protect_host(&mut file, &profile).map(|()| file.servers["audit-log-path"].concat())
        };
        assert_eq!(
            audit_log("/home/policy.yaml").unwrap(),
            "--audit-log-path=/var/lib/trireme/b/logs/audit.log"
        );
        assert!(audit_log("/etc/trireme/policy.yaml").is_err());
    }

    #[test]
    fn a_twin_has_the_shape_of_the_file_unless_a_flag_says_otherwise() {
        let file = ClusterFile::parse(FILE).expect("valid").expect("a cluster file");
        let Command::Up(mut up) = Cli::parse_from(["trireme", "up", "--nodes", "1"]).command else {
            panic!("another command");
        };
        shape(&mut up, &file).expect("a shape");
        assert_eq!(
            (up.topology, up.servers, up.nodes),
            (Some(Topology::HaStacked), Some(3), Some(1))
        );
        assert_eq!(
            (
                up.regions.map(|names| names.count()),
                up.addons.len(),
                up.disable.len()
            ),
            (Some(2), 1, 1)
        );
    }

    #[test]
    fn a_twin_touches_nothing_of_the_original() {
        let file = ClusterFile::parse(FILE).expect("valid").expect("a cluster file");
        let profile =
            Profile::parse(r#"{"version":2,"name":"b","slot":7,"nodes":[{"name":"b-1","number":1}]}"#)
                .expect("a profile");
        let (twin, left_out) = translate(&file, &profile);
        assert_eq!(
            left_out.into_iter().collect::<Vec<_>>(),
            ["tracing-config-file", "virtual-ip"]
        );
        assert_eq!(
            twin.servers.keys().collect::<Vec<_>>(),
            ["anonymous-auth", "disable"]
        );
        std::assert_matches!(&twin.machines[..], [only] if only.name == "b-1" && only.flags.contains_key("max-pods"));
    }
}

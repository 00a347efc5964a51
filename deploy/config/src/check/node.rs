//! The rules for a node's settings that need more than one value.

use super::Findings;
use crate::configuration::{AGENT_PORT, DEFAULT_LEASE_SECONDS, LEASE_RENEWALS};
use crate::flags::{API_PORT, Agent, AgentRuntime, Server};
use crate::members::{CLIENT_PORT, PEER_PORT};
use nodeagent_server::{NodeResources, Signal, Thresholds};
use std::time::Duration;

/// The ports at which machines reach each other.
pub(super) const CLUSTER_PORTS: [u16; 4] = [API_PORT, CLIENT_PORT, PEER_PORT, AGENT_PORT];
/// Volumes and pods select nodes by these labels, which the agent sets.
const DETECTED_LABELS: [&str; 3] = [
    "kubernetes.io/hostname=",
    "kubernetes.io/os=",
    "kubernetes.io/arch=",
];
/// The kernel's default for `pid_max`. A Node doesn't report its own.
const MIN_PIDS: i64 = 32_768;

/// What is known of a node. Zero stands for unknown.
#[derive(Debug, Clone, Copy, Default)]
pub struct NodeFacts {
    pub capacity: NodeResources,
    /// The sum of its pods' requests.
    pub requested: NodeResources,
    pub pods: u32,
}

/// A node's settings, and those of its servers if they are known.
type Node<'a> = (&'a Agent, Option<&'a Server>);

/// Returns what is wrong `after` a change, and wasn't `before`. A new node has no `before`.
pub fn for_node(before: Option<Node<'_>>, after: Node<'_>, facts: &NodeFacts) -> Findings {
    let Some(before) = before else {
        let mut findings = check_settings(after, facts);
        shares(&after.0.runtime, facts)
            .iter()
            .flatten()
            .for_each(|share| share.check(&mut findings));
        return findings;
    };
    let (old, new) = (&before.0.runtime, &after.0.runtime);
    // A node that is limited to a part of its machine reports only that part.
    let mut facts = *facts;
    if old.node_cpus.is_some() {
        facts.capacity.cpu_milli = 0;
    }
    if old.node_memory_mib.is_some() {
        facts.capacity.memory_bytes = 0;
    }
    let mut findings = check_settings(after, &facts).without(&check_settings(before, &facts));
    for (before, after) in shares(old, &facts).into_iter().zip(shares(new, &facts)) {
        if let Some(after) = after.filter(|after| before.is_none_or(|before| after.left < before.left)) {
            after.check(&mut findings);
        }
    }
    let uses_systemd = |runtime: &AgentRuntime| runtime.cgroup_driver.as_deref() == Some("systemd");
    if uses_systemd(old) != uses_systemd(new) {
        findings.risk("cgroup-driver changes, but running pods are in the cgroups of the former one; drain the node first");
    }
    if old.cloud_provider.is_none() && new.cloud_provider.is_some() {
        findings.risk(
            "cloud-provider keeps pods off new nodes until a cloud controller manager initialises them",
        );
    }
    findings
}

/// Returns what some nodes may have, but not all.
pub fn for_all_nodes(agent: &Agent) -> Findings {
    let mut findings = Findings::default();
    for taint in &agent.runtime.register_with_taints {
        if taint.ends_with(":NoSchedule") || taint.ends_with(":NoExecute") {
            findings.risk(format!("register-with-taints `{taint}` keeps pods off every node that registers; set it under `machines`"));
        }
    }
    findings
}

fn check_settings((agent, server): Node<'_>, facts: &NodeFacts) -> Findings {
    let runtime = &agent.runtime;
    let mut findings = Findings::from_values(agent, runtime.check_for_any_machine());
    if thresholds(runtime)
        .iter()
        .flat_map(Thresholds::signals)
        .next()
        .is_none()
    {
        findings.risk("eviction-hard has no threshold, so pods can fill the node's memory and disk");
    }
    let max_pods = runtime.pod_limit();
    if max_pods < facts.pods {
        findings.risk(format!(
            "max-pods is {max_pods}, but the node has {} pods",
            facts.pods
        ));
    }
    if let Some(lack) = runtime
        .lack_of_addresses()
        .filter(|_| agent.network.cni.is_built_in())
    {
        findings.risk(lack);
    }
    for label in &runtime.node_labels {
        if DETECTED_LABELS.iter().any(|key| label.starts_with(key)) && label != "kubernetes.io/os=linux" {
            findings.risk(format!(
                "node-labels `{label}` replaces a label by which pods and volumes find their nodes"
            ));
        }
    }
    for port in &runtime.unreserved_ports {
        if CLUSTER_PORTS.contains(&port.port()) {
            findings.risk(format!(
                "unreserved-ports lets any Service take {port} from the cluster"
            ));
        }
    }
    for address in &agent.pods.cluster_dns {
        if let Some(own) = agent.network.dns().ok().filter(|own| own != address) {
            findings.risk(format!(
                "cluster-dns is {address}, not {own}; pods find no Service unless that server knows them"
            ));
        }
    }
    if runtime
        .containers
        .resolv_conf
        .as_ref()
        .is_some_and(|file| file.starts_with("/dev"))
    {
        findings.risk("resolv-conf names no DNS server, so pods find no name outside of the cluster");
    }
    let lease = agent
        .heartbeats
        .node_lease_duration_seconds
        .unwrap_or(DEFAULT_LEASE_SECONDS);
    let renewal = Duration::from_secs(lease.into()) / LEASE_RENEWALS;
    let grace = server.map(|server| server.monitoring.node_monitor_grace_period);
    if let Some(grace) = grace.filter(|grace| *grace < renewal * 2) {
        findings.risk(format!(
            "node-lease-duration-seconds gives a heartbeat every {renewal:?}, so healthy nodes may count as lost \
             after the servers' node-monitor-grace-period of {grace:?}"
        ));
    }
    findings
}

/// What a node's size, reservations and thresholds leave to pods of one resource.
struct Share {
    name: &'static str,
    all: i64,
    left: i64,
    requested: i64,
}

impl Share {
    fn check(&self, findings: &mut Findings) {
        let percent = self.left.saturating_mul(100) / self.all;
        let text = format!(
            "the node's size, reservations and eviction thresholds leave pods {percent}% of {}",
            self.name
        );
        if self.left < self.requested {
            findings.risk(format!("{text}, which is less than they request"));
        } else if self.left < self.all / 2 {
            findings.risk(text);
        }
    }
}

/// Returns the hard and the soft thresholds. The flags' parsers have accepted their entries.
fn thresholds(runtime: &AgentRuntime) -> [Thresholds; 2] {
    let hard = match runtime.evictions.eviction_hard.as_slice() {
        [] => Thresholds::default(),
        entries => Thresholds::parse(entries).unwrap_or_default(),
    };
    [
        hard,
        Thresholds::parse(&runtime.evictions.eviction_soft).unwrap_or(Thresholds::NONE),
    ]
}

/// Returns the share of each resource whose capacity is known.
fn shares(runtime: &AgentRuntime, facts: &NodeFacts) -> [Option<Share>; 4] {
    let parse = |entries: &[String]| NodeResources::parse(entries).unwrap_or_default();
    let reserved = parse(&runtime.system_reserved).plus(parse(&runtime.kube_reserved));
    let [hard, soft] = thresholds(runtime);
    let reclaim =
        Thresholds::parse_reclaims(&runtime.evictions.eviction_minimum_reclaim).unwrap_or(Thresholds::NONE);
    let capacity = NodeResources {
        pids: MIN_PIDS,
        ..facts.capacity
    };
    let share = |name, amount: fn(NodeResources) -> i64, size: Option<i64>, signals: &[Signal]| {
        let all = Some(amount(capacity)).filter(|all| *all > 0).or(size)?;
        let size = size.unwrap_or(all).min(all);
        let kept_free = signals.iter().map(|&signal| {
            let threshold = hard.minimum(signal, size).max(soft.minimum(signal, size));
            threshold.saturating_add(reclaim.minimum(signal, size))
        });
        let taken = amount(reserved).saturating_add(kept_free.max().unwrap_or(0));
        Some(Share {
            name,
            all,
            left: size.saturating_sub(taken).max(0),
            requested: amount(facts.requested),
        })
    };
    let cpu_milli = runtime.node_cpus.map(|cpus| i64::from(cpus) * 1000);
    let memory_bytes = runtime.node_memory_mib.map(|mib| i64::from(mib) << 20);
    let disks = [Signal::NodeFsSpace, Signal::ImageFsSpace];
    [
        share("its CPUs", |of| of.cpu_milli, cpu_milli, &[]),
        share(
            "its memory",
            |of| of.memory_bytes,
            memory_bytes,
            &[Signal::Memory],
        ),
        share("its disk", |of| of.storage_bytes, None, &disks),
        share("Linux's default process ids", |of| of.pids, None, &[Signal::Pids]),
    ]
}

//! Why a node is out of order. A cordoned node isn't, as long as another one takes pods.

use super::general::{describe, is_bad};
use super::node_network::{self, Unmissed};
use crate::context::{Context, GRACE_PERIOD, condition, conditions, metadata};
use crate::finding::Finding;
use crate::kind;
use crate::report::Reference;
use crate::source::Attempt;
use crate::words::{Meaning, explain, list, span};
use jsontree::Value;
use kuberules::certificates::{NODE_CERTIFICATE, NodeCertificate, REVOCATIONS, RevokedCertificates};
use kuberules::status::{NETWORK_PLUGIN_FAILS, NODE_OF_ORIGINAL, SILENT_SINCE_RESTORE};
use kubeview::View;
use kubeview::core_v1::Node;
use kubeview::discovery_v1::EndpointSlice;

const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
const CHECK: &str = "Check that the machine is up and reaches the API servers; run `trireme doctor` on it.";

#[rustfmt::skip]
const TROUBLES: &[Meaning] = &[
    ("the disk of|stalleddisk", "its disk fails or hangs", "Check the disk with `dmesg`, and repair or replace it."),
    ("runtime is down|pleg is not healthy", "its container runtime doesn't respond", "Restart the runtime, and read its log."),
    ("drops all packets of pods", "its own firewall drops the packets of pods", "Insert these rules at the start of that chain, also in the firewall's saved configuration."),
    ("firewalld doesn't add", "firewalld's rules don't admit its pods", "Start firewalld on it. If you don't use firewalld, delete its nftables table."),
    ("network plugin|networkready|networkunavailable|cni ", "its pod network doesn't work", "Install or repair the network plugin; run `trireme doctor` on the node."),
    ("no pod can start", "no pod can start on it", "Run `trireme doctor` on it, and read the agent's log."),
    ("diskpressure", "its disk has less room than an eviction threshold demands", "Free disk space, or lower the threshold. Until then it evicts pods and takes no new ones."),
    ("memorypressure", "it is short of memory", "Move pods to other nodes, and set memory requests that match what they use. Or lower the eviction threshold."),
    ("pidpressure", "it runs too many processes", "Find the pod that starts them, and limit its processes."),
];

pub(super) fn examine(context: &Context<'_>, node: &Value) -> Option<Finding> {
    let ready = condition(node, "Ready");
    let is_joining = context.age(node) < GRACE_PERIOD;
    let unmissed = (ready.status() == "Unknown")
        .then(|| node_network::unmissed(context, node))
        .flatten();
    let finding = match ready.status() {
        "True" => pressure(node, is_joining)
            .or_else(|| failing_plugin(node))
            .or_else(|| unreachable(context, node))
            .or_else(|| all_cordoned(context, node))?,
        "Unknown" if let Some(finding) = left_behind(context, node) => finding,
        "Unknown" if let Some(finding) = locked_out(context, node) => finding,
        "Unknown" if matches!(unmissed, Some(Unmissed::Answers)) => {
            let cause = format!(
                "It stopped reporting {} ago, but the machine is up: its agent is stopped, hangs or can't reach the API servers.",
                silence(context, node)
            );
            let remedy = "Run `trireme doctor` on it, and read the agent's log. Start or restart the agent, or allow its \
                          connections to the API servers' port (6443/tcp by default) in the firewalls.";
            Finding::failing("node", &cause, remedy)
                .evidence(ready.message())
                .evidence("It still answers the probes of the ready nodes")
        }
        "Unknown" => {
            let mut cause = format!("It stopped reporting {} ago.", silence(context, node));
            if matches!(unmissed, Some(Unmissed::TooEarly)) {
                cause.push_str(" The probes can't tell yet whether its machine is down.");
            }
            let mut finding =
                Finding::failing("node", &cause, &check_or_remove(node)).evidence(ready.message());
            finding.silent_in = Some(
                metadata(node)
                    .labels()
                    .get("topology.kubernetes.io/zone")
                    .unwrap_or("")
                    .to_owned(),
            );
            finding
        }
        _ if is_joining && !ready.message().contains("no pod can start") => return None,
        "False" => {
            let (cause, remedy) = explain(
                "It reports that it isn't ready",
                TROUBLES,
                ready.message(),
                "Run `trireme doctor` on it.",
            );
            Finding::failing("node", &cause, remedy).evidence(ready.message())
        }
        _ => Finding::failing("node", "It has never reported.", &check_or_remove(node))
            .evidence("It has no condition Ready"),
    };
    Some(finding.for_cluster())
}

/// Examines a node that hasn't reported since a restore. The usual remedy would start a former server.
fn left_behind(context: &Context<'_>, node: &Value) -> Option<Finding> {
    let name = metadata(node).name();
    let (cause, remedy) = match condition(node, "Ready").message() {
        NODE_OF_ORIGINAL => (
            "It belongs to the cluster of which this one is a copy, and never reports here.",
            format!(
                "Leave its machine alone. `kubectl delete node {name}` removes it from the copy, whose pods need nodes of \
                 their own."
            ),
        ),
        // The restored server has its former Node too, until its agent reports.
        SILENT_SINCE_RESTORE if is_server(node) && serves_api(context, node)? => return None,
        SILENT_SINCE_RESTORE if is_server(node) => (
            "It is a former server, and hasn't joined since the restore.",
            format!(
                "Don't start it, because it may serve the former data. Run `trireme leave --force --keep-volumes` on it, and \
                 join it again with `--server`. If it is gone for good, run `trireme remove --server {name}` on a server."
            ),
        ),
        SILENT_SINCE_RESTORE => (
            "It hasn't reported since the restore.",
            format!(
                "It returns by itself if it knows this server's address. Otherwise run `trireme join ADDRESS` on it. \
                 If it is gone for good, run `trireme remove {name}` on a server."
            ),
        ),
        _ => return None,
    };
    Some(Finding::failing("node", cause, &remedy))
}

/// Examines a silent node whose certificate the servers refuse.
fn locked_out(context: &Context<'_>, node: &Value) -> Option<Finding> {
    let name = metadata(node).name();
    let certificate = NodeCertificate::parse(metadata(node).annotations().get(NODE_CERTIFICATE)?)?;
    let rejoin =
        "run `trireme token create` on a server, and `trireme join ADDRESS --token TOKEN` on the machine.";
    let map = context.find(&kind::CONFIG_MAP.named("kube-system", REVOCATIONS));
    let revoked = map.and_then(|map| RevokedCertificates::parse(map["data"][REVOCATIONS].as_str()?));
    let user = format!("system:node:{name}");
    let expired_for = context.now.duration_since(certificate.expires_at).as_secs();
    let (fault, remedy) = if revoked
        .is_some_and(|list| list.revokes(&user, &certificate.serial, certificate.issued_at))
    {
        let remedy = format!(
            "If the machine is to come back, run `trireme leave --keep-volumes` on it. Then {rejoin}"
        );
        ("is revoked".to_owned(), remedy)
    } else if expired_for > 0 && !is_server(node) {
        let remedy = format!(
            "Start the machine, which then gets a new one. If it doesn't, as in a hardened cluster, {rejoin} If it is gone \
             for good, run `trireme remove {name}` on a server."
        );
        (format!("expired {} ago", span(expired_for)), remedy)
    } else {
        return None;
    };
    let cause = format!(
        "It stopped reporting {} ago, and its certificate {fault}.",
        silence(context, node)
    );
    Some(Finding::failing("node", &cause, &remedy))
}

/// Whether the Service `kubernetes` leads to the node's machine, if that is known.
fn serves_api(context: &Context<'_>, node: &Value) -> Option<bool> {
    let slice = context.find(&kind::ENDPOINT_SLICE.named("default", "kubernetes"))?;
    let own = Node::new(node).status().addresses();
    let mut endpoints = EndpointSlice::new(&slice).endpoints().iter();
    Some(endpoints.any(|endpoint| {
        let mut addresses = endpoint.addresses().iter();
        addresses.any(|address| own.iter().any(|own| own.address() == address))
    }))
}

fn is_server(node: &Value) -> bool {
    metadata(node).labels().get(CONTROL_PLANE).is_some()
}

/// The time since the node's last heartbeat. Its condition changes later, or much later without a quorum.
fn silence(context: &Context<'_>, node: &Value) -> String {
    let noticed = context.lasted(node, condition(node, "Ready"));
    let lease = context.find(&kind::LEASE.named("kube-node-lease", metadata(node).name()));
    let renewed = lease.and_then(|lease| context.since(lease["spec"]["renewTime"].as_str()));
    renewed
        .filter(|renewed| *renewed >= noticed)
        .map_or_else(|| format!("at least {}", span(noticed)), span)
}

/// Returns the remedy for a node that doesn't report.
fn check_or_remove(node: &Value) -> String {
    let command = if is_server(node) {
        "remove --server"
    } else {
        "remove"
    };
    format!(
        "{CHECK} If it is gone for good, run `trireme {command} {}` on a server.",
        metadata(node).name()
    )
}

fn pressure(node: &Value, is_joining: bool) -> Option<Finding> {
    let bad: Vec<_> = conditions(node)
        .iter()
        .filter(|one| is_bad(*one) && !(is_joining && one.type_() == "NetworkUnavailable"))
        .collect();
    let first = describe(*bad.first()?);
    let (cause, remedy) = explain(
        &format!("It reports {}", list(bad.iter().map(|one| one.type_()))),
        TROUBLES,
        &first,
        "Repair the machine, or move its pods to other nodes.",
    );
    Some(Finding::failing("node", &cause, remedy).all_evidence(bad.into_iter().map(describe)))
}

fn failing_plugin(node: &Value) -> Option<Finding> {
    let ready = condition(node, "Ready");
    let cause = "New pods don't start on it, probably because a network plugin fails.";
    let remedy = "Repair or remove the plugin that the Events of these pods name.";
    (ready.reason() == NETWORK_PLUGIN_FAILS).then(|| {
        Finding::failing("node", cause, remedy)
            .evidence(ready.message())
            .command("kubectl get events -A --field-selector reason=FailedCreatePodSandBox")
            .explains_nothing()
    })
}

fn unreachable(context: &Context<'_>, node: &Value) -> Option<Finding> {
    let dials = context
        .source
        .failures(&Reference::to(node), Attempt::Dial)
        .pop()?;
    let cause = "The API server can't connect to it, so logs, exec, port-forward and top fail.";
    let remedy = "Open its port 10250/tcp to the servers, or join it with an `--address` that they reach.";
    Some(
        Finding::failing("unreachable", cause, remedy)
            .evidence(&dials.error)
            .explains_nothing(),
    )
}

/// The first worker reports this for all. Servers whose taint keeps ordinary pods away don't count.
///
/// It is a warning, because a cordon is the administrator's wish.
/// Pods that wait because of it fail by their own rule.
fn all_cordoned(context: &Context<'_>, node: &Value) -> Option<Finding> {
    let is_cordoned = |node: &Value| Node::new(node).spec().unschedulable();
    let is_worker = |node: &Value| {
        let mut taints = Node::new(node).spec().taints().iter();
        !taints.any(|taint| taint.key() == CONTROL_PLANE && taint.effect() != "PreferNoSchedule")
    };
    let nodes = is_cordoned(node).then(|| context.all(kind::NODE, ""))??;
    let mut names = Vec::new();
    for worker in context.read(nodes).filter(is_worker) {
        names.push(metadata(&worker).name().to_owned());
        if !is_cordoned(&worker) || names[0] != metadata(node).name() {
            return None;
        }
    }
    (!names.is_empty()).then(|| {
        Finding::warning(
            "cordoned",
            "All nodes for workloads are cordoned, so new pods get none.",
            "Uncordon a node with `kubectl uncordon`, or add one.",
        )
        .evidence(&format!("The nodes are {}", list(names)))
        .explains_nothing()
    })
}

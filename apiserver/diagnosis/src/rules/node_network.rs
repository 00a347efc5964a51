//! What a ready node reports about its paths to other nodes and to the API, and about its name servers.

use crate::context::{Context, condition, holds, metadata};
use crate::finding::Finding;
use crate::kind;
use crate::source::Lookup;
use crate::words::list;
use jsontree::Value;
use kuberules::network_conditions::{NAME_SERVERS_FAIL, POD_NETWORK_FAILS, PROBING, PathFaults};
use kubeview::meta_v1::Condition;

/// The rule for a node that doesn't reach the pods of another.
pub const POD_NETWORK: &str = "pod-network";
/// The seconds in which the others notice that a node is back.
const RETURN_PERIOD: i64 = 10;
/// A node probes so many peers, and so many are looked up for each kind of fault.
const MAX_PEERS: usize = 32;
/// The seconds for which a heartbeat shows that a peer is alive.
const FRESH_LEASE: i64 = 15;
/// The seconds in which an agent finds a peer silent (30 rounds of 400 ms) and reports it.
const DETECTION_PERIOD: i64 = 15;
const MAX_NAMED: usize = 9;

pub(super) fn examine(context: &Context<'_>, node: &Value) -> impl Iterator<Item = Finding> {
    let found = [paths(context, node), name_servers(node), kubernetes_service(node)]
        .into_iter()
        .flatten();
    found.map(|finding| finding.for_cluster().explains_nothing())
}

/// What it means that no ready node misses a silent one.
pub(super) enum Unmissed {
    /// Its machine is up.
    Answers,
    /// The probes may not have noticed yet.
    TooEarly,
}

/// Returns `None` if a ready node misses this silent one, or if that is unknown.
///
/// Agents name only the peers that they miss. So this is known only if each node probes all others.
pub(super) fn unmissed(context: &Context<'_>, node: &Value) -> Option<Unmissed> {
    let has_result = |state: &Condition<'_>| matches!(state.status(), "True" | "False");
    // A node that sent no probes may be outside of the probed network.
    last_reported(node, POD_NETWORK_FAILS).filter(has_result)?;
    let nodes = context
        .all(kind::NODE, "")
        .filter(|all| all.len() <= MAX_PEERS + 1)?;
    let mut ages = Vec::new();
    for peer in context.read(nodes) {
        let Some(state) = reported(&peer, POD_NETWORK_FAILS).filter(has_result) else {
            continue;
        };
        if PathFaults::parse(state.message())
            .silent
            .iter()
            .any(|name| name == metadata(node).name())
        {
            return None;
        }
        // A peer that has failed at the same time still counts as ready for a while.
        let lease = context.find(&kind::LEASE.named("kube-node-lease", metadata(&peer).name()));
        let renewed = lease.and_then(|lease| context.since(lease["spec"]["renewTime"].as_str()));
        ages.extend(renewed.filter(|age| *age <= FRESH_LEASE));
    }
    // An agent reports each change at once, so its report is as new as its heartbeat.
    // The machine may have outlived its own last heartbeat, so the time counts from when that was missed.
    let watched = context.lasted(node, condition(node, "Ready")) - ages.into_iter().min()?;
    Some(if watched >= DETECTION_PERIOD {
        Unmissed::Answers
    } else {
        Unmissed::TooEarly
    })
}

/// Returns a condition of a ready node.
fn reported<'a>(node: &'a Value, name: &str) -> Option<Condition<'a>> {
    last_reported(node, name).filter(|_| holds(node, "Ready"))
}

/// Returns a condition if it is part of the node's last report. After a roll-back, nobody updates it.
fn last_reported<'a>(node: &'a Value, name: &str) -> Option<Condition<'a>> {
    let all = node["status"]["conditions"].as_array()?;
    let heartbeat = |name: &str| {
        let found = all.iter().find(|one| one["type"].as_str() == Some(name));
        found.map(|one| one["lastHeartbeatTime"].as_str())
    };
    (heartbeat(name)? == heartbeat("Ready")?).then(|| condition(node, name))
}

fn paths(context: &Context<'_>, node: &Value) -> Option<Finding> {
    let state = reported(node, POD_NETWORK_FAILS)?;
    if state.status() == "Unknown" && state.reason() != PROBING {
        let cause = "It can't probe the pod network, so a fault there would go unnoticed.";
        let remedy = "Run `trireme doctor` on it, and read the agent's log.";
        return Some(Finding::warning(POD_NETWORK, cause, remedy).evidence(state.message()));
    }
    let mut faults = PathFaults::parse(state.message());
    let count = faults.nodes().count();
    // A peer that is down has its own problem. So has one that misses more nodes than this one does.
    let is_news = |name: &String| match context.source.get(&kind::NODE.named("", name)) {
        Lookup::Found(peer) => {
            let its = reported(&peer, POD_NETWORK_FAILS).unwrap_or_default();
            let its = PathFaults::parse(its.message());
            let is_mutual = its.nodes().any(|other| other == metadata(node).name());
            holds(&peer, "Ready")
                && context.lasted(&peer, condition(&peer, "Ready")) >= RETURN_PERIOD
                && !(is_mutual && its.nodes().count() > count)
        }
        Lookup::Absent => false,
        Lookup::Unknown => true,
    };
    for names in [&mut faults.silent, &mut faults.narrow, &mut faults.lossy] {
        *names = names
            .drain(..)
            .take(MAX_PEERS)
            .filter(is_news)
            .take(MAX_NAMED)
            .collect();
    }
    faults.nodes().next()?;
    // A firewall that limits the rate of pings looks like a loss too.
    let is_mild = faults.silent.is_empty() && faults.narrow.is_empty();
    let (cause, remedy) = if is_mild {
        (
            format!("Many of its probes of {} are lost or late.", list(&faults.lossy)),
            "Check the links between these machines for errors and overload, as with `ip -s link`.",
        )
    } else if faults.silent.is_empty() {
        (
            format!(
                "Only small packets reach the pods of {}, so large transfers can hang.",
                list(&faults.narrow)
            ),
            "Give the devices with the nodes' addresses the MTU of the network between them, and restart the pods.",
        )
    } else {
        (
            format!(
                "It can't reach the pods of {} over the pod network.",
                list(&faults.silent)
            ),
            "Allow 8472/udp (51871/udp with WireGuard) and the pod range in the firewalls on and between these machines. \
             In their own nftables chains of the hook forward, accept the pod range before any final drop or reject.",
        )
    };
    Some(
        Finding::failing(POD_NETWORK, &cause, remedy)
            .warning_if(is_mild)
            .evidence(&format!("{POD_NETWORK_FAILS}: {faults}")),
    )
}

fn kubernetes_service(node: &Value) -> Option<Finding> {
    let state = reported(node, "KubernetesServiceFails").filter(|state| state.status() == "True")?;
    let cause =
        "Its pods can't connect to the API through the Service kubernetes. A firewall probably blocks them.";
    let remedy = "Accept TCP from the pod range to the API servers' port, 6443 by default, at the start of its FORWARD chain and of the servers' INPUT chains. \
                  Do the same in your own nftables chains.";
    Some(Finding::failing("kubernetes-service", cause, remedy).evidence(state.message()))
}

fn name_servers(node: &Value) -> Option<Finding> {
    let state = reported(node, NAME_SERVERS_FAIL).filter(|state| state.status() == "True")?;
    let (cause, remedy) = if state.reason() == "QueriesBlocked" {
        (
            "Its pods can't look up names. Its firewall probably blocks their queries to its own DNS server.",
            "Accept UDP and TCP from the pod range to port 53 of the DNS address at the start of its INPUT chain, and of any nftables input chain.",
        )
    } else {
        (
            "Its pods can't look up names outside the cluster, because upstream name servers fail.",
            "Repair these servers, or name others in its /etc/resolv.conf or in the ConfigMap kube-system/kube-dns.",
        )
    };
    Some(Finding::failing("name-servers", cause, remedy).evidence(state.message()))
}

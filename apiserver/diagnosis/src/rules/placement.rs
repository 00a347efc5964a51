//! Checks the scheduler's reasons against the nodes and volumes, where the usual remedy wouldn't work.

use crate::context::{Context, holds, is_deleted, metadata, workload_of};
use crate::finding::Finding;
use crate::kind;
use crate::references::{claims, pod_selector};
use crate::report::Reference;
use crate::words::{list, scalar};
use jsontree::Value;
use kuberules::selector::{Operator, Selector};
use kubeview::View;
use kubeview::apps_v1::Deployment;
use kubeview::core_v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};

const RULE: &str = "unschedulable";
/// The sizes of the nodes are compared only in clusters of up to so many.
const MAX_NODES: usize = 32;
/// How the scheduler names the taints that stand for a node's conditions.
const CONDITION_TAINT: &str = " {node.kubernetes.io/";
/// Parts of the causes that one more working node can remove.
const SHORTAGES: [&str; 9] = [
    "taints",
    "nodeSelector",
    "podAntiAffinity",
    "keep it away",
    "topology spread",
    "room",
    "limit of pods",
    "hostPort",
    "cordoned",
];

pub(super) fn examine(context: &Context<'_>, pod: &Value, reasons: &str) -> Option<Finding> {
    pinned_volume(context, pod)
        .or_else(|| oversized(context, pod, reasons))
        .or_else(|| surge(context, pod, reasons))
}

/// Returns the reasons without cordons if no node has one. The scheduler repeats its attempt only minutes after a
/// cordoned node was deleted.
pub(super) fn without_former_cordons(context: &Context<'_>, reasons: &str) -> String {
    const CORDON: &str = "were unschedulable";
    let none_is_cordoned = || {
        let nodes = context.source.select(kind::NODE, "", &Selector::default());
        nodes
            .filter(|nodes| nodes.len() <= MAX_NODES)
            .is_some_and(|nodes| {
                let count = nodes.len();
                let read = context.read(nodes);
                read.filter(|node| !Node::new(node).spec().unschedulable())
                    .count()
                    == count
            })
    };
    if reasons.contains(CORDON) && none_is_cordoned() {
        reasons.replace(CORDON, "")
    } else {
        reasons.to_owned()
    }
}

/// Whether the reasons have a taint that may not stand for a node's condition.
pub(super) fn names_deliberate_taint(reasons: &str) -> bool {
    let mut taints = reasons.split("untolerated taint").skip(1);
    taints.any(|taint| !taint.starts_with(CONDITION_TAINT))
}

/// Reports a pod that lacks a place because a node is out of order. `cause` is about the other nodes.
pub(super) fn ill_node(context: &Context<'_>, pod: &Value, reasons: &str, cause: &str) -> Option<Finding> {
    let is_named = reasons.contains(CONDITION_TAINT);
    // A stock scheduler doesn't name the taints.
    if !(is_named || reasons.contains("taint(s)")) || !SHORTAGES.iter().any(|part| cause.contains(part)) {
        return None;
    }
    let spec = Pod::new(pod).spec();
    let labels = Selector::from_labels(spec.node_selector().iter());
    let nodes = context.source.select(kind::NODE, "", &labels);
    let is_complete = nodes.as_ref().is_some_and(|nodes| nodes.len() <= MAX_NODES);
    let is_ill = |node: &Value| {
        let troubles = [
            "DiskPressure",
            "MemoryPressure",
            "PIDPressure",
            "NetworkUnavailable",
        ];
        !holds(node, "Ready") || troubles.iter().any(|trouble| holds(node, trouble))
    };
    let ill = context
        .read(nodes.unwrap_or_default())
        .take(MAX_NODES)
        .find(is_ill);
    let Some(node) = ill.as_ref().map(Reference::to) else {
        return (is_named && (!is_complete || cause.contains("taints"))).then(|| {
            Finding::failing(
                RULE,
                "No node can run it: some are out of order, and no other one fits.",
                "Repair the nodes that `trireme status` names, or add a node.",
            )
        });
    };
    let name = &node.name;
    let affinity = spec.affinity().node_affinity();
    let required = affinity.required_during_scheduling_ignored_during_execution();
    // The affinity may exclude that node too.
    if cause.contains("nodeSelector") && required.node_selector_terms().iter().next().is_some() {
        let remedy = format!(
            "If it is meant for the node {name}, repair that node. Otherwise, label a node to match, or correct its nodeAffinity."
        );
        return Some(Finding::failing(RULE, cause, &remedy));
    }
    let cause = format!("No node can run it: the node {name} is out of order, and no other one fits.");
    Some(Finding::failing(RULE, &cause, "Repair that node, or add one.").suspect([node]))
}

/// The nodes at which a claim's volume can be used, if that is limited and known, and their selector.
fn homes(context: &Context<'_>, claim: &Reference) -> Option<(Vec<Reference>, Selector)> {
    let claim = context.find(claim)?;
    let volume =
        context.find(&kind::VOLUME.named("", PersistentVolumeClaim::new(&claim).spec().volume_name()))?;
    let terms = PersistentVolume::new(&volume)
        .spec()
        .node_affinity()
        .required()
        .node_selector_terms();
    let [term] = terms.iter().take(2).collect::<Vec<_>>()[..] else {
        return None;
    };
    let mut selector = Selector::default();
    for one in term.match_expressions() {
        if one.operator() != "In" {
            return None;
        }
        selector.add(one.key(), Operator::from_name(one.operator()), one.values());
    }
    Some((context.source.select(kind::NODE, "", &selector)?, selector))
}

fn pinned_volume(context: &Context<'_>, pod: &Value) -> Option<Finding> {
    let pinned: Vec<_> = claims(pod)
        .into_iter()
        .filter_map(|claim| Some((homes(context, &claim)?, claim)))
        .collect();
    let stranded: Vec<_> = pinned.iter().filter(|((nodes, _), _)| nodes.is_empty()).collect();
    if let Some(((_, selector), first)) = stranded.first() {
        let remedy = format!(
            "Let that node join again with its disk, unless this cluster is a copy and the node is the original's. To start \
             with an empty volume instead, delete the PersistentVolumeClaim {} and then the pod {}. Only a StatefulSet \
             creates the claim again by itself.",
            list(stranded.iter().map(|(_, claim)| &claim.name)),
            metadata(pod).name()
        );
        let finding = Finding::failing(
            RULE,
            "No node can run it: its volume is on a node that isn't in the cluster.",
            &remedy,
        );
        return Some(
            finding
                .evidence(&format!("The volume needs a node with {selector}"))
                .part(&first.name)
                .see(Some(first.clone())),
        );
    }
    pinned.iter().find_map(|((nodes, _), _)| {
        let [home] = &nodes[..] else { return None };
        let node = context.find(home)?;
        let cause = |state: &str| {
            format!(
                "No node can run it: its volume is on the node {}, which {state}.",
                home.name
            )
        };
        if !holds(&node, "Ready") {
            return Some(
                Finding::failing(RULE, &cause("isn't ready"), "Repair the node.").suspect([home.clone()]),
            );
        }
        let is_cordoned = Node::new(&node).spec().unschedulable();
        is_cordoned.then(|| Finding::failing(RULE, &cause("is cordoned"), "Uncordon that node."))
    })
}

/// Reports a request that not even an empty node could meet.
fn oversized(context: &Context<'_>, pod: &Value, reasons: &str) -> Option<Finding> {
    let nodes = reasons
        .contains("Insufficient")
        .then(|| context.all(kind::NODE, ""))??;
    let nodes: Vec<_> = context
        .read(Some(nodes).filter(|nodes| nodes.len() <= MAX_NODES)?)
        .collect();
    let mut requests = Pod::new(pod).spec().all_containers().flat_map(|one| {
        one.resources()
            .requests()
            .iter()
            .map(move |request| (one, request))
    });
    requests.find_map(|(container, (name, wanted))| {
        let wanted = reasons.contains(&format!("Insufficient {name}")).then(|| scalar(wanted))?;
        let sizes = nodes.iter().filter_map(|node| Node::new(node).status().allocatable().get(name));
        let (why, remedy) = match sizes.map(scalar).filter(|size| size != "0").max_by_key(|size| quantity::milli(size)) {
            Some(max) if quantity::milli(&max) < quantity::milli(&wanted) => (
                format!("it asks for {name} {wanted}, and the largest node has {max}"),
                if container.resources().limits().get(name).is_some_and(|limit| scalar(limit) == wanted) {
                    "Lower its requests and check their units, or add a larger node. A limit without a request is also the request."
                } else {
                    "Lower its requests and check their units, or add a larger node."
                },
            ),
            None if name.contains('/') || name.starts_with("hugepages-") => (
                format!("none offers {name}"),
                "Install the device plugin or reserve the huge pages on a node, or remove the request.",
            ),
            _ => return None,
        };
        Some(Finding::failing(RULE, &format!("No node can run it: {why}."), remedy))
    })
}

/// Reports a rolling update whose new pod waits for the place of an old one, which waits for the new one.
fn surge(context: &Context<'_>, pod: &Value, reasons: &str) -> Option<Finding> {
    let conflicts = [
        ("anti-affinity", "its podAntiAffinity"),
        ("free ports", "its hostPort"),
        ("ReadWriteOncePod", "its ReadWriteOncePod claim"),
    ];
    let (_, conflict) = conflicts
        .into_iter()
        .find(|(phrase, _)| reasons.contains(phrase))?;
    let owner = context.find(&Some(workload_of(pod)).filter(|owner| owner.kind() == kind::DEPLOYMENT)?)?;
    let view = Deployment::new(&owner);
    let revision = metadata(pod).labels().get("pod-template-hash");
    let selector = pod_selector(&owner)?;
    let has_old = context
        .pods(metadata(pod).namespace(), &selector)?
        .take(MAX_NODES)
        .any(|other| metadata(&other).labels().get("pod-template-hash") != revision && !is_deleted(&other));
    (has_old && view.status().ready_replicas() >= view.spec().replicas().unwrap_or(1)).then(|| {
        Finding::failing(
            RULE,
            &format!("No node can run it: {conflict} conflicts with running pods, and the rollout stops no old pod before a new one is ready."),
            "Set strategy.rollingUpdate.maxUnavailable to 1, or use the strategy Recreate.",
        )
    })
}

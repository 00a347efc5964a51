//! Why a pod has no node, and what the reasons of the scheduler's plugins mean for the user.

use super::{placement, storage};
use crate::context::{APPLY_WINDOW, Context, GRACE_PERIOD, condition, metadata, selector};
use crate::finding::Finding;
use crate::kind;
use crate::plane::{SCHEDULER, lease_of};
use crate::references::claims;
use crate::report::Reference;
use crate::words::{Meaning, explain, labelled, list, scalar};
use jsontree::Value;
use kuberules::selector::Selector;
use kubeview::core_v1::{PersistentVolumeClaim, Pod, PodAffinityTerm, PodSpec};
use kubeview::{List, View};

const RULE: &str = "unschedulable";
/// So many pods are searched for one that is leaving.
const SAMPLE: usize = 16;

/// Later filters come first, because the nodes that they reject were closest to fitting.
#[rustfmt::skip]
const REFUSALS: &[Meaning] = &[
    ("namespace is held", "its namespace is held, because this cluster is a restored copy", "To let the namespace's workloads run, use `trireme release NAMESPACE`."),
    ("required features", "the nodes lack a feature that it uses", "Upgrade a node, or remove the pod's RestartAllContainers rule."),
    ("readwriteoncepod", "another pod uses its ReadWriteOncePod claim", "Stop the other pod, or give each pod its own claim."),
    ("volume node affinity|persistentvolume's node affinity|volume zone", "its volume is on a node that it can't use", "Let it run on the volume's node, or move the data to a new claim."),
    ("max volume count", "the nodes can't attach more volumes", "Add a node."),
    ("persistentvolumeclaim \"", "its claim is missing or being deleted", "Create the PersistentVolumeClaim, or correct its name."),
    ("persistentvolumeclaim|persistent volumes|free storage|binding volumes", "its claim has no volume", "Create a matching PersistentVolume, or repair the claim."),
    ("resourceclaim|resource claim|allocate all claims|device class", "its devices can't be allocated", "Check its ResourceClaims, their DeviceClass and the driver."),
    ("match pod affinity", "its podAffinity isn't met", "Start the pods that it must run beside, or correct its podAffinity."),
    ("match pod anti-affinity", "its podAntiAffinity excludes the nodes", "Add nodes, run fewer of these pods, or relax its podAntiAffinity."),
    ("existing pods anti-affinity", "other pods keep it away", "Add nodes, or relax their podAntiAffinity."),
    ("topology spread", "its topology spread can't be met", "Relax its topologySpreadConstraints, or add nodes with their topologyKey as a label."),
    ("insufficient", "none has room for its requests", "Lower its requests, free room on a node, or add a node."),
    ("too many pods", "the nodes have reached their limit of pods", "Add a node."),
    ("free ports", "its hostPort is taken", "Remove its hostPort, or add a node."),
    ("affinity/selector", "its nodeSelector or nodeAffinity matches no usable node", "Label a node to match, or correct nodeSelector and nodeAffinity."),
    ("were unschedulable", "the nodes are cordoned", "Uncordon a node."),
    ("taint", "it doesn't tolerate the nodes' taints", "Add a toleration, or remove the nodes' taint."),
    ("no nodes available", "the cluster has none", "Add a node."),
];

pub(super) fn examine(context: &Context<'_>, pod: &Value) -> Option<Finding> {
    let spec = Pod::new(pod).spec();
    let scheduled = condition(pod, "PodScheduled");
    let gates = list(spec.scheduling_gates().iter().map(|gate| gate.name()));
    if scheduled.status() == "False" && gates.is_empty() && scheduled.reason() != "SchedulingGated" {
        // A nominated pod waits for the pods that it has preempted.
        let is_nominated = !Pod::new(pod).status().nominated_node_name().is_empty();
        let waited = context.lasted(pod, scheduled);
        let is_expected = waited < APPLY_WINDOW
            || (waited < 2 * GRACE_PERIOD && (is_nominated || has_leaving_sibling(context, pod)));
        return (!is_expected).then(|| refused(context, pod, scheduled.message()));
    }
    if context.unchanged_for(pod) < GRACE_PERIOD {
        return None;
    }
    if !gates.is_empty() {
        return Some(
            Finding::warning(
                RULE,
                "Scheduling gates hold it back.",
                "The controller that set a gate has to remove it.",
            )
            .evidence(&gates),
        );
    }
    let name = spec.scheduler_name();
    let leader = (name == "default-scheduler").then(|| lease_of(SCHEDULER));
    // The scheduler sets no condition while it waits for the volumes on the node that it has chosen.
    Some(match unbound_claim(context, pod) {
        Some(claim) => Finding::warning(
            RULE,
            "It has no node yet, and may be waiting for its volume.",
            &format!("See its claim. If that is bound, check that {name} runs."),
        )
        .evidence(&format!("It uses the claim {}", claim.name))
        .suspect(leader)
        .suspect([claim.clone()])
        .see(Some(claim)),
        None if !Pod::new(pod).status().nominated_node_name().is_empty() => Finding::warning(
            RULE,
            "Its node is chosen, and it may be waiting for its devices.",
            &format!(
                "See the binding conditions of its ResourceClaims. If they are met, check that {name} runs."
            ),
        )
        .suspect(leader),
        None => Finding::failing(
            RULE,
            "No scheduler has looked at it.",
            "Check that this scheduler runs, or correct schedulerName.",
        )
        .evidence(&format!("Its scheduler is {name}"))
        .suspect(leader),
    })
}

/// Whether the pod may be waiting for the place of one that it replaces.
fn has_leaving_sibling(context: &Context<'_>, pod: &Value) -> bool {
    let labels = metadata(pod)
        .labels()
        .iter()
        .filter(|(key, _)| !key.ends_with("-hash"));
    let siblings = Selector::from_labels(labels);
    let pods = context.pods(metadata(pod).namespace(), &siblings);
    pods.into_iter()
        .flatten()
        .take(SAMPLE)
        .any(|other| metadata(&other).deletion_timestamp().is_some())
}

fn unbound_claim(context: &Context<'_>, pod: &Value) -> Option<Reference> {
    let is_bound = |claim: Value| PersistentVolumeClaim::new(&claim).status().phase() == "Bound";
    claims(pod)
        .into_iter()
        .find(|claim| !context.find(claim).is_some_and(is_bound))
}

fn refused(context: &Context<'_>, pod: &Value, message: &str) -> Finding {
    // What follows is the same list again, for the case that other pods were preempted.
    let reasons = message
        .split(" preemption: ")
        .next()
        .unwrap_or(message)
        .trim_end_matches(" no new claims to deallocate,")
        .trim_end_matches(" still not schedulable,");
    let (cause, mut remedy) = explain(
        "No node can run it",
        REFUSALS,
        &placement::without_former_cordons(context, reasons),
        "Compare the scheduler's reasons with the pod's spec.",
    );
    let has = |phrase: &str| reasons.contains(phrase);
    let spec = Pod::new(pod).spec();
    let labels = Selector::from_labels(spec.node_selector().iter());
    let may_match = || context.source.select(kind::NODE, "", &labels) != Some(Vec::new());
    // The scheduler checks taints first, so it doesn't say whether the tainted nodes match.
    if cause.contains("nodeSelector") && placement::names_deliberate_taint(reasons) && may_match() {
        remedy = "If it is meant for the tainted nodes, add a toleration. Otherwise, label a node to match, or correct \
                  nodeSelector and nodeAffinity.";
    }
    if cause.contains("its volume is on a node") && has("{node-role.kubernetes.io/control-plane") {
        remedy = "If the volume is on a server, add a toleration to the pod, or let that server take pods: \
                  `kubectl taint node SERVER node-role.kubernetes.io/control-plane-`.";
    }
    let mut finding = placement::examine(context, pod, reasons)
        .or_else(|| placement::ill_node(context, pod, reasons, &cause))
        .unwrap_or_else(|| Finding::failing(RULE, &cause, remedy))
        .evidence(reasons);
    if has("persistent volumes to bind")
        && let Some(claim) = unbound_claim(context, pod).and_then(|claim| context.find(&claim))
    {
        finding = finding.all_evidence(storage::misfits(context, &claim));
    }
    if has("Insufficient") {
        finding = finding.all_evidence(spec.all_containers().map(|container| {
            let requests = container
                .resources()
                .requests()
                .iter()
                .map(|(name, amount)| format!("{name} {}", scalar(amount)));
            labelled(
                &format!("Container {} requests", container.name()),
                &list(requests),
            )
        }));
    }
    if has("affinity/selector") {
        finding = finding.all_evidence(node_rules(spec));
    }
    if has("match pod affinity") {
        let terms = spec
            .affinity()
            .pod_affinity()
            .required_during_scheduling_ignored_during_execution();
        finding = finding.evidence(&labelled("Its podAffinity requires", &pod_rules(terms)));
    }
    if has("match pod anti-affinity") {
        let terms = spec
            .affinity()
            .pod_anti_affinity()
            .required_during_scheduling_ignored_during_execution();
        finding = finding.evidence(&labelled("Its podAntiAffinity forbids", &pod_rules(terms)));
    }
    if cause.contains("claim") {
        finding = finding.suspect(claims(pod));
    }
    finding
}

/// A node must match the nodeSelector, and all requirements of one term of the required affinity.
pub(super) fn node_rules(spec: PodSpec<'_>) -> [String; 2] {
    let required = spec
        .affinity()
        .node_affinity()
        .required_during_scheduling_ignored_during_execution();
    let terms = required.node_selector_terms().iter().map(|term| {
        let all = term
            .match_expressions()
            .iter()
            .chain(term.match_fields())
            .map(|one| match list(one.values()).as_str() {
                "" => format!("{} {}", one.key(), one.operator()),
                values => format!("{} {} ({values})", one.key(), one.operator()),
            });
        all.reduce(|all, one| all + " and " + &one)
            .unwrap_or_else(|| "an empty term, which matches no node".to_owned())
    });
    [
        labelled(
            "Its nodeSelector is",
            &Selector::from_labels(spec.node_selector().iter()).to_string(),
        ),
        labelled(
            "Its nodeAffinity requires",
            &terms.into_iter().collect::<Vec<_>>().join(", or "),
        ),
    ]
}

fn pod_rules<'a>(terms: List<'a, PodAffinityTerm<'a>>) -> String {
    let terms = terms
        .iter()
        .map(|term| match term.label_selector().present().map(selector) {
            None => "a term without a labelSelector, which matches no pod".to_owned(),
            Some(pods) if pods.is_empty() => format!("any pod in the same {}", term.topology_key()),
            Some(pods) => format!("a pod with {pods} in the same {}", term.topology_key()),
        });
    terms.into_iter().collect::<Vec<_>>().join(", and ")
}

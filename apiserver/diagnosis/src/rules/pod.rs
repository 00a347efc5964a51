//! Why a pod doesn't run or isn't ready.

use super::container::{self, PROBES, STARTS};
use super::{images, scheduling, workload};
use crate::context::{
    APPLY_WINDOW, Context, GRACE_PERIOD, LONG_GRACE_PERIOD, condition, conditions, controller_of, holds,
    workload_of,
};
use crate::finding::Finding;
use crate::kind::{self, Kind};
use crate::references::claims;
use crate::report::{Log, Reference};
use crate::source::Lookup;
use crate::words::{Meaning, explain, labelled, list, span};
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::{Container, ContainerStatus, Pod};

/// For this many seconds, a pod that its node has evicted or rejected matters although it has been replaced.
const EVICTION_RETENTION: i64 = 600;
/// Parts of the names of containers that serve another one.
const HELPERS: [&str; 6] = ["proxy", "sidecar", "envoy", "agent", "exporter", "fluent"];

#[rustfmt::skip]
const FAILURES: &[Meaning] = &[
    ("emptydir|ephemeral local storage|local ephemeral storage", "it used more local storage than its limit", "Raise the limit, or write less."),
    ("low on resource|had condition", "the node is short of a resource", "Free memory or disk space on the node, and set requests that match what pods use."),
    ("deadlineexceeded", "it ran for longer than activeDeadlineSeconds", "Raise the deadline, or make the work shorter."),
    ("sysctlforbidden", "the node forbids one of its sysctls", "Remove the sysctl, or allow it on the node."),
    ("outof|nodeaffinity|nodeports", "it doesn't fit the node that it is bound to", "Remove nodeName, so that the scheduler chooses a node."),
];

/// Whether the pod has succeeded, or is ready and shows no trace of trouble.
pub(super) fn is_healthy(pod: &Value) -> bool {
    let is_calm = || {
        containers(pod).all(|(_, status)| status.restart_count() == 0 && !status.state().waiting().is_set())
    };
    Pod::new(pod).status().phase() == "Succeeded"
        || (holds(pod, "Ready") && !holds(pod, "PodResizePending") && is_calm())
}

pub(super) fn examine(context: &Context<'_>, pod: &Value, is_subject: bool) -> Vec<Finding> {
    let view = Pod::new(pod);
    if is_healthy(pod) {
        return Vec::new();
    }
    if view.status().phase() == "Failed" {
        let is_alone = is_subject || controller_of(pod).is_none();
        let ended = conditions(pod)
            .iter()
            .map(|one| context.lasted(pod, one))
            .fold(context.age(pod), i64::min);
        let by_node = !matches!(view.status().reason(), "" | "Terminated" | "NodeShutdown");
        return (is_alone || (by_node && ended < EVICTION_RETENTION))
            .then(|| failure(context, pod).warning_if(!is_alone))
            .into_iter()
            .collect();
    }
    if view.spec().node_name().is_empty() {
        return scheduling::examine(context, pod).into_iter().collect();
    }
    if let Some(finding) = without_node(context, pod) {
        return vec![finding];
    }
    let mut found: Vec<_> = for_containers(context, pod).take(8).collect();
    if found.is_empty() {
        found.extend(match view.status().phase() {
            _ if holds(pod, "Ready") => resize(context, pod),
            "Pending" => not_started(context, pod),
            _ => not_ready(context, pod),
        });
    }
    found
}

/// Says why a pod has the phase `Failed`.
pub(super) fn failure(context: &Context<'_>, pod: &Value) -> Finding {
    let status = Pod::new(pod).status();
    if status.reason().is_empty()
        && let Some(finding) = for_containers(context, pod).next()
    {
        return finding;
    }
    let is_evicted = status.reason() == "Evicted";
    let start = if is_evicted {
        "Its node evicted the pod"
    } else {
        "The pod has failed"
    };
    let text = status.reason().to_owned() + &labelled(":", status.message());
    let (cause, remedy) = explain(
        start,
        FAILURES,
        &text,
        "It won't run again. Remove the cause and delete it; a workload replaces it.",
    );
    let node = text.contains("he node ").then(|| node_of(pod));
    Finding::failing(if is_evicted { "evicted" } else { "start" }, &cause, remedy)
        .evidence(&text)
        .suspect(node)
}

fn node_of(pod: &Value) -> Reference {
    kind::NODE.named("", Pod::new(pod).spec().node_name())
}

fn containers(pod: &Value) -> impl Iterator<Item = (Container<'_>, ContainerStatus<'_>)> {
    let pod = Pod::new(pod);
    let statuses = pod
        .status()
        .init_container_statuses()
        .iter()
        .chain(pod.status().container_statuses());
    // The limit keeps the search from being quadratic in what a user chooses.
    statuses.take(256).filter_map(move |status| {
        Some((
            pod.spec()
                .all_containers()
                .find(|one| one.name() == status.name())?,
            status,
        ))
    })
}

fn for_containers(context: &Context<'_>, pod: &Value) -> impl Iterator<Item = Finding> {
    containers(pod).filter_map(move |(one, status)| container::examine(context, pod, one, status))
}

/// The status of a pod on a node that doesn't work is outdated, so only the node counts.
fn without_node(context: &Context<'_>, pod: &Value) -> Option<Finding> {
    if holds(pod, "Ready") {
        return None;
    }
    let node = node_of(pod);
    let finding = match context.source.get(&node) {
        Lookup::Absent if holds(pod, "PodScheduled") => Finding::failing(
            "reference",
            &format!("Its node {} has been deleted.", node.name),
            "Wait. The pod is deleted after about a minute, and its controller then replaces it.",
        ),
        Lookup::Absent if context.age(pod) >= APPLY_WINDOW => Finding::failing(
            "reference",
            &format!("It is bound to the node {}, which doesn't exist.", node.name),
            "Correct or remove nodeName.",
        ),
        Lookup::Found(found) if is_lost(context, &found) => Finding::failing(
            "unready",
            &format!("Its node {} isn't ready.", node.name),
            "Repair the node.",
        ),
        _ => return None,
    };
    Some(
        finding
            .evidence(&format!("Its spec.nodeName is {}", node.name))
            .part(&node.name)
            .suspect([node]),
    )
}

/// Reports a deleted pod whose node can't confirm its end, while its workload has no other that works.
/// Its grace period doesn't matter: a StatefulSet and the strategy Recreate wait for that confirmation.
pub(super) fn stranded(context: &Context<'_>, pod: &Value) -> Option<Finding> {
    // A node confirms with a grace period of zero.
    if Kind::from_object(pod) != kind::POD
        || Pod::new(pod).metadata().deletion_grace_period_seconds() == Some(0)
    {
        return None;
    }
    let node = lost_node(context, pod)?;
    let owner = context.find(&workload_of(pod))?;
    workload::is_down_without(context, &owner, pod).then(|| {
        let cause = format!(
            "Its node {} isn't ready, and no other pod is available.",
            node.name
        );
        let name = Pod::new(pod).metadata().name();
        Finding::failing("unready", &cause, "Repair the node.")
            .evidence(&format!(
                "The pod {name} stays Terminating until the node confirms its end"
            ))
            .part(&node.name)
            .suspect([node])
    })
}

/// Whether a node isn't ready, although it has had the time to join.
/// Returns the pod's node if that isn't ready.
pub(super) fn lost_node(context: &Context<'_>, pod: &Value) -> Option<Reference> {
    let node = node_of(pod);
    is_lost(context, &context.find(&node)?).then_some(node)
}

fn is_lost(context: &Context<'_>, node: &Value) -> bool {
    !holds(node, "Ready") && context.age(node) >= GRACE_PERIOD
}

fn with_log(mut finding: Finding, pod: &Value, container: Container<'_>) -> Finding {
    finding.problem.log = Some(Log {
        pod: Reference::to(pod),
        container: container.name().to_owned(),
        previous: false,
        explains_exit: false,
    });
    finding
}

fn not_started(context: &Context<'_>, pod: &Value) -> Option<Finding> {
    let running = |status: ContainerStatus<'_>| context.since(status.state().running().started_at());
    let mut blocking =
        containers(pod).filter(|(one, status)| !one.is_sidecar() || status.started() != Some(true));
    if !holds(pod, "Initialized")
        && let Some((init, seconds)) = blocking.find_map(|(one, status)| Some((one, running(status)?)))
    {
        let cause = format!(
            "Init container {} hasn't finished, so the others can't start.",
            init.name()
        );
        let finding = Finding::warning("start", &cause, "Read in its log what it waits for.")
            .evidence(&format!("It has run for {}", span(seconds)));
        return (seconds >= 2 * GRACE_PERIOD).then(|| with_log(finding, pod, init));
    }
    let waited = context.lasted(pod, condition(pod, "PodScheduled"));
    if waited < APPLY_WINDOW {
        return None;
    }
    let start = "Its containers haven't started";
    let otherwise = "Look at its Events and its node. A large image may still be on its way.";
    let warning = context
        .events(pod)
        .into_iter()
        .find(|event| event.is_warning && event.reason != "FailedScheduling");
    // Volumes and the network have been set up once the sandbox is ready.
    let warning =
        warning.filter(|event| !holds(pod, "PodReadyToStartContainers") || event.age < APPLY_WINDOW);
    let waiting = containers(pod)
        .map(|(_, status)| status.state().waiting().message())
        .find(|text| !text.is_empty());
    let Some(text) = warning
        .map(|event| format!("{}: {}", event.reason, event.message))
        .or(waiting.map(str::to_owned))
    else {
        if let Some(finding) = running_hook(context, pod, waited) {
            return Some(finding);
        }
        let finding = Finding::warning("start", &format!("{start}."), otherwise)
            .evidence(&format!("It has been on its node for {}", span(waited)));
        return (waited >= LONG_GRACE_PERIOD).then(|| finding.vague().suspect([node_of(pod)]));
    };
    let (cause, remedy) = explain(start, STARTS, &text, otherwise);
    Some(
        Finding::failing("start", &cause, remedy)
            .evidence(&text)
            .all_evidence(containers(pod).filter_map(|(one, _)| container::low_limit(one, &text)))
            .suspect(claims(pod)),
    )
}

/// Containers start in order, and one counts as being created until its postStart hook has ended.
fn running_hook(context: &Context<'_>, pod: &Value, waited: i64) -> Option<Finding> {
    let is_waiting = |name: &str| {
        containers(pod).any(|(one, status)| one.name() == name && status.state().waiting().is_set())
    };
    let spec = Pod::new(pod).spec();
    let next = spec
        .init_containers()
        .iter()
        .chain(spec.containers())
        .take(16)
        .find(|one| is_waiting(one.name()))?;
    let hook = next.lifecycle().post_start().present()?;
    let waited = if holds(pod, "Initialized") {
        waited.min(context.lasted(pod, condition(pod, "Initialized")))
    } else {
        waited
    };
    let has_image = images::is_on_node(context, pod, next.image());
    let grace_period = if has_image {
        GRACE_PERIOD
    } else {
        LONG_GRACE_PERIOD
    };
    if condition(pod, "PodReadyToStartContainers").status() == "False"
        || waited < grace_period.saturating_add(hook.sleep().seconds())
    {
        return None;
    }
    let doubt = if has_image {
        ""
    } else {
        ", or its image is still on its way"
    };
    let cause = format!(
        "The postStart hook of container {} hasn't ended{doubt}.",
        next.name()
    );
    let remedy = "Let the hook return, and do lasting work in the container's command. Later containers wait for it too.";
    Some(Finding::warning("start", &cause, remedy).evidence(&format!("It has waited for {}", span(waited))))
}

/// Reports a pod whose work is done, but which can't complete. Containers may also share the work, so
/// one that doesn't look like a helper gets more time, and counts only if it isn't the first.
fn lingering_sidecar(context: &Context<'_>, pod: &Value) -> Option<Finding> {
    let all = Pod::new(pod).spec().containers();
    let regular = || containers(pod).filter(|(one, _)| all.iter().any(|other| other.name() == one.name()));
    let ends = regular().filter_map(|(one, status)| {
        Some((
            context.since(status.state().terminated().finished_at())?,
            one.name(),
        ))
    });
    let (ended, main) = ends.min()?;
    let running: Vec<_> = regular()
        .filter(|(_, status)| status.state().running().is_set())
        .map(|(one, _)| one)
        .collect();
    let is_helper = |one: &Container<'_>| {
        !one.ports().is_empty()
            || HELPERS
                .iter()
                .any(|word| one.name().contains(word) || images::program(one.image()).contains(word))
    };
    let first = all.iter().next()?.name();
    let is_overdue = if running.iter().all(is_helper) {
        ended >= GRACE_PERIOD
    } else {
        ended >= LONG_GRACE_PERIOD && running.iter().all(|one| one.name() != first)
    };
    let cause = format!(
        "It can't complete: container {main} has ended, but {} runs on.",
        running.first()?.name()
    );
    let remedy = "If that is a helper, make it a native sidecar: move it to initContainers, with `restartPolicy: Always`.";
    is_overdue.then(|| {
        Finding::warning("sidecar", &cause, remedy)
            .evidence(&format!("Container {main} ended {} ago", span(ended)))
    })
}

fn not_ready(context: &Context<'_>, pod: &Value) -> Option<Finding> {
    let ready = condition(pod, "Ready");
    let waited = context.lasted(pod, ready);
    if waited < GRACE_PERIOD {
        return None;
    }
    let unready = containers(pod).find(|(_, status)| !status.ready() && status.state().running().is_set());
    let Some((container, status)) = unready else {
        let gates = Pod::new(pod)
            .spec()
            .readiness_gates()
            .iter()
            .map(|gate| gate.condition_type());
        let closed = list(gates.filter(|gate| !holds(pod, gate)));
        let finding = if !closed.is_empty() {
            Finding::failing(
                "unready",
                &format!("It isn't ready, because its readiness gate {closed} isn't true."),
                "Check the controller that sets this condition, or remove the gate.",
            )
        } else if containers(pod).any(|(_, status)| !status.ready() && status.state().terminated().is_set()) {
            return lingering_sidecar(context, pod);
        } else {
            Finding::warning(
                "unready",
                "It isn't ready, so Services send it no traffic.",
                "Look at its Events, its log and its node.",
            )
            .vague()
        };
        return Some(
            finding
                .evidence(ready.message())
                .evidence(&format!("It has waited for {}", span(waited))),
        );
    };
    let is_starting = container.startup_probe().is_set() && status.started() != Some(true);
    let probe = if is_starting {
        container.startup_probe()
    } else {
        container.readiness_probe()
    };
    let allowed =
        probe.initial_delay_seconds() + probe.period_seconds().saturating_mul(probe.failure_threshold());
    let running = context
        .since(status.state().running().started_at())
        .unwrap_or(waited);
    if running < allowed.max(GRACE_PERIOD) {
        return None;
    }
    let failure = context.reported(pod, &["Unhealthy"]);
    let which = if is_starting { "startup" } else { "readiness" };
    let start = format!(
        "It isn't ready, because the {which} probe of container {} fails",
        container.name()
    );
    let (cause, remedy) = explain(
        &start,
        PROBES,
        &failure,
        "Check the probe's port, path or command, and the log.",
    );
    let finding = Finding::failing("unready", &cause, remedy)
        .evidence(&failure)
        .all_evidence(container::misdirected(pod, container, probe))
        .evidence(&format!("Services have sent it no traffic for {}", span(waited)));
    Some(with_log(finding, pod, container))
}

fn resize(context: &Context<'_>, pod: &Value) -> Option<Finding> {
    let pending = condition(pod, "PodResizePending");
    (pending.status() == "True" && context.lasted(pod, pending) >= GRACE_PERIOD).then(|| {
        Finding::warning(
            "resize",
            "Its node has no room for its new size.",
            "Ask for less, free room on the node, or create the pod again.",
        )
        .evidence(pending.message())
        .explains_nothing()
    })
}

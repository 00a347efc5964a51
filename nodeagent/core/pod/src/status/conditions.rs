//! The pod's conditions that the agent owns; all others are kept as they are.

use crate::admission::ResizePending;
use crate::pod_model::{ContainerKind, PodModel};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, PodCondition};

pub(super) struct Inputs<'a> {
    pub model: &'a PodModel,
    pub init: &'a [ContainerStatus],
    pub regular: &'a [ContainerStatus],
    pub phase: &'a str,
    /// `Some` while a resize is in progress. The inner value is the last error, if any.
    pub resizing: Option<Option<String>>,
    /// Whether all containers are being removed for a restart of the whole pod.
    pub restarting: bool,
    pub resize_pending: Option<&'a ResizePending>,
    /// The generation whose resize is in progress.
    pub resize_generation: Option<i64>,
    pub sandbox_ready: bool,
    /// The message of the `DisruptionTarget` condition, if the node is terminating the pod.
    pub disruption: Option<&'a str>,
}

#[derive(Clone)]
struct ConditionValue {
    status: bool,
    reason: Option<&'static str>,
    message: Option<String>,
}

impl ConditionValue {
    fn plain(status: bool) -> Self {
        Self {
            status,
            reason: None,
            message: None,
        }
    }

    fn because(status: bool, reason: &'static str) -> Self {
        Self {
            reason: Some(reason),
            ..Self::plain(status)
        }
    }
}

/// The conditions that every pod has.
const ALWAYS: [&str; 5] = [
    "PodReadyToStartContainers",
    "Initialized",
    "Ready",
    "ContainersReady",
    "PodScheduled",
];

/// The two resize conditions, which are present only while they are true.
pub(crate) const RESIZING: &str = "PodResizeInProgress";
const PENDING: &str = "PodResizePending";
/// The condition that shows whether all containers are restarting.
/// Only pods with a `RestartAllContainers` rule have it.
const RESTARTING_ALL: &str = "AllContainersRestarting";

/// This condition is set by whichever component disrupts the pod, not only by the agent.
const DISRUPTED: &str = "DisruptionTarget";

/// Whether the agent owns this condition type. Such a condition is removed when the agent stops reporting it.
pub fn is_own_condition(type_: &str) -> bool {
    ALWAYS.contains(&type_) || [RESIZING, PENDING, RESTARTING_ALL].contains(&type_)
}

pub(super) fn conditions(inputs: &Inputs<'_>, api: &[PodCondition], now: Timestamp) -> Vec<PodCondition> {
    let initialized = initialized(inputs, api);
    let containers_ready = containers_ready(inputs);
    let ready = ready(inputs, &containers_ready, api);
    let sandbox = ConditionValue::plain(inputs.sandbox_ready);
    let scheduled = ConditionValue::plain(true);
    let make = |type_: &str, value: ConditionValue| condition(type_, value, inputs, api, now);
    let holds = |type_: &str, reason: Option<&'static str>, message: Option<String>| {
        make(
            type_,
            ConditionValue {
                status: true,
                reason,
                message,
            },
        )
    };
    let probed = |condition: PodCondition| PodCondition {
        last_probe_time: condition.last_transition_time.clone(),
        ..condition
    };
    let mut result = api.to_vec();
    result.retain(|other| !is_own_condition(&other.type_));
    if let Some(message) = inputs.disruption {
        result.retain(|other| other.type_ != DISRUPTED);
        result.push(holds(
            DISRUPTED,
            Some("TerminationByKubelet"),
            Some(message.to_owned()),
        ));
    }
    if let Some(pending) = inputs.resize_pending {
        result.push(probed(holds(
            PENDING,
            Some("Deferred"),
            Some(pending.message.clone()),
        )));
    }
    if let Some(problem) = &inputs.resizing {
        let mut resizing = probed(holds(
            RESIZING,
            problem.as_ref().map(|_| "Error"),
            problem.clone(),
        ));
        resizing.observed_generation = inputs.resize_generation.or(resizing.observed_generation);
        result.push(resizing);
    }
    let values = [sandbox, initialized, ready, containers_ready, scheduled];
    result.extend(
        ALWAYS
            .into_iter()
            .zip(values)
            .map(|(type_, value)| make(type_, value)),
    );
    if inputs.model.can_restart_all() {
        result.push(PodCondition {
            observed_generation: None,
            ..make(RESTARTING_ALL, restarting(inputs))
        });
    }
    result
}

fn condition(
    type_: &str,
    value: ConditionValue,
    inputs: &Inputs<'_>,
    api: &[PodCondition],
    now: Timestamp,
) -> PodCondition {
    let status = if value.status { "True" } else { "False" };
    let old = api.iter().find(|c| c.type_ == type_ && c.status == status);
    PodCondition {
        type_: type_.to_owned(),
        status: status.to_owned(),
        reason: value.reason.map(str::to_owned),
        message: value.message,
        last_transition_time: Some(
            old.and_then(|c| c.last_transition_time.clone())
                .unwrap_or_else(|| super::api_time(now)),
        ),
        last_probe_time: None,
        observed_generation: inputs.model.pod.metadata.generation,
    }
}

fn restarting(inputs: &Inputs<'_>) -> ConditionValue {
    let (reason, message) = match inputs.phase {
        "Succeeded" => (Some("PodCompleted"), None),
        "Failed" => (Some("PodFailed"), None),
        _ if inputs.restarting => (
            Some("RestartAllContainersStarted"),
            Some("container exited with restart policy rule".to_owned()),
        ),
        _ => (None, None),
    };
    ConditionValue {
        status: message.is_some(),
        reason,
        message,
    }
}

fn initialized(inputs: &Inputs<'_>, api: &[PodCondition]) -> ConditionValue {
    if inputs.phase == "Succeeded" {
        return ConditionValue::because(true, "PodCompleted");
    }
    // Initialization is over once any regular container has started.
    let past = inputs.regular.iter().any(|s| {
        s.started == Some(true)
            || s.state
                .as_ref()
                .is_some_and(|s| s.running.is_some() || s.terminated.is_some())
            || s.last_state.as_ref().is_some_and(|s| s.terminated.is_some())
    });
    let incomplete: Vec<&str> = inputs
        .model
        .init_sequence()
        .zip(inputs.init)
        .filter(|(container, status)| match container.kind {
            ContainerKind::Sidecar => status.started != Some(true),
            _ => !status.ready,
        })
        .map(|(container, _)| container.name())
        .collect();
    // A pod stays initialized while its init containers run again.
    let was_initialized = api.iter().any(|c| c.type_ == "Initialized" && c.status == "True");
    if past || was_initialized || incomplete.is_empty() {
        return ConditionValue::plain(true);
    }
    ConditionValue {
        status: false,
        reason: Some("ContainersNotInitialized"),
        message: Some(format!(
            "containers with incomplete status: [{}]",
            incomplete.join(" ")
        )),
    }
}

fn containers_ready(inputs: &Inputs<'_>) -> ConditionValue {
    match inputs.phase {
        "Succeeded" => return ConditionValue::because(false, "PodCompleted"),
        "Failed" => return ConditionValue::because(false, "PodFailed"),
        _ => {}
    }
    let sidecars = inputs
        .model
        .init_sequence()
        .zip(inputs.init)
        .filter(|(container, _)| container.kind == ContainerKind::Sidecar)
        .map(|(_, status)| status);
    let unready: Vec<&str> = sidecars
        .chain(inputs.regular)
        .filter(|s| !s.ready)
        .map(|s| s.name.as_str())
        .collect();
    if unready.is_empty() {
        return ConditionValue::plain(true);
    }
    ConditionValue {
        status: false,
        reason: Some("ContainersNotReady"),
        message: Some(format!("containers with unready status: [{}]", unready.join(" "))),
    }
}

fn ready(inputs: &Inputs<'_>, containers: &ConditionValue, api: &[PodCondition]) -> ConditionValue {
    if !containers.status {
        return containers.clone();
    }
    let gates = inputs
        .model
        .pod
        .spec
        .iter()
        .flat_map(|s| s.readiness_gates.iter().flatten());
    let mut problems = Vec::new();
    for gate in gates {
        match api.iter().find(|c| c.type_ == gate.condition_type) {
            None => problems.push(format!(
                "corresponding condition of pod readiness gate \"{}\" does not exist.",
                gate.condition_type
            )),
            Some(c) if c.status != "True" => problems.push(format!(
                "the status of pod readiness gate \"{}\" is not \"True\", but {}",
                gate.condition_type, c.status
            )),
            Some(_) => {}
        }
    }
    if problems.is_empty() {
        return ConditionValue::plain(true);
    }
    ConditionValue {
        status: false,
        reason: Some("ReadinessGatesNotReady"),
        message: Some(problems.join(", ")),
    }
}

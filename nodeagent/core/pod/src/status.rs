//! The pod's status as the agent reports it.
//!
//! Follows kubelet `pkg/kubelet/kubelet_pods.go` (`generateAPIPodStatus`, `getPhase`,
//! `convertToAPIContainerStatuses`) and `pkg/kubelet/status/generate.go`.

mod conditions;
mod containers;
mod phase;

pub(crate) use conditions::RESIZING;
pub use conditions::is_own_condition;

use crate::container::{has_cgroup_limit, qos_class};
use crate::observation::PodObservation;
use crate::pod_model::{ContainerKind, PodModel};
use crate::pod_state::{PodState, SHUT_DOWN, restart_all_triggers};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{HostIP, PodIP, PodStatus, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kuberules::status::is_terminal_phase;

/// Properties of the node that are part of every status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StatusInputs {
    pub host_ips: Vec<String>,
    /// The runtime's scheme in container IDs: `containerd` in `containerd://…`.
    pub runtime_name: String,
}

/// Computes the pod's status. Fields that the agent doesn't own are copied from the stored status.
pub(crate) fn pod_status(
    model: &PodModel,
    observed: &PodObservation,
    state: &PodState,
    inputs: &StatusInputs,
    now: Timestamp,
) -> PodStatus {
    let api = model.pod.status.clone().unwrap_or_default();
    if state.removed || is_final(model, observed, &api) {
        return PodStatus {
            observed_generation: model.pod.metadata.generation,
            ..api
        };
    }
    let statuses = containers::Builder {
        model,
        observed,
        state,
        inputs,
        now,
    };
    let mut init = statuses.build(|k| matches!(k, ContainerKind::Init | ContainerKind::Sidecar));
    let mut regular = statuses.build(|k| k == ContainerKind::Regular);
    let mut ephemeral = statuses.build(|k| k == ContainerKind::Ephemeral);
    let terminating = state.is_terminating(model);
    let still = observed.containers.iter().any(|c| c.is_running()) || !state.starting.is_empty();
    let restarting = !terminating && restart_all_triggers(model, observed).next().is_some();
    let phase = if model.api_phase_is_terminal() {
        // A pod never leaves a terminal phase.
        model.api_phase()
    } else if restarting {
        model.api_phase()
    } else if state.cause.as_ref().is_some_and(|c| c.reason != SHUT_DOWN) {
        "Failed"
    } else {
        // A pod that was only stopped for a node shutdown hasn't ended, because it restarts after
        // the next boot.
        let rests = state.shutdown_grace_seconds.is_some() && state.cause.is_none() && !model.is_deleted();
        let ended = terminating && !still && !rests;
        phase::phase(model, state, &init, &regular, ended)
    };
    let cause = state.cause.as_ref();
    // A rejected pod has no container statuses, as upstream. kubectl would show them instead of the reason.
    let was_admitted = cause.is_none() || api.container_statuses.is_some() || !observed.containers.is_empty();
    let ips = if model.host_network() && was_admitted {
        inputs.host_ips.clone()
    } else {
        pod_ips(observed, &api)
    };
    let has_ended = is_terminal_phase(phase);
    let host_ips = if was_admitted {
        inputs.host_ips.as_slice()
    } else {
        &[]
    };
    // A pod that is deleted before it has started keeps saying what it has waited for.
    let was_pending = model.is_deleted()
        && cause.is_none()
        && phase::phase(model, state, &init, &regular, false) == "Pending";
    let mut conditions = conditions::conditions(
        &conditions::Inputs {
            model,
            init: &init,
            regular: &regular,
            phase: if was_pending { "Pending" } else { phase },
            resizing: resizing(model, observed, state).filter(|_| state.resize_pending.is_none()),
            restarting,
            resize_pending: state.resize_pending.as_ref().filter(|_| !has_ended),
            resize_generation: state.resize_report.started,
            disruption: state.cause.as_ref().and_then(|cause| cause.disruption()),
            sandbox_ready: observed.ready_sandbox().is_some() && !ips.is_empty() && (still || !has_ended),
        },
        api.conditions.as_deref().unwrap_or_default(),
        now,
    );
    conditions.retain(|condition| was_admitted || !is_own_condition(&condition.type_));
    // Others take a terminal phase to mean that the pod's resources are free, so it waits for the last
    // container (`mergePodStatus` in `pkg/kubelet/status/status_manager.go`).
    let (phase, cause) = if has_ended && still && !model.api_phase_is_terminal() {
        (model.api_phase(), None)
    } else {
        (phase, cause)
    };
    if has_ended && !still {
        containers::end_waiting(&mut init, &mut regular);
    }
    for status in &mut ephemeral {
        // The kubelet's prober sets this field, and it skips ephemeral containers.
        status.started = None;
    }
    for list in [&mut regular, &mut ephemeral] {
        list.sort_by(|a, b| a.name.cmp(&b.name));
    }
    let wanted = model.totals();
    let actual = state.pod_resources.as_ref().unwrap_or(wanted);
    PodStatus {
        phase: Some(phase.to_owned()),
        reason: cause.map(|c| c.reason.clone()).or(api.reason),
        message: cause.map(|c| c.message.clone()).or(api.message),
        conditions: some(conditions),
        container_statuses: some(regular).filter(|_| was_admitted),
        init_container_statuses: some(init).filter(|_| was_admitted),
        ephemeral_container_statuses: some(ephemeral),
        host_ip: host_ips.first().cloned(),
        host_ips: some(host_ips.iter().map(|ip| HostIP { ip: ip.clone() }).collect()),
        pod_ip: ips.first().cloned(),
        pod_ips: some(ips.into_iter().map(|ip| PodIP { ip }).collect()),
        qos_class: Some(
            api.qos_class
                .unwrap_or_else(|| qos_class(&model.pod).as_str().to_owned()),
        ),
        start_time: state.start_time.map(api_time),
        observed_generation: model.pod.metadata.generation,
        resources: was_admitted.then(|| reported_resources(model, actual, phase)),
        allocated_resources: wanted.requests.clone().filter(|_| was_admitted),
        ..api
    }
}

/// The API keeps whole seconds. With a finer time, a status would never equal the stored one.
fn api_time(at: Timestamp) -> Time {
    Time(Timestamp::from_second(at.as_second()).unwrap_or(at))
}

/// Whether the stored status has the pod's end, and the containers that could add to it are gone
/// or being removed.
fn is_final(model: &PodModel, observed: &PodObservation, api: &PodStatus) -> bool {
    let mut reported = api
        .init_container_statuses
        .iter()
        .chain(&api.container_statuses)
        .flatten();
    let is_complete =
        reported.all(|status| status.state.as_ref().is_none_or(|state| state.running.is_none()));
    model.api_phase_is_terminal() && (observed.containers.is_empty() || model.is_deleted() && is_complete)
}

/// Returns `status.resources`. A running pod reports only the limits that its cgroup has.
fn reported_resources(model: &PodModel, actual: &ResourceRequirements, phase: &str) -> ResourceRequirements {
    let mut resources = actual.clone();
    if phase == "Running" {
        let own = model.own_resources();
        for (list, own) in [
            (&mut resources.requests, own.and_then(|own| own.requests.as_ref())),
            (&mut resources.limits, own.and_then(|own| own.limits.as_ref())),
        ] {
            let is_of_cgroup = |name: &str| {
                matches!(name, "cpu" | "memory") || own.is_some_and(|own| own.contains_key(name))
            };
            list.iter_mut()
                .for_each(|list| list.retain(|name, _| is_of_cgroup(name)));
        }
        if let Some(limits) = &mut resources.limits {
            limits.retain(|name, _| has_cgroup_limit(&model.allocated, name));
        }
    }
    resources.requests.take_if(|list| list.is_empty());
    resources.limits.take_if(|list| list.is_empty());
    resources
}

/// Returns `Some` while a resize hasn't been applied to a container or to the pod's cgroup yet.
/// The inner value is the last error, if any.
pub(crate) fn resizing(
    model: &PodModel,
    observed: &PodObservation,
    state: &PodState,
) -> Option<Option<String>> {
    let mut running = observed.containers.iter().filter(|c| c.is_running());
    let is_behind = running.any(|c| {
        let wanted = model.container(&c.name).map(|spec| &spec.spec.resources);
        let has = state.resources.get(&c.id);
        wanted.is_some() && has.is_some() && wanted != has
    });
    let is_pod_behind = state
        .pod_resources
        .as_ref()
        .is_some_and(|has| has != model.totals());
    (is_behind || is_pod_behind).then(|| {
        state
            .resize_waiting
            .as_ref()
            .map(|waiting| waiting.message.clone())
    })
}

fn pod_ips(observed: &PodObservation, api: &PodStatus) -> Vec<String> {
    let reported = || -> Vec<String> { api.pod_ips.iter().flatten().map(|ip| ip.ip.clone()).collect() };
    match observed.latest_sandbox() {
        Some(sandbox) if !sandbox.ips.is_empty() => sandbox.ips.clone(),
        // The runtime reports no IP addresses for a stopped sandbox, so keep those in the pod's status.
        _ => reported(),
    }
}

fn some<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}

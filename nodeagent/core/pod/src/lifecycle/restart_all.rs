//! Restarts a whole pod when a container with the rule action `RestartAllContainers` ends.
//!
//! The sandbox and the volumes stay. All containers are removed. The container that triggered the restart is
//! removed last, so that an agent that restarts midway still finds it and continues. Follows
//! `computePodActions` and `getContainersToReset` in `pkg/kubelet/kuberuntime` of Kubernetes 1.36: there is
//! no back-off, however often this happens.

use super::starting::stop_within;
use super::{Action, StopCause};
use crate::observation::{ObservedContainer, PodObservation};
use crate::pod_model::{ContainerKind, PodModel};
use crate::pod_state::{PodState, restart_all_triggers};
use jiff::Timestamp;

/// Plans the removal of all containers. Returns true while it is in progress; no container may start then.
pub(super) fn plan(
    model: &PodModel,
    observed: &PodObservation,
    state: &mut PodState,
    now: Timestamp,
    actions: &mut Vec<Action>,
) -> bool {
    let triggers: Vec<&ObservedContainer> = restart_all_triggers(model, observed).collect();
    if triggers.is_empty() {
        return false;
    }
    let is_ephemeral = |c: &ObservedContainer| {
        let spec = model.container(&c.name);
        spec.is_none_or(|spec| spec.kind == ContainerKind::Ephemeral)
    };
    let others = observed.containers.iter().filter(|c| !is_ephemeral(c));
    let others: Vec<_> = others
        .filter(|c| !triggers.iter().any(|trigger| trigger.id == c.id))
        .collect();
    for container in &others {
        if container.is_running() {
            stop_within(state, container, StopCause::PodRestarts, 0, now, actions);
        } else {
            remove(state, container, actions);
        }
    }
    // A container that is being started will be visible soon, and must be removed too.
    if others.is_empty() && state.starting.is_empty() {
        for container in triggers {
            remove(state, container, actions);
        }
    }
    true
}

fn remove(state: &mut PodState, container: &ObservedContainer, actions: &mut Vec<Action>) {
    if state.busy.insert(container.id.clone()) {
        state.container(&container.name).crash.start_over(container);
        actions.push(Action::RemoveContainer {
            id: container.id.clone(),
        });
    }
}

//! Computes the pod's phase from its container statuses.

use super::containers::RESTARTING_ALL;
use crate::pod_model::{ContainerKind, PodContainer, PodModel};
use crate::pod_state::PodState;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus};

#[derive(Default)]
struct ContainerCounts {
    waiting: usize,
    running: usize,
    stopped: usize,
    succeeded: usize,
    /// The number of stopped containers that will be restarted.
    restarting: usize,
}

/// Computes the pod's phase. `stopped` means that no container runs or will run again.
pub(super) fn phase(
    model: &PodModel,
    state: &PodState,
    init: &[ContainerStatus],
    regular: &[ContainerStatus],
    stopped: bool,
) -> &'static str {
    let mut pending_init = false;
    let mut failed_init = false;
    let mut failed_for_good = false;
    for (container, status) in model.init_sequence().zip(init) {
        let sidecar = container.kind == ContainerKind::Sidecar;
        if is_running(status) && end(status).is_none() {
            pending_init |= !sidecar || status.started != Some(true);
        } else if let Some(t) = end(status).or(last_end(status)) {
            failed_init |= !sidecar && t.exit_code != 0;
            failed_for_good |= !sidecar && t.exit_code != 0 && !restarts(model, state, container, t);
        } else {
            pending_init = true;
        }
    }
    let mut tally = ContainerCounts::default();
    for (container, status) in model.by_kind(ContainerKind::Regular).zip(regular) {
        if is_running(status) {
            tally.running += 1;
        } else if let Some(t) = end(status).or(last_end(status)) {
            tally.stopped += 1;
            tally.succeeded += usize::from(end(status).is_some_and(|end| end.exit_code == 0));
            tally.restarting += usize::from(restarts(model, state, container, t));
        } else {
            tally.waiting += 1;
        }
    }
    if failed_for_good {
        return "Failed";
    }
    if stopped {
        let all_succeeded = tally.stopped == tally.succeeded && tally.stopped == regular.len();
        return if all_succeeded && !failed_init && !regular.is_empty() {
            "Succeeded"
        } else {
            "Failed"
        };
    }
    if (pending_init || failed_init) && tally.running == 0 && tally.stopped == 0 || tally.waiting > 0 {
        return "Pending";
    }
    if tally.running > 0 || tally.stopped == 0 {
        return if tally.running > 0 { "Running" } else { "Pending" };
    }
    // Any init container that runs by now is a sidecar, which is stopped after the others.
    if tally.restarting > 0 || init.iter().any(is_running) {
        "Running"
    } else if tally.stopped == tally.succeeded {
        "Succeeded"
    } else {
        "Failed"
    }
}

/// Whether a container is restarted after the termination `end`.
fn restarts(
    model: &PodModel,
    state: &PodState,
    container: &PodContainer,
    end: &ContainerStateTerminated,
) -> bool {
    let id = end.container_id.as_ref().and_then(|id| id.split_once("://"));
    end.reason.as_deref() == Some(RESTARTING_ALL)
        || id.is_some_and(|(_, id)| state.is_replaced(container.name(), id))
        || container.restarts_after(end.exit_code, model.restart_policy)
}

fn is_running(status: &ContainerStatus) -> bool {
    status.state.as_ref().is_some_and(|state| state.running.is_some())
}

fn end(status: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    status.state.as_ref()?.terminated.as_ref()
}

fn last_end(status: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    status.last_state.as_ref()?.terminated.as_ref()
}

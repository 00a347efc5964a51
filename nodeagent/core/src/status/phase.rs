//! Computes the pod's phase from its container statuses.

use super::containers::RESTARTING_ALL;
use crate::pod_model::{ContainerKind, PodContainer, PodModel};
use k8s_openapi::api::core::v1::{ContainerState, ContainerStateTerminated, ContainerStatus};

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
    init: &[ContainerStatus],
    regular: &[ContainerStatus],
    stopped: bool,
) -> &'static str {
    let mut pending_init = false;
    let mut failed_init = false;
    let mut failed_for_good = false;
    for (container, status) in model.init_sequence().zip(init) {
        let state = status.state.as_ref();
        let sidecar = container.kind == ContainerKind::Sidecar;
        match state {
            Some(ContainerState {
                terminated: Some(t), ..
            }) => {
                failed_init |= !sidecar && t.exit_code != 0;
                failed_for_good |= !sidecar && t.exit_code != 0 && !restarts(model, container, t);
            }
            Some(ContainerState { running: Some(_), .. }) => {
                pending_init |= !sidecar || status.started != Some(true);
            }
            _ => match last_end(status) {
                Some(t) => {
                    failed_init |= !sidecar && t.exit_code != 0;
                    failed_for_good |= !sidecar && t.exit_code != 0 && !restarts(model, container, t);
                }
                None => pending_init = true,
            },
        }
    }
    let mut tally = ContainerCounts::default();
    for (container, status) in model.of_kind(ContainerKind::Regular).zip(regular) {
        let again = |t| usize::from(restarts(model, container, t));
        match status.state.as_ref() {
            Some(ContainerState { running: Some(_), .. }) => tally.running += 1,
            Some(ContainerState {
                terminated: Some(t), ..
            }) => {
                tally.stopped += 1;
                tally.succeeded += usize::from(t.exit_code == 0);
                tally.restarting += again(t);
            }
            _ => match last_end(status) {
                Some(t) => {
                    tally.stopped += 1;
                    tally.restarting += again(t);
                }
                None => tally.waiting += 1,
            },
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
    if tally.restarting > 0 {
        "Running"
    } else if tally.stopped == tally.succeeded {
        "Succeeded"
    } else {
        "Failed"
    }
}

/// Whether a container is restarted after the termination `end`.
fn restarts(model: &PodModel, container: &PodContainer, end: &ContainerStateTerminated) -> bool {
    end.reason.as_deref() == Some(RESTARTING_ALL)
        || container.restarts_after(end.exit_code, model.restart_policy)
}

fn last_end(status: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    status.last_state.as_ref()?.terminated.as_ref()
}

//! The pod state machine. It derives actions and a status from the pod's spec, the runtime's observed state,
//! the agent's own state and the time.
//!
//! Follows kubelet `pkg/kubelet/kuberuntime` (`computePodActions`, `computeInitContainerActions`) and
//! `pkg/kubelet/pod_workers.go` of Kubernetes 1.36.

mod events;
mod resizing;
mod restart_all;
mod starting;
mod stopping;

pub use resizing::ResizeStep;

use crate::observation::PodObservation;
use crate::pod_model::{ContainerKind, PodContainer, PodModel, RestartPolicy};
use crate::pod_state::{PodEvent, PodState};
use crate::status::{StatusInputs, pod_status};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PodStatus;

/// Why a container is stopped. This determines the text of the `Killing` event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StopCause {
    PodStops,
    LivenessFailed,
    StartupFailed,
    PostStartFailed,
    SpecChanged,
    /// The runtime doesn't know whether the container runs.
    StateUnknown,
    /// A change of the container's resources requires a restart.
    Resized,
    SandboxLost,
    /// Another container's exit triggered a `RestartAllContainers` rule.
    PodRestarts,
}

impl StopCause {
    pub fn message(&self, model: &PodModel, name: &str) -> String {
        let (subject, sequel) = match model.container(name) {
            Some(container) if container.kind != ContainerKind::Regular => ("Init container", ""),
            Some(container) if self.restarts(model, container) => ("Container", ", will be restarted"),
            _ => ("Container", ""),
        };
        match self {
            Self::PodStops | Self::SandboxLost => format!("Stopping container {name}"),
            Self::LivenessFailed => format!("{subject} {name} failed liveness probe{sequel}"),
            Self::StartupFailed => format!("{subject} {name} failed startup probe{sequel}"),
            Self::SpecChanged => format!("{subject} {name} definition changed{sequel}"),
            Self::StateUnknown => format!("{subject} is in \"unknown\" state, try killing it before restart"),
            Self::Resized => format!("Container {name} resize requires restart"),
            Self::PodRestarts => "killing".to_owned(),
            Self::PostStartFailed => "FailedPostStartHook".to_owned(),
        }
    }

    /// Whether the container is started again, whatever its exit code.
    fn restarts(&self, model: &PodModel, container: &PodContainer) -> bool {
        match self {
            Self::SpecChanged | Self::Resized => true,
            Self::LivenessFailed | Self::StartupFailed => {
                container.restart_policy(model.restart_policy) != RestartPolicy::Never
            }
            _ => false,
        }
    }
}

/// One operation for the caller to execute. All actions of a plan may run concurrently.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    CreateSandbox {
        attempt: u32,
    },
    StartContainer {
        name: String,
        attempt: u32,
        sandbox_id: String,
    },
    StopContainer {
        id: String,
        name: String,
        grace_seconds: i64,
        cause: StopCause,
    },
    /// Runs a sidecar's preStop hook. The sidecar is stopped by a later action.
    PreStop {
        id: String,
        name: String,
        grace_seconds: i64,
    },
    /// Changes one resource of a running container.
    Resize {
        id: String,
        name: String,
        step: ResizeStep,
    },
    /// Changes one setting of the pod's cgroup.
    ResizePod(ResizeStep),
    StopSandbox {
        id: String,
    },
    RemoveContainer {
        id: String,
    },
    RemoveSandbox {
        id: String,
    },
    /// Unmounts the volumes of a terminated pod and deletes those that it owns. Its logs are kept.
    ReleaseVolumes,
    /// Gives the persistent CSI volumes back to their drivers before a shutdown. The pod keeps all its data.
    UnmountClaims,
    /// Removes the pod's volumes, directories and cgroups, then confirms its deletion to the API server.
    /// This action is planned once the runtime has no container or sandbox of the pod.
    Finalize,
}

/// The result of planning: the actions to execute, the pod's status, and when to plan again at the latest.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub actions: Vec<Action>,
    pub status: PodStatus,
    pub events: Vec<PodEvent>,
    pub wake_after: Option<SignedDuration>,
    /// Whether all containers have stopped and none will be restarted.
    pub finished: bool,
}

/// Plans the next actions for a pod and computes its status.
pub fn plan(
    model: &PodModel,
    observed: &PodObservation,
    state: &mut PodState,
    inputs: &StatusInputs,
    now: Timestamp,
) -> Plan {
    state.note(model, observed, now);
    let mut wake = Wake::default();
    let mut actions = Vec::new();
    let mut finished = false;
    if state.is_terminating(model) {
        finished = stopping::plan(model, observed, state, now, &mut actions);
    } else {
        starting::plan(model, observed, state, now, &mut actions, &mut wake);
        events::follow_resize(model, observed, state);
        if let Some(deadline) = state.active_deadline(model) {
            wake.at(deadline, now);
        }
    }
    let status = pod_status(model, observed, state, inputs, now);
    Plan {
        actions,
        status,
        events: std::mem::take(&mut state.events),
        wake_after: wake.after,
        finished,
    }
}

/// The earliest time at which the plan may change without any new event.
#[derive(Debug, Default)]
struct Wake {
    after: Option<SignedDuration>,
}

impl Wake {
    fn at(&mut self, time: Timestamp, now: Timestamp) {
        let wait = time.duration_since(now).max(SignedDuration::ZERO);
        self.after = Some(self.after.map_or(wait, |after| after.min(wait)));
    }
}

//! The pod state machine: desired pod + observed runtime + memory + now → actions and status.
//!
//! Follows kubelet `pkg/kubelet/kuberuntime` (`computePodActions`, `computeInitContainerActions`) and
//! `pkg/kubelet/pod_workers.go` of Kubernetes 1.36.

mod backoff;
mod restart_all;
mod starting;
mod state;
mod stopping;

pub use backoff::CrashBackoff;
pub(crate) use restart_all::is_due as restarts_all;
pub use state::{PodState, SHUT_DOWN, TerminationCause, TrackedContainer, WHOLE_POD, Waiting};

use crate::observation::PodObservation;
use crate::pod_model::PodModel;
use crate::status::{StatusInputs, pod_status};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PodStatus;

/// Why a container is stopped; the text of the `Killing` event follows from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StopCause {
    PodStops,
    LivenessFailed,
    StartupFailed,
    SpecChanged,
    /// A change of its resources requires a restart.
    Resized,
    SandboxLost,
    /// Another container ended in a way that makes the whole pod start over.
    PodRestarts,
}

impl StopCause {
    pub fn message(&self, container: &str) -> String {
        match self {
            Self::PodStops => format!("Stopping container {container}"),
            Self::LivenessFailed => {
                format!("Container {container} failed liveness probe, will be restarted")
            }
            Self::StartupFailed => format!("Container {container} failed startup probe, will be restarted"),
            Self::SpecChanged => format!("Container {container} definition changed, will be restarted"),
            Self::Resized => format!("Container {container} resize requires restart"),
            Self::PodRestarts => {
                format!("Container {container} will be restarted with all others of the pod")
            }
            Self::SandboxLost => "Pod sandbox changed, it will be killed and re-created.".to_owned(),
        }
    }
}

/// One thing for the shell to do. Every one may run at the same time as the others of its plan.
#[derive(Debug, Clone, PartialEq, Eq)]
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
    /// Runs the preStop hook of a sidecar, which stops later.
    PreStop {
        id: String,
        name: String,
        grace_seconds: i64,
    },
    /// Sets the resources of a running container and its pod according to the current spec.
    Resize {
        id: String,
        name: String,
    },
    /// Sets the resources of the pod as a whole according to its current spec.
    ResizePod,
    StopSandbox {
        id: String,
    },
    RemoveContainer {
        id: String,
    },
    RemoveSandbox {
        id: String,
    },
    /// The pod has ended. Its volumes are unmounted, and those that belong to it are deleted. Its logs stay.
    ReleaseVolumes,
    /// Nothing of the pod is left in the runtime: remove its volumes, directories and cgroups, then report to the API
    /// server that the pod is gone.
    Finalize,
}

/// The actions, the status, and when to plan again if nothing happens before.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub actions: Vec<Action>,
    pub status: PodStatus,
    pub wake_after: Option<SignedDuration>,
    /// Nothing of the pod runs or will run again.
    pub finished: bool,
}

/// The next step of a pod.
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
        if let Some(deadline) = state.active_deadline(model) {
            wake.at(deadline, now);
        }
    }
    let status = pod_status(model, observed, state, inputs, now);
    Plan {
        actions,
        status,
        wake_after: wake.after,
        finished,
    }
}

/// The earliest time at which the plan may change by itself.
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

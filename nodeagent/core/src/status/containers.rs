//! One `ContainerStatus` for each container of the pod.

use super::StatusInputs;
use crate::observation::{ContainerState as Observed, ObservedContainer, PodObservation};
use crate::pod_model::{ContainerKind, PodContainer, PodModel};
use crate::pod_state::PodState;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus,
    ResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// The termination and waiting reason of a container that was removed for a restart of the whole pod.
pub(super) const RESTARTING_ALL: &str = "RestartingAllContainers";

/// The limit for all termination messages of one pod together, in bytes.
const MAX_MESSAGES: usize = 12 << 10;

pub(super) struct Builder<'a> {
    pub model: &'a PodModel,
    pub observed: &'a PodObservation,
    pub state: &'a PodState,
    pub inputs: &'a StatusInputs,
    pub now: Timestamp,
}

impl Builder<'_> {
    pub fn build(&self, wanted: impl Fn(ContainerKind) -> bool) -> Vec<ContainerStatus> {
        self.model
            .containers
            .iter()
            .filter(|c| wanted(c.kind))
            .map(|c| self.status(c))
            .collect()
    }

    fn status(&self, container: &PodContainer) -> ContainerStatus {
        let name = container.name();
        let old = self.reported(container);
        let Some(latest) = self.observed.latest(name) else {
            return self.never_observed(container, old);
        };
        let ended = (latest.state == Observed::Exited).then(|| self.terminated(latest));
        let mut last = self.observed.previous(name).map(|c| self.terminated(c));
        let mut state = match latest.state {
            Observed::Running | Observed::Unknown => running(latest),
            Observed::Exited => terminated_state(ended.clone()),
            Observed::Created => waiting(self.waiting_reason(), None),
        };
        if !latest.is_running()
            && let Some((reason, message)) = self.restart_delay_reason(container, latest)
        {
            state = waiting(&reason, Some(message));
            last = ended.or(last);
        }
        if last.is_none() {
            last = old
                .as_ref()
                .filter(|o| o.restart_count >= to_i32(latest.attempt) && latest.attempt > 0)
                .and_then(|o| o.last_state.as_ref()?.terminated.clone());
        }
        let (started, ready) = self.started_and_ready(container, latest);
        ContainerStatus {
            name: name.to_owned(),
            image: image_name(container, latest),
            image_id: latest.image_id.clone(),
            container_id: Some(self.container_id(latest)),
            restart_count: to_i32(latest.attempt),
            ready,
            started: Some(started),
            state: Some(state),
            last_state: Some(ContainerState {
                terminated: last,
                ..ContainerState::default()
            }),
            // Report the actual resources, which may differ from the spec. Always set this field, because clients read
            // it without checking whether it exists.
            resources: self
                .state
                .resources
                .get(&latest.id)
                .filter(|_| latest.is_running())
                .map(|has| has.clone().unwrap_or_default()),
            allocated_resources: self
                .allocated(container, latest)
                .and_then(|resources| resources.requests.clone())
                .filter(|_| latest.is_running()),
            allocated_resources_status: self.state.devices.get(name).cloned(),
            ..ContainerStatus::default()
        }
    }

    /// Returns the resources that the node reserves for the container. These are the resources in its spec, or its
    /// current resources while a resize is pending because the node lacks capacity.
    fn allocated<'a>(
        &'a self,
        container: &'a PodContainer,
        latest: &ObservedContainer,
    ) -> Option<&'a ResourceRequirements> {
        if self.state.resize_pending.is_none() {
            return container.spec.resources.as_ref();
        }
        self.state.resources.get(&latest.id)?.as_ref()
    }

    fn never_observed(&self, container: &PodContainer, old: Option<ContainerStatus>) -> ContainerStatus {
        if let Some(gone) = self.removed_for_restart(container) {
            return gone;
        }
        if let Some(old) = &old
            && old.state.as_ref().is_some_and(|s| s.terminated.is_some())
        {
            // The runtime has lost the container, for example in a reboot, so keep the reported status.
            return ContainerStatus {
                ready: container.kind == ContainerKind::Init && old.ready,
                ..old.clone()
            };
        }
        let state = match self
            .state
            .containers
            .get(container.name())
            .and_then(|m| m.waiting.as_ref())
        {
            Some(w) if !self.state.is_terminating(self.model) => waiting(&w.reason, Some(w.message.clone())),
            _ => waiting(self.waiting_reason(), None),
        };
        ContainerStatus {
            name: container.name().to_owned(),
            image: container.spec.image.clone().unwrap_or_default(),
            image_id: String::new(),
            ready: false,
            started: Some(false),
            restart_count: old.map_or(0, |o| o.restart_count),
            state: Some(state),
            last_state: Some(ContainerState::default()),
            ..ContainerStatus::default()
        }
    }

    /// Returns the status of a container that was removed for a restart of the whole pod and isn't recreated yet.
    fn removed_for_restart(&self, container: &PodContainer) -> Option<ContainerStatus> {
        if !self.model.can_restart_all() || self.state.is_terminating(self.model) {
            return None;
        }
        let last = self.state.last_attempt(self.model, container.name())?;
        let text = "The container was removed because all containers of the pod restart".to_owned();
        let ended = ContainerStateTerminated {
            exit_code: 137,
            reason: Some(RESTARTING_ALL.to_owned()),
            message: Some(text.clone()),
            ..ContainerStateTerminated::default()
        };
        Some(ContainerStatus {
            name: container.name().to_owned(),
            image: container.spec.image.clone().unwrap_or_default(),
            started: Some(false),
            restart_count: to_i32(last + 1),
            state: Some(waiting(RESTARTING_ALL, Some(text))),
            last_state: Some(ContainerState {
                terminated: Some(ended),
                ..ContainerState::default()
            }),
            ..ContainerStatus::default()
        })
    }

    /// Returns the waiting reason and message of a stopped container whose restart is delayed.
    fn restart_delay_reason(
        &self,
        container: &PodContainer,
        latest: &ObservedContainer,
    ) -> Option<(String, String)> {
        if self.state.is_terminating(self.model) {
            return None;
        }
        let restarts = latest.state != Observed::Exited
            || container.restarts_after(latest.exit_code, self.model.restart_policy);
        let state = self.state.containers.get(container.name())?;
        if !restarts {
            return None;
        }
        if let Some(w) = &state.waiting {
            return Some((w.reason.clone(), w.message.clone()));
        }
        (latest.state == Observed::Exited && state.crash.until(latest, self.now) > self.now).then(|| {
            let message = format!(
                "back-off {} restarting failed container={} pod={}_{}({})",
                short_duration(state.crash.delay().as_secs()),
                container.name(),
                self.model.name,
                self.model.namespace,
                self.model.uid,
            );
            ("CrashLoopBackOff".to_owned(), message)
        })
    }

    fn started_and_ready(&self, container: &PodContainer, latest: &ObservedContainer) -> (bool, bool) {
        if container.kind == ContainerKind::Init {
            let done = latest.state == Observed::Exited && latest.exit_code == 0;
            return (latest.is_running(), done);
        }
        if !latest.is_running() || self.state.starting.contains(container.name()) {
            return (false, false);
        }
        let (startup, readiness, _) = self.state.probes(container.name(), &latest.id);
        let started = container.spec.startup_probe.is_none() || startup == Some(true);
        let ready = container.kind != ContainerKind::Ephemeral
            && started
            && (container.spec.readiness_probe.is_none() || readiness == Some(true));
        (started, ready)
    }

    fn terminated(&self, container: &ObservedContainer) -> ContainerStateTerminated {
        let state = self.state.containers.get(&container.name);
        let termination_message = state.and_then(|m| m.termination_messages.get(&container.id));
        let parts = [&container.message].into_iter().chain(termination_message);
        let parts: Vec<&str> = parts
            .map(String::as_str)
            .filter(|part| !part.is_empty())
            .collect();
        let mut message = parts.join(": ");
        let share = MAX_MESSAGES / self.model.containers.len().max(1);
        message.truncate(message.floor_char_boundary(share));
        let reason = match (container.reason.as_str(), container.exit_code) {
            ("", 0) => "Completed",
            ("", _) => "Error",
            (reason, _) => reason,
        };
        ContainerStateTerminated {
            container_id: Some(self.container_id(container)),
            exit_code: container.exit_code,
            reason: Some(reason.to_owned()),
            message: Some(message).filter(|message| !message.is_empty()),
            started_at: container.started_at.map(Time),
            finished_at: container.finished_at.map(Time),
            signal: None,
        }
    }

    fn container_id(&self, container: &ObservedContainer) -> String {
        format!("{}://{}", self.inputs.runtime_name, container.id)
    }

    /// Returns the default waiting reason of a container that hasn't started yet.
    fn waiting_reason(&self) -> &'static str {
        if self.model.init_sequence().next().is_some() {
            "PodInitializing"
        } else {
            "ContainerCreating"
        }
    }

    fn reported(&self, container: &PodContainer) -> Option<ContainerStatus> {
        let status = self.model.pod.status.as_ref()?;
        let list = match container.kind {
            ContainerKind::Init | ContainerKind::Sidecar => &status.init_container_statuses,
            ContainerKind::Regular => &status.container_statuses,
            ContainerKind::Ephemeral => &status.ephemeral_container_statuses,
        };
        list.iter()
            .flatten()
            .find(|s| s.name == container.name())
            .cloned()
    }
}

fn image_name(container: &PodContainer, latest: &ObservedContainer) -> String {
    if latest.image.is_empty() {
        container.spec.image.clone().unwrap_or_default()
    } else {
        latest.image.clone()
    }
}

fn running(container: &ObservedContainer) -> ContainerState {
    ContainerState {
        running: Some(ContainerStateRunning {
            started_at: container.started_at.map(Time),
        }),
        ..ContainerState::default()
    }
}

fn terminated_state(terminated: Option<ContainerStateTerminated>) -> ContainerState {
    ContainerState {
        terminated,
        ..ContainerState::default()
    }
}

fn waiting(reason: &str, message: Option<String>) -> ContainerState {
    ContainerState {
        waiting: Some(ContainerStateWaiting {
            reason: Some(reason.to_owned()),
            message,
        }),
        ..ContainerState::default()
    }
}

fn to_i32(attempt: u32) -> i32 {
    i32::try_from(attempt).unwrap_or(i32::MAX)
}

/// Formats whole seconds as Go does: `10s`, `1m20s`, `5m0s`.
fn short_duration(seconds: i64) -> String {
    if seconds < 60 {
        format!("{seconds}s")
    } else {
        format!("{}m{}s", seconds / 60, seconds % 60)
    }
}

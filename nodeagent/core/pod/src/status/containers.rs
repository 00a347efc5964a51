//! One `ContainerStatus` for each container of the pod.

use super::{StatusInputs, api_time};
use crate::observation::{ContainerState as Observed, ObservedContainer, PodObservation};
use crate::pod_model::{ContainerKind, PodContainer, PodModel};
use crate::pod_state::{KILLED, PodState, STATUS_UNKNOWN, is_lost};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus,
    ContainerUser, ResourceRequirements, VolumeMountStatus,
};

/// The termination and waiting reason of a container that was removed for a restart of the whole pod.
pub(super) const RESTARTING_ALL: &str = "RestartingAllContainers";

const REMOVED_FOR_RESTART: &str = "The container is removed because RestartAllContainers in place";
const LOST: &str =
    "The container could not be located when the pod was deleted.  The container used to be Running";
const INTERRUPTED: &str = "The container was stopped with its node, and starts again with it";
const NEVER_ENDED: &str = "The container could not be located when the pod was terminated";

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
            .map(|c| ContainerStatus {
                volume_mounts: self.volume_mounts(c),
                ..self.status(c)
            })
            .collect()
    }

    fn status(&self, container: &PodContainer) -> ContainerStatus {
        let name = container.name();
        let old = self.reported(container);
        if let Some(old) = old.filter(|old| self.gets_new_image(container, old)) {
            return old.clone();
        }
        // A container is being created until its postStart hook has ended.
        let is_new = |latest: &ObservedContainer| {
            latest.attempt == 0 && latest.state != Observed::Exited && self.state.starting.contains(name)
        };
        let Some(latest) = self.observed.latest(name).filter(|latest| !is_new(latest)) else {
            return self.never_observed(container, old.cloned());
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
        if last.is_none() && latest.attempt > 0 {
            last = self.removed_attempt(old, latest);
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
            resources: Some(self.resources(name, latest)),
            allocated_resources: container
                .spec
                .resources
                .as_ref()
                .and_then(|resources| resources.requests.clone()),
            user: latest
                .user
                .clone()
                .map(|user| ContainerUser { linux: Some(user) }),
            allocated_resources_status: self.state.devices.get(name).cloned(),
            ..ContainerStatus::default()
        }
    }

    /// Whether the successor of the reported container is being started, because its image has changed. A
    /// kubelet stops and starts them in one `SyncPod` and reports nothing in between, so only a probe or a
    /// failure makes the pod unready.
    fn gets_new_image(&self, container: &PodContainer, old: &ContainerStatus) -> bool {
        let name = container.name();
        let is_outdated = |attempt: &ObservedContainer| {
            self.state.is_replaced(name, &attempt.id)
                && attempt.spec_hash != container.hash()
                && old.container_id == Some(self.container_id(attempt))
        };
        self.state.starting.contains(name)
            && old.ready
            && container.spec.readiness_probe.is_none()
            && !self.state.is_terminating(self.model)
            && self.observed.attempts(name).any(is_outdated)
    }

    /// Returns the actual resources of a running container, and the declared ones of any other.
    /// As upstream, limits from the pod show only for a container that has a limit of its own.
    fn resources(&self, name: &str, latest: &ObservedContainer) -> ResourceRequirements {
        let declared = self.model.declared_resources(name);
        let actual = self
            .state
            .resources
            .get(&latest.id)
            .filter(|_| latest.is_running());
        let mut resources = actual
            .map_or(declared, Option::as_ref)
            .cloned()
            .unwrap_or_default();
        if declared.is_none_or(|declared| declared.limits.is_none()) {
            resources.limits = None;
        }
        resources
    }

    fn volume_mounts(&self, container: &PodContainer) -> Option<Vec<VolumeMountStatus>> {
        // After a restart of the agent, only the reported status tells what the runtime has done.
        let was_recursive = |path: &str| {
            let mounts = self
                .reported(container)
                .and_then(|status| status.volume_mounts.as_ref());
            let mut mounts = mounts.into_iter().flatten();
            mounts.any(|m| m.mount_path == path && m.recursive_read_only.as_deref() == Some("Enabled"))
        };
        let mounts = container.spec.volume_mounts.iter().flatten().map(|mount| {
            let is_recursive = matches!(
                mount.recursive_read_only.as_deref(),
                Some("Enabled" | "IfPossible")
            ) && self
                .state
                .recursive_read_only
                .unwrap_or_else(|| was_recursive(&mount.mount_path));
            let read_only = mount.read_only.filter(|is_so| *is_so);
            VolumeMountStatus {
                name: mount.name.clone(),
                mount_path: mount.mount_path.clone(),
                read_only,
                recursive_read_only: read_only
                    .map(|_| if is_recursive { "Enabled" } else { "Disabled" }.to_owned()),
                ..VolumeMountStatus::default()
            }
        });
        super::some(mounts.collect())
    }

    /// Returns how the attempt before `latest` has ended, if the runtime doesn't have it any more.
    fn removed_attempt(
        &self,
        old: Option<&ContainerStatus>,
        latest: &ObservedContainer,
    ) -> Option<ContainerStateTerminated> {
        let is_current = old.is_some_and(|old| old.restart_count >= to_i32(latest.attempt));
        let state = old.and_then(|old| if is_current { &old.last_state } else { &old.state }.as_ref());
        let reported = state.and_then(|state| state.terminated.clone());
        // The status for the moment of the removal may never have been written.
        reported.or_else(|| {
            self.model
                .can_restart_all()
                .then(|| killed(RESTARTING_ALL, REMOVED_FOR_RESTART))
        })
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
        let old = old.unwrap_or_default();
        let mut last = old.last_state.and_then(|state| state.terminated);
        let mut restart_count = old.restart_count;
        if is_lost(self.model, container) && old.container_id.is_some() {
            // Without a last state, the pod would go back to `Pending`.
            last = Some(killed(STATUS_UNKNOWN, LOST));
            restart_count = restart_count.saturating_add((!self.state.is_terminating(self.model)).into());
        }
        ContainerStatus {
            name: container.name().to_owned(),
            image: container.spec.image.clone().unwrap_or_default(),
            image_id: String::new(),
            ready: false,
            started: Some(false),
            restart_count,
            state: Some(state),
            last_state: Some(terminated_state(last)),
            ..ContainerStatus::default()
        }
    }

    /// Returns the status of a container that was removed for a restart of the whole pod and
    /// isn't recreated yet.
    fn removed_for_restart(&self, container: &PodContainer) -> Option<ContainerStatus> {
        if !self.model.can_restart_all()
            || self.observed.latest(container.name()).is_some()
            || self.state.is_terminating(self.model)
        {
            return None;
        }
        let last = self.state.last_attempt(self.model, container.name())?;
        let tracked = self.state.containers.get(container.name());
        let state = match tracked.and_then(|tracked| tracked.waiting.as_ref()) {
            Some(failure) => waiting(&failure.reason, Some(failure.message.clone())),
            None => waiting(RESTARTING_ALL, Some(REMOVED_FOR_RESTART.to_owned())),
        };
        Some(ContainerStatus {
            name: container.name().to_owned(),
            image: container.spec.image.clone().unwrap_or_default(),
            started: Some(false),
            restart_count: to_i32(last + 1),
            state: Some(state),
            last_state: Some(terminated_state(Some(killed(
                RESTARTING_ALL,
                REMOVED_FOR_RESTART,
            )))),
            ..ContainerStatus::default()
        })
    }

    /// Returns the waiting reason and message of a stopped container whose restart is delayed.
    fn restart_delay_reason(
        &self,
        container: &PodContainer,
        latest: &ObservedContainer,
    ) -> Option<(String, String)> {
        // The API server doesn't let a container of an `OnFailure` pod leave the state
        // `terminated` after an exit with 0.
        let ends =
            self.state.cause.is_some() || self.model.is_deleted() || self.model.api_phase_is_terminal();
        let failure = self
            .state
            .containers
            .get(container.name())
            .and_then(|tracked| tracked.waiting.as_ref());
        if self.state.interrupted.contains(&latest.id) && !ends && failure.is_none() {
            return Some(("Interrupted".to_owned(), INTERRUPTED.to_owned()));
        }
        if self.state.is_terminating(self.model) {
            return None;
        }
        let restarts = latest.state != Observed::Exited || self.state.restarts(self.model, container, latest);
        let state = self.state.containers.get(container.name())?;
        if !restarts {
            return None;
        }
        if let Some(w) = &state.waiting {
            return Some((w.reason.clone(), w.message.clone()));
        }
        (latest.state == Observed::Exited && state.crash.until(latest, self.now) > self.now).then(|| {
            let message = format!(
                "back-off {} restarting failed container={} pod={}",
                short_duration(state.crash.delay().as_secs()),
                container.name(),
                self.model.full_name(),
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
        ContainerStateTerminated {
            container_id: Some(self.container_id(container)),
            exit_code: container.exit_code,
            reason: Some(container.termination_reason().to_owned()),
            message: Some(message).filter(|message| !message.is_empty()),
            // The kubelet reports the epoch for a container that couldn't be started.
            started_at: Some(api_time(container.started_at.unwrap_or_default())),
            finished_at: container.finished_at.map(api_time),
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

    fn reported(&self, container: &PodContainer) -> Option<&ContainerStatus> {
        let status = self.model.pod.status.as_ref()?;
        let list = match container.kind {
            ContainerKind::Init | ContainerKind::Sidecar => &status.init_container_statuses,
            ContainerKind::Regular => &status.container_statuses,
            ContainerKind::Ephemeral => &status.ephemeral_container_statuses,
        };
        list.iter().flatten().find(|s| s.name == container.name())
    }
}

/// Reports the containers of an ended pod that were about to start as terminated. Those behind an unfinished
/// init container keep waiting. Follows `TerminatePod` in `pkg/kubelet/status/status_manager.go`.
pub(super) fn end_waiting(init: &mut [ContainerStatus], regular: &mut [ContainerStatus]) {
    let end = |state: &Option<ContainerState>| state.as_ref()?.terminated.as_ref().map(|end| end.exit_code);
    let is_waiting = |status: &ContainerStatus| status.state.as_ref().is_some_and(|s| s.waiting.is_some());
    let has_run = |status: &ContainerStatus| !is_waiting(status) || end(&status.last_state).is_some();
    let is_initialized =
        regular.iter().any(has_run) || init.last().is_none_or(|last| end(&last.state) == Some(0));
    let reached = init.iter().rposition(has_run).unwrap_or(0) + 1;
    let regular = regular.iter_mut().filter(|_| is_initialized);
    for status in init.iter_mut().take(reached).chain(regular) {
        if is_waiting(status) {
            status.state = Some(terminated_state(Some(killed(STATUS_UNKNOWN, NEVER_ENDED))));
        }
    }
}

/// The end of a container whose real end is unknown.
fn killed(reason: &str, message: &str) -> ContainerStateTerminated {
    ContainerStateTerminated {
        exit_code: KILLED,
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        ..ContainerStateTerminated::default()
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
            started_at: container.started_at.map(api_time),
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

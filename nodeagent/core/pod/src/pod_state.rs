//! The state of a pod that only the agent has, and not the runtime: actions in flight, failures
//! and probe results.

mod backoff;
mod events;

pub use backoff::CrashBackoff;
pub use events::PodEvent;
pub(crate) use events::ResizeReport;

use crate::admission::{ResizePending, actuated};
use crate::container::pod_resources;
use crate::observation::{ContainerState, ObservedContainer, PodObservation};
use crate::pod_model::{ContainerKind, PodContainer, PodModel, RestartPolicy};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, ResourceRequirements, ResourceStatus};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The status reason of a pod that was terminated by a node shutdown.
pub const SHUT_DOWN: &str = "Terminated";
/// The status reason of a pod that has made room for a critical pod.
const PREEMPTING: &str = "Preempting";
/// The termination reason of a container whose end nobody has seen.
pub(crate) const STATUS_UNKNOWN: &str = "ContainerStatusUnknown";
/// The exit code that is reported for such a container, which is that of SIGKILL.
pub(crate) const KILLED: i32 = 137;
/// The longest possible retry delay. A retry time further ahead means that the clock has been set back.
const MAX_RETRY_DELAY: SignedDuration = SignedDuration::from_mins(6);

/// The last failure of an operation, and when to retry it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiting {
    pub reason: String,
    pub message: String,
    pub retry_at: Timestamp,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrackedContainer {
    /// The number of the newest attempt, even if it is gone from the runtime.
    pub last_attempt: Option<u32>,
    pub waiting: Option<Waiting>,
    pub crash: CrashBackoff,
    /// The runtime ID of the last attempt whose back-off was reported.
    pub backed_off: String,
    /// The runtime ID of the last attempt that was stopped to be restarted.
    pub replaced: Option<String>,
    /// The runtime ID of the container instance that the stored probe results belong to.
    pub probed_id: String,
    pub startup: Option<bool>,
    pub ready: Option<bool>,
    pub live: Option<bool>,
    /// The contents of the termination message file, by runtime ID.
    pub termination_messages: BTreeMap<String, String>,
}

/// Why the node terminates a pod that hasn't been deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TerminationCause {
    pub reason: String,
    pub message: String,
    /// Whether the termination is caused by the node and isn't the pod's fault.
    /// Jobs may count disruptions differently from failures.
    pub is_disruption: bool,
    /// Overrides the pod's termination grace period.
    pub grace_seconds: Option<i64>,
}

impl TerminationCause {
    pub fn preemption() -> Self {
        Self {
            reason: PREEMPTING.to_owned(),
            message: "Preempted in order to admit critical pod".to_owned(),
            is_disruption: true,
            grace_seconds: None,
        }
    }

    /// Returns the message of the pod's `DisruptionTarget` condition.
    pub(crate) fn disruption(&self) -> Option<&str> {
        self.is_disruption.then_some(match self.reason.as_str() {
            PREEMPTING => "Pod was preempted by Kubelet to accommodate a critical pod.",
            _ => &self.message,
        })
    }
}

/// Why all pods of a node are stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shutdown {
    /// The machine goes down, and nobody knows for how long.
    Machine,
    /// A local cluster is stopped, and will go on as it was.
    Suspension,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct PodState {
    pub containers: BTreeMap<String, TrackedContainer>,
    /// Names of containers whose start (pull, create, start, postStart) is in flight.
    pub starting: BTreeSet<String>,
    /// Runtime IDs of the containers that are being stopped, each with the time at which it will be killed.
    pub stopping: BTreeMap<String, Timestamp>,
    /// Runtime IDs of the sidecars whose preStop hook was started, mapped to true once the hook has finished.
    pub hooks: BTreeMap<String, bool>,
    /// Runtime IDs of the sandboxes and containers that are being removed or stopped.
    /// It also holds `"sandbox"` while a sandbox is being created.
    pub busy: BTreeSet<String>,
    /// Runtime IDs of the sandboxes that were stopped.
    /// One that has died by itself still has its address and host ports.
    pub stopped_sandboxes: BTreeSet<String>,
    /// The last failure to set up the volumes or to create the sandbox.
    pub sandbox_waiting: Option<Waiting>,
    pub cause: Option<TerminationCause>,
    /// Set during a node shutdown: containers must stop within this many seconds, and restart
    /// after the next boot.
    pub shutdown_grace_seconds: Option<i64>,
    /// Runtime IDs of the containers that a [`Shutdown::Suspension`] has stopped.
    /// They restart whatever their exit code.
    pub interrupted: BTreeSet<String>,
    /// Whether the release of the terminated pod's volumes has been started.
    pub released: bool,
    /// Whether the unmounting of its claims for a shutdown has been started.
    pub unmounted: bool,
    /// The pod object is gone from the API server, or was never there.
    pub removed: bool,
    /// Whether the removed pod has lost its grace period, as by a forced deletion.
    pub forced: bool,
    pub terminating_since: Option<Timestamp>,
    pub start_time: Option<Timestamp>,
    pub finalizing: bool,
    /// The actual resources of running containers, by runtime ID.
    /// A new container is assumed to match its spec.
    pub resources: BTreeMap<String, Option<ResourceRequirements>>,
    /// The pod's total resources that are applied to its cgroup. `None` while no container runs.
    pub pod_resources: Option<ResourceRequirements>,
    /// Whether the runtime has recursive read-only mounts.
    /// It is known once a container that wants one was created.
    pub recursive_read_only: Option<bool>,
    /// Whether a step of a resize is in flight.
    pub is_resizing: bool,
    /// Why the requested resize can't be applied now.
    pub resize_pending: Option<ResizePending>,
    /// The health of the allocated devices, by the name of the regular container.
    pub devices: BTreeMap<String, Vec<ResourceStatus>>,
    /// The failure of the last step of a resize.
    pub resize_waiting: Option<Waiting>,
    pub resize_report: ResizeReport,
    /// The runtime ID of the last sandbox whose loss was reported.
    pub lost_sandbox: String,
    /// The events for the next plan.
    pub events: Vec<PodEvent>,
}

impl PodState {
    pub fn container(&mut self, name: &str) -> &mut TrackedContainer {
        self.containers.entry(name.to_owned()).or_default()
    }

    /// Handles a change of the pod. A container with a new image or new resources doesn't wait
    /// out its back-off.
    pub fn respecify(&mut self, old: &PodModel, new: &PodModel) {
        let mut is_resized = old.own_resources() != new.own_resources();
        for container in &new.containers {
            let Some(old) = old.container(container.name()) else {
                continue;
            };
            if old.spec.image != container.spec.image {
                self.container(container.name()).waiting = None;
            }
            if old.spec.resources != container.spec.resources {
                self.container(container.name()).crash.reset();
                is_resized = true;
            }
        }
        // Before the first plan, the change may go back to what an earlier agent has granted.
        if is_resized && self.start_time.is_some() {
            (self.resize_report.is_granted, self.resize_waiting) = (true, None);
        }
    }

    /// Records that a step of a resize was applied to the container with this runtime ID, or else to the pod.
    pub fn resized(&mut self, id: Option<String>, result: Result<ResourceRequirements, Waiting>) {
        (self.is_resizing, self.resize_waiting) = (false, None);
        match (result, id) {
            (Ok(has), Some(id)) => {
                self.resources.insert(id, Some(has));
            }
            (Ok(has), None) => self.pod_resources = Some(has),
            (Err(waiting), _) => self.resize_waiting = Some(waiting),
        }
    }

    /// Whether another attempt follows the one that has `ended`.
    pub(crate) fn restarts(
        &self,
        model: &PodModel,
        container: &PodContainer,
        ended: &ObservedContainer,
    ) -> bool {
        self.is_replaced(container.name(), &ended.id)
            || container.restarts_after(ended.exit_code, model.restart_policy)
    }

    pub(crate) fn is_replaced(&self, name: &str, id: &str) -> bool {
        let tracked = self.containers.get(name);
        self.interrupted.contains(id)
            || tracked.is_some_and(|tracked| tracked.replaced.as_deref() == Some(id))
    }

    /// Terminates the pod permanently. The first cause stays, but a later one can shorten the grace period.
    pub fn terminate(&mut self, cause: TerminationCause) {
        let grace = cause.grace_seconds;
        let first = self.cause.get_or_insert(cause);
        first.grace_seconds = first.grace_seconds.into_iter().chain(grace).min();
    }

    /// Handles a node shutdown. A pod with `restartPolicy: Always` restarts after the next boot; any other
    /// pod is terminated as disrupted. Follows `killPods` in kubelet `pkg/kubelet/nodeshutdown`.
    ///
    /// After a suspension, a pod with `OnFailure` restarts too.
    pub fn shut_down(&mut self, model: &PodModel, shutdown: Shutdown, grace_seconds: i64) {
        self.shutdown_grace_seconds = Some(grace_seconds);
        let resumes = match model.restart_policy {
            RestartPolicy::Always => true,
            RestartPolicy::OnFailure => shutdown != Shutdown::Machine,
            RestartPolicy::Never => false,
        };
        if !resumes && !self.is_terminating(model) {
            self.cause.get_or_insert(TerminationCause {
                reason: SHUT_DOWN.to_owned(),
                message: "Pod was terminated in response to imminent node shutdown.".to_owned(),
                is_disruption: true,
                grace_seconds: None,
            });
        }
    }

    /// Notes the running containers of a suspended `OnFailure` pod, because an exit with 0 on
    /// SIGTERM doesn't mean that their work is done. Returns whether [`Self::interrupted`] has
    /// grown; the next agent then needs it.
    pub fn note_interruptions(&mut self, model: &PodModel, observed: &PodObservation) -> bool {
        let rests = self.shutdown_grace_seconds.is_some() && self.cause.is_none() && !model.is_deleted();
        if !rests || model.restart_policy != RestartPolicy::OnFailure {
            return false;
        }
        let may_restart = |running: &&ObservedContainer| {
            model.container(&running.name).is_some_and(|container| {
                container.kind == ContainerKind::Regular
                    && container.restart_policy(model.restart_policy) == RestartPolicy::OnFailure
            })
        };
        let before = self.interrupted.len();
        let running = observed.containers.iter().filter(|c| c.is_running());
        self.interrupted
            .extend(running.filter(may_restart).map(|c| c.id.clone()));
        self.interrupted.len() > before
    }

    /// Returns the startup, readiness and liveness results of the container with this runtime ID.
    /// Unknown results are `None`.
    pub fn probes(&self, name: &str, id: &str) -> (Option<bool>, Option<bool>, Option<bool>) {
        match self.containers.get(name) {
            Some(c) if c.probed_id == id => (c.startup, c.ready, c.live),
            _ => (None, None, None),
        }
    }

    /// Returns the last attempt number of a container that is gone from the runtime, from this state or else
    /// from the pod's status.
    pub fn last_attempt(&self, model: &PodModel, name: &str) -> Option<u32> {
        let seen = self.containers.get(name).and_then(|m| m.last_attempt);
        seen.or_else(|| {
            let reported = reported_status(model, |status| status.name == name)?;
            let count = u32::try_from(reported.restart_count).ok()?;
            let is_waiting = reported.state.as_ref().is_some_and(|s| s.waiting.is_some());
            match reported.container_id {
                Some(_) => Some(count),
                // A waiting container without an ID reports the number of its next attempt.
                None if is_waiting => count.checked_sub(1),
                None => None,
            }
        })
    }

    /// Whether the pod is terminating, because it was deleted, has failed or is complete.
    pub fn is_terminating(&self, model: &PodModel) -> bool {
        self.terminating_since.is_some() || model.is_deleted() || self.removed
    }

    /// Returns the time at which the pod exceeds its `activeDeadlineSeconds`.
    pub fn active_deadline(&self, model: &PodModel) -> Option<Timestamp> {
        let seconds = model.pod.spec.as_ref()?.active_deadline_seconds?;
        self.start_time?
            .checked_add(SignedDuration::from_secs(seconds))
            .ok()
    }

    /// Updates the state from the latest spec and observation.
    pub(crate) fn note(&mut self, model: &PodModel, observed: &PodObservation, now: Timestamp) {
        if self.start_time.is_none() {
            let known = model
                .pod
                .status
                .as_ref()
                .and_then(|s| s.start_time.as_ref())
                .map(|t| t.0);
            self.start_time = Some(known.unwrap_or(now));
            self.resume(model, observed);
        }
        for container in &model.containers {
            if let Some(latest) = observed.latest(container.name()) {
                let name = container.name().to_owned();
                let state = self.containers.entry(name).or_default();
                if latest.spec_hash == container.hash() && !self.interrupted.contains(&latest.id) {
                    let mut sandboxes = observed.sandboxes.iter();
                    let has_sandbox =
                        sandboxes.any(|sandbox| sandbox.ready && sandbox.id == latest.sandbox_id);
                    let was_stopped = state.replaced.as_ref() == Some(&latest.id);
                    state.crash.note(latest, was_stopped, has_sandbox);
                } else {
                    state.crash.start_over(latest);
                }
                // The attempts of a container are removed in any order, so the latest one may go first.
                state.last_attempt = state.last_attempt.max(Some(latest.attempt));
                if latest.is_running() {
                    state.waiting = None;
                }
                if state.probed_id != latest.id {
                    let is_first = state.probed_id.is_empty();
                    latest.id.clone_into(&mut state.probed_id);
                    (state.startup, state.ready, state.live) = (None, None, None);
                    if is_first && latest.is_running() {
                        (state.startup, state.ready) = reported(model, container.name(), &latest.id);
                    }
                }
            }
        }
        let container_waits = self.containers.values_mut().filter_map(|c| c.waiting.as_mut());
        let waits = container_waits.chain(&mut self.sandbox_waiting);
        for waiting in waits.chain(&mut self.resize_waiting) {
            if waiting.retry_at.duration_since(now) > MAX_RETRY_DELAY {
                waiting.retry_at = now;
            }
        }
        let alive: BTreeSet<&str> = observed.containers.iter().map(|c| c.id.as_str()).collect();
        self.resources.retain(|id, _| alive.contains(id.as_str()));
        self.stopped_sandboxes
            .retain(|id| observed.sandboxes.iter().any(|s| s.id == *id));
        self.hooks.retain(|id, _| alive.contains(id.as_str()));
        if observed.containers.iter().any(ObservedContainer::is_running) {
            self.pod_resources.get_or_insert_with(|| model.totals().clone());
        } else if self.resize_report.started.is_none() || self.terminating_since.is_some() {
            // No container runs. The pod's cgroup gets the current resources when a sandbox or
            // container next starts.
            self.pod_resources = None;
        }
        for running in observed.containers.iter().filter(|c| c.is_running()) {
            if let Some(container) = model.container(&running.name) {
                let resources = self.resources.entry(running.id.clone());
                resources.or_insert_with(|| container.spec.resources.clone());
            }
        }
        self.stopping
            .retain(|id, _| observed.containers.iter().any(|c| c.id == *id && c.is_running()));
        if self.terminating_since.is_none() && self.must_terminate(model, observed, now) {
            self.terminating_since = Some(now);
        }
    }

    /// Keeps the containers ready that are ready in an earlier agent's `record` of the pod.
    /// The API doesn't tell that of a static pod, or of a container that has started during an outage.
    pub fn inherit_probes(&mut self, record: Pod, observed: &PodObservation) {
        let record = PodModel::new(Arc::new(record));
        for running in observed.containers.iter().filter(|c| c.is_running()) {
            if let (startup, Some(true)) = reported(&record, &running.name, &running.id) {
                let state = self.container(&running.name);
                state.probed_id.clone_from(&running.id);
                (state.startup, state.ready) = (startup, Some(true));
            }
        }
    }

    /// Takes over from an earlier agent what only the pod's status tells.
    fn resume(&mut self, model: &PodModel, observed: &PodObservation) {
        if model.api_phase_is_terminal() {
            // Otherwise each start of the agent would call the network plugin for every pod that
            // has ever ended.
            self.stopped_sandboxes.extend(
                observed
                    .sandboxes
                    .iter()
                    .filter(|s| !s.ready)
                    .map(|s| s.id.clone()),
            );
        }
        let Some(actual) = actuated(&model.pod) else {
            return;
        };
        self.pod_resources = Some(pod_resources(&actual));
        for container in PodModel::new(Arc::new(actual)).containers {
            let status = reported_status(model, |status| status.name == container.name());
            if let Some((_, id)) = status.and_then(|status| status.container_id.as_ref()?.split_once("://")) {
                self.resources.insert(id.to_owned(), container.spec.resources);
            }
        }
    }

    fn must_terminate(&mut self, model: &PodModel, observed: &PodObservation, now: Timestamp) -> bool {
        let stops = self.cause.is_some() || self.shutdown_grace_seconds.is_some();
        if stops || model.is_deleted() || self.removed || model.api_phase_is_terminal() {
            return true;
        }
        if self
            .active_deadline(model)
            .is_some_and(|deadline| deadline <= now)
        {
            let reason = "DeadlineExceeded";
            let message = "Pod was active on the node longer than the specified deadline";
            self.events.push(PodEvent::normal(reason, message.to_owned()));
            self.cause = Some(TerminationCause {
                reason: reason.to_owned(),
                message: message.to_owned(),
                is_disruption: false,
                grace_seconds: None,
            });
            return true;
        }
        self.is_complete(model, observed)
    }

    /// Whether all regular containers have exited and won't restart, or an init container has
    /// failed permanently.
    fn is_complete(&self, model: &PodModel, observed: &PodObservation) -> bool {
        // A container that ended after the trigger of a restart of the whole pod was stopped for
        // that restart.
        let is_restarted = |ended: &ObservedContainer| {
            restart_all_triggers(model, observed).any(|trigger| trigger.finished_at <= ended.finished_at)
        };
        let final_exit_code = |container: &PodContainer| {
            let code = match observed.latest(container.name()) {
                Some(latest) if is_restarted(latest) || self.is_replaced(&latest.name, &latest.id) => None,
                Some(latest) => (latest.state == ContainerState::Exited).then_some(latest.exit_code),
                None => is_lost(model, container).then_some(KILLED),
            };
            code.filter(|code| !container.restarts_after(*code, model.restart_policy))
        };
        let mut init = model.by_kind(ContainerKind::Init);
        if init.any(|init| final_exit_code(init).is_some_and(|code| code != 0)) {
            return true;
        }
        let mut regular = model.by_kind(ContainerKind::Regular).peekable();
        regular.peek().is_some()
            && regular.all(|c| !self.starting.contains(c.name()) && final_exit_code(c).is_some())
    }
}

/// Whether a regular container that the runtime doesn't have was last seen running, and wasn't
/// removed for a restart of the whole pod. It counts as killed, so that a container that must run
/// only once isn't started again.
pub(crate) fn is_lost(model: &PodModel, container: &PodContainer) -> bool {
    let Some(status) = reported_status(model, |status| status.name == container.name()) else {
        return false;
    };
    let was_running = status.state.as_ref().is_some_and(|state| state.running.is_some());
    let last_end = status
        .last_state
        .as_ref()
        .and_then(|state| state.terminated.as_ref());
    let was_lost = status.container_id.is_none()
        && last_end.is_some_and(|end| end.reason.as_deref() == Some(STATUS_UNKNOWN));
    (was_running || was_lost) && container.kind == ContainerKind::Regular && !model.can_restart_all()
}

/// Returns the containers whose latest exit triggers a restart of the whole pod.
pub(crate) fn restart_all_triggers<'a>(
    model: &'a PodModel,
    observed: &'a PodObservation,
) -> impl Iterator<Item = &'a ObservedContainer> {
    model.containers.iter().filter_map(|container| {
        let latest = observed.latest(container.name())?;
        let is_trigger =
            latest.state == ContainerState::Exited && container.restarts_all_after(latest.exit_code);
        is_trigger.then_some(latest)
    })
}

/// Recovers the startup and readiness results of a container from the pod's status after the agent restarts.
/// A ready container thus stays in its Services until a probe fails. Follows `prober_manager.go` of
/// Kubernetes 1.36.
fn reported(model: &PodModel, name: &str, id: &str) -> (Option<bool>, Option<bool>) {
    let same = |reported: Option<&str>| {
        let id_only = reported.and_then(|text| text.split_once("://")).map(|(_, id)| id);
        id_only == Some(id)
    };
    let found = reported_status(model, |c| c.name == name && same(c.container_id.as_deref()));
    let passed = |is_so: bool| is_so.then_some(true);
    found.map_or((None, None), |c| {
        (passed(c.started == Some(true)), passed(c.ready))
    })
}

fn reported_status(model: &PodModel, is_it: impl Fn(&ContainerStatus) -> bool) -> Option<&ContainerStatus> {
    let status = model.pod.status.as_ref()?;
    let lists = [&status.container_statuses, &status.init_container_statuses];
    let mut all = lists.into_iter().flat_map(|list| list.iter().flatten());
    all.find(|status| is_it(status))
}

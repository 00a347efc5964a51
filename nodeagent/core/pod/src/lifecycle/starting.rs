//! Plans the start of a pod: its sandbox, then init containers and sidecars in order, then the
//! other containers.

use super::{Action, StopCause, Wake, resizing, restart_all};
use crate::limits::MAX_GRACE_SECONDS;
use crate::observation::{ContainerState, ObservedContainer, ObservedSandbox, PodObservation};
use crate::pod_model::{ContainerKind, PodContainer, PodModel, RestartPolicy};
use crate::pod_state::{KILLED, PodEvent, PodState, is_lost};
use jiff::{SignedDuration, Timestamp};

/// The number of exited attempts that are kept for `kubectl logs --previous` and `lastState`.
const DEAD_ATTEMPTS_KEPT: usize = 1;

pub(super) fn plan(
    model: &PodModel,
    observed: &PodObservation,
    state: &mut PodState,
    now: Timestamp,
    actions: &mut Vec<Action>,
    wake: &mut Wake,
) {
    let Some(sandbox) = observed.ready_sandbox() else {
        replace_sandbox(model, observed, state, now, actions, wake);
        return;
    };
    if restart_all::plan(model, observed, state, now, actions) {
        return;
    }
    let mut step = Step {
        model,
        observed,
        state,
        sandbox,
        now,
        actions,
        wake,
    };
    step.stop_unhealthy_or_outdated();
    resizing::plan(model, observed, step.state, now, step.actions, step.wake);
    let initialized = step.initialize();
    step.start_others(initialized);
    step.remove_leftovers();
}

/// Stops the containers of a lost sandbox and the sandbox itself, then creates a new one.
fn replace_sandbox(
    model: &PodModel,
    observed: &PodObservation,
    state: &mut PodState,
    now: Timestamp,
    actions: &mut Vec<Action>,
    wake: &mut Wake,
) {
    if let Some(lost) = observed.latest_sandbox()
        && state.lost_sandbox != lost.id
    {
        state.lost_sandbox.clone_from(&lost.id);
        if model.restart_policy != RestartPolicy::Never || observed.containers.is_empty() {
            let text = "Pod sandbox changed, it will be killed and re-created.";
            state
                .events
                .push(PodEvent::normal("SandboxChanged", text.to_owned()));
        }
    }
    let mut running = false;
    for container in observed.containers.iter().filter(|c| c.is_running()) {
        running = true;
        stop(model, state, container, StopCause::SandboxLost, now, actions);
    }
    if running || state.busy.contains("sandbox") || !state.starting.is_empty() {
        return;
    }
    if !stop_sandboxes(observed, state, actions) {
        return;
    }
    if let Some(waiting) = &state.sandbox_waiting
        && waiting.retry_at > now
    {
        wake.at(waiting.retry_at, now);
        return;
    }
    let attempt = observed.latest_sandbox().map_or(0, |s| s.attempt + 1);
    state.busy.insert("sandbox".to_owned());
    actions.push(Action::CreateSandbox { attempt });
}

/// Stops all sandboxes, which frees their addresses and host ports. Returns true when that is done.
pub(super) fn stop_sandboxes(
    observed: &PodObservation,
    state: &mut PodState,
    actions: &mut Vec<Action>,
) -> bool {
    let mut is_done = true;
    for sandbox in &observed.sandboxes {
        if sandbox.ready || !state.stopped_sandboxes.contains(&sandbox.id) {
            is_done = false;
            if state.busy.insert(sandbox.id.clone()) {
                actions.push(Action::StopSandbox {
                    id: sandbox.id.clone(),
                });
            }
        }
    }
    is_done
}

struct Step<'a> {
    model: &'a PodModel,
    observed: &'a PodObservation,
    state: &'a mut PodState,
    sandbox: &'a ObservedSandbox,
    now: Timestamp,
    actions: &'a mut Vec<Action>,
    wake: &'a mut Wake,
}

impl Step<'_> {
    /// Stops each running container that has failed a probe, has a changed spec, or belongs to an
    /// old sandbox.
    fn stop_unhealthy_or_outdated(&mut self) {
        for container in self.observed.containers.iter().filter(|c| c.is_running()) {
            let Some(spec) = self.model.container(&container.name) else {
                continue;
            };
            let (startup, _, live) = self.state.probes(&container.name, &container.id);
            let cause = if container.sandbox_id != self.sandbox.id {
                StopCause::SandboxLost
            } else if container.state == ContainerState::Unknown {
                StopCause::StateUnknown
            } else if matches!(spec.kind, ContainerKind::Regular | ContainerKind::Sidecar)
                && container.spec_hash != spec.hash()
            {
                StopCause::SpecChanged
            } else if live == Some(false) {
                StopCause::LivenessFailed
            } else if startup == Some(false) {
                StopCause::StartupFailed
            } else {
                continue;
            };
            stop(self.model, self.state, container, cause, self.now, self.actions);
        }
    }

    /// Runs the init containers and sidecars in order. Returns true when regular containers may start.
    fn initialize(&mut self) -> bool {
        let past_init = self
            .model
            .by_kind(ContainerKind::Regular)
            .any(|c| self.observed.latest_in(c.name(), &self.sandbox.id).is_some());
        let model = self.model;
        for container in model.init_sequence() {
            let latest = self.observed.latest_in(container.name(), &self.sandbox.id);
            match (container.kind, latest) {
                (ContainerKind::Sidecar, Some(c)) if c.is_running() => {
                    if !past_init && !self.is_started(container, c) {
                        return false;
                    }
                }
                (ContainerKind::Sidecar, _) => {
                    self.start(container, latest);
                    if !past_init {
                        return false;
                    }
                }
                _ if past_init => {}
                (_, Some(c)) if c.state == ContainerState::Exited && c.exit_code == 0 => {}
                (_, Some(c)) if c.is_running() => return false,
                (_, latest) => {
                    self.start(container, latest);
                    return false;
                }
            }
        }
        true
    }

    /// Starts regular containers after initialization, and ephemeral ones at any time. Each regular container
    /// waits until the previous one has started and run its postStart hook, so that a proxy listed first is
    /// ready for the others. A first start waits for no restart, because that container may be failing for
    /// lack of this one.
    fn start_others(&mut self, initialized: bool) {
        let model = self.model;
        let mut may_start = initialized;
        let mut may_restart = initialized;
        for container in &model.containers {
            let has_exited = self
                .observed
                .attempts(container.name())
                .any(|c| c.sandbox_id == self.sandbox.id && c.state == ContainerState::Exited);
            match container.kind {
                ContainerKind::Regular if may_restart || (may_start && !has_exited) => {}
                ContainerKind::Ephemeral => {}
                _ => continue,
            }
            let latest = self.observed.latest(container.name());
            if !latest.is_some_and(ObservedContainer::is_running) {
                self.start(container, latest);
            }
            if container.kind == ContainerKind::Regular && self.state.starting.contains(container.name()) {
                may_start &= has_exited;
                may_restart = false;
            }
        }
    }

    fn start(&mut self, container: &PodContainer, latest: Option<&ObservedContainer>) {
        let name = container.name();
        if self.state.starting.contains(name) || self.state.is_resizing {
            return;
        }
        if latest.is_none()
            && is_lost(self.model, container)
            && !container.restarts_after(KILLED, self.model.restart_policy)
        {
            return;
        }
        if let Some(ended) = latest.filter(|c| c.state == ContainerState::Exited) {
            if !self.state.restarts(self.model, container, ended) {
                return;
            }
            let until = self
                .state
                .containers
                .get(name)
                .map_or(self.now, |m| m.crash.until(ended, self.now));
            if until > self.now {
                self.back_off(ended);
                self.wake.at(until, self.now);
                return;
            }
        }
        if let Some(waiting) = self.state.containers.get(name).and_then(|m| m.waiting.as_ref())
            && waiting.retry_at > self.now
        {
            self.wake.at(waiting.retry_at, self.now);
            return;
        }
        // Use the next attempt number even if the last container never started, because the runtime has
        // reserved that combination of name and attempt.
        let last = self.observed.latest(name).map(|c| c.attempt);
        let last = last.or_else(|| self.state.last_attempt(self.model, name));
        let attempt = last.map_or(0, |last| last + 1);
        self.state.starting.insert(name.to_owned());
        self.actions.push(Action::StartContainer {
            name: name.to_owned(),
            attempt,
            sandbox_id: self.sandbox.id.clone(),
        });
    }

    /// Reports a back-off once. The failure of the last start shows until its own retry is due.
    fn back_off(&mut self, ended: &ObservedContainer) {
        let tracked = self.state.container(&ended.name);
        tracked.waiting.take_if(|waiting| waiting.retry_at <= self.now);
        if let Some(waiting) = &tracked.waiting {
            self.wake.at(waiting.retry_at, self.now);
        }
        if tracked.backed_off != ended.id {
            tracked.backed_off.clone_from(&ended.id);
            let name = &ended.name;
            let pod = self.model.full_name();
            let text = format!("Back-off restarting failed container {name} in pod {pod}");
            self.state.events.push(PodEvent {
                container: Some(name.clone()),
                ..PodEvent::warning("BackOff", text)
            });
        }
    }

    /// Whether a sidecar counts as started, which requires its startup probe, if any, to have passed.
    fn is_started(&self, container: &PodContainer, running: &ObservedContainer) -> bool {
        if self.state.starting.contains(container.name()) {
            return false;
        }
        container.spec.startup_probe.is_none()
            || self.state.probes(container.name(), &running.id).0 == Some(true)
    }

    /// Removes old exited attempts, attempts that never started, and old sandboxes.
    fn remove_leftovers(&mut self) {
        for container in &self.model.containers {
            let latest = self.observed.latest(container.name()).map(|c| c.id.clone());
            let created = self.observed.attempts(container.name());
            for old in
                created.filter(|c| c.state == ContainerState::Created && Some(&c.id) != latest.as_ref())
            {
                if self.state.busy.insert(old.id.clone()) {
                    self.actions.push(Action::RemoveContainer { id: old.id.clone() });
                }
            }
            let mut dead: Vec<_> = self
                .observed
                .attempts(container.name())
                .filter(|c| c.state == ContainerState::Exited)
                .collect();
            dead.sort_by_key(|c| std::cmp::Reverse((c.attempt, c.created_at)));
            let latest_is_dead = self
                .observed
                .latest(container.name())
                .is_some_and(|c| c.state == ContainerState::Exited);
            for old in dead
                .into_iter()
                .skip(DEAD_ATTEMPTS_KEPT + usize::from(latest_is_dead))
            {
                if self.state.busy.insert(old.id.clone()) {
                    self.actions.push(Action::RemoveContainer { id: old.id.clone() });
                }
            }
        }
        for old in self.observed.sandboxes.iter().filter(|s| s.id != self.sandbox.id) {
            // Removing a sandbox removes its containers, so keep it while it has any.
            let in_use = self.observed.containers.iter().any(|c| c.sandbox_id == old.id);
            if !in_use && self.state.busy.insert(old.id.clone()) {
                self.actions.push(Action::RemoveSandbox { id: old.id.clone() });
            }
        }
    }
}

/// Plans to stop a container. Does nothing if it is already being stopped with the same or an
/// earlier deadline.
pub(super) fn stop(
    model: &PodModel,
    state: &mut PodState,
    container: &ObservedContainer,
    cause: StopCause,
    now: Timestamp,
    actions: &mut Vec<Action>,
) {
    if model
        .container(&container.name)
        .is_some_and(|spec| cause.restarts(model, spec))
    {
        state.container(&container.name).replaced = Some(container.id.clone());
    }
    let grace_seconds = match cause {
        StopCause::LivenessFailed => probe_grace(model, &container.name, |c| c.spec.liveness_probe.as_ref()),
        StopCause::StartupFailed => probe_grace(model, &container.name, |c| c.spec.startup_probe.as_ref()),
        _ => None,
    }
    .unwrap_or_else(|| model.grace_period_seconds());
    stop_within(state, container, cause, grace_seconds, now, actions);
}

pub(super) fn stop_within(
    state: &mut PodState,
    container: &ObservedContainer,
    cause: StopCause,
    grace_seconds: i64,
    now: Timestamp,
    actions: &mut Vec<Action>,
) {
    let grace_seconds = grace_seconds.clamp(0, MAX_GRACE_SECONDS);
    let kill_at = now
        .checked_add(SignedDuration::from_secs(grace_seconds))
        .unwrap_or(Timestamp::MAX);
    // Ignore differences of up to a second, because a sidecar's remaining grace period is in whole seconds.
    let sooner = |at: &Timestamp| at.duration_since(kill_at) > SignedDuration::from_secs(1);
    if state.stopping.get(&container.id).is_some_and(|at| !sooner(at)) {
        return;
    }
    state.stopping.insert(container.id.clone(), kill_at);
    actions.push(Action::StopContainer {
        id: container.id.clone(),
        name: container.name.clone(),
        grace_seconds,
        cause,
    });
}

fn probe_grace(
    model: &PodModel,
    name: &str,
    probe: impl Fn(&PodContainer) -> Option<&k8s_openapi::api::core::v1::Probe>,
) -> Option<i64> {
    probe(model.container(name)?)?.termination_grace_period_seconds
}

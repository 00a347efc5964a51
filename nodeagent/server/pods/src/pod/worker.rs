//! The task that owns one pod: it plans, starts the actions and processes their results.
//!
//! - There is one worker for each pod UID. It ends when nothing of the pod is left on the node
//!   and in the API.
//! - Actions run concurrently with each other and with the worker. Their results arrive as [`ActionResult`].
//! - After an action, the pod is observed before the next plan, so that no action is planned twice.

mod interruptions;
mod record;
mod recovery;

use super::action::{ActionError, ActionResult, ActionState};
use super::cleanup;
use super::prober::Probers;
use super::sandbox;
use super::status_writer::{self, Sent, StatusWrite};
use super::step::Step;
use super::stop;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kubeclient::EventKind;
use kuberules::status::{POD_REJECTED, is_terminal};
use nodeagent_core::{
    Action, ContainerKind, ContainerState, ObservedContainer, PodEvent, PodModel, PodObservation, PodState,
    ProbeKind, ResizePending, Shutdown, TerminationCause, is_static, plan,
};
use nodeagent_server_host::metrics::METRICS;
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::objects::Pins;
use std::sync::Arc;
use std::time::Duration;
use support::panics::{self, Panicked};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, Interval, sleep_until};
use tracing::Instrument as _;

/// The delay before a retry when the runtime or the API server fails.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often to observe and plan without any event.
/// The manager misses a state that comes and goes between two lists.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// How long a status may stay unwritten while it only says that containers are being created, or that the
/// agent has seen the pod's deletion.
const STATUS_DELAY: Duration = Duration::from_secs(1);
/// The same in a large cluster. Slow servers make pods start slowly, which must not cause further writes.
const LONG_STATUS_DELAY: Duration = Duration::from_secs(5);
/// The pause before the same status is written again, so that two writers who disagree don't spin.
const REWRITE_DELAY: Duration = Duration::from_millis(250);
/// The exit code after SIGKILL.
const KILLED: i32 = 137;
/// The label under which panics of a worker and its actions are counted.
const UNIT: &str = "pod worker";

/// Messages to a worker.
#[derive(Debug)]
pub(crate) enum Command {
    Pod {
        pod: Arc<Pod>,
        /// The last version of the pod whose resources fit on the node.
        granted: Arc<Pod>,
        resize_pending: Option<ResizePending>,
    },
    /// The pod is known only from an earlier agent, so its status must not be written.
    Interim,
    /// The object is gone from the API server, or the static pod's manifest is.
    Gone(Removal),
    /// The pod's sandboxes or containers have changed in the runtime.
    Observe,
    Probe {
        container: String,
        id: String,
        kind: ProbeKind,
        success: bool,
    },
    /// Terminates the pod permanently, because the node evicts or rejects it.
    Evict(TerminationCause),
    /// Stops the pod until the agent starts again, because the machine is shutting down.
    Shutdown { shutdown: Shutdown, grace_seconds: i64 },
}

/// How much time the containers of a pod get once it is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Removal {
    /// The last known grace period.
    Graceful,
    /// As little as after a forced deletion.
    Forced,
}

impl Command {
    pub fn reject(reason: String, message: String) -> Self {
        Self::Evict(TerminationCause {
            reason,
            message: format!("{POD_REJECTED}: {message}"),
            is_disruption: false,
            grace_seconds: Some(0),
        })
    }
}

/// A snapshot of a pod's state, which the worker publishes for the HTTP endpoints and other parts
/// of the agent.
#[derive(Debug, Clone)]
pub struct PodView {
    pub model: Arc<PodModel>,
    pub observed: Arc<PodObservation>,
    pub status: Arc<PodStatus>,
    /// Whether the pod has stopped and its volumes are gone.
    pub is_released: bool,
    /// Whether the attempt to unmount its claims for a shutdown is over.
    pub is_unmounted: bool,
}

impl PodView {
    pub fn has_ended(&self) -> bool {
        is_terminal(&self.status)
    }
}

pub(crate) struct Worker {
    context: Arc<Context>,
    model: Arc<PodModel>,
    /// The version of the pod whose resources apply.
    /// The response to a status write may have a resize that the manager hasn't seen yet.
    granted: Arc<Pod>,
    observed: Arc<PodObservation>,
    state: PodState,
    shared: Arc<ActionState>,
    probers: Probers,
    tasks: JoinSet<Result<ActionResult, Panicked>>,
    commands: mpsc::Sender<Command>,
    view: watch::Sender<Option<PodView>>,
    sent: Option<Sent>,
    writing: bool,
    refreshing: bool,
    is_released: bool,
    is_unmounted: bool,
    finalized: bool,
    /// Whether the pod must be observed again before the next plan.
    stale: bool,
    retry_at: Option<Instant>,
    /// When to observe the pod again without any sign of a change.
    observe_at: Option<Instant>,
    /// After a failed status write, the next one waits until this time.
    write_after: Option<Instant>,
    /// After a failed action, planning pauses until this time, so that the action isn't repeated at once.
    plan_after: Option<Instant>,
    /// When the worker got the pod, if that was pending and hasn't run yet.
    pending_since: Option<Instant>,
    /// When the worker first had a status to write for the deleted pod.
    deleted_since: Option<Instant>,
    /// Set until the pod has finished.
    pins: Option<Pins>,
    recorded: record::Recorded,
    is_interim: bool,
}

impl Worker {
    pub fn new(
        context: Arc<Context>,
        pod: Arc<Pod>,
        commands: mpsc::Sender<Command>,
        view: watch::Sender<Option<PodView>>,
    ) -> Self {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        Self {
            pending_since: matches!(phase, None | Some("Pending")).then(Instant::now),
            probers: Probers::new(Arc::clone(&context), commands.clone()),
            commands,
            granted: Arc::clone(&pod),
            model: Arc::new(PodModel::new(pod)),
            deleted_since: None,
            pins: None,
            recorded: record::Recorded::Unknown,
            is_interim: false,
            observed: Arc::default(),
            state: PodState::default(),
            shared: Arc::new(ActionState::default()),
            tasks: JoinSet::new(),
            view,
            sent: None,
            writing: false,
            refreshing: false,
            is_released: false,
            is_unmounted: false,
            finalized: false,
            stale: true,
            retry_at: None,
            observe_at: None,
            write_after: None,
            plan_after: None,
            context,
        }
    }

    /// Runs until nothing of the pod is left, or an action panics.
    async fn work(&mut self, commands: &mut mpsc::Receiver<Command>) -> Result<(), Panicked> {
        let mut refresh = tokio::time::interval_at(
            Instant::now() + self.refresh_delay(),
            self.context.config.volume_refresh,
        );
        loop {
            // Handle all pending commands and results before planning.
            while let Ok(command) = commands.try_recv() {
                self.handle_command(command);
            }
            while let Some(done) = self.tasks.try_join_next() {
                self.handle_result(done.unwrap_or(Err(Panicked { unit: UNIT }))?);
            }
            self.observe().await;
            self.record_interruptions().await;
            // Read the clock once, so that anything postponed in this iteration also gets a wake-up time.
            let now = Instant::now();
            let is_paused = self.plan_after.is_some_and(|at| at > now);
            let wake = if self.stale || is_paused {
                None
            } else {
                self.step().await
            };
            // Return without waiting for the remaining actions, which cancels them.
            // Otherwise a preStop hook could keep sleeping long after its container is gone.
            if self.finalized && self.state.removed && !self.refreshing {
                return Ok(());
            }
            let planned = wake.and_then(|w| Duration::try_from(w).ok());
            let planned = planned.map(|after| Instant::now() + after.min(self.resync()));
            let postponed = [self.write_after, self.plan_after, self.observe_at];
            let postponed = postponed.into_iter().flatten().filter(|later| *later > now);
            let wake = postponed.chain(planned).chain(self.retry_at.take()).min();
            if !self.wait(commands, &mut refresh, wake).await? {
                return Ok(());
            }
        }
    }

    /// Waits for a reason to plan, and refreshes the volumes meanwhile.
    /// Returns false if no command can come any more.
    async fn wait(
        &mut self,
        commands: &mut mpsc::Receiver<Command>,
        refresh: &mut Interval,
        wake: Option<Instant>,
    ) -> Result<bool, Panicked> {
        let until = wake.unwrap_or_else(|| Instant::now() + self.resync());
        loop {
            let needs_plan = tokio::select! {
                biased;
                command = commands.recv() => match command {
                    Some(command) => self.receive(command),
                    None => return Ok(false),
                },
                Some(done) = self.tasks.join_next(), if !self.tasks.is_empty() => {
                    let done = done.unwrap_or(Err(Panicked { unit: UNIT }))?;
                    let is_refresh = matches!(done, ActionResult::Refreshed);
                    self.handle_result(done);
                    !is_refresh || self.finalized
                }
                _ = refresh.tick() => {
                    self.refresh_volumes();
                    // A plan's deadlines are in wall time, which may have jumped.
                    wake.is_some()
                }
                () = sleep_until(until) => {
                    self.stale = true;
                    true
                }
            };
            if needs_plan {
                return Ok(true);
            }
        }
    }

    /// Handles a command. Returns false if it only repeats the response to a status write.
    fn receive(&mut self, command: Command) -> bool {
        let is_echo = matches!(&command, Command::Pod { pod, granted, resize_pending }
            if *pod == self.model.pod
                && granted.spec == self.granted.spec
                && *resize_pending == self.state.resize_pending);
        self.handle_command(command);
        if is_echo {
            // This frees the response's copy of the pod.
            self.view.send_modify(|view| {
                if let Some(view) = view {
                    view.model = Arc::clone(&self.model);
                }
            });
        }
        !is_echo
    }

    fn resync(&self) -> Duration {
        RESYNC_INTERVAL * self.context.config.recheck_slowdown
    }

    fn refresh_delay(&self) -> Duration {
        self.context
            .env
            .random
            .jitter(self.context.config.volume_refresh, 0.5)
    }

    pub fn handle_command(&mut self, command: Command) {
        match command {
            Command::Pod {
                pod,
                granted,
                resize_pending,
            } => {
                (self.state.resize_pending, self.granted) = (resize_pending, granted);
                self.set_pod(pod);
            }
            Command::Interim => self.is_interim = true,
            Command::Gone(removal) => {
                self.state.removed = true;
                self.state.forced |= removal == Removal::Forced;
            }
            Command::Observe => self.stale = true,
            Command::Probe {
                container,
                id,
                kind,
                success,
            } => {
                let state = self.state.container(&container);
                if state.probed_id == id {
                    match kind {
                        ProbeKind::Startup => state.startup = Some(success),
                        ProbeKind::Readiness => state.ready = Some(success),
                        ProbeKind::Liveness => state.live = Some(success),
                    }
                }
            }
            Command::Evict(cause) => self.state.terminate(cause),
            Command::Shutdown {
                shutdown,
                grace_seconds,
            } => self.state.shut_down(&self.model, shutdown, grace_seconds),
        }
    }

    fn reject(&mut self, failure: &ActionError) {
        let reason = failure.reason.clone();
        let message = failure.message.clone();
        self.context.warn(&self.model, None, &reason, &message);
        self.handle_command(Command::reject(reason, message));
    }

    /// Updates the pod, but ignores older versions: the response to our own write may arrive before an
    /// earlier watch event.
    fn set_pod(&mut self, pod: Arc<Pod>) {
        let version = |pod: &Pod| -> u64 {
            let text = pod.metadata.resource_version.as_deref();
            text.and_then(|v| v.parse().ok()).unwrap_or(u64::MAX)
        };
        let known = &self.model.pod;
        let is_current = version(&pod) >= version(known) || known.metadata.resource_version.is_none();
        let pod = if is_current { pod } else { Arc::clone(known) };
        let model = PodModel::with_resources_of(pod, &self.granted);
        self.state.respecify(&self.model, &model);
        self.model = Arc::new(model);
    }

    async fn observe(&mut self) {
        if !self.stale {
            return;
        }
        match self.context.runtime.observe(&self.model.uid).await {
            Ok(observed) => {
                self.observed = Arc::new(observed);
                self.stale = false;
                self.recall_interruptions().await;
                self.read_record().await;
                self.read_termination_messages().await;
            }
            Err(error) => {
                tracing::debug!( %error, "failed to query the container runtime");
                self.retry_at = Some(Instant::now() + RETRY_DELAY);
            }
        }
    }

    async fn read_termination_messages(&mut self) {
        let containers = self.observed.containers.iter();
        for container in containers.filter(|c| c.state == ContainerState::Exited) {
            let known = &self.state.container(&container.name).termination_messages;
            if known.contains_key(&container.id) {
                continue;
            }
            // The first observation has containers that an earlier run of the agent has counted.
            if self.state.start_time.is_some() {
                count_termination(&self.model, container);
            }
            // containerd may learn of an OOM kill after the exit, and its list of containers
            // doesn't show that change.
            if container.exit_code == KILLED && container.reason == "Error" {
                self.observe_at = Some(Instant::now() + RETRY_DELAY);
            }
            let message = stop::termination_message(&self.context, &self.model, container).await;
            self.state
                .container(&container.name)
                .termination_messages
                .insert(container.id.clone(), message);
        }
        for (name, state) in &mut self.state.containers {
            let alive = |id: &String| self.observed.attempts(name).any(|c| c.id == *id);
            state.termination_messages.retain(|id, _| alive(id));
        }
    }

    async fn step(&mut self) -> Option<SignedDuration> {
        let now = self.context.now();
        let devices = self.context.device_plugins.health(&self.model);
        // A terminated pod has released its devices, but its status keeps listing them.
        if !devices.is_empty() {
            self.state.devices = devices;
        }
        self.state.recursive_read_only = self.shared.recursive_read_only.get().copied();
        let plan = plan(
            &self.model,
            &self.observed,
            &mut self.state,
            &self.context.status_inputs(),
            now,
        );
        if self.state.is_terminating(&self.model) {
            self.shared.pulls.ending.cancel();
        }
        if plan.status.phase.as_deref() == Some("Running")
            && let Some(since) = self.pending_since.take()
        {
            METRICS.pod_start.observe(since.elapsed().as_secs_f64());
        }
        let status = Arc::new(plan.status);
        self.view.send_replace(Some(PodView {
            model: Arc::clone(&self.model),
            observed: Arc::clone(&self.observed),
            status: Arc::clone(&status),
            is_released: self.is_released,
            is_unmounted: self.is_unmounted,
        }));
        self.probers
            .sync(&self.model, &self.observed, &self.state, plan.finished);
        if plan.finished {
            self.pins = None;
        } else if self.pins.is_none() {
            self.pins = Some(self.context.objects.pin(&self.model));
        }
        self.write_record(&status).await;
        if !self.is_interim {
            self.write_status(&status);
        }
        for event in plan.events {
            self.record(event);
        }
        self.start(plan.actions, &status);
        plan.wake_after
    }

    fn record(&self, event: PodEvent) {
        let kind = if event.is_warning {
            EventKind::Warning
        } else {
            EventKind::Normal
        };
        self.context.event(
            &self.model,
            event.container.as_deref(),
            kind,
            event.reason,
            event.message,
        );
    }

    fn write_status(&mut self, status: &PodStatus) {
        if self.write_after.is_some_and(|at| at > Instant::now()) {
            return;
        }
        self.write_after = None;
        if self.writing || self.state.removed || self.state.finalizing || self.model.uid.is_empty() {
            return;
        }
        // The status of a static pod is reported through its mirror pod.
        if is_static(&self.model.pod) {
            return;
        }
        if self.model.pod.status.as_ref() == Some(status) {
            return;
        }
        if let Some(sent) = self.sent.as_ref().filter(|sent| sent.status == *status) {
            if !sent.is_stored_in(&self.model.pod)
                && !self.context.env.injected_bug.is(support::Bug::StatusFromMemory)
            {
                self.sent = None;
                self.write_after = Some(Instant::now() + REWRITE_DELAY);
            }
            return;
        }
        if let Some(until) = self.status_delay(status) {
            self.retry_at = Some(until);
            return;
        }
        self.writing = true;
        let context = Arc::clone(&self.context);
        let model = Arc::clone(&self.model);
        let status = status.clone();
        self.spawn(async move {
            // A terminal phase lets the pod's devices be allocated to others, so their drivers
            // must release them first.
            let has_ended = is_terminal(&status);
            let result = if has_ended && !cleanup::release_devices(&context, &model).await {
                StatusWrite::Failed
            } else {
                status_writer::write(&context, &model.pod, &status).await
            };
            ActionResult::Status {
                status: Box::new(status),
                result,
            }
        });
    }

    /// Returns the time until which a status may wait for the next one.
    /// A pod that starts or stops quickly then needs one write for that, and not one for each step.
    fn status_delay(&mut self, status: &PodStatus) -> Option<Instant> {
        let has_failure = self.state.containers.values().any(|c| c.waiting.is_some());
        let delay = if self.context.connections.is_one_of_many() && !has_failure {
            LONG_STATUS_DELAY
        } else {
            STATUS_DELAY
        };
        if self.model.is_deleted()
            && let Some(stored) = &self.model.pod.status
            && status_writer::only_acknowledges(stored, status)
        {
            let until = *self.deleted_since.get_or_insert_with(Instant::now) + delay;
            return (until > Instant::now()).then_some(until);
        }
        let until = self.pending_since? + delay;
        let mut containers = self.observed.containers.iter();
        let is_creating = status.phase.as_deref() == Some("Pending")
            && containers
                .all(|c| c.state == ContainerState::Created || self.state.starting.contains(&c.name));
        // Other nodes need the address to let the pod through their NetworkPolicies.
        let gate = self.context.policy_gate.get();
        let is_awaited =
            status.pod_ip.is_some() && gate.is_some_and(|gate| !gate.policies().store().is_empty());
        (is_creating && !is_awaited && until > Instant::now()).then_some(until)
    }

    fn start(&mut self, actions: Vec<Action>, status: &Arc<PodStatus>) {
        for action in actions {
            let step = Step {
                context: Arc::clone(&self.context),
                model: Arc::clone(&self.model),
                shared: Arc::clone(&self.shared),
                observed: Arc::clone(&self.observed),
                removed: self.state.removed,
                status: Arc::clone(status),
            };
            self.spawn(step.perform(action));
        }
    }

    fn spawn(&mut self, action: impl Future<Output = ActionResult> + Send + 'static) {
        self.tasks
            .spawn(panics::contained(UNIT, action).in_current_span());
    }

    fn handle_result(&mut self, done: ActionResult) {
        let now = self.context.now();
        // Volume updates and status writes don't affect containers, so they don't make the observation stale.
        match done {
            ActionResult::Sandbox(result) => {
                self.state.busy.remove("sandbox");
                if let Err(failure) = &result
                    && failure.is_final
                {
                    self.reject(failure);
                }
                self.state.sandbox_waiting = result.err().map(|failure| failure.waiting(now));
                self.stale = true;
            }
            ActionResult::Started { name, result } => {
                self.state.starting.remove(&name);
                let waiting = result.err().map(|failure| failure.waiting(now));
                self.state.container(&name).waiting = waiting;
                self.stale = true;
            }
            ActionResult::Stopped { id, ok } => {
                if !ok {
                    self.state.stopping.remove(&id);
                    self.plan_after = Some(Instant::now() + RETRY_DELAY);
                }
                self.stale = true;
            }
            ActionResult::Hooked { id } => {
                self.state.hooks.insert(id, true);
            }
            ActionResult::SandboxStopped { id } => {
                self.state.busy.remove(&id);
                self.state.stopped_sandboxes.insert(id);
                self.stale = true;
            }
            ActionResult::Free { id } => {
                self.state.busy.remove(&id);
                self.stale = true;
            }
            ActionResult::Status { status, result } => {
                self.writing = false;
                match result {
                    StatusWrite::Written(pod) => {
                        self.sent = Some(Sent::new(*status, &pod));
                        // The watch's copy of this version also has what a webhook has done to the metadata.
                        if pod.metadata.resource_version != self.model.pod.metadata.resource_version {
                            self.set_pod(pod);
                        }
                    }
                    StatusWrite::Gone => self.sent = Some(Sent::new(*status, &self.model.pod)),
                    StatusWrite::Failed => {
                        // The write may have been stored all the same, in place of what was sent before.
                        self.sent = None;
                        self.write_after = Some(Instant::now() + RETRY_DELAY);
                    }
                }
            }
            ActionResult::Refreshed => self.refreshing = false,
            ActionResult::Unmounted => self.is_unmounted = true,
            ActionResult::Resized { id, result } => {
                self.state
                    .resized(id, result.map_err(|failure| failure.waiting(now)));
            }
            ActionResult::Released(result) => {
                self.is_released = result.is_ok();
                if let Err(wait) = result {
                    self.state.released = false;
                    self.plan_after = Some(Instant::now() + wait);
                }
            }
            ActionResult::Finalized(result) => {
                self.finalized = result.is_ok();
                if let Err(wait) = result {
                    self.state.finalizing = false;
                    self.plan_after = Some(Instant::now() + wait);
                }
            }
        }
    }

    fn refresh_volumes(&mut self) {
        if self.refreshing
            || self.state.is_terminating(&self.model)
            || self.observed.ready_sandbox().is_none()
        {
            return;
        }
        self.refreshing = true;
        let context = Arc::clone(&self.context);
        let model = Arc::clone(&self.model);
        let shared = Arc::clone(&self.shared);
        let ips = self
            .observed
            .latest_sandbox()
            .map(|s| s.ips.clone())
            .unwrap_or_default();
        self.spawn(async move {
            for problem in shared
                .volumes
                .refresh(&context, &model, &ips, &shared.pulls)
                .await
            {
                context.warn(&model, None, "FailedMount", &problem);
            }
            Box::pin(sandbox::read_ahead(&context, &model, &shared)).await;
            ActionResult::Refreshed
        });
    }
}

fn count_termination(model: &PodModel, container: &ObservedContainer) {
    let kind = match model.container(&container.name).map(|spec| spec.kind) {
        Some(ContainerKind::Regular) => "container",
        Some(ContainerKind::Init | ContainerKind::Sidecar) => "init_container",
        Some(ContainerKind::Ephemeral) => "ephemeral_container",
        None => return,
    };
    let labels = [
        kind,
        &container.exit_code.to_string(),
        container.termination_reason(),
    ];
    METRICS.terminated_containers.with_label_values(&labels).inc();
}

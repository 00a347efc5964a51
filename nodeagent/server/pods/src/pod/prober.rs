//! Runs the probes of one pod. Each probe of each container has a task, which runs while the
//! probe's result is needed.

use super::handlers;
use super::sources;
use super::worker::Command;
use nodeagent_core::{
    ContainerKind, HandlerTarget, PodModel, PodObservation, PodState, ProbeKind, ProbeOutcome, ProbeSettings,
    ProbeTracker, handler_target, probe_settings,
};
use nodeagent_server_runtime::context::Context;
use std::collections::BTreeMap;
use std::sync::Arc;
use support::panics;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument as _;

/// Our first probe comes before most programs listen. A kubelet probes an unready container
/// whenever it computes the pod's status, which happens in the first seconds (`manualTriggerCh`
/// in `pkg/kubelet/prober`, 1.36).
const QUICK_RETRIES: u8 = 2;
const QUICK_RETRY_DELAY: std::time::Duration = std::time::Duration::from_secs(1);

pub(super) struct Probers {
    context: Arc<Context>,
    commands: mpsc::Sender<Command>,
    /// The running probe tasks, by container ID and probe kind.
    tasks: BTreeMap<(String, ProbeKind), AbortOnDropHandle<()>>,
}

struct Probe {
    context: Arc<Context>,
    commands: mpsc::Sender<Command>,
    model: Arc<PodModel>,
    container: String,
    id: String,
    kind: ProbeKind,
    target: HandlerTarget,
    settings: ProbeSettings,
    pod_ips: Vec<String>,
    delay: std::time::Duration,
    /// The kubelet's first liveness or startup probe comes after one period, so an earlier
    /// failure doesn't count.
    fails_from: Instant,
    /// Whether this is the readiness probe of a new container that isn't ready and has no initial delay.
    is_awaited: bool,
}

impl Probers {
    pub fn new(context: Arc<Context>, commands: mpsc::Sender<Command>) -> Self {
        Self {
            context,
            commands,
            tasks: BTreeMap::new(),
        }
    }

    /// Starts the probes that are needed now and ends the others.
    pub fn sync(
        &mut self,
        model: &Arc<PodModel>,
        observed: &PodObservation,
        state: &PodState,
        finished: bool,
    ) {
        let mut wanted = Vec::new();
        let terminating = state.is_terminating(model);
        for container in &model.containers {
            let name = container.name();
            let Some(latest) = observed.latest(name).filter(|c| c.is_running()) else {
                continue;
            };
            let kind_fits = matches!(container.kind, ContainerKind::Regular | ContainerKind::Sidecar);
            if finished || !kind_fits || state.starting.contains(name) {
                continue;
            }
            let (startup, _, live) = state.probes(name, &latest.id);
            let started = container.spec.startup_probe.is_none() || startup == Some(true);
            for kind in [ProbeKind::Startup, ProbeKind::Readiness, ProbeKind::Liveness] {
                let now = match kind {
                    ProbeKind::Startup => !terminating && startup.is_none(),
                    ProbeKind::Readiness => started,
                    // A container that has failed its liveness probe is already being stopped.
                    ProbeKind::Liveness => started && !terminating && live != Some(false),
                };
                if now && kind.probe(container).is_some() {
                    wanted.push((container, latest, kind));
                }
            }
        }
        self.tasks
            .retain(|(id, kind), _| wanted.iter().any(|(_, c, k)| c.id == *id && k == kind));
        for (container, latest, kind) in wanted {
            let key = (latest.id.clone(), kind);
            if self.tasks.contains_key(&key) {
                continue;
            }
            let Some(spec) = kind.probe(container) else {
                continue;
            };
            let Some(target) = handler_target(spec, container) else {
                continue;
            };
            let target = target.with_variables(container);
            let settings = probe_settings(spec);
            let ran = latest
                .started_at
                .map(|at| self.context.env.clock.now().duration_since(at))
                .and_then(|ran| std::time::Duration::try_from(ran).ok())
                .unwrap_or_default();
            let (_, ready, _) = state.probes(container.name(), &latest.id);
            let probe = Probe {
                is_awaited: kind == ProbeKind::Readiness
                    && ready != Some(true)
                    && settings.initial_delay.is_zero()
                    && ran < settings.period,
                context: Arc::clone(&self.context),
                commands: self.commands.clone(),
                model: Arc::clone(model),
                container: container.name().to_owned(),
                id: latest.id.clone(),
                kind,
                target,
                delay: settings.initial_delay.saturating_sub(ran),
                fails_from: Instant::now() + settings.period.saturating_sub(ran),
                settings,
                pod_ips: sources::pod_ips(&self.context, model, observed),
            };
            let run = async move { panics::supervise("probe", || probe.run()).await };
            let task = AbortOnDropHandle::new(support::spawn(run.in_current_span()));
            self.tasks.insert(key, task);
        }
    }
}

impl Probe {
    async fn run(&self) {
        let mut tracker = ProbeTracker::default();
        let mut reported = None;
        let mut retries = if self.is_awaited { QUICK_RETRIES } else { 0 };
        let mut ticks = interval_at(Instant::now() + self.delay, self.settings.period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_early = ticks.tick().await < self.fails_from && self.kind != ProbeKind::Readiness;
            let probe = handlers::probe(
                &self.context,
                &self.id,
                &self.pod_ips,
                &self.target,
                self.settings.timeout,
            );
            let outcome = panics::contained("probe", probe).await;
            let outcome = outcome.unwrap_or_else(|panic| ProbeOutcome::Unknown(panic.to_string()));
            if is_early && outcome != ProbeOutcome::Success {
                ticks.reset_at(self.fails_from);
                continue;
            }
            if retries > 0 && matches!(outcome, ProbeOutcome::Failure(_) | ProbeOutcome::Unknown(_)) {
                retries -= 1;
                ticks.reset_after(QUICK_RETRY_DELAY);
            } else {
                retries = 0;
            }
            let counts = &self.context.probes;
            counts.count(&self.model.uid, &self.container, self.kind, &outcome);
            self.record_event(&outcome);
            let Some(success) = tracker.record(&outcome, &self.settings) else {
                continue;
            };
            if reported == Some(success) {
                continue;
            }
            reported = Some(success);
            let command = Command::Probe {
                container: self.container.clone(),
                id: self.id.clone(),
                kind: self.kind,
                success,
            };
            if self.commands.send(command).await.is_err() {
                return;
            }
        }
    }

    fn record_event(&self, outcome: &ProbeOutcome) {
        let (reason, verb, text) = match outcome {
            ProbeOutcome::Success => return,
            ProbeOutcome::Warning(text) => ("ProbeWarning", "warning", text),
            ProbeOutcome::Failure(text) => ("Unhealthy", "failed", text),
            ProbeOutcome::Unknown(text) => ("Unhealthy", "errored and resulted in unknown state", text),
        };
        let text = format!("{} probe {verb}: {text}", self.kind.title());
        self.context
            .warn(&self.model, Some(&self.container), reason, &text);
    }
}

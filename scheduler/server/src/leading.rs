//! The scheduling loop, which runs for one term of leadership and owns the view of the cluster.

mod no_fit;
mod recovery;

pub(crate) use recovery::lead;

use crate::binding::{BindError, Binder, Binding, Outcome, Stage, Written};
use crate::config::SchedulerConfig;
use crate::events::PodEvents;
use crate::groups;
use crate::metrics::{AttemptResult, Metrics, Timing};
use crate::pod_status::{self, SCHEDULER_ERROR, StatusChange};
use crate::progress::Progress;
use crate::view::{Subject, View, freed_by_pod};
use crate::watches::Watches;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kubeclient::{Lanes, Leadership};
use scheduler_core::{Attempt, Plugins, PodInfo, schedule};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use support::Env;
use support::panics::{self, Panicked};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;
use tracing::Instrument as _;

/// The maximum number of bindings that send requests at the same time. It is high enough to hide the store's
/// latency at thousands of bindings per second, and low enough for one HTTP/2 connection. At the limit,
/// scheduling pauses. Bindings that wait for volumes or devices don't count.
const MAX_BINDINGS: usize = 100;
/// The limit on a namespace's concurrent status writes, and separately on concurrent evictions.
const MAX_REPORTS: usize = 32;
/// How many pods are scheduled before pending watch events are applied.
const DECISIONS_PER_TURN: usize = 32;

/// A binding, the timing of its attempt, its result, and the written device claims.
type Bound = (Arc<Binding>, Timing, Result<(Outcome, Written), Panicked>);

pub(crate) struct Leading {
    client: kube::Client,
    env: Env,
    watches: Watches,
    events: PodEvents,
    leadership: Leadership,

    view: View,
    bindings: JoinSet<Bound>,
    /// The running bindings that a preemption may be able to cancel, by their pod's uid.
    waiting: BTreeMap<String, Arc<Binding>>,
    permits: Arc<Semaphore>,
    deallocations: JoinSet<Result<(), Panicked>>,
    /// The running status writes. Each returns its pod.
    reports: JoinSet<Arc<PodInfo>>,
    /// The keys of their pods. A pod has one write at a time: an older one that is repeated after a conflict
    /// would undo the newer one.
    reporting: BTreeSet<String>,
    /// The other keys of `pending_statuses`.
    report_lanes: Lanes<String>,
    /// Status changes that are still to be written, the latest for each pod.
    pending_statuses: BTreeMap<String, (Arc<PodInfo>, StatusChange)>,
    /// The running preemptions. Each returns the preemptor, and whether all victims were seen terminating.
    evictions: JoinSet<(Arc<PodInfo>, bool)>,
    /// The uids of the pods whose victims haven't been seen terminating yet.
    /// Each has whether an attempt was cut short meanwhile, and must be repeated.
    evicting: BTreeMap<String, bool>,
    /// Limits concurrent eviction requests.
    eviction_permits: Arc<Semaphore>,
    metrics: Option<Metrics>,
}

impl Leading {
    pub(crate) fn new(
        config: &SchedulerConfig,
        env: &Env,
        watches: &Watches,
        events: PodEvents,
        leadership: Leadership,
        view: View,
    ) -> Self {
        Self {
            client: config.client.clone(),
            env: env.clone(),
            watches: watches.clone(),
            events,
            leadership,
            view,
            bindings: JoinSet::new(),
            waiting: BTreeMap::new(),
            permits: Arc::new(Semaphore::new(MAX_BINDINGS)),
            deallocations: JoinSet::new(),
            reports: JoinSet::new(),
            reporting: BTreeSet::new(),
            report_lanes: Lanes::new(MAX_REPORTS),
            pending_statuses: BTreeMap::new(),
            evictions: JoinSet::new(),
            evicting: BTreeMap::new(),
            eviction_permits: Arc::new(Semaphore::new(MAX_REPORTS)),
            metrics: None,
        }
    }

    pub(crate) fn with_metrics(self, metrics: Option<Metrics>) -> Self {
        Self { metrics, ..self }
    }

    /// Ends all writes that are still running.
    fn into_view(self) -> View {
        self.view
    }

    /// Runs until dropped, or until a binding panics, which leaves its outcome unknown.
    async fn run(&mut self, progress: &Progress) -> Result<!, Panicked> {
        if self.env.injected_bug.is(support::Bug::TrustsWarmCaches) {
            self.watches.synced().await;
        } else {
            // The caches may lack the last bindings of the previous leader.
            self.watches.refreshed().await;
        }
        self.view.catch_up().await;
        loop {
            progress.has_work();
            while let Some(done) = self.bindings.try_join_next() {
                self.finish(done)?;
            }
            while let Some(done) = self.evictions.try_join_next() {
                self.evicted(done);
            }
            // Apply watch events after collecting finished bindings and evictions, so that the next decision
            // sees their writes.
            self.view.catch_up().await;
            while self.deallocations.try_join_next().is_some() {}
            while let Some(done) = self.reports.try_join_next() {
                self.reported(done);
            }
            self.flush_statuses();
            for _ in 0..DECISIONS_PER_TURN {
                let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
                    break;
                };
                let now = self.view.now();
                let Some(attempt) = self.view.queue.pop(now) else {
                    break;
                };
                self.view.suspects.current = Some(Subject::pod(&attempt.pod));
                self.attempt(attempt, permit);
                self.view.suspects.current = None;
                progress.made_progress();
            }
            if let Some(metrics) = &self.metrics {
                metrics.set_pending(self.view.queue.len());
            }
            let full = self.permits.available_permits() == 0;
            if full {
                progress.has_work();
            } else {
                progress.made_progress();
            }
            if self.view.queue.has_ready() && !full {
                // Yield, so that bindings and informers can run.
                tokio::task::yield_now().await;
                continue;
            }
            let wake_at = match self.view.queue.next_at() {
                Some(at) => self.view.started + at,
                None => Instant::now() + Duration::from_secs(3600),
            };
            tokio::select! {
                biased;
                Some(done) = self.bindings.join_next(), if !self.bindings.is_empty() => self.finish(done)?,
                Some(done) = self.reports.join_next(), if !self.pending_statuses.is_empty() => self.reported(done),
                Some(done) = self.evictions.join_next(), if !self.evictions.is_empty() => self.evicted(done),
                () = self.view.changed() => {}
                () = wait_for_permit(&self.permits), if full => {}
                () = tokio::time::sleep_until(wake_at), if !full => {}
            }
        }
    }

    fn attempt(&mut self, attempt: Attempt, permit: OwnedSemaphorePermit) {
        let pod = attempt.pod;
        if self.view.suspects.has_pod(&pod.uid) {
            let message = "internal error: the scheduler panicked on this pod";
            let now = self.view.now();
            self.events.failed_scheduling(&pod, message);
            return self.view.queue.failed(&pod.key, now);
        }
        tracing::trace!(pod = pod.key, "scheduling a pod");
        let group = if pod.spread.is_empty() {
            groups::selector(&self.watches, &pod)
        } else {
            None
        };
        let random = self.env.random.clone();
        let began = Instant::now();
        let decision = schedule(
            &mut self.view.cluster,
            &self.view.volumes,
            &pod,
            group.as_ref(),
            |count| {
                if count > 1 { random.below(0..count) } else { 0 }
            },
        );
        if let Some(metrics) = &self.metrics {
            metrics.decided(began.elapsed());
        }
        let timing = Timing {
            began,
            first_began: self.view.started + attempt.first_at,
            number: attempt.number,
        };
        match decision {
            Ok(node) => self.start_binding(pod, node, permit, timing),
            Err(no_fit) => {
                self.handle_no_fit(&pod, &no_fit);
                self.count(&pod, AttemptResult::Unschedulable, timing);
            }
        }
    }

    fn count(&self, pod: &PodInfo, result: AttemptResult, timing: Timing) {
        if let Some(metrics) = &self.metrics {
            metrics.attempted(&pod.scheduler_name, result, timing);
        }
    }

    fn start_binding(
        &mut self,
        pod: Arc<PodInfo>,
        node: String,
        permit: OwnedSemaphorePermit,
        timing: Timing,
    ) {
        let info = self.view.cluster.node(&node);
        let volumes = info.map(|info| self.view.volumes.actions(&pod, &node, info));
        let devices = info.map(|info| self.view.cluster.devices.actions(&pod, &node, info));
        let volumes = volumes.unwrap_or_default();
        let mut devices = devices.unwrap_or_default();
        for allocation in devices.iter_mut().filter_map(|action| action.allocation.as_mut()) {
            let now = jiff::Timestamp::from_second(self.env.clock.now().as_second());
            allocation.allocation_timestamp = now.ok().map(Time);
        }
        if let Some((_, outdated)) = self.pending_statuses.get_mut(&pod.key) {
            *outdated = StatusChange::default();
        }
        let waits_for_devices = self.view.cluster.devices.have_binding_conditions(&devices);
        if waits_for_devices {
            let message = format!("waiting for binding conditions for device on node {node}");
            self.events.normal(&pod, "BindingConditionsPending", message);
        }
        let waits = waits_for_devices || !volumes.is_empty();
        if waits {
            // This tells autoscalers and the next leader where the pod is going.
            self.report(&pod, StatusChange::nominating(&node));
        }
        if !self.env.injected_bug.is(support::Bug::AssumptionForgotten) {
            self.view.cluster.assume(&pod, &node);
        }
        self.view.volumes.assume(&volumes, &node);
        if !self.env.injected_bug.is(support::Bug::DevicesForgotten) {
            self.view.cluster.devices.assume(&devices);
        }
        let binding = Arc::new(Binding {
            volume_timeout: self.view.cluster.profiles().volume_timeout(&pod.scheduler_name),
            pod,
            node,
            volumes,
            devices,
            stage: waits.then(Stage::default),
        });
        if waits {
            self.waiting.insert(binding.pod.uid.clone(), Arc::clone(&binding));
        }
        let binder = Binder {
            client: self.client.clone(),
            env: self.env.clone(),
            leadership: self.leadership.clone(),
            pods: self.watches.pods.store().clone(),
            nodes: self.watches.nodes.store().clone(),
            volumes: self.watches.volumes.store().clone(),
            claims: self.watches.claims.store().clone(),
            device_claims: self.watches.device_claims.store().clone(),
            permits: Arc::clone(&self.permits),
        };
        // Use an error-level span, so that warnings keep the pod and node fields under any log filter.
        let span = tracing::error_span!("bind", pod = binding.pod.key, node = binding.node);
        self.bindings.spawn(async move {
            let bind = panics::contained("binding", binder.bind(Arc::clone(&binding), permit));
            let result = bind.instrument(span).await;
            (binding, timing, result)
        });
    }

    fn finish(&mut self, done: Result<Bound, JoinError>) -> Result<(), Panicked> {
        if let Ok((binding, timing, result)) = done {
            self.view.suspects.current = Some(Subject::pod(&binding.pod));
            let (outcome, claims) = result?;
            let result = match outcome {
                Outcome::Bound => AttemptResult::Scheduled,
                Outcome::Failed(_) | Outcome::Unknown => AttemptResult::Error,
            };
            self.count(&binding.pod, result, timing);
            self.record(&binding, outcome, &claims);
            self.view.suspects.current = None;
        }
        Ok(())
    }

    fn record(&mut self, binding: &Binding, outcome: Outcome, claims: &Written) {
        // Apply the written claims now, because the watch may deliver them later.
        let present = self.watches.device_claims.store();
        for (key, claim) in claims {
            // Skip a claim that was deleted in the meantime: no later event would remove it from the cache.
            if present
                .get(key)
                .is_some_and(|known| known.metadata.uid == claim.metadata.uid)
            {
                self.view.cluster.devices.observe_claim(key, claim);
            }
        }
        if !binding.devices.is_empty() && !matches!(outcome, Outcome::Unknown) {
            self.view.cluster.devices.forget(&binding.devices);
            self.view.wake(Plugins::DYNAMIC_RESOURCES);
        }
        let pod = &binding.pod;
        self.waiting.remove(&pod.uid);
        self.view.volumes.forget(&binding.volumes);
        if !binding.volumes.is_empty() && matches!(outcome, Outcome::Failed(_)) {
            self.view.wake(Plugins::VOLUME_BINDING);
        }
        // Check the UID, because another pod with the same name may be in the queue by now.
        let waits = self.view.queue.holds(pod);
        match outcome {
            Outcome::Bound => {
                if waits {
                    self.view.queue.remove(&pod.key);
                    self.view.arrived(&pod.key, &binding.node);
                }
                let message = format!("Successfully assigned {} to {}", pod.key, binding.node);
                self.events.normal(pod, "Scheduled", message);
            }
            Outcome::Failed(error) if waits => self.retry(binding, error),
            Outcome::Failed(error) => tracing::debug!(
                pod = pod.key,
                error = &error as &dyn std::error::Error,
                "failed to bind a pod that is no longer pending"
            ),
            Outcome::Unknown => {}
        }
    }

    /// Requeues the pod of a failed binding, and tells it why.
    fn retry(&mut self, binding: &Binding, error: BindError) {
        let pod = &binding.pod;
        // A failed request says nothing against the node, so a preemptor keeps the room that it has made.
        let node = match error {
            BindError::Request(_) | BindError::TimedOut => self.view.nominated_node(&pod.key).to_owned(),
            _ => String::new(),
        };
        let message = format!("{:#}", anyhow::Error::new(error));
        tracing::warn!(
            pod = pod.key,
            node = binding.node,
            error = message,
            "failed to bind a pod; it will be scheduled again"
        );
        let now = self.view.now();
        self.view.cluster.forget(&pod.key);
        self.view.nominate(pod, &node);
        self.view.queue.failed(&pod.key, now);
        self.view.wake(freed_by_pod());
        self.events.failed_scheduling(pod, &message);
        let change = StatusChange {
            failure: Some((SCHEDULER_ERROR, message)),
            nominated_node: Some(node),
        };
        self.report(pod, change);
    }

    /// Queues `change` for the pod's status. It is written as soon as the concurrency limit allows.
    fn report(&mut self, pod: &Arc<PodInfo>, change: StatusChange) {
        if !self.pending_statuses.contains_key(&pod.key) && !self.reporting.contains(&pod.key) {
            self.report_lanes.push(&pod.namespace, pod.key.clone());
        }
        let pending = self.pending_statuses.entry(pod.key.clone()).or_default();
        pending.0 = Arc::clone(pod);
        pending.1.update(change);
        self.flush_statuses();
    }

    fn reported(&mut self, done: Result<Arc<PodInfo>, JoinError>) {
        let Ok(pod) = done else { return };
        self.report_lanes.finish(&pod.namespace);
        self.reporting.remove(&pod.key);
        if self.pending_statuses.contains_key(&pod.key) {
            self.report_lanes.push(&pod.namespace, pod.key.clone());
        }
    }

    fn flush_statuses(&mut self) {
        while let Some(key) = self.report_lanes.start()
            && let Some((pod, change)) = self.pending_statuses.remove(&key)
        {
            self.write_status(pod, change);
        }
    }

    fn write_status(&mut self, pod: Arc<PodInfo>, change: StatusChange) {
        let current = self.watches.pods.store().get(&pod.key);
        let Some(current) = current.filter(|current| change.is_needed(&pod.uid, current)) else {
            return self.report_lanes.finish(&pod.namespace);
        };
        let client = self.client.clone();
        let env = self.env.clone();
        let leadership = self.leadership.clone();
        self.reporting.insert(pod.key.clone());
        self.reports.spawn(async move {
            let write = pod_status::write(client, &env, &current, &change);
            if let Ok(Ok(Err(error))) = panics::contained("status write", leadership.fenced(write)).await {
                tracing::debug!(
                    pod = pod.key,
                    error = &error as &dyn std::error::Error,
                    "failed to update a pod's status"
                );
            }
            pod
        });
    }
}

async fn wait_for_permit(permits: &Semaphore) {
    // The semaphore is never closed.
    let _ = permits.acquire().await;
}

//! The scheduling loop, which runs for one term of leadership and owns the view of the cluster.

mod recovery;

pub(crate) use recovery::lead;

use crate::binding::{Binder, Binding, Outcome, Written, deallocate};
use crate::config::SchedulerConfig;
use crate::metrics::{AttemptResult, Metrics, Timing};
use crate::pod_status::{self, StatusChange};
use crate::progress::Progress;
use crate::view::{Subject, View, freed_by_pod};
use crate::watches::Watches;
use crate::{groups, preempting};
use k8s_openapi::api::core::v1::ObjectReference;
use kubeclient::{EventKind, EventRecorder, Lanes, Leadership};
use scheduler_core::{
    Attempt, Budget, NoFit, Plugins, PodInfo, Selector, preempt, schedule, waits_for_victims,
};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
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
/// scheduling pauses. Bindings that wait for volumes don't count.
const MAX_BINDINGS: usize = 100;
/// The limit on a namespace's concurrent status writes, and separately on concurrent evictions.
const MAX_REPORTS: usize = 32;
/// With more queued pods than this, a pod gets no `FailedScheduling` event that only repeats its status.
/// The recorder can't aggregate the events of thousands of pods, so every retry would store new ones.
const MAX_PODS_WITH_REPEATED_EVENTS: usize = 1000;
/// How many pods are scheduled before pending watch events are applied.
const DECISIONS_PER_TURN: usize = 32;

/// A binding, the timing of its attempt, its result, and the written device claims.
type Bound = (Arc<Binding>, Timing, Result<(Outcome, Written), Panicked>);

pub(crate) struct Leading {
    client: kube::Client,
    env: Env,
    watches: Watches,
    events: EventRecorder,
    leadership: Leadership,

    view: View,
    bindings: JoinSet<Bound>,
    permits: Arc<Semaphore>,
    deallocations: JoinSet<Result<(), Panicked>>,
    /// The running status writes. Each returns its pod's namespace.
    reports: JoinSet<String>,
    /// The keys of `pending_statuses`.
    report_lanes: Lanes<String>,
    /// Status changes that are still to be written, the latest for each pod.
    pending_statuses: BTreeMap<String, (Arc<PodInfo>, StatusChange)>,
    /// The running preemptions. Each returns the preemptor's key, and whether all victims were
    /// seen terminating.
    evictions: JoinSet<(String, bool)>,
    /// The pods whose victims haven't been seen terminating yet.
    evicting: BTreeSet<String>,
    /// Limits concurrent eviction requests.
    eviction_permits: Arc<Semaphore>,
    metrics: Option<Metrics>,
}

impl Leading {
    pub(crate) fn new(
        config: &SchedulerConfig,
        env: &Env,
        watches: &Watches,
        events: EventRecorder,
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
            permits: Arc::new(Semaphore::new(MAX_BINDINGS)),
            deallocations: JoinSet::new(),
            reports: JoinSet::new(),
            report_lanes: Lanes::new(MAX_REPORTS),
            pending_statuses: BTreeMap::new(),
            evictions: JoinSet::new(),
            evicting: BTreeSet::new(),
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
    async fn run(&mut self, progress: &Progress) -> Result<Infallible, Panicked> {
        if self.env.injected_bug.is(support::Bug::TrustsWarmCaches) {
            self.watches.synced().await;
        } else {
            // The caches may lack the last bindings of the previous leader.
            self.watches.refreshed().await;
        }
        self.view.catch_up().await;
        self.view.reload_nominations();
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
            self.events
                .event(reference(&pod), EventKind::Warning, "FailedScheduling", message);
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
        let devices = devices.unwrap_or_default();
        if !self.env.injected_bug.is(support::Bug::AssumptionForgotten) {
            self.view.cluster.assume(&pod, &node);
        }
        self.view.volumes.assume(&volumes, &node);
        if !self.env.injected_bug.is(support::Bug::DevicesForgotten) {
            self.view.cluster.devices.assume(&devices);
        }
        let binding = Arc::new(Binding {
            pod,
            node,
            volumes,
            devices,
        });
        let binder = Binder {
            client: self.client.clone(),
            leadership: self.leadership.clone(),
            pods: self.watches.pods.store().clone(),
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
        let now = self.view.now();
        self.view.volumes.forget(&binding.volumes);
        // Check the UID, because another pod with the same name may be in the queue by now.
        let waits = self.view.queue.holds(pod);
        match outcome {
            Outcome::Bound => {
                if waits {
                    self.view.queue.remove(&pod.key);
                    self.view.withdraw(&pod.key);
                }
                let message = format!("Successfully assigned {} to {}", pod.key, binding.node);
                self.events
                    .event(reference(pod), EventKind::Normal, "Scheduled", message);
            }
            Outcome::Failed(error) => {
                let message = format!("{:#}", anyhow::Error::new(error));
                if !waits {
                    tracing::debug!(
                        pod = pod.key,
                        error = message,
                        "failed to bind a pod that is no longer pending"
                    );
                    return;
                }
                tracing::warn!(
                    pod = pod.key,
                    node = binding.node,
                    error = message,
                    "failed to bind a pod; it will be scheduled again"
                );
                self.view.cluster.forget(&pod.key);
                if let Some((pod, node)) = self.view.nominated.get(&pod.key) {
                    self.view.cluster.nominate(pod, node);
                }
                self.view.queue.failed(&pod.key, now);
                self.view.queue.wake(freed_by_pod(), now);
                self.events
                    .event(reference(pod), EventKind::Warning, "FailedScheduling", message);
            }
            Outcome::Unknown => {}
        }
    }

    fn handle_no_fit(&mut self, pod: &Arc<PodInfo>, no_fit: &NoFit) {
        let mut plugins = no_fit.diagnosis.plugins();
        if no_fit.diagnosis.is_transient {
            let now = self.view.now();
            return self.view.queue.mark_unschedulable(&pod.key, plugins, now);
        }
        let mut message = no_fit.diagnosis.message();
        let mut change = StatusChange::default();
        let evicts = self.evicting.contains(&pod.key);
        let found = if evicts {
            None
        } else {
            let budgets = self.view.budgets.get_or_insert_with(|| budgets(&self.watches));
            let cluster = &mut self.view.cluster;
            let candidates = &no_fit.candidates;
            preempt(cluster, &self.view.volumes, pod, budgets, candidates)
        };
        match found {
            Some(preemption) => {
                tracing::info!(
                    pod = pod.key,
                    node = preemption.node,
                    victims = preemption.victims.len(),
                    "preempting lower-priority pods"
                );
                for victim in &preemption.victims {
                    let message = format!("Preempted by pod {} on node {}", pod.uid, preemption.node);
                    self.events
                        .event(reference(victim), EventKind::Normal, "Preempted", message);
                }
                let outranked: Vec<Arc<PodInfo>> = self
                    .view
                    .nominated
                    .values()
                    .filter(|(other, node)| *node == preemption.node && other.priority < pod.priority)
                    .map(|(other, _)| Arc::clone(other))
                    .collect();
                for outranked in &outranked {
                    // Lower-priority pods lose their nomination for this node.
                    self.view.withdraw(&outranked.key);
                    let nowhere = StatusChange {
                        nominated_node: Some(String::new()),
                        ..StatusChange::default()
                    };
                    self.report(outranked, nowhere);
                }
                self.view.nominate(pod, &preemption.node);
                change.nominated_node = Some(preemption.node);
                // Retry the preemptor whenever any pod leaves a node, because that pod may be one
                // of the victims.
                plugins = plugins.with(freed_by_pod());
                let eviction = preempting::evict(
                    self.client.clone(),
                    self.env.clone(),
                    self.leadership.clone(),
                    self.watches.pods.store().clone(),
                    Arc::clone(&self.eviction_permits),
                    Arc::clone(pod),
                    preemption.victims,
                );
                let key = pod.key.clone();
                self.evicting.insert(key.clone());
                let eviction = panics::contained("preemption", eviction);
                self.evictions
                    .spawn(async move { (key, eviction.await.unwrap_or(false)) });
            }
            None if evicts || waits_for_victims(&self.view.cluster, pod) => {}
            None => {
                self.free_misplaced_devices(pod, no_fit);
                message.push_str(&no_fit.diagnosis.preemption_message(no_fit.candidates.len()));
                if self.view.withdraw(&pod.key) || !pod.nominated_node.is_empty() {
                    change.nominated_node = Some(String::new());
                }
            }
        }
        change.message = Some(message.clone());
        if self.view.queue.len() <= MAX_PODS_WITH_REPEATED_EVENTS || !change.is_in(pod) {
            self.events
                .event(reference(pod), EventKind::Warning, "FailedScheduling", message);
        }
        self.report(pod, change);
        let now = self.view.now();
        self.view.queue.mark_unschedulable(&pod.key, plugins, now);
    }

    /// Deallocates an otherwise unused claim that keeps the pod off some nodes, so that it can
    /// get devices there.
    fn free_misplaced_devices(&mut self, pod: &Arc<PodInfo>, no_fit: &NoFit) {
        if !no_fit.diagnosis.names_misplaced_claims() {
            return;
        }
        if let Some(claim) = self.view.cluster.devices.misplaced(pod) {
            let deallocation = deallocate(self.client.clone(), Arc::clone(claim), Arc::clone(pod));
            let leadership = self.leadership.clone();
            self.deallocations
                .spawn(panics::contained("status write", async move {
                    // Loss of leadership can be ignored: the new leader decides again.
                    let _ = leadership.fenced(deallocation).await;
                }));
        }
    }

    fn evicted(&mut self, done: Result<(String, bool), JoinError>) {
        let Ok((key, all_leave)) = done else {
            return;
        };
        self.evicting.remove(&key);
        if !all_leave {
            // Some victims remain, so retry the pod. The next attempt may choose other victims.
            let now = self.view.now();
            self.view.queue.wake(freed_by_pod(), now);
        }
    }

    /// Queues `change` for the pod's status. It is written as soon as the concurrency limit allows.
    fn report(&mut self, pod: &Arc<PodInfo>, change: StatusChange) {
        if !self.pending_statuses.contains_key(&pod.key) {
            self.report_lanes.push(&pod.namespace, pod.key.clone());
        }
        let pending = self.pending_statuses.entry(pod.key.clone()).or_default();
        pending.0 = Arc::clone(pod);
        pending.1.update(change);
        self.flush_statuses();
    }

    fn reported(&mut self, done: Result<String, JoinError>) {
        if let Ok(namespace) = done {
            self.report_lanes.finish(&namespace);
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
        let lacks_change = |current: &PodInfo| current.node_name.is_empty() && !change.is_in(current);
        let Some(current) = current.filter(|current| current.uid == pod.uid && lacks_change(current)) else {
            return self.report_lanes.finish(&pod.namespace);
        };
        let was_false = current.unscheduled.is_some();
        let client = self.client.clone();
        let env = self.env.clone();
        let leadership = self.leadership.clone();
        self.reports.spawn(async move {
            let write = pod_status::write(client, env, &pod, &change, was_false);
            if let Ok(Ok(Err(error))) = panics::contained("status write", leadership.fenced(write)).await {
                tracing::debug!(
                    pod = pod.key,
                    error = &error as &dyn std::error::Error,
                    "failed to update a pod's status"
                );
            }
            pod.namespace.clone()
        });
    }
}

fn budgets(watches: &Watches) -> Vec<Budget> {
    let budgets = watches.budgets.store().list();
    let compiled = budgets.iter().filter_map(|budget| {
        let selector = budget.spec.as_ref()?.selector.as_ref()?;
        let allowed = budget
            .status
            .as_ref()
            .and_then(|status| status.disruptions_allowed);
        Some(Budget {
            namespace: budget.metadata.namespace.clone().unwrap_or_default(),
            selector: Selector::from_label_selector(selector),
            allowed: allowed.map_or(0, i64::from),
        })
    });
    compiled.collect()
}

async fn wait_for_permit(permits: &Semaphore) {
    // The semaphore is never closed.
    let _ = permits.acquire().await;
}

fn reference(pod: &PodInfo) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Pod".to_owned()),
        namespace: Some(pod.namespace.clone()),
        name: Some(pod.name.clone()),
        uid: Some(pod.uid.clone()),
        resource_version: Some(pod.resource_version.to_string()),
        field_path: None,
    }
}

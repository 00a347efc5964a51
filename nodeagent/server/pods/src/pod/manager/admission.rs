//! Admits or rejects the pods that have no worker yet.
//!
//! - A pod that an earlier agent has started stays, whatever has become of the node's labels,
//!   resources or pressure.
//! - Rejection and preemption are final, so they never rest on a cached Node.

use super::{ADMISSION, Command, PodManager, Standing, WorkerTask, uid};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::Api;
use kuberules::status::is_terminal;
use nodeagent_core::admission::{NodeState, Rejection, Verdict, is_past_admission, os_mismatch, verdict};
use nodeagent_core::{PodModel, TerminationCause, is_extended_resource, is_static};
use nodeagent_server_host::metrics::METRICS;
use std::sync::Arc;
use std::time::Duration;
use support::panics;
use tokio::time::{Instant, timeout};

/// How long the manager waits for the facts that confirm a verdict.
/// After a failure, it doesn't ask for as long.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Arrivals {
    /// The pods without a worker: first those that are past admission, then the others by age.
    pods: Vec<Arc<Pod>>,
    failed_at: Option<Instant>,
}

/// The outcome of one pass over the arrivals.
#[derive(Default)]
pub(super) struct Round {
    pub workers: Vec<WorkerTask>,
    /// The pods that wait for room, which later pods and resizes must leave to them.
    pub reserved: Vec<Arc<Pod>>,
    /// The Node, if it was read during this pass.
    fresh: Option<Arc<Node>>,
}

impl Arrivals {
    pub fn put(&mut self, pod: Arc<Pod>) {
        self.remove(uid(&pod));
        let order = |pod: &Pod| {
            (
                !is_past_admission(pod),
                pod.metadata.creation_timestamp.as_ref().map(|at| at.0),
            )
        };
        let index = self.pods.partition_point(|other| order(other) <= order(&pod));
        self.pods.insert(index, pod);
    }

    pub fn remove(&mut self, gone: &str) {
        self.pods.retain(|pod| uid(pod) != gone);
    }

    pub fn contains(&self, wanted: &str) -> bool {
        self.pods.iter().any(|pod| uid(pod) == wanted)
    }
}

impl PodManager {
    pub(super) async fn admit(&self) -> Round {
        let mut round = Round::default();
        let pods = self.arrivals.lock().pods.clone();
        for pod in pods {
            match self.decide(&pod, &mut round).await {
                Some(Verdict::Admit) => {
                    self.arrivals.lock().remove(uid(&pod));
                    round
                        .workers
                        .push(self.add_worker(Arc::clone(&pod), Standing::Staying, None));
                    self.resume_resize(pod);
                }
                Some(Verdict::Reject(Rejection { reason, message })) => {
                    self.arrivals.lock().remove(uid(&pod));
                    self.context
                        .warn(&PodModel::new(Arc::clone(&pod)), None, &reason, &message);
                    let rejection = Some(Command::reject(reason, message));
                    round
                        .workers
                        .push(self.add_worker(pod, Standing::Rejected, rejection));
                }
                Some(Verdict::Preempt { victims, resource }) => {
                    for victim in victims {
                        self.preempt(victim, &resource).await;
                    }
                    round.reserved.push(pod);
                }
                Some(Verdict::Wait) => round.reserved.push(pod),
                None => {}
            }
        }
        round
    }

    /// Returns `None` while a fact is unknown, or the machine shuts down.
    async fn decide(&self, pod: &Pod, round: &mut Round) -> Option<Verdict> {
        if pod.status.as_ref().is_some_and(is_terminal) {
            return Some(Verdict::Admit);
        }
        if let Some(rejection) = os_mismatch(pod) {
            return Some(Verdict::Reject(rejection));
        }
        if self.context.shutting_down.is_cancelled() {
            return None;
        }
        let first = self.judge(pod, round)?;
        if matches!(first, Verdict::Admit | Verdict::Wait) {
            return Some(first);
        }
        if self
            .arrivals
            .lock()
            .failed_at
            .is_some_and(|at| at.elapsed() < CONFIRMATION_TIMEOUT)
        {
            return None;
        }
        let confirmed = timeout(CONFIRMATION_TIMEOUT, self.confirm(pod, round)).await;
        confirmed.unwrap_or_else(|elapsed| Err(elapsed.into())).unwrap_or_else(|error| {
            tracing::warn!(pod = pod.metadata.name, %error, "failed to check a pod's admission; retrying");
            self.arrivals.lock().failed_at = Some(Instant::now());
            None
        })
    }

    async fn confirm(&self, pod: &Pod, round: &mut Round) -> anyhow::Result<Option<Verdict>> {
        let context = &self.context;
        // The status doesn't tell that a static pod runs, or one that has only just started.
        if !context.runtime.observe(uid(pod)).await?.is_empty() {
            return Ok(Some(Verdict::Admit));
        }
        if needs_node(pod) && round.fresh.is_none() {
            let nodes: Api<Node> = Api::all(context.client.clone());
            round.fresh = nodes.get_opt(&context.config.node_name).await?.map(Arc::new);
        }
        Ok(self.judge(pod, round))
    }

    fn judge(&self, pod: &Pod, round: &Round) -> Option<Verdict> {
        let context = &self.context;
        let mut state = NodeState {
            allocatable: context.allocatable(),
            pressure: context.own_node.pressure.lock().conditions(),
            allowed_unsafe_sysctls: context.config.allowed_unsafe_sysctls.clone(),
            has_app_armor: context.host_facts.has_app_armor,
            staying: round.reserved.clone(),
            ..NodeState::default()
        };
        if needs_node(pod) {
            let cached = || context.own_node.cache.get()?.get(&context.config.node_name);
            let node = round.fresh.clone().or_else(cached)?;
            // The devices of plugins are counted when they are allocated, which can wait for an
            // absent plugin.
            for (name, amount) in node
                .status
                .iter()
                .flat_map(|status| status.capacity.iter().flatten())
            {
                if is_extended_resource(name) && !context.device_plugins.may_provide(name) {
                    state.allocatable.insert(name.clone(), amount.clone());
                }
            }
            state.node = Some(node);
        }
        for handle in self
            .workers
            .lock()
            .values()
            .filter(|handle| handle.holds_resources())
        {
            match handle.standing {
                Standing::Leaving => state.leaving.push(Arc::clone(&handle.pod)),
                _ => state.staying.push(Arc::clone(&handle.pod)),
            }
        }
        let verdict = panics::contain(ADMISSION, || verdict(pod, &state));
        Some(verdict.unwrap_or_else(|panic| Verdict::Reject(Rejection::unexpected(&panic))))
    }

    async fn preempt(&self, victim: Arc<Pod>, resource: &str) {
        // A victim that itself waits for room is chosen again once it has a worker.
        if self.arrivals.lock().contains(uid(&victim)) {
            return;
        }
        let model = PodModel::new(victim);
        let cause = TerminationCause::preemption();
        self.context.warn(&model, None, &cause.reason, &cause.message);
        METRICS.preemptions.with_label_values(&[resource]).inc();
        self.dismiss(&model.uid, Command::Evict(cause)).await;
    }
}

fn needs_node(pod: &Pod) -> bool {
    !is_static(pod) && !is_past_admission(pod)
}

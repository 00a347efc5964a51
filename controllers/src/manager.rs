//! Runs all controllers of a process under one leader election.

use crate::config::Config;
use controllers_runtime::invalid_writes::InvalidWrites;
use controllers_runtime::runner::{
    Brake, Controller, Executor, Fence, Informers, QueueMetrics, Runner, bound_waiting_keys,
};
use futures::future::BoxFuture;
use futures::future::{join, join_all};
use kubeclient::{ClientError, EventRecorder, LeaderElection, LeaseLane};
use prometheus::Registry;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use support::Env;
use support::panics::supervise;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Runs the controllers, like kube-controller-manager: `ControllerManager::new(config, env)?.run(cancel)`.
pub struct ControllerManager {
    config: Config,
    env: Env,
    client: kube::Client,
    metrics: Option<QueueMetrics>,
    invalid_writes: InvalidWrites,
    lease_lane: Option<LeaseLane>,
}

impl ControllerManager {
    /// # Errors
    /// Fails if the client configuration is invalid.
    pub fn new(config: Config, env: Env) -> Result<Self, ClientError> {
        let client = kubeclient::client(&env, &config.client)?;
        Ok(Self::with_client(config, env, client))
    }

    /// Like [`ControllerManager::new`], with an existing client.
    pub fn with_client(config: Config, env: Env, client: kube::Client) -> Self {
        Self {
            config,
            env,
            client,
            metrics: None,
            invalid_writes: InvalidWrites::default(),
            lease_lane: None,
        }
    }

    /// Renews the leader's Lease in `lane`.
    #[must_use]
    pub fn with_lease_lane(self, lane: LeaseLane) -> Self {
        Self {
            lease_lane: Some(lane),
            ..self
        }
    }

    /// Tells of writes that the API server rejects as invalid.
    pub fn invalid_writes(&self) -> InvalidWrites {
        self.invalid_writes.clone()
    }

    /// Registers the metrics of the controllers' queues.
    ///
    /// # Errors
    /// Fails if `registry` already contains them.
    pub fn with_metrics(self, registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            metrics: Some(QueueMetrics::new(registry)?),
            ..self
        })
    }

    /// Maintains the caches, takes part in leader election, and runs the controllers while this process is
    /// the leader. After `cancel`, releases the lease and returns. The future is boxed so that it is compiled
    /// once, not in every crate that runs it.
    pub fn run(self, cancel: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(self.run_until_cancelled(cancel))
    }

    async fn run_until_cancelled(self, cancel: CancellationToken) {
        let informers = Arc::new(Informers::new(self.client.clone(), &self.env));
        let controllers = crate::registry::controllers(&self.config, &self.env, &self.client, &informers);
        let events = EventRecorder::new(self.client.clone(), &self.env, "kube-controller-manager", None);
        let brake = informers
            .existing()
            .map(|pods| Brake::new(&pods, self.config.unscheduled_pod_threshold));
        let brake = Arc::new(brake.unwrap_or_default());
        let executor =
            Executor::new(self.client.clone(), events, self.env.injected_bug).braked_by(Arc::clone(&brake));
        let executor = Arc::new(executor.reporting_to(self.invalid_writes.clone()));
        let runners: Vec<Arc<Runner>> = controllers
            .into_iter()
            .map(|controller: Arc<dyn Controller>| {
                Arc::new(Runner::new(
                    controller,
                    Arc::clone(&executor),
                    Arc::clone(&informers),
                    &self.env,
                    self.metrics.clone(),
                ))
            })
            .collect();
        let _dispatchers = informers.start();
        let _turns = AbortOnDropHandle::new(support::spawn(async move {
            supervise("controller", || brake.run()).await
        }));
        let Some(election) = self.config.leader_election.clone() else {
            tokio::select! {
                biased;
                () = cancel.cancelled() => {}
                () = work(&runners, &informers, Fence::Open, false) => {}
            }
            return;
        };
        let election = LeaderElection::new(self.client.clone(), election, &self.env)
            .with_lane(self.lease_lane.clone())
            .with_check({
                let informers = Arc::clone(&informers);
                let runners = runners.clone();
                move |led_for| {
                    informers
                        .degraded()
                        .or_else(|| runners.iter().find_map(|runner| runner.degraded(led_for)))
                }
            });
        let bounding = bound_waiting_keys(runners.clone(), Arc::clone(&informers));
        let _bounding = AbortOnDropHandle::new(support::spawn(bounding));
        let has_led = AtomicBool::new(false);
        informers.stand_by();
        election
            .run(&cancel, |leadership| {
                let informers = Arc::clone(&informers);
                let runners = runners.clone();
                // Each cache may lag behind the previous leader's writes by a different amount.
                // Without a refresh, a plan could combine a current owner with outdated pods.
                let refreshes = !self.env.injected_bug.is(support::Bug::TrustsWarmCaches);
                let has_led = has_led.swap(true, Ordering::Relaxed);
                async move {
                    let _term = StandByOnDrop(Arc::clone(&informers));
                    // Before the first term, no key was processed.
                    // So the keys of all objects are still waiting.
                    let replay = async {
                        if has_led {
                            supervise("controller", || informers.replay()).await;
                        }
                    };
                    let fence = Fence::Leader(leadership);
                    join(work(&runners, &informers, fence, refreshes), replay).await;
                }
            })
            .await;
    }
}

struct StandByOnDrop(Arc<Informers>);

impl Drop for StandByOnDrop {
    fn drop(&mut self) {
        self.0.stand_by();
    }
}

/// Runs all controllers until dropped. Each begins when its own caches are [ready](Informers::ready).
async fn work(runners: &[Arc<Runner>], informers: &Informers, fence: Fence, refreshes: bool) {
    let names: Vec<_> = runners.iter().map(|runner| runner.name()).collect();
    let ready = informers.ready(&names, refreshes);
    let tasks = runners.iter().zip(ready).map(|(runner, ready)| {
        let runner = Arc::clone(runner);
        let fence = fence.clone();
        AbortOnDropHandle::new(support::spawn(async move {
            ready.await;
            supervise("controller", || runner.run(fence.clone())).await
        }))
    });
    join_all(tasks.collect::<Vec<_>>()).await;
}

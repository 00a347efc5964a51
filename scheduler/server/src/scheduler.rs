//! The scheduler component. It runs its informers from the start, and schedules pods while it is the leader.

use crate::config::SchedulerConfig;
use crate::leading::{Leading, lead};
use crate::metrics::Metrics;
use crate::progress::Progress;
use crate::watches::Watches;
use futures::future::BoxFuture;
use kubeclient::{Degraded, EventRecorder, LeaderElection, LeaderElectionConfig};
use prometheus::Registry;
use support::Env;
use tokio_util::sync::CancellationToken;

pub struct Scheduler {
    config: SchedulerConfig,
    env: Env,
    metrics: Option<Metrics>,
}

impl Scheduler {
    pub fn new(config: SchedulerConfig, env: Env) -> Self {
        Self {
            config,
            env,
            metrics: None,
        }
    }

    /// Registers the scheduler's metrics.
    ///
    /// # Errors
    /// Fails if `registry` already contains them.
    pub fn with_metrics(self, registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            metrics: Some(Metrics::new(registry)?),
            ..self
        })
    }

    /// Acquires the lease and schedules pods while this instance is the leader. When cancelled, releases the lease. The
    /// future is boxed so that it is compiled once, not in every crate that runs it.
    pub fn run(self, cancel: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(self.run_until_cancelled(cancel))
    }

    async fn run_until_cancelled(self, cancel: CancellationToken) {
        let Self { config, env, metrics } = self;
        let watches = Watches::start(&config.client, &env);
        let events = EventRecorder::new(config.client.clone(), &env, config.profiles.first_name(), None);
        let election = LeaderElection::new(
            config.client.clone(),
            LeaderElectionConfig::new(&config.lease, &config.identity),
            &env,
        );
        let progress = Progress::default();
        let election = election.with_check({
            let (watches, progress) = (watches.clone(), progress.clone());
            move |led_for| {
                watches
                    .degraded()
                    .or_else(|| Degraded::for_stalled_loop("scheduling", progress.stalled_for().min(led_for)))
            }
        });
        let start = &|leadership| {
            Leading::new(&config, &env, &watches, events.clone(), leadership).with_metrics(metrics.clone())
        };
        election
            .run(&cancel, |leadership| {
                lead(move || start(leadership.clone()), &progress)
            })
            .await;
    }
}

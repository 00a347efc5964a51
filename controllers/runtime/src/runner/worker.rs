//! Runs one controller.

use super::executor::{ExecuteError, Executor, WriteContext, Written};
use super::failures::Failures;
use super::fence::Fence;
use super::informers::Informers;
use super::intake::Intake;
use super::metrics::QueueMetrics;
use super::watches::Watches;
use super::{Context, Controller, SyncError};
use crate::action::{Action, Event, Plan};
use crate::object::Key;
use futures::future::join_all;
use kubeclient::{Degraded, Processing, Queue};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, panics};
use tokio::time::Instant;
use tracing::Instrument as _;

/// The delay before a failed key is first retried, as upstream. `MAX_BACKOFF` is low, for quick recovery.
const INITIAL_BACKOFF: Duration = Duration::from_millis(5);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The cap on requeue delays. A key that requests a longer delay is reconciled after a day, and
/// then requests the rest.
const DELAY_MAX: Duration = Duration::from_hours(24);

/// Why a key must be tried again.
#[derive(Debug, thiserror::Error)]
enum AttemptError {
    #[error(transparent)]
    Planning(#[from] SyncError),
    #[error(transparent)]
    Executing(#[from] ExecuteError),
}

pub struct Runner {
    controller: Arc<dyn Controller>,
    intake: Arc<Intake>,
    executor: Arc<Executor>,
    informers: Arc<Informers>,
    env: Env,
    metrics: Option<QueueMetrics>,
    failures: Mutex<BTreeMap<Key, Failures>>,
}

impl Runner {
    pub fn new(
        controller: Arc<dyn Controller>,
        executor: Arc<Executor>,
        informers: Arc<Informers>,
        env: &Env,
        metrics: Option<QueueMetrics>,
    ) -> Self {
        let queue = Queue::new(
            controller.workers(),
            |key: &Key| &key.namespace,
            INITIAL_BACKOFF,
            MAX_BACKOFF,
            env.random.fork(),
        );
        executor.brake.register(controller.name(), queue.clone());
        let intake = Arc::new(Intake::new(queue, Arc::clone(&executor.writes)));
        controller.watch(&mut Watches::new(&intake));
        Self {
            controller,
            intake,
            executor,
            informers,
            env: env.clone(),
            metrics,
            failures: Mutex::new(BTreeMap::new()),
        }
    }

    pub fn name(&self) -> &'static str {
        self.controller.name()
    }

    /// Reports a stalled work queue. Only the time spent as leader counts, because only the
    /// leader processes keys.
    pub fn degraded(&self, led_for: Duration) -> Option<Degraded> {
        Degraded::for_stalled_loop(
            self.controller.name(),
            self.intake.queue.stalled_for().min(led_for),
        )
    }

    pub(super) fn standby_keys(&self) -> usize {
        self.intake.standby_keys()
    }

    pub(super) fn shed_keys(&self) {
        self.intake.shed_keys(|key| self.controller.is_obsolete(key));
    }

    /// Processes keys until the future is dropped.
    pub async fn run(&self, fence: Fence) {
        let meters = self
            .metrics
            .as_ref()
            .map(|all| all.for_queue(self.controller.name()));
        let _measured = meters.map(|meters| self.intake.queue.measure(meters));
        let _leading = self.intake.lead();
        let workers = (0..self.intake.queue.max_workers()).map(|_| async {
            while let Some(work) = self.intake.next().await {
                // Skip an object that was only partly deserialized: a plan would treat the
                // missing fields as unset.
                if self.informers.is_unreadable(work.key()) {
                    self.retry(work);
                    continue;
                }
                let began = Instant::now();
                // Create the span at the error level, so that no log filter hides its fields from warnings.
                let span =
                    tracing::error_span!("sync", controller = self.controller.name(), key = %work.key());
                self.work(work, &fence).instrument(span).await;
                if let Some(metrics) = &self.metrics {
                    metrics.processed(self.controller.name(), began.elapsed());
                }
                // Yield, because a plan without requests never awaits, and this thread may also run the store
                // and API server.
                tokio::task::yield_now().await;
            }
        });
        join_all(workers).await;
    }

    async fn work(&self, work: Processing<Key>, fence: &Fence) {
        let key = work.key().clone();
        let mut written = Written::new();
        let outcome = panics::contained("plan", self.attempt(&key, fence, &mut written)).await;
        // The handlers may never see an object that is deleted right after its creation.
        // A failed key is retried anyway.
        if self.informers.wait_for_writes(written).await && matches!(outcome, Ok(Ok(_))) {
            self.intake.queue.add(key.clone());
        }
        match outcome {
            Ok(Ok(requeue_after)) => {
                self.failures.lock().remove(&key);
                return match requeue_after {
                    Some(delay) => work.requeue_after(delay),
                    None => work.succeeded(),
                };
            }
            Ok(Err(error)) => self.record_failure(key, &error),
            Err(error) => tracing::error!(%error, "failed to reconcile an object; retrying"),
        }
        self.retry(work);
    }

    fn record_failure(&self, key: Key, error: &AttemptError) {
        let mut all = self.failures.lock();
        let failures = all.entry(key).or_default();
        let lasts = match error {
            AttemptError::Executing(ExecuteError::Stale(message)) => failures.record_conflict(message),
            AttemptError::Executing(error) => failures.record_error(Some(error.to_string())),
            AttemptError::Planning(_) => failures.record_error(None),
        };
        let error = error as &dyn std::error::Error;
        if lasts {
            tracing::warn!(error, "failed to reconcile an object; retrying");
        } else {
            tracing::debug!(error, "failed to reconcile an object; retrying");
        }
    }

    async fn plan(&self, key: &Key) -> Result<Plan, SyncError> {
        // The object may have changed while its namespace rested.
        if self.informers.is_unreadable(key) {
            return Err(SyncError::Unreadable);
        }
        let context = Context {
            now: self.env.clock.now(),
            failure: self
                .failures
                .lock()
                .get(key)
                .and_then(|failures| failures.last_write.clone()),
            client: self.executor.client().clone(),
            injected_bug: self.env.injected_bug,
        };
        self.controller.sync(key, &context).await
    }

    /// Makes and executes one plan. Returns the requeue delay, if any.
    async fn attempt(
        &self,
        key: &Key,
        fence: &Fence,
        written: &mut Written,
    ) -> Result<Option<Duration>, AttemptError> {
        let planning = pin!(self.plan(key));
        let Plan {
            actions,
            requeue_after,
            owner,
        } = self.executor.planning_time.run(&key.namespace, planning).await?;
        let requeue_after = requeue_after.map(|delay| delay.min(DELAY_MAX));
        let pass = self.executor.brake.pass(self.controller.name(), key);
        let write_context = WriteContext {
            fence,
            pass: &pass,
            owner: owner.as_ref(),
            controller: self.controller.name(),
            deletion_log_message: self.controller.deletion_log_message(),
        };
        for action in &actions {
            tracing::trace!(action = action.summary(), "executing an action");
            match self.executor.perform(action, write_context, written).await {
                Ok(()) => {}
                Err(ExecuteError::NamespaceTerminating) => {
                    pass.leave();
                    return Ok(None);
                }
                Err(ExecuteError::Braked) => {
                    let message = pass.wait(actions.iter().map(Action::new_pods).sum());
                    if let Some((regarding, message)) = owner.zip(message) {
                        let event = Event {
                            regarding,
                            warning: true,
                            reason: "SlowedCreate".into(),
                            message,
                        };
                        self.executor.record(self.controller.name(), &event);
                    }
                    return Ok(requeue_after);
                }
                Err(error) => {
                    if let (Action::Sweep(_), Some(period)) = (action, requeue_after) {
                        // Also requeue at the usual interval, so that the retry backoff for one failing
                        // object doesn't delay the other objects.
                        self.intake.queue.add_after(key.clone(), period);
                    }
                    return Err(error.into());
                }
            }
        }
        pass.leave();
        // If the plan was truncated, requeue the key at once, behind the other keys.
        Ok(if actions.is_truncated() {
            Some(Duration::ZERO)
        } else {
            requeue_after
        })
    }

    fn retry(&self, work: Processing<Key>) {
        if let Some(metrics) = &self.metrics {
            metrics.retried(self.controller.name());
        }
        work.failed();
    }
}

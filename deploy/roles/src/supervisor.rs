//! Runs several components ("roles") in one process: starts them in order and stops them in reverse order.
//! If one exits, all are stopped.

use anyhow::anyhow;
use std::time::Duration;
use support::TaskSet;
use tokio_util::sync::CancellationToken;

/// How long to wait for one component to stop before stopping the next one anyway.
const STAGE_TIMEOUT: Duration = Duration::from_secs(4);

/// Supervises the components that run as tasks of this process.
#[derive(Default)]
pub struct Supervisor {
    tasks: TaskSet<(&'static str, anyhow::Result<()>)>,
    started: Vec<Started>,
}

struct Started {
    name: &'static str,
    stop: CancellationToken,
    ended: CancellationToken,
}

impl Supervisor {
    /// Starts a component. Components that are started later may depend on this one, so they are
    /// stopped before it.
    pub fn start<F>(&mut self, name: &'static str, role: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        let started = Started {
            name,
            stop: CancellationToken::new(),
            ended: CancellationToken::new(),
        };
        let running = role(started.stop.clone());
        let guard = started.ended.clone().drop_guard();
        self.tasks.spawn(async move {
            let result = running.await;
            drop(guard);
            (name, result)
        });
        self.started.push(started);
    }

    /// Runs until `cancel` fires or a component exits, and then stops all components.
    ///
    /// # Errors
    /// Returns the error of the component that exited. Any exit that wasn't requested counts as a failure.
    pub async fn run(mut self, cancel: CancellationToken) -> anyhow::Result<()> {
        let outcome = tokio::select! {
            biased;
            () = cancel.cancelled() => Ok(()),
            ended = self.tasks.join_next() => Err(reason(ended)),
        };
        for role in self.started.iter().rev() {
            role.stop.cancel();
            if tokio::time::timeout(STAGE_TIMEOUT, role.ended.cancelled())
                .await
                .is_err()
            {
                tracing::warn!(role = role.name, "the component didn't stop in time");
            }
        }
        outcome
    }
}

fn reason(
    ended: Option<Result<(&'static str, anyhow::Result<()>), tokio::task::JoinError>>,
) -> anyhow::Error {
    match ended {
        Some(Ok((name, Ok(())))) => anyhow!("{name} ended unexpectedly"),
        Some(Ok((name, Err(error)))) => error.context(name),
        Some(Err(panic)) => anyhow!(panic),
        None => anyhow!("the supervisor has no component to run"),
    }
}

#[cfg(test)]
mod tests {
    use super::Supervisor;
    use std::sync::{Arc, Mutex};
    use tokio_util::sync::CancellationToken;

    #[tokio::test]
    async fn what_was_started_last_is_stopped_first() {
        let order = Arc::new(Mutex::new(Vec::new()));
        let mut supervisor = Supervisor::default();
        for name in ["store", "api", "scheduler"] {
            let order = Arc::clone(&order);
            supervisor.start(name, |stop| async move {
                stop.cancelled().await;
                order.lock().expect("not poisoned").push(name);
                Ok(())
            });
        }
        let cancel = CancellationToken::new();
        cancel.cancel();
        supervisor.run(cancel).await.expect("asked for");
        assert_eq!(
            *order.lock().expect("not poisoned"),
            ["scheduler", "api", "store"]
        );
    }

    #[tokio::test]
    async fn the_end_of_one_is_the_end_of_all_and_names_it() {
        let mut supervisor = Supervisor::default();
        supervisor.start("store", |stop| async move {
            stop.cancelled().await;
            Ok(())
        });
        supervisor.start("api", |_| async { anyhow::bail!("address in use") });
        let error = supervisor
            .run(CancellationToken::new())
            .await
            .expect_err("a role failed");
        assert_eq!(format!("{error:#}"), "api: address in use");
    }
}

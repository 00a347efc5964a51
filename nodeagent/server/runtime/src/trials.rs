//! What the agent has tried in order to know whether pods can start: a sandbox, and writes to its disks.
//!
//! A node is ready by these attempts, because its heartbeat only shows that the agent runs.

use crate::address_claims::AddressClaims;
use crate::runtime::{self, RuntimeError};
use nodeagent_core::{Trial, TrialOutcome};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

/// The UID of the trial sandbox. It is fixed, so that the next agent finds what a crash has left.
pub const TRIAL_UID: &str = "00000000000000000000000000747279";
const STEPS: u32 = 10;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrialState {
    pub sandbox: Trial,
    pub disk: Trial,
    /// Whether a write has been pending for so long that new pods are better off elsewhere.
    pub is_disk_slow: bool,
    /// Whether the runtime and the network are ready for a sandbox.
    pub is_prepared: bool,
    /// Whether a pod's start has failed or stalled since the last trial.
    pub is_in_doubt: bool,
}

impl TrialState {
    pub fn problem(&self) -> Option<String> {
        self.disk.problem().or_else(|| self.sandbox.problem())
    }
}

pub struct Trials {
    pub addresses: AddressClaims,
    state: watch::Sender<TrialState>,
    /// Counts the sandboxes and containers of pods that were created or started.
    starts: AtomicU64,
    stall_limit: Duration,
    status_due: Arc<Notify>,
}

impl Trials {
    pub fn new(stall_limit: Duration, status_due: Arc<Notify>) -> Self {
        Self {
            addresses: AddressClaims::default(),
            state: watch::Sender::default(),
            starts: AtomicU64::new(0),
            stall_limit,
            status_due,
        }
    }

    pub fn state(&self) -> TrialState {
        self.state.borrow().clone()
    }

    pub fn update(&self, change: impl FnOnce(&mut TrialState)) {
        let reported = |state: &TrialState| (state.problem(), state.sandbox.has_passed(), state.is_disk_slow);
        self.state.send_if_modified(|state| {
            let before = state.clone();
            change(state);
            if reported(state) != reported(&before) {
                self.status_due.notify_one();
            }
            *state != before
        });
    }

    pub async fn wait_for(&self, condition: fn(&TrialState) -> bool) {
        // This can't fail, because `self` has the sender.
        let _ = self.state.subscribe().wait_for(condition).await;
    }

    pub fn record_sandbox(&self, outcome: TrialOutcome) {
        self.update(|state| state.sandbox.record(outcome));
    }

    /// Asks for a trial sandbox.
    pub fn doubt(&self) {
        self.update(|state| state.is_in_doubt = true);
    }

    /// Runs a call that pods need in order to start, and asks for a trial if it fails or takes long.
    pub async fn watch<T>(&self, call: impl Future<Output = runtime::Result<T>>) -> runtime::Result<T> {
        let result = beside(call, async {
            awake_for(self.stall_limit / 4).await;
            self.doubt();
        });
        let result = result.await;
        // The node's status already reports a runtime that is down.
        if !matches!(result, Ok(_) | Err(RuntimeError::Unavailable(_))) {
            self.doubt();
        }
        result
    }

    /// Like [`Self::watch`], for a call whose success shows that the node is at worst slow.
    pub async fn watch_start<T>(&self, call: impl Future<Output = runtime::Result<T>>) -> runtime::Result<T> {
        let started = self.watch(call).await?;
        self.starts.fetch_add(1, Ordering::Relaxed);
        Ok(started)
    }

    /// Returns once nothing has started for `limit`.
    pub async fn stalled(&self, limit: Duration) {
        loop {
            let before = self.starts.load(Ordering::Relaxed);
            awake_for(limit).await;
            if self.starts.load(Ordering::Relaxed) == before {
                return;
            }
        }
    }
}

/// Waits in steps, so that the time for which the whole machine was suspended counts as only one of them.
pub async fn awake_for(time: Duration) {
    for _ in 0..STEPS {
        sleep(time / STEPS).await;
    }
}

/// Runs `work` to its end, and `alarm` for as long as that takes.
pub async fn beside<T>(work: impl Future<Output = T>, alarm: impl Future<Output = ()>) -> T {
    let mut work = pin!(work);
    tokio::select! {
        biased;
        result = &mut work => result,
        () = alarm => work.await,
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Duration, Trials, pin, sleep};
    use futures::poll;

    #[tokio::test(start_paused = true)]
    async fn neither_a_slow_node_nor_a_suspended_one_has_stalled() {
        let limit = Duration::from_secs(60);
        let trials = Trials::new(limit, Arc::default());
        let mut stalled = pin!(trials.stalled(limit));
        assert!(poll!(&mut stalled).is_pending());
        tokio::time::advance(limit * 10).await;
        for _ in 0..5 {
            let slow_start = trials.watch_start(async {
                sleep(limit / 2).await;
                Ok(())
            });
            tokio::select! {
                biased;
                () = &mut stalled => panic!("pods still start"),
                started = slow_start => started.unwrap(),
            }
        }
        assert!(trials.state().is_in_doubt);
        tokio::time::timeout(limit * 3, stalled).await.unwrap();
    }
}

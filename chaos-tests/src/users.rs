//! Users of the cluster. Each one makes requests and records the state that it wants in the end.

mod boats;
mod counter;
mod deployments;
mod deposer;
mod recorded;
mod sentinel;
mod stateful;

pub use boats::create_boats;
pub(crate) use boats::{BERTHS, FLAG, INSPECTED, PLACES};
pub(crate) use chaos_oracles::applying::APPLIED;
pub(crate) use chaos_oracles::editor::Calls;
pub use chaos_oracles::watcher::Sessions;
pub(crate) use counter::COUNTER;
pub use counter::count;
pub use deployments::{deploy, leave_alone};
pub(crate) use deposer::depose;
pub use recorded::watch_everything;
pub(crate) use recorded::{apply, edit};
pub(crate) use sentinel::stand_guard;
pub use stateful::keep_ordinals;

use anyhow::Context as _;
use chaos_store::stage::{RunState, Stage};
use kubeclient::ClientConfig;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, Random};
use tokio::time::{Instant, sleep, sleep_until, timeout};

const RETRY: Duration = Duration::from_millis(200);
/// How often a waiting user checks whether the faults are over.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The state that a user wants for a workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DesiredWorkload {
    pub(crate) replicas: i32,
    pub(crate) image: String,
}

/// Kind and name, with the desired state. `None` means that the object should be gone.
pub(crate) type Desired = BTreeMap<(&'static str, String), Option<DesiredWorkload>>;

/// The desired state of all users.
#[derive(Debug, Clone, Default)]
pub struct DesiredStates {
    workloads: Arc<Mutex<Desired>>,
    /// What each unfinished tenant waits for.
    waits: Arc<Mutex<BTreeMap<String, String>>>,
}

impl DesiredStates {
    pub(crate) fn set(&self, kind: &'static str, name: &str, wanted: Option<DesiredWorkload>) {
        let mut desired = self.workloads.lock();
        desired.insert((kind, name.to_owned()), wanted);
    }

    pub(crate) fn all(&self) -> Desired {
        self.workloads.lock().clone()
    }

    pub(crate) fn wait(&self, tenant: &str, condition: String) {
        self.waits.lock().insert(tenant.to_owned(), condition);
    }

    pub(crate) fn stop_waiting(&self, tenant: &str) {
        self.waits.lock().remove(tenant);
    }

    pub(crate) fn waits(&self) -> Vec<String> {
        self.waits.lock().values().cloned().collect()
    }
}

/// A user's configuration, before its client is created.
pub struct Identity {
    pub name: String,
    pub env: Env,
    pub config: ClientConfig,
    pub random: Random,
    pub run_state: RunState,
    pub desired: DesiredStates,
}

impl Identity {
    /// Creates the user's client. This must happen inside the simulation, if there is one.
    pub fn enter(self) -> User {
        User {
            name: self.name,
            client: kubeclient::client(&self.env, &self.config).expect("a client of named servers"),
            random: self.random,
            run_state: self.run_state,
            desired: self.desired,
        }
    }
}

/// A user who is working.
pub struct User {
    pub(crate) name: String,
    pub(crate) client: kube::Client,
    pub(crate) random: Random,
    pub(crate) run_state: RunState,
    pub(crate) desired: DesiredStates,
}

impl User {
    /// Waits between `from` and `to` milliseconds.
    /// Ends early when the faults are over, so that the last request is made at once.
    pub(crate) async fn think(&self, from: u64, to: u64) {
        let until = Instant::now() + Duration::from_millis(self.random.below(from..to));
        while self.run_state.working() && Instant::now() < until {
            sleep_until(until.min(Instant::now() + POLL_INTERVAL)).await;
        }
    }

    /// Repeats a request until it succeeds or the run ends. The request must be idempotent, because a
    /// response may have been lost.
    async fn retry(&self, what: &str, ask: impl AsyncFn() -> anyhow::Result<()>) {
        while self.run_state.stage() < Stage::Done {
            let asked = timeout(call_limit(), ask())
                .await
                .context("no response")
                .flatten();
            match asked {
                Ok(()) => return,
                Err(error) => tracing::debug!(user = self.name, what, ?error, "a request failed"),
            }
            sleep(RETRY).await;
        }
    }
}

/// The timeout of one call.
pub(crate) fn call_limit() -> Duration {
    chaos_store::patience(Duration::from_secs(4), 3)
}

/// Accepts errors with these codes, because it only matters that the state is reached, not which
/// call has done it.
fn unless(outcome: Result<(), kube::Error>, codes: &[u16]) -> anyhow::Result<()> {
    match outcome {
        Err(kube::Error::Api(status)) if codes.contains(&status.code) => Ok(()),
        outcome => Ok(outcome?),
    }
}

//! What the servers of a world get done while faults are active.
//!
//! The observer, which no fault cuts off, writes and reads through every server all the time, and watches
//! these writes on every server. Two promises are checked with that:
//! - A connected healthy majority makes progress; see `faults/health.rs`.
//! - A watch delivers or ends. Source: etcd cancels the watches that require a leader on a member without one
//!   (`monitorLeader` in `server/etcdserver/api/v3rpc/interceptor.go`), and kube-apiserver then ends the
//!   watches of its cache (`startCaching` in `staging/src/k8s.io/apiserver/pkg/storage/cacher/cacher.go`).

use crate::history::now;
use crate::outcome::Violation;
use futures::{Stream, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How often a silent watch is compared with what was written.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Tracks acknowledged writes and stalled watches. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Progress {
    limit: Duration,
    grace: Duration,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// When each revision was acknowledged.
    acknowledged: BTreeMap<i64, Duration>,
    /// When the last write that each server has acknowledged was requested.
    served: BTreeMap<&'static str, Duration>,
    last: Duration,
    last_read: Option<Duration>,
    /// When each member last served a linearizable read.
    caught_up: BTreeMap<&'static str, Duration>,
    /// When each host last ran nothing, so that it couldn't end a watch.
    stood_still: BTreeMap<&'static str, Duration>,
    has_grace: bool,
    violation: Option<Violation>,
}

impl Progress {
    /// Writes and watches may stall for `limit`.
    pub fn new(limit: Duration) -> Self {
        Self {
            limit,
            ..Self::default()
        }
    }

    /// For servers that wait longer for their source after slow responses.
    /// One fault can cause such answers, so from the second fault on, watches may be silent for `grace` more.
    pub fn with_grace(self, grace: Duration) -> Self {
        Self { grace, ..self }
    }

    pub(crate) fn grace(&self) -> Duration {
        self.grace
    }

    pub(crate) fn grant_grace(&self) {
        self.state().has_grace = true;
    }

    pub fn limit(&self) -> Duration {
        self.limit
    }

    /// `server` has just acknowledged a write that was requested at `called`.
    pub fn acknowledged(&self, server: &'static str, called: Duration, revision: i64) {
        let mut state = self.state();
        state.last = now();
        state.acknowledged.insert(revision, now());
        state.served.insert(server, called);
    }

    /// When the last write was acknowledged.
    pub(crate) fn last(&self) -> Duration {
        self.state().last
    }

    /// A linearizable read has just succeeded. From the first one on, reads must make progress like writes.
    pub fn read(&self) {
        self.state().last_read = Some(now());
    }

    pub(crate) fn last_read(&self) -> Option<Duration> {
        self.state().last_read
    }

    /// Like [`Progress::read`], for a read that `member` has served from its own state.
    pub(crate) fn read_from(&self, member: &'static str) {
        self.read();
        self.state().caught_up.insert(member, now());
    }

    /// When `member` last served a linearizable read.
    pub(crate) fn caught_up_at(&self, member: &str) -> Duration {
        self.state().caught_up.get(member).copied().unwrap_or_default()
    }

    /// `host` runs nothing at this time.
    pub(crate) fn stood_still(&self, host: &'static str, at: Duration) {
        self.state().stood_still.insert(host, at);
    }

    /// Whether `server` has acknowledged a write that was requested after `time`.
    pub(crate) fn has_served_since(&self, server: &str, time: Duration) -> bool {
        self.state()
            .served
            .get(server)
            .is_some_and(|called| *called > time)
    }

    /// The newest acknowledged revision.
    pub fn revision(&self) -> Option<i64> {
        self.state().acknowledged.keys().next_back().copied()
    }

    /// Follows a watch on `server` that began after revision `from`, until it ends or has been silent for too
    /// long. `revisions` are those of its events. It must cover everything that is reported to
    /// [`Progress::acknowledged`].
    pub async fn follow(&self, server: &'static str, from: i64, revisions: impl Stream<Item = i64>) {
        let mut revisions = std::pin::pin!(revisions);
        let mut reached = from;
        let mut heard = now();
        loop {
            match timeout(POLL_INTERVAL, revisions.next()).await {
                Ok(Some(revision)) => (reached, heard) = (reached.max(revision), now()),
                Ok(None) => return,
                Err(_) => {}
            }
            let mut state = self.state();
            let Some((&due, &written)) = state.acknowledged.range(reached + 1..).next() else {
                continue;
            };
            let continued = state.stood_still.get(server).copied().unwrap_or_default();
            if now()
                > heard.max(written).max(continued) + self.limit + self.grace * u32::from(state.has_grace)
            {
                state.violation.get_or_insert(Violation::liveness(
                    "a watch delivers or ends",
                    format!(
                        "at {:?}, a watch on {server} is open and has been silent since {heard:?}, although revision \
                         {due} was acknowledged at {written:?}",
                        now()
                    ),
                ));
                return;
            }
        }
    }

    pub(crate) fn take_violation(&self) -> Option<Violation> {
        self.state().violation.take()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

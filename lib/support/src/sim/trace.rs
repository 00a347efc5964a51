//! A running hash over everything that crosses the simulated network.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

/// The number of recent events that are kept for a failure report.
const KEPT_LINES: usize = 2_000;

/// A hash of everything that happened. Two runs of one seed must end with equal summaries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceSummary {
    pub hash: u64,
    pub events: u64,
}

/// The trace that all hosts of a simulation share. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Trace(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    // DefaultHasher::new() has fixed keys: equal input gives equal output in every process.
    hasher: DefaultHasher,
    events: u64,
    recent: VecDeque<Line>,
}

/// An event. It is formatted only when it is needed.
#[derive(Debug)]
struct Line {
    at: Duration,
    host: Arc<str>,
    kind: &'static str,
    length: usize,
    digest: u64,
}

impl Trace {
    /// Adds an event: simulated time, host, kind and the transferred bytes.
    /// It is also logged as `network` at level `trace`.
    pub fn record(&self, host: &Arc<str>, kind: &'static str, bytes: &[u8]) {
        let at = turmoil::sim_elapsed().unwrap_or(Duration::ZERO);
        tracing::trace!(target: "network", connection = %host, kind, length = bytes.len());
        let mut state = self.0.lock();
        (at, &**host, kind, bytes).hash(&mut state.hasher);
        state.events += 1;
        if state.recent.len() == KEPT_LINES {
            state.recent.pop_front();
        }
        let digest = state.hasher.finish();
        state.recent.push_back(Line {
            at,
            host: Arc::clone(host),
            kind,
            length: bytes.len(),
            digest,
        });
    }

    pub fn summary(&self) -> TraceSummary {
        let state = self.0.lock();
        TraceSummary {
            hash: state.hasher.finish(),
            events: state.events,
        }
    }

    /// The last events, oldest first.
    pub fn recent(&self) -> Vec<String> {
        let format = |line: &Line| {
            format!(
                "{:?} {} {} {} {:016x}",
                line.at, line.host, line.kind, line.length, line.digest
            )
        };
        self.0.lock().recent.iter().map(format).collect()
    }
}

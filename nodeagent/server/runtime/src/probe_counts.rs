//! Counts probe results for the metric `prober_probe_total`.

use nodeagent_core::{ProbeKind, ProbeOutcome};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The labels of a counter: container name, probe kind and result.
type Series = (String, ProbeKind, &'static str);

/// The probe counters by pod UID.
#[derive(Default)]
pub struct ProbeCounts(Mutex<BTreeMap<String, BTreeMap<Series, u64>>>);

impl ProbeCounts {
    pub fn count(&self, uid: &str, container: &str, kind: ProbeKind, outcome: &ProbeOutcome) {
        let result = match outcome {
            ProbeOutcome::Success | ProbeOutcome::Warning(_) => "successful",
            ProbeOutcome::Failure(_) => "failed",
            ProbeOutcome::Unknown(_) => "unknown",
        };
        let mut counts = self.0.lock();
        let pod = counts.entry(uid.to_owned()).or_default();
        *pod.entry((container.to_owned(), kind, result)).or_default() += 1;
    }

    pub fn for_pod(&self, uid: &str) -> BTreeMap<Series, u64> {
        let counts = self.0.lock();
        counts.get(uid).cloned().unwrap_or_default()
    }

    pub fn forget(&self, uid: &str) {
        self.0.lock().remove(uid);
    }
}

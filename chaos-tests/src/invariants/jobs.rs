//! A Job counts each finished pod once, stays within its parallelism, and ends only for a reason
//! and for good.
//!
//! Source: `docs/concepts/workloads/controllers/job` ("Controlling parallelism", "Pod backoff
//! failure policy", "Job tracking with finalizers") and
//! `docs/concepts/workloads/pods/pod-lifecycle` of Kubernetes. After a fault, a Job may have too
//! many pods for a moment, upstream too: a creation whose response was lost is repeated.

use super::Judged as _;
use super::{Change, Objects, is_terminating, number, text};
use crate::fields::{items, outcome, phase, uid};
use chaos_store::Violation;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const JOBS: &str = "/registry/batch/jobs/jobs/";
const PODS: &str = "/registry/pods/jobs/";
const OWNER: &str = "/metadata/ownerReferences/0/uid";

pub(super) fn check(changes: &[Change], troubled_at: Option<Duration>) -> Result<(), Violation> {
    let mut jobs = Objects::default();
    let mut pods = Objects::default();
    let mut tallies: BTreeMap<&str, Tally<'_>> = BTreeMap::new();
    for change in changes {
        if change.is_of(JOBS) {
            jobs.apply(change);
            if let Some(job) = &change.after {
                tallies.entry(uid(job)).or_default().check(change, job)?;
            }
        } else if change.is_of(PODS) {
            pods.apply(change);
            let Some(pod) = &change.after else { continue };
            let ended = change.before.as_ref().filter(|pod| has_ended(pod));
            change.require(
                ended.is_none_or(|ended| phase(ended) == phase(pod)),
                "a pod that has ended keeps its phase",
            )?;
            let owner = text(pod, OWNER);
            if phase(pod) == "Succeeded" {
                tallies.entry(owner).or_default().succeeded.insert(uid(pod));
            }
            if let Some(job) = jobs.0.values().find(|job| uid(job) == owner)
                && change.is_before(troubled_at)
            {
                let is_active =
                    |pod: &&Value| text(pod, OWNER) == owner && !has_ended(pod) && !is_terminating(pod);
                let active = pods.0.values().filter(is_active).count();
                change.require(
                    active <= count(job, "/spec/parallelism"),
                    "a Job stays within its parallelism",
                )?;
            }
        }
    }
    Ok(())
}

fn has_ended(pod: &Value) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

fn count(job: &Value, pointer: &str) -> usize {
    usize::try_from(number(job, pointer)).unwrap_or(0)
}

/// The UIDs of one Job's pods.
#[derive(Default)]
struct Tally<'a> {
    succeeded: BTreeSet<&'a str>,
    /// Those that have ever been in `uncountedTerminatedPods`.
    noted: BTreeSet<&'a str>,
}

impl<'a> Tally<'a> {
    fn check(&mut self, change: &Change, job: &'a Value) -> Result<(), Violation> {
        let succeeded = count(job, "/status/succeeded");
        let failed = count(job, "/status/failed");
        change.require(
            succeeded <= self.succeeded.len(),
            "a Job counts only pods that have succeeded",
        )?;
        // An Indexed Job counts its successes by index.
        let is_indexed = job["spec"]["completionMode"] == "Indexed";
        let mut counted = if is_indexed { failed } else { failed + succeeded };
        for list in ["/succeeded", "/failed"] {
            let uncounted = items(&job["status"]["uncountedTerminatedPods"], list);
            self.noted.extend(uncounted.iter().filter_map(Value::as_str));
            counted += uncounted.len();
        }
        change.require(counted == self.noted.len(), "a Job counts each finished pod once")?;
        let has_reason = match outcome(job) {
            Some("Complete") => succeeded >= count(job, "/spec/completions"),
            Some(_) => failed > count(job, "/spec/backoffLimit"),
            None => true,
        };
        change.require(
            has_reason,
            "a Job ends with its completions or beyond its backoff limit",
        )?;
        let before = change.before.as_ref().and_then(outcome);
        change.require(before.is_none() || before == outcome(job), "a Job ends for good")
    }
}

#[cfg(test)]
mod tests {
    use super::{JOBS, check};
    use crate::invariants::history;
    use serde_json::{Value, json};

    #[test]
    fn wrong_counts_and_groundless_ends_are_detected() {
        let holds = |status: Value| {
            let noted = json!({"status": {"uncountedTerminatedPods": {"failed": ["a"]}}});
            let next = json!({"spec": {"backoffLimit": 1, "completions": 1}, "status": status});
            check(&history(&[(JOBS, noted), (JOBS, next)]), None).is_ok()
        };
        assert!(holds(json!({"failed": 1})));
        assert!(!holds(json!({"failed": 2})));
        assert!(!holds(json!({"succeeded": 1})));
        assert!(!holds(json!({})));
        for end in ["Complete", "Failed"] {
            assert!(!holds(
                json!({"failed": 1, "conditions": [{"type": end, "status": "True"}]})
            ));
        }
    }
}

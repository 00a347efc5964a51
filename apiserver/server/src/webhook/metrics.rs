//! Metrics of admission webhooks and policies, under upstream's names (`admission/metrics/metrics.go`,
//! `policy/*/metrics`).

use crate::metrics::delays;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use support::metrics::{Exposition, Histogram, Labels, histogram};

const BUCKETS: [f64; 6] = [0.005, 0.025, 0.1, 0.5, 1.0, 2.5];

#[derive(Default)]
pub(crate) struct Metrics {
    calls: Mutex<BTreeMap<CallLabels, Calls>>,
    /// The numbers of failed validations.
    policies: Mutex<BTreeMap<PolicyLabels, u64>>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct CallLabels {
    webhook: String,
    operation: String,
    phase: Phase,
    rejected: bool,
}

#[derive(Clone)]
struct Calls {
    by_code: BTreeMap<u16, Counts>,
    durations: Histogram,
}

#[derive(Clone, Default)]
struct Counts {
    answered: u64,
    failed: u64,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PolicyLabels {
    action: String,
    policy: String,
    binding: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Admit,
    Validating,
}

impl Phase {
    fn as_str(self) -> &'static str {
        match self {
            Self::Admit => "admit",
            Self::Validating => "validating",
        }
    }
}

/// The outcome of one webhook call.
pub(crate) struct Called<'a> {
    pub webhook: &'a str,
    pub phase: Phase,
    pub operation: &'a str,
    pub took: Duration,
    /// The status code of the decision: 200 if the request was allowed.
    pub code: u16,
    pub rejected: bool,
    /// Whether the call itself failed.
    pub failed: bool,
}

impl Metrics {
    pub(crate) fn called(&self, call: &Called<'_>) {
        match call.phase {
            Phase::Admit => delays::mutating_webhook(call.took),
            Phase::Validating => delays::validating_webhook(call.took),
        }
        let labels = CallLabels {
            webhook: call.webhook.to_owned(),
            operation: call.operation.to_owned(),
            phase: call.phase,
            rejected: call.rejected,
        };
        let mut all = self.calls.lock();
        let calls = all.entry(labels).or_insert_with(|| Calls {
            by_code: BTreeMap::new(),
            durations: histogram(&BUCKETS),
        });
        let counts = calls.by_code.entry(call.code).or_default();
        if call.failed {
            counts.failed += 1;
        } else {
            counts.answered += 1;
        }
        calls.durations.observe(call.took.as_secs_f64());
    }

    /// Counts a failed validation of a policy with its action: `deny`, `warn` or `audit`.
    pub(crate) fn policy(&self, policy: &str, binding: &str, action: &str) {
        let labels = PolicyLabels {
            action: action.to_owned(),
            policy: policy.to_owned(),
            binding: binding.to_owned(),
        };
        *self.policies.lock().entry(labels).or_default() += 1;
    }

    /// Forgets the series of all webhooks and policy bindings but those with these names.
    pub(crate) fn prune(&self, names: &BTreeSet<String>) {
        self.calls
            .lock()
            .retain(|labels, _| names.contains(&labels.webhook));
        self.policies
            .lock()
            .retain(|labels, _| names.contains(&labels.binding));
    }

    pub(crate) fn write(&self, all: &mut Exposition) {
        let calls = self.calls.lock().clone();
        // This metric has no label for the operation, so several series add up.
        let mut failed_open: BTreeMap<Labels, u64> = BTreeMap::new();
        for (call, calls) in &calls {
            calls.write(call, all);
            let failed: u64 = calls.by_code.values().map(|counts| counts.failed).sum();
            if !call.rejected && failed > 0 {
                let labels = Labels::new(&[("name", &call.webhook), ("type", call.phase.as_str())]);
                *failed_open.entry(labels).or_default() += failed;
            }
        }
        for (labels, count) in failed_open {
            all.counter("apiserver_admission_webhook_fail_open_count", &labels, count);
        }
        for (check, count) in self.policies.lock().iter() {
            let labels = Labels::new(&[
                ("enforcement_action", &check.action),
                ("policy", &check.policy),
                ("policy_binding", &check.binding),
            ]);
            all.counter(
                "apiserver_validating_admission_policy_check_total",
                &labels,
                *count,
            );
        }
    }
}

impl Calls {
    fn write(&self, call: &CallLabels, all: &mut Exposition) {
        let labels = Labels::new(&[
            ("name", &call.webhook),
            ("operation", &call.operation),
            ("type", call.phase.as_str()),
        ]);
        let rejected = call.rejected.to_string();
        let name = "apiserver_admission_webhook_admission_duration_seconds";
        all.histogram(name, &labels.with("rejected", &rejected), &self.durations);
        for (code, counts) in &self.by_code {
            let code = code.to_string();
            all.counter(
                "apiserver_admission_webhook_request_total",
                &labels.with("code", &code).with("rejected", &rejected),
                counts.answered + counts.failed,
            );
            for (error_type, count) in [
                ("no_error", counts.answered),
                ("calling_webhook_error", counts.failed),
            ] {
                if call.rejected && count > 0 {
                    let labels = labels
                        .with("error_type", error_type)
                        .with("rejection_code", &code);
                    all.counter("apiserver_admission_webhook_rejection_count", &labels, count);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_counted_by_what_came_of_them() {
        let metrics = Metrics::default();
        let call = |rejected, failed, code| Called {
            webhook: "w",
            phase: Phase::Admit,
            operation: "CREATE",
            took: Duration::from_millis(10),
            code,
            rejected,
            failed,
        };
        for call in [
            call(false, false, 200),
            call(true, false, 403),
            call(false, true, 500),
        ] {
            metrics.called(&call);
        }
        metrics.called(&Called {
            webhook: "deleted",
            ..call(true, true, 500)
        });
        metrics.policy("p", "deleted", "deny");
        metrics.policy("p", "kept", "deny");
        metrics.prune(&["w", "kept"].map(str::to_owned).into());
        let mut all = Exposition::default();
        metrics.write(&mut all);
        let text = all.into_text();
        assert!(text.contains("kept") && !text.contains("deleted"), "{text}");
        for line in [
            "apiserver_admission_webhook_rejection_count{name=\"w\",operation=\"CREATE\",type=\"admit\",error_type=\"no_error\",rejection_code=\"403\"} 1",
            "apiserver_admission_webhook_fail_open_count{name=\"w\",type=\"admit\"} 1",
            "apiserver_admission_webhook_admission_duration_seconds_count{name=\"w\",operation=\"CREATE\",type=\"admit\",rejected=\"false\"} 2",
        ] {
            assert!(text.lines().any(|known| known == line), "{line} in {text}");
        }
    }
}

//! Metrics of admission webhooks and policies, under upstream's names (`admission/metrics/metrics.go`,
//! `policy/*/metrics`).

use crate::metrics::delays;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use support::prometheus::{Histogram, declare, sample};

const BUCKETS: [f64; 6] = [0.005, 0.025, 0.1, 0.5, 1.0, 2.5];

#[derive(Default)]
pub(crate) struct Metrics {
    counters: Mutex<BTreeMap<(&'static str, String), u64>>,
    durations: Mutex<BTreeMap<String, Histogram>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
        let name = call.webhook;
        let phase = call.phase.as_str();
        let operation = call.operation;
        let labels = format!("name={name:?},operation={operation:?},type={phase:?}");
        let code = call.code;
        let rejected = call.rejected;
        self.count(
            "apiserver_admission_webhook_request_total",
            format!("{labels},code=\"{code}\",rejected=\"{rejected}\""),
        );
        if rejected {
            let kind = if call.failed {
                "calling_webhook_error"
            } else {
                "no_error"
            };
            self.count(
                "apiserver_admission_webhook_rejection_count",
                format!("{labels},error_type=\"{kind}\",rejection_code=\"{code}\""),
            );
        } else if call.failed {
            self.count(
                "apiserver_admission_webhook_fail_open_count",
                format!("name={name:?},type={phase:?}"),
            );
        }
        let mut durations = self.durations.lock();
        let histogram = durations
            .entry(format!("{labels},rejected=\"{rejected}\""))
            .or_insert_with(|| Histogram::new(&BUCKETS));
        histogram.observe(call.took.as_secs_f64());
    }

    /// Counts a failed validation of a policy with its action: `deny`, `warn` or `audit`.
    pub(crate) fn policy(&self, policy: &str, binding: &str, action: &str) {
        self.count(
            "apiserver_validating_admission_policy_check_total",
            format!("enforcement_action={action:?},policy={policy:?},policy_binding={binding:?}"),
        );
    }

    /// Forgets the series of all webhooks and policy bindings but those with these names.
    pub(crate) fn prune(&self, names: &BTreeSet<String>) {
        let exists = |labels: &str| {
            let name = labels.split(',').find_map(|label| {
                label
                    .strip_prefix("name=")
                    .or(label.strip_prefix("policy_binding="))
            });
            name.is_some_and(|name| names.contains(name.trim_matches('"')))
        };
        self.counters.lock().retain(|(_, labels), _| exists(labels));
        self.durations.lock().retain(|labels, _| exists(labels));
    }

    fn count(&self, name: &'static str, labels: String) {
        let mut counters = self.counters.lock();
        *counters.entry((name, labels)).or_default() += 1;
    }

    /// Appends the metrics in the Prometheus text format.
    pub(crate) fn render(&self, text: &mut String) {
        let mut last = "";
        for ((name, labels), count) in self.counters.lock().iter() {
            if *name != last {
                declare(text, name, "counter");
                last = name;
            }
            sample(text, name, labels, count);
        }
        let durations = self.durations.lock();
        let name = "apiserver_admission_webhook_admission_duration_seconds";
        if !durations.is_empty() {
            declare(text, name, "histogram");
        }
        for (labels, histogram) in durations.iter() {
            histogram.write(text, name, labels);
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
        let mut text = String::new();
        metrics.render(&mut text);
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

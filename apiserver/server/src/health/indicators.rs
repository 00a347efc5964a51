//! The results of health checks as metrics, for `/metrics/slis` (`component-base/metrics/prometheus/slis`).

use parking_lot::Mutex;
use std::collections::BTreeMap;
use support::prometheus::{declare, sample};

/// The results by their labels, which name the check and the endpoint.
#[derive(Default)]
pub(super) struct Indicators(Mutex<BTreeMap<String, Results>>);

#[derive(Default)]
struct Results {
    last_passed: bool,
    successes: u64,
    errors: u64,
}

impl Indicators {
    pub(super) fn record(&self, check: &str, endpoint: &str, passed: bool) {
        let mut all = self.0.lock();
        let labels = format!("name={check:?},type={endpoint:?}");
        let results = all.entry(labels).or_default();
        results.last_passed = passed;
        results.successes += u64::from(passed);
        results.errors += u64::from(!passed);
    }

    pub(super) fn render(&self) -> String {
        let all = self.0.lock();
        let mut text = String::new();
        let name = "kubernetes_healthcheck";
        declare(&mut text, name, "gauge");
        for (labels, results) in all.iter() {
            sample(&mut text, name, labels, u8::from(results.last_passed));
        }
        let name = "kubernetes_healthchecks_total";
        declare(&mut text, name, "counter");
        for (labels, results) in all.iter() {
            for (status, count) in [("success", results.successes), ("error", results.errors)] {
                sample(&mut text, name, &format!("{labels},status={status:?}"), count);
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_gauge_has_the_last_result_and_the_counters_have_all() {
        let indicators = super::Indicators::default();
        for passed in [true, true, false] {
            indicators.record("etcd", "readyz", passed);
        }
        let text = indicators.render();
        for line in [
            r#"kubernetes_healthcheck{name="etcd",type="readyz"} 0"#,
            r#"kubernetes_healthchecks_total{name="etcd",type="readyz",status="success"} 2"#,
            r#"kubernetes_healthchecks_total{name="etcd",type="readyz",status="error"} 1"#,
        ] {
            assert!(text.contains(line), "{line} isn't in {text}");
        }
    }
}

//! The results of health checks as metrics, for `/metrics/slis` (`component-base/metrics/prometheus/slis`).

use parking_lot::Mutex;
use support::metrics::{Exposition, Labels};

/// The results by endpoint and check. There are only a few dozen, so a search is quicker than building a key.
#[derive(Default)]
pub(super) struct Indicators(Mutex<Vec<Results>>);

#[derive(Default)]
struct Results {
    check: String,
    endpoint: String,
    last_passed: bool,
    successes: u64,
    errors: u64,
}

impl Indicators {
    pub(super) fn record(&self, check: &str, endpoint: &str, passed: bool) {
        let mut all = self.0.lock();
        let known = all
            .iter_mut()
            .find(|results| results.check == check && results.endpoint == endpoint);
        let results = match known {
            Some(results) => results,
            None => all.push_mut(Results {
                check: check.to_owned(),
                endpoint: endpoint.to_owned(),
                ..Results::default()
            }),
        };
        results.last_passed = passed;
        results.successes += u64::from(passed);
        results.errors += u64::from(!passed);
    }

    pub(super) fn render(&self) -> String {
        let mut all = Exposition::default();
        for results in self.0.lock().iter() {
            let labels = Labels::new(&[("name", &results.check), ("type", &results.endpoint)]);
            all.gauge("kubernetes_healthcheck", &labels, u8::from(results.last_passed));
            for (status, count) in [("success", results.successes), ("error", results.errors)] {
                all.counter(
                    "kubernetes_healthchecks_total",
                    &labels.with("status", status),
                    count,
                );
            }
        }
        all.into_text()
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

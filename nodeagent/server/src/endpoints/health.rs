//! Serves `/healthz`, and the results of its checks at `/metrics/slis`. The checks have the kubelet's names.

use super::response::{self, Response};
use http::StatusCode;
use nodeagent_server_pods::pod::PodManager;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use support::metrics::{Exposition, Labels};

/// The results of each check, by its name.
#[derive(Default)]
pub(super) struct Health(Mutex<BTreeMap<&'static str, Results>>);

#[derive(Default)]
struct Results {
    last_passed: bool,
    successes: u64,
    errors: u64,
}

impl Health {
    /// Runs all checks, or `only` one.
    pub fn handle(&self, pods: &PodManager, only: Option<&str>, verbose: bool) -> Response {
        let mut checks = vec![("ping", true), ("syncloop", !pods.is_stuck())];
        checks.retain(|(name, _)| only.is_none_or(|only| only == *name));
        if checks.is_empty() {
            return response::not_found("health check");
        }
        let mut text = String::new();
        let mut all = self.0.lock();
        for &(name, passed) in &checks {
            let results = all.entry(name).or_default();
            results.last_passed = passed;
            results.successes += u64::from(passed);
            results.errors += u64::from(!passed);
            text += &if passed {
                format!("[+]{name} ok\n")
            } else {
                format!("[-]{name} failed: reason withheld\n")
            };
        }
        match checks.iter().all(|(_, passed)| *passed) {
            false => response::text(StatusCode::INTERNAL_SERVER_ERROR, text + "healthz check failed\n"),
            true if verbose => response::text(StatusCode::OK, text + "healthz check passed\n"),
            true => response::text(StatusCode::OK, "ok"),
        }
    }

    pub fn metrics(&self) -> Response {
        let mut all = Exposition::default();
        for (name, results) in self.0.lock().iter() {
            let labels = Labels::new(&[("name", name), ("type", "healthz")]);
            all.gauge("kubernetes_healthcheck", &labels, u8::from(results.last_passed));
            for (status, count) in [("success", results.successes), ("error", results.errors)] {
                all.counter(
                    "kubernetes_healthchecks_total",
                    &labels.with("status", status),
                    count,
                );
            }
        }
        response::metrics(all)
    }
}

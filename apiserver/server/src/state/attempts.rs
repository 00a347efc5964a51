//! What has recently failed on this server. The diagnosis reports it.

use diagnosis_core::{Attempt, Failures, Reference};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The limits on series. Each namespace has its own, so that one can't displace the others.
const MAX_NAMESPACES: usize = 256;
const MAX_IN_NAMESPACE: usize = 16;
const MAX_TEXT: usize = 400;

struct Series {
    object: Reference,
    failures: Failures,
    first: Instant,
    expires: Instant,
}

#[derive(Default)]
pub(crate) struct Attempts(Mutex<BTreeMap<(Attempt, String), Vec<Series>>>);

/// How long a failure counts if nothing is tried again.
fn memory(attempt: Attempt) -> Duration {
    Duration::from_secs(match attempt {
        // A crashing container starts every five minutes.
        Attempt::Request | Attempt::Webhook => 330,
        Attempt::Write | Attempt::Eviction | Attempt::Dial => 60,
    })
}

impl Attempts {
    pub(crate) fn failed(&self, attempt: Attempt, object: Reference, what: &str, error: &str) {
        let now = Instant::now();
        let key = (attempt, object.namespace.clone());
        let mut all = self.0.lock();
        let is_full = |all: &BTreeMap<_, _>| {
            all.len() >= MAX_NAMESPACES && !all.contains_key(&key) && !key.1.is_empty()
        };
        if is_full(&all) {
            all.retain(|_, series| series.iter().any(|one| one.expires > now));
        }
        if is_full(&all) || what.len() > MAX_TEXT {
            return;
        }
        let series = all.entry(key).or_default();
        series.retain(|one| one.expires > now);
        let earlier = series
            .iter()
            .position(|one| one.object == object && one.failures.what == what)
            .map(|index| series.remove(index));
        if series.len() >= MAX_IN_NAMESPACE {
            series.remove(0);
        }
        let first = earlier.as_ref().map_or(now, |earlier| earlier.first);
        let failures = Failures {
            what: what.to_owned(),
            error: error.chars().take(MAX_TEXT).collect(),
            count: earlier.map_or(0, |earlier| earlier.failures.count) + 1,
            seconds: i64::try_from((now - first).as_secs()).unwrap_or(i64::MAX),
        };
        series.push(Series {
            object,
            failures,
            first,
            expires: now + memory(attempt),
        });
    }

    pub(crate) fn succeeded(&self, attempt: Attempt, object: &Reference, what: &str) {
        if let Some(series) = self.0.lock().get_mut(&(attempt, object.namespace.clone())) {
            series.retain(|one| one.object != *object || one.failures.what != what);
        }
    }

    pub(crate) fn failures(&self, attempt: Attempt, object: &Reference) -> Vec<Failures> {
        let all = self.0.lock();
        let series = all
            .get(&(attempt, object.namespace.clone()))
            .into_iter()
            .flatten();
        series
            .filter(|one| one.object == *object && one.expires > Instant::now())
            .map(|one| one.failures.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use diagnosis_core::kind::SERVICE_ACCOUNT;

    #[tokio::test(start_paused = true)]
    async fn failures_end_with_success_or_time_and_a_flood_stays_in_its_namespace() {
        let attempts = Attempts::default();
        let account = |namespace| SERVICE_ACCOUNT.named(namespace, "app");
        let counts = |namespace| {
            attempts
                .failures(Attempt::Request, &account(namespace))
                .iter()
                .map(|one| one.count)
                .collect::<Vec<_>>()
        };
        for what in ["list", "list", "get"] {
            attempts.failed(Attempt::Request, account("quiet"), what, "");
        }
        for number in 0..100 {
            attempts.failed(Attempt::Request, account("loud"), &number.to_string(), "");
        }
        assert_eq!(counts("loud").len(), MAX_IN_NAMESPACE);
        assert_eq!(counts("quiet"), [2, 1]);
        attempts.succeeded(Attempt::Request, &account("quiet"), "get");
        assert_eq!(counts("quiet"), [2]);
        tokio::time::advance(memory(Attempt::Request)).await;
        assert!(counts("quiet").is_empty());
    }
}

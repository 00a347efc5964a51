//! Decides when the failures of a list of name servers are worth a report.
//!
//! Only the queries of clients count. So a machine that is offline has no outage while nobody misses a name.

use std::collections::BTreeSet;
use std::time::Duration;

/// How long all queries must have failed.
const MIN_DURATION: Duration = Duration::from_secs(30);
/// Fewer names than this may be broken themselves.
const MIN_NAMES: usize = 3;
/// An outage is forgotten when no query has failed for this long.
const MEMORY: Duration = Duration::from_secs(300);

/// The failed queries since the last one that succeeded. Callers pass the time from a monotonic clock.
#[derive(Debug, Default)]
pub struct DnsOutage {
    first: Duration,
    last: Duration,
    names: BTreeSet<Vec<String>>,
    was_down: bool,
}

impl DnsOutage {
    pub fn succeed(&mut self) {
        *self = Self::default();
    }

    pub fn fail(&mut self, name: Vec<String>, now: Duration) {
        if self.names.is_empty() || now > self.last + MEMORY {
            self.names.clear();
            self.first = now;
        }
        self.last = now;
        if self.names.len() < MIN_NAMES {
            self.names.insert(name);
        }
    }

    /// Returns whether there is an outage. `is_down` says that no server passes its health check.
    pub fn check(&mut self, is_down: bool, now: Duration) -> bool {
        if (self.was_down && !is_down) || now > self.last + MEMORY {
            self.succeed();
        }
        self.was_down = is_down;
        let is_repeated = self.last >= self.first + MIN_DURATION;
        let is_general = self.names.len() >= MIN_NAMES;
        if is_down {
            is_repeated || (is_general && now >= self.first + MIN_DURATION)
        } else {
            is_repeated && is_general
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{DnsOutage, Duration};

    fn after(failures: &[(&str, u64)]) -> DnsOutage {
        let mut outage = DnsOutage::default();
        for (name, at) in failures {
            outage.fail(vec![(*name).to_owned()], Duration::from_secs(*at));
        }
        outage
    }

    #[test]
    fn only_a_lasting_failure_of_the_servers_is_an_outage() {
        let burst = [("a", 100), ("b", 100), ("c", 101)];
        for (case, mut outage, is_down, now, expected) in [
            ("offline", after(&[]), true, 200, false),
            ("a stray query", after(&burst[..1]), true, 200, false),
            ("rare queries", after(&[("a", 1), ("a", 900)]), true, 901, false),
            ("a restart", after(&burst), true, 110, false),
            ("dead servers", after(&burst), true, 200, true),
            ("nobody asks any more", after(&burst), true, 500, false),
            ("a past hiccup", after(&burst), false, 200, false),
            ("one needed name", after(&[("a", 1), ("a", 40)]), true, 41, true),
            ("a broken name", after(&[("a", 1), ("a", 40)]), false, 41, false),
            (
                "no uplink",
                after(&[("a", 1), ("b", 2), ("c", 40)]),
                false,
                41,
                true,
            ),
        ] {
            assert_eq!(
                outage.check(is_down, Duration::from_secs(now)),
                expected,
                "{case}"
            );
        }
    }

    #[test]
    fn an_outage_ends_when_a_server_returns() {
        let mut outage = after(&[("a", 1), ("b", 2), ("c", 40)]);
        assert!(outage.check(true, Duration::from_secs(41)));
        assert!(!outage.check(false, Duration::from_secs(42)));
    }
}

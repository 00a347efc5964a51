//! Notices that no ordinary pod gets a sandbox. The trial sandbox can't use a third party's network plugin,
//! so only pods show that it fails. Users choose those, so this never makes a node unready.

use nodeagent_pod_core::SandboxConfig;
use std::time::Duration;

/// How long failures must go on. A plugin may still be starting.
const FAILURE_GRACE_PERIOD: Duration = Duration::from_secs(15);
/// Pods retry far more often, so after this pause none is waiting.
const FAILURE_TTL: Duration = Duration::from_secs(60);
/// With a lower limit, a runtime may fail to start the sandbox.
const ENOUGH_MEMORY: i64 = 16 << 20;

/// Its times count from any fixed point of a monotonic clock.
#[derive(Debug, Default)]
pub struct SandboxFailures {
    first_and_last: Option<(Duration, Duration)>,
}

impl SandboxFailures {
    /// Records an attempt to start a sandbox in the pod network.
    pub fn record(&mut self, sandbox: &SandboxConfig, has_started: bool, now: Duration) {
        if has_started {
            self.first_and_last = None;
        } else if is_ordinary(sandbox) {
            self.first_and_last = Some((self.ongoing(now).map_or(now, |(first, _)| first), now));
        }
    }

    pub fn are_lasting(&self, now: Duration) -> bool {
        self.ongoing(now)
            .is_some_and(|(first, last)| last >= first + FAILURE_GRACE_PERIOD)
    }

    fn ongoing(&self, now: Duration) -> Option<(Duration, Duration)> {
        self.first_and_last.filter(|(_, last)| now < *last + FAILURE_TTL)
    }
}

/// Whether the pod asks for nothing that a working runtime or plugin is known to refuse.
fn is_ordinary(sandbox: &SandboxConfig) -> bool {
    let is_for_plugin = |key: &String| key.contains("cni") || key.ends_with("-bandwidth");
    sandbox.runtime_handler.is_empty()
        && sandbox.sysctls.is_empty()
        && sandbox.se_linux.is_none()
        && sandbox.namespaces.users.is_none()
        && (sandbox.run_as_user.is_some() || sandbox.run_as_group.is_none())
        && !(1..ENOUGH_MEMORY).contains(&sandbox.resources.memory_limit_bytes)
        && !sandbox.annotations.keys().any(is_for_plugin)
}

#[cfg(test)]
mod tests {
    use super::{Duration, SandboxConfig, SandboxFailures};

    #[test]
    fn only_an_unbroken_series_of_ordinary_failures_counts() {
        let ordinary = SandboxConfig::default();
        let special = SandboxConfig {
            runtime_handler: "absent".to_owned(),
            ..SandboxConfig::default()
        };
        let mut failures = SandboxFailures::default();
        for (second, sandbox, has_started, are_lasting) in [
            (0, &special, false, false),
            (20, &ordinary, false, false),
            (40, &ordinary, false, true),
            (41, &special, true, false),
            (50, &ordinary, false, false),
            (70, &ordinary, false, true),
            (130, &ordinary, false, false),
        ] {
            let now = Duration::from_secs(second);
            failures.record(sandbox, has_started, now);
            assert_eq!(failures.are_lasting(now), are_lasting, "at {second}");
        }
    }
}

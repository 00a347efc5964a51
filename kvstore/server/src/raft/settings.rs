//! The configuration of openraft.

use crate::config::MemberConfig;
use openraft::{Config, ConfigError, SnapshotPolicy};
use support::{Bug, InjectedBug};

/// The value of openraft's own timeouts. [`crate::election`] replaces openraft's timers, but these timeouts
/// still limit the leader's lease, so they are set far above this crate's own timeouts.
const UNREACHED_MS: u64 = 120_000;

/// # Errors
/// When openraft rejects the settings.
pub fn settings(config: &MemberConfig, injected_bug: InjectedBug) -> Result<Config, ConfigError> {
    Config {
        cluster_name: config.cluster_token.clone(),
        enable_tick: false,
        enable_elect: false,
        heartbeat_interval: UNREACHED_MS,
        election_timeout_min: UNREACHED_MS + 1,
        election_timeout_max: UNREACHED_MS * 5,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_entries),
        // `LogPurger` purges the log. openraft would do so even while a snapshot is in flight.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: config.snapshot_entries * 2,
        // A follower whose disk was restored from an older copy gets its entries again.
        allow_log_reversion: Some(!injected_bug.is(Bug::RevertedLogIgnored)),
        // A restarted leader doesn't know what it had committed.
        // If it resumed leading without an election, it could serve reads that miss acknowledged writes.
        enable_leader_restore: Some(false),
        ..Config::default()
    }
    .validate()
}

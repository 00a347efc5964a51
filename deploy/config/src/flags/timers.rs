//! Overrides for the Raft timers of a machine's store member.

use clap::Args;
use kvstore_cli::Surroundings;
use serde::Serialize;

/// etcd's two timers, which the store otherwise chooses itself, and whether reads may rely on them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct StoreTimers {
    /// Time between the heartbeats of the store's leader, as in etcd [default: chosen by the store]
    #[arg(long, value_name = "MILLISECONDS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat_interval: Option<u64>,
    /// Time without a leader after which a store member starts an election, as in etcd [default:
    /// chosen by the store]
    #[arg(long, value_name = "MILLISECONDS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub election_timeout: Option<u64>,
    /// Let the store's leader serve reads without asking a quorum.
    /// They can be stale after its machine was suspended
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lease_reads: bool,
}

impl StoreTimers {
    pub fn is_set(self) -> bool {
        self != Self::default()
    }

    /// Takes what isn't set from `other`. The two timers must fit each other, so they come from
    /// the same side.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        let has_timers = self.heartbeat_interval.or(self.election_timeout).is_some();
        Self {
            lease_reads: self.lease_reads || other.lease_reads,
            ..if has_timers { self } else { other }
        }
    }

    /// Returns the timers that are set, as flags for the store member.
    pub fn flags(self) -> impl Iterator<Item = String> {
        [
            ("heartbeat-interval", self.heartbeat_interval),
            ("election-timeout", self.election_timeout),
        ]
        .into_iter()
        .filter_map(|(name, value)| Some(format!("--{name}={}", value?)))
        .chain(self.lease_reads.then(|| "--lease-reads=true".to_owned()))
    }

    /// # Errors
    /// Fails if the store would refuse to start with these values.
    pub fn check(self) -> anyhow::Result<()> {
        kvstore_cli::options(&self.flags().collect::<Vec<_>>(), &Surroundings::default())?;
        Ok(())
    }
}

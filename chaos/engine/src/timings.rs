//! How fast a cluster reacts to a lost node. The lengths of drawn faults and the limits of a run follow that.

use crate::time::as_seconds;
use serde::Serialize;
use std::fmt;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Timings {
    /// A silent node counts as lost after this time.
    #[serde(serialize_with = "as_seconds")]
    pub detection: Duration,
    /// The default toleration of the taint `unreachable`.
    #[serde(serialize_with = "as_seconds")]
    pub unreachable_toleration: Duration,
    /// The default toleration of the taint `not-ready`.
    #[serde(serialize_with = "as_seconds")]
    pub not_ready_toleration: Duration,
    /// Whether Services avoid a dead node's endpoints while those still count as ready.
    pub service_failover: bool,
}

impl Timings {
    pub const TRIREME: Self = Self::from_seconds(12, 4, 30);
    /// The defaults of Kubernetes 1.32 and later.
    pub const UPSTREAM: Self = Self {
        service_failover: false,
        ..Self::from_seconds(50, 300, 300)
    };

    const fn from_seconds(detection: u64, unreachable: u64, not_ready: u64) -> Self {
        Self {
            detection: Duration::from_secs(detection),
            unreachable_toleration: Duration::from_secs(unreachable),
            not_ready_toleration: Duration::from_secs(not_ready),
            service_failover: true,
        }
    }

    /// The time from a node's last heartbeat until its pods are replaced.
    pub fn eviction(self) -> Duration {
        self.detection + self.unreachable_toleration
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::TRIREME => "trireme",
            Self::UPSTREAM => "upstream",
            _ => "custom",
        }
    }
}

impl fmt::Display for Timings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whose = match *self {
            Self::TRIREME => "Trireme's",
            Self::UPSTREAM => "upstream's",
            _ => "custom",
        };
        write!(
            f,
            "The cluster has {whose} timings: a silent node is lost after {} s, and its pods are replaced after {} s.",
            self.detection.as_secs(),
            self.eviction().as_secs()
        )?;
        if self.service_failover {
            f.write_str(" Services avoid a dead node before that.")?;
        }
        if *self != Self::UPSTREAM {
            f.write_str(
                " The verdict doesn't carry over to stock Kubernetes; see `trireme up --upstream-timings`.",
            )?;
        }
        Ok(())
    }
}

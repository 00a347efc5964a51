//! Finds members that have been connected long enough to count when the membership changes (etcd
//! `server/etcdserver/cluster_util.go`, `isConnectedSince`).
//!
//! In etcd, all members are connected to each other and know how long each connection has lasted. Here, only
//! the leader hears from the others, so a new leader has no history. It counts a member as healthy if it
//! responds and hasn't been silent since the election. Only a leader whose process has just started waits for
//! the whole interval.

use crate::consensus::ClusterStatus;
use kvstore_core::MemberId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The leader's record of which members have recently failed to respond.
#[derive(Debug)]
pub struct PeerHealth {
    /// How long a member must have been in contact; zero disables the check.
    interval: Duration,
    started: Instant,
    seen: Mutex<Seen>,
}

#[derive(Debug, Default)]
struct Seen {
    leads_since: Option<Instant>,
    /// When a member was last found silent.
    silent: BTreeMap<MemberId, Instant>,
}

impl PeerHealth {
    pub fn new(interval: Duration) -> Self {
        Self {
            interval,
            started: Instant::now(),
            seen: Mutex::default(),
        }
    }

    pub fn is_enabled(&self) -> bool {
        !self.interval.is_zero()
    }

    /// Records which members are silent now: those that haven't responded for `timeout`.
    pub fn observe(&self, cluster: &ClusterStatus, timeout: Duration) {
        let now = Instant::now();
        let mut seen = self.seen.lock();
        if !cluster.leads {
            seen.leads_since = None;
            return;
        }
        let since = *seen.leads_since.get_or_insert(now);
        // A new leader may not have received responses yet.
        if now - since <= timeout {
            return;
        }
        for (id, progress) in &cluster.progress {
            if progress.silence.is_none_or(|silence| silence > timeout) {
                seen.silent.insert(*id, now);
            }
        }
    }

    /// Whether member `id`, which responds now, has been responsive for the whole health interval.
    /// `timeout` is how long it takes to notice that a member has stopped responding.
    pub fn is_steady(&self, id: MemberId, timeout: Duration) -> bool {
        let enough = self.interval.saturating_sub(timeout);
        let seen = self.seen.lock();
        let silent = seen.silent.get(&id);
        !self.is_enabled()
            || self.started.elapsed() >= enough && silent.is_none_or(|at| at.elapsed() >= enough)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::Progress;

    const INTERVAL: Duration = Duration::from_secs(5);
    const ACTIVITY_WINDOW: Duration = Duration::from_secs(1);

    fn cluster(leads: bool, silence: Option<Duration>) -> ClusterStatus {
        let progress = Progress {
            matching: Some(1),
            silence,
        };
        ClusterStatus {
            leads,
            last_index: 1,
            is_joint: false,
            is_committed: true,
            nodes: BTreeMap::new(),
            voters: vec![MemberId(1), MemberId(2)],
            progress: [(MemberId(2), progress)].into(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_peer_is_steady_right_after_the_start() {
        let peer_health = PeerHealth::new(INTERVAL);
        assert!(!peer_health.is_steady(MemberId(2), ACTIVITY_WINDOW));
        tokio::time::advance(INTERVAL).await;
        assert!(peer_health.is_steady(MemberId(2), ACTIVITY_WINDOW));
        assert!(PeerHealth::new(Duration::ZERO).is_steady(MemberId(2), ACTIVITY_WINDOW));
    }

    #[tokio::test(start_paused = true)]
    async fn who_was_silent_is_not_steady_for_a_while() {
        let peer_health = PeerHealth::new(INTERVAL);
        tokio::time::advance(INTERVAL).await;
        peer_health.observe(&cluster(true, None), ACTIVITY_WINDOW);
        assert!(
            peer_health.is_steady(MemberId(2), ACTIVITY_WINDOW),
            "a new leader was not answered yet"
        );
        tokio::time::advance(ACTIVITY_WINDOW * 2).await;
        peer_health.observe(&cluster(true, Some(ACTIVITY_WINDOW * 2)), ACTIVITY_WINDOW);
        assert!(!peer_health.is_steady(MemberId(2), ACTIVITY_WINDOW));
        tokio::time::advance(INTERVAL - ACTIVITY_WINDOW).await;
        peer_health.observe(&cluster(true, Some(Duration::ZERO)), ACTIVITY_WINDOW);
        assert!(peer_health.is_steady(MemberId(2), ACTIVITY_WINDOW));
    }
}

//! Tells a slow control plane from a slow server. When all servers are slow, another connection only adds a
//! handshake to their work.
//!
//! So a client then keeps a slow connection for a while, and longer in a large cluster. There, watches also stay
//! on a server that is only slow, because moving them all would overload the next one.

use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long an observation counts.
const OBSERVATION_TTL: Duration = Duration::from_secs(60);
/// A write or a handshake that takes longer than this is slow.
const SLOW_THRESHOLD: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Congestion {
    /// When a caller last gave up waiting for each server.
    late: BTreeMap<String, Instant>,
    /// When a connection was last opened, and how long the server that won took for it.
    handshake: Option<(Instant, Duration)>,
}

impl Congestion {
    pub(super) fn gave_up(&mut self, server: &str) {
        self.late.retain(|_, at| at.elapsed() < OBSERVATION_TTL);
        self.late.insert(server.to_owned(), Instant::now());
    }

    pub(super) fn connected(&mut self, took: Duration) {
        self.handshake = Some((Instant::now(), took));
    }

    /// Records a successful write. A prompt one ends the congestion, so the next failover is as fast as ever.
    /// After a slow one, the next timeout may mean that the server has died, so it must not be waited out.
    pub(super) fn wrote(&mut self, server: &str, took: Duration) {
        self.late.remove(server);
        if took <= SLOW_THRESHOLD {
            *self = Self::default();
        }
    }

    pub(super) fn are_all_late(&self, servers: &[String]) -> bool {
        let is_late = |server: &String| {
            self.late
                .get(server)
                .is_some_and(|at| at.elapsed() < OBSERVATION_TTL)
        };
        servers.iter().all(is_late)
    }

    /// How long connecting took, if it was recently slow even with the server that won.
    pub(super) fn slow_handshake(&self) -> Option<Duration> {
        let (at, took) = self.handshake?;
        (took > SLOW_THRESHOLD && at.elapsed() < OBSERVATION_TTL).then_some(took)
    }
}

#[cfg(test)]
mod tests {
    use super::{Congestion, OBSERVATION_TTL, SLOW_THRESHOLD};

    #[tokio::test(start_paused = true)]
    async fn congestion_takes_all_servers_and_ends_with_a_prompt_write_or_with_time() {
        let servers = ["a", "b"].map(str::to_owned);
        let state = |seen: &Congestion| (seen.are_all_late(&servers), seen.slow_handshake());
        for writes in [true, false] {
            let mut seen = Congestion::default();
            seen.gave_up("a");
            seen.gave_up("a");
            seen.connected(SLOW_THRESHOLD / 2);
            assert_eq!(state(&seen), (false, None));
            seen.gave_up("b");
            seen.connected(SLOW_THRESHOLD * 2);
            seen.wrote("b", SLOW_THRESHOLD * 2);
            assert!(!seen.are_all_late(&servers), "b may die after its write");
            seen.gave_up("b");
            assert_eq!(state(&seen), (true, Some(SLOW_THRESHOLD * 2)));
            if writes {
                seen.wrote("b", SLOW_THRESHOLD / 2)
            } else {
                tokio::time::sleep(OBSERVATION_TTL).await
            }
            assert_eq!(state(&seen), (false, None));
        }
    }
}

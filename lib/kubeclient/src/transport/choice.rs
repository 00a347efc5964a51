//! Decides the order in which a client tries the API servers.
//! This module does no I/O; [`super::prober`] does.
//!
//! - Servers that have failed come last, until a probe finds them ready.
//! - Near servers, those with the lowest round-trip times, come first. Each client ranks them by
//!   rendezvous hashing. So clients spread evenly, and adding or losing a server moves only that
//!   server's share of the clients.
//! - A server counts as near until it is clearly slower than others, so that jitter doesn't make
//!   clients switch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A server counts as near once its round-trip time is at most 1.5 times the lowest one plus
/// `NEAR_ENTRY_MARGIN`. It stays near up to twice the lowest one plus `NEAR_EXIT_MARGIN`.
const NEAR_ENTRY_MARGIN: Duration = Duration::from_millis(5);
const NEAR_EXIT_MARGIN: Duration = Duration::from_millis(15);

pub(super) struct Choice {
    seed: u64,
    round_trips: BTreeMap<String, Duration>,
    near: BTreeSet<String>,
    suspects: BTreeMap<String, Suspect>,
    suspicions: u64,
}

#[derive(Clone, Copy)]
struct Suspect {
    /// The sequence number of the failure. Servers that failed more recently are tried later.
    number: u64,
    /// Whether a readiness probe has confirmed the server's failure.
    is_confirmed: bool,
}

impl Choice {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            seed,
            round_trips: BTreeMap::new(),
            near: BTreeSet::new(),
            suspects: BTreeMap::new(),
            suspicions: 0,
        }
    }

    /// Returns all servers, the best first. `reserves` are used only if all `servers` have failed.
    pub(super) fn order(&self, servers: &[String], reserves: &[String]) -> Vec<String> {
        let mut order = [servers, reserves].concat();
        order.sort_by_cached_key(|server| {
            let distance = if self.near.contains(server) {
                Duration::ZERO
            } else {
                self.round_trip(server).unwrap_or(Duration::MAX)
            };
            let suspicion = self.suspects.get(server).map(|suspect| suspect.number);
            (suspicion, reserves.contains(server), distance, self.rank(server))
        });
        order
    }

    /// Returns the best of `servers`, if it has passed a probe and hasn't failed since.
    pub(super) fn preferred(&self, servers: &[String]) -> Option<String> {
        let best = self.order(servers, &[]).into_iter().next()?;
        (!self.is_suspect(&best) && self.round_trips.contains_key(&best)).then_some(best)
    }

    pub(super) fn round_trip(&self, server: &str) -> Option<Duration> {
        self.round_trips.get(server).copied()
    }

    pub(super) fn is_near(&self, server: &str) -> bool {
        self.near.contains(server)
    }

    pub(super) fn is_suspect(&self, server: &str) -> bool {
        self.suspects.contains_key(server)
    }

    /// Whether a request to the server has failed, but no probe has confirmed the failure yet.
    pub(super) fn is_unconfirmed_suspect(&self, server: &str) -> bool {
        self.suspects
            .get(server)
            .is_some_and(|suspect| !suspect.is_confirmed)
    }

    /// Records that a request or a connection to the server has failed or was late.
    pub(super) fn suspect(&mut self, server: &str) {
        let is_confirmed = self.is_suspect(server) && !self.is_unconfirmed_suspect(server);
        self.record_failure(server.to_owned(), is_confirmed);
    }

    fn record_failure(&mut self, server: String, is_confirmed: bool) {
        self.suspicions += 1;
        let number = self.suspicions;
        self.suspects.insert(server, Suspect { number, is_confirmed });
    }

    /// Records probe results: a round-trip time for each ready server, `None` for the others.
    /// Servers that aren't in `servers` are forgotten.
    pub(super) fn probed(&mut self, servers: &[String], results: Vec<(String, Option<Duration>)>) {
        for (server, result) in results {
            match result {
                Some(round_trip) => {
                    self.suspects.remove(&server);
                    self.round_trips.insert(server, round_trip);
                }
                None => self.record_failure(server, true),
            }
        }
        self.round_trips.retain(|server, _| servers.contains(server));
        self.suspects.retain(|server, _| servers.contains(server));
        let best = self.round_trips.values().min().copied().unwrap_or_default();
        let near = self.round_trips.iter().filter(|(server, round_trip)| {
            let limit = if self.near.contains(*server) {
                best * 2 + NEAR_EXIT_MARGIN
            } else {
                best * 3 / 2 + NEAR_ENTRY_MARGIN
            };
            **round_trip <= limit
        });
        self.near = near.map(|(server, _)| server.clone()).collect();
    }

    /// Hashes the seed and the server's name for rendezvous hashing, with the mixing steps of `SplitMix64`.
    fn rank(&self, server: &str) -> u64 {
        server.bytes().fold(self.seed, |hash, byte| {
            let hash = (hash ^ u64::from(byte)).wrapping_add(0x9e37_79b9_7f4a_7c15);
            let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            hash ^ (hash >> 31)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Choice, Duration};

    fn servers() -> Vec<String> {
        ["a", "b", "c"].map(str::to_owned).to_vec()
    }

    fn measure(choice: &mut Choice, millis: [u64; 3]) {
        let round_trips = millis.map(|millis| Some(Duration::from_millis(millis)));
        choice.probed(&servers(), servers().into_iter().zip(round_trips).collect());
    }

    fn measured(seed: u64, millis: [u64; 3]) -> Choice {
        let mut choice = Choice::new(seed);
        measure(&mut choice, millis);
        choice
    }

    #[test]
    fn clients_spread_evenly_over_the_near_servers() {
        let favourites = (0..1000).filter_map(|seed| measured(seed, [80, 1, 3]).preferred(&servers()));
        let favourites: String = favourites.collect();
        let count = |name: &str| favourites.matches(name).count();
        assert_eq!((count("a"), count("b") + count("c")), (0, 1000));
        assert!((450..550).contains(&count("b")), "{}", count("b"));
    }

    #[test]
    fn noise_moves_no_client_but_distance_does() {
        for seed in 0..20 {
            let mut choice = measured(seed, [2, 2, 80]);
            let preferred = choice.preferred(&servers());
            for noisy in [[12, 2, 80], [2, 12, 80]] {
                measure(&mut choice, noisy);
                assert_eq!(choice.preferred(&servers()), preferred);
            }
            measure(&mut choice, [80, 80, 2]);
            assert_eq!(choice.preferred(&servers()).as_deref(), Some("c"));
        }
    }

    #[test]
    fn failed_servers_come_after_the_reserves_until_they_are_ready_again() {
        let mut choice = measured(1, [1, 150, 80]);
        let order = |choice: &Choice| choice.order(&servers(), &["r".to_owned()]).concat();
        assert_eq!(order(&choice), "acbr");
        choice.suspect("c");
        choice.suspect("a");
        assert_eq!(order(&choice), "brca");
        choice.probed(&servers(), vec![("a".to_owned(), Some(Duration::from_millis(1)))]);
        assert_eq!(order(&choice), "abrc");
    }
}

//! The faults that are injected into one process's connection to the API.

use std::time::Duration;
use support::Random;

/// The fault rates of a process. A rate of `n` means once in `n` cases on average, and 0 means never.
#[derive(Clone, Copy, Debug)]
pub struct Faults {
    /// The longest delay of a request, and of its response.
    pub latency: Duration,
    /// The rate of lost requests.
    pub lost_requests: u64,
    /// The rate of lost responses, after which the client can't know whether the request had an effect.
    pub lost_responses: u64,
    /// The rate of slow watches, which deliver their events late and in parts.
    pub slow: u64,
    /// The longest delay of an event on a slow watch.
    pub stall: Duration,
    /// The rate at which a watch ends with 410 instead of delivering events.
    /// The client lists again and misses intermediate states.
    pub gone: u64,
    /// The rate of writes just before or after which the process crashes.
    pub crashes: u64,
    /// The rate of writes at which the process is partitioned from the server, for up to [`Faults::CUT`].
    pub cuts: u64,
    /// How long admission holds up every write, as a slow webhook does.
    pub admission: Duration,
    /// The server doesn't support fencing, like kube-apiserver.
    pub ignores_fences: bool,
    /// The server has lost its store: it responds with 503, but keeps its watches open.
    pub without_store: bool,
    /// The requests that get 403, such as `PATCH pods/status`.
    pub forbidden: &'static [&'static str],
    /// The requests that get a proxy's error page instead of a Status, with its code.
    pub error_page: Option<(&'static str, u16)>,
}

impl Faults {
    pub const CUT: Duration = Duration::from_secs(4);

    /// No faults, only latency.
    pub const NONE: Self = Self {
        latency: Duration::from_millis(5),
        lost_requests: 0,
        lost_responses: 0,
        slow: 0,
        stall: Duration::ZERO,
        gone: 0,
        crashes: 0,
        cuts: 0,
        admission: Duration::ZERO,
        ignores_fences: false,
        without_store: false,
        forbidden: &[],
        error_page: None,
    };

    /// Returns faults for a long run without crashes, in which some watches lag by minutes.
    pub fn lagging(random: &Random) -> Self {
        Self {
            slow: 2,
            stall: Duration::from_secs(random.below(40..120)),
            lost_responses: random.below(3..10),
            ..Self::NONE
        }
    }

    /// Random kinds and frequencies of faults for one run of a process. If everything went wrong all the
    /// time, there would be no progress. If each fault were rare, combinations of two would be missed.
    pub fn drawn(random: &Random) -> Self {
        let some = |from: u64, to: u64| match random.below(0..2) {
            0 => 0,
            _ => random.below(from..to),
        };
        Self {
            latency: Duration::from_millis(random.below(1..60)),
            lost_requests: some(10, 40),
            lost_responses: some(3, 20),
            slow: random.below(2..5),
            stall: Duration::from_millis(random.below(200..15_000)),
            gone: some(5, 40),
            crashes: match random.below(0..5) {
                0 => random.below(20..60),
                _ => random.below(2..12),
            },
            cuts: some(6, 30),
            ..Self::NONE
        }
    }
}

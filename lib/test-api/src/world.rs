//! The simulated clock and the randomness of a seeded test.

use crate::{Api, Kind, Violation};
use jiff::Timestamp;
use std::future::Future;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, InjectedBug, Random, WallClock};
use tokio::runtime::{Builder, RngSeed};
use tokio::time::Instant;

/// The start time of every test: 2026-01-01 00:00 UTC.
const EPOCH_SECONDS: i64 = 1_767_225_600;

/// Everything that a test needs from a seed. Cheap to clone.
#[derive(Clone)]
pub struct World {
    pub seed: u64,
    pub api: Api,
    pub random: Random,
    clock: Arc<Clock>,
    injected_bug: InjectedBug,
}

impl World {
    /// Runs the test `story` with paused time, in a runtime that is deterministic for the seed.
    /// Discovery lists the resources in `discovered`. `bug` is injected into every component.
    ///
    /// # Panics
    /// When the test panics, or an invariant is violated.
    pub fn run<F: Future>(
        seed: u64,
        discovered: &'static [&'static str],
        bug: Option<&'static str>,
        story: impl FnOnce(Self) -> F,
    ) -> F::Output {
        debug_assert!(discovered.iter().all(|plural| Kind::named(plural).is_some()));
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
            .build()
            .expect("a runtime without IO needs nothing of the system");
        runtime.block_on(async {
            let clock = Arc::new(Clock(Instant::now()));
            let api = Api::new(Arc::clone(&clock) as Arc<dyn WallClock>, discovered);
            let world = Self {
                seed,
                api: api.clone(),
                random: Random::seeded(seed),
                clock,
                injected_bug: bug.map_or(InjectedBug::NONE, InjectedBug::with),
            };
            let _printer = HistoryPrinter(world.clone());
            let end = story(world).await;
            if let Some(violation) = api.violation() {
                panic!("seed {seed}: {violation}");
            }
            end
        })
    }

    /// The environment for one run of a process.
    pub fn env(&self) -> Env {
        Env {
            random: self.random.fork(),
            clock: Arc::clone(&self.clock) as Arc<dyn WallClock>,
            injected_bug: self.injected_bug,
            ..Env::production()
        }
    }

    pub fn chance(&self, one_in: u64) -> bool {
        chance(&self.random, one_in)
    }

    /// Waits until `done` succeeds and keeps succeeding for a while.
    ///
    /// # Panics
    /// When that takes longer than five simulated minutes, or an invariant is violated.
    pub async fn settles(&self, mut done: impl FnMut(&Api) -> Result<(), Violation>) {
        const QUIET: Duration = Duration::from_millis(1500);
        let started = Instant::now();
        let mut since = None;
        loop {
            if let Some(violation) = self.api.violation() {
                panic!("seed {}: {violation}", self.seed);
            }
            match done(&self.api) {
                Ok(()) => {
                    let since = *since.get_or_insert_with(Instant::now);
                    if since.elapsed() >= QUIET {
                        return;
                    }
                }
                Err(Violation(missing)) => {
                    since = None;
                    let waited = started.elapsed();
                    let seed = self.seed;
                    assert!(
                        waited < Duration::from_secs(300),
                        "seed {seed}: still missing: {missing}"
                    );
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

pub(crate) fn chance(random: &Random, one_in: u64) -> bool {
    one_in > 0 && random.below(0..one_in) == 0
}

/// The seeds to run: 60, or `TRIREME_SEEDS=FROM..TO`.
///
/// # Panics
/// When the variable can't be read as a range.
pub fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("TRIREME_SEEDS") else {
        return 0..60;
    };
    let (from, to) = text.split_once("..").expect("TRIREME_SEEDS=FROM..TO");
    from.parse().expect("TRIREME_SEEDS has two numbers")..to.parse().expect("TRIREME_SEEDS has two numbers")
}

/// Prints the whole history at the end if `TRIREME_TRACE` is set, even after a panic.
struct HistoryPrinter(World);

impl Drop for HistoryPrinter {
    fn drop(&mut self) {
        if std::env::var_os("TRIREME_TRACE").is_some() {
            println!("seed {}\n{}", self.0.seed, self.0.api.history());
        }
    }
}

/// Wall-clock time that advances with tokio's time.
struct Clock(Instant);

impl WallClock for Clock {
    fn now(&self) -> Timestamp {
        Timestamp::from_second(EPOCH_SECONDS).expect("a constant within range") + self.0.elapsed()
    }
}

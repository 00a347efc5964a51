//! Detects a tick that never ends.
//!
//! Simulated time advances only when all tasks wait. Tasks that wake each other without a pause stop the
//! clock, and with it every time limit of the world. So this check runs on a thread of its own.

use crate::outcome::Violation;
use parking_lot::Mutex;
use std::time::Duration;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The limit is CPU time, so that a world on an overloaded machine doesn't reach it.
const MAX_CPU_TIME: Duration = Duration::from_secs(60);
/// A deadlock uses no CPU time. Samples are counted instead of seconds, because a stopped process takes none.
const MAX_SAMPLES: u32 = 900;

/// The simulated time of the running tick. `None` between ticks, as while the oracles run.
static TICK: Mutex<Option<Duration>> = Mutex::new(None);

/// Runs the tick that begins at the simulated time `at`.
pub(crate) fn tick<T>(at: Duration, run: impl FnOnce() -> T) -> T {
    *TICK.lock() = Some(at);
    let result = run();
    *TICK.lock() = None;
    result
}

/// Blocks until a tick is stuck, and returns its simulated time with the violation.
#[allow(
    clippy::disallowed_methods,
    reason = "this thread is outside of the simulation"
)]
pub(crate) fn wait_for_stuck_tick() -> (Duration, Violation) {
    let mut watchdog = Watchdog::default();
    loop {
        std::thread::sleep(SAMPLE_INTERVAL);
        let tick = *TICK.lock();
        if let Some((at, stuck)) = tick.zip(watchdog.sample(tick, test_os::process_cpu_time())) {
            let what = match stuck {
                Stuck::Busy => {
                    format!("a busy loop at {at:?}: one tick has used {MAX_CPU_TIME:?} of CPU time")
                }
                Stuck::Blocked => format!(
                    "the tick at {at:?} hasn't ended after {:?}",
                    SAMPLE_INTERVAL * MAX_SAMPLES
                ),
            };
            return (at, Violation::liveness("simulated time advances", what));
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Stuck {
    Busy,
    Blocked,
}

#[derive(Default)]
struct Watchdog {
    tick: Option<Duration>,
    /// The CPU time of the process at the first sample of `tick`.
    cpu_time: Duration,
    /// The samples of `tick` after the first.
    samples: u32,
}

impl Watchdog {
    fn sample(&mut self, tick: Option<Duration>, cpu_time: Duration) -> Option<Stuck> {
        if tick.is_none() || tick != self.tick {
            *self = Self {
                tick,
                cpu_time,
                samples: 0,
            };
            return None;
        }
        self.samples += 1;
        if cpu_time.saturating_sub(self.cpu_time) >= MAX_CPU_TIME {
            return Some(Stuck::Busy);
        }
        (self.samples >= MAX_SAMPLES).then_some(Stuck::Blocked)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Stuck, Watchdog};

    /// The first verdict within an hour, with its second. `tick` maps each second to the running tick.
    fn verdict(cpu_percent: u64, tick: impl Fn(u64) -> Option<u64>) -> Option<(u64, Stuck)> {
        let mut watchdog = Watchdog::default();
        (0..3600).find_map(|second| {
            let cpu_time = Duration::from_millis(second * cpu_percent * 10);
            let stuck = watchdog.sample(tick(second).map(Duration::from_millis), cpu_time)?;
            Some((second, stuck))
        })
    }

    #[test]
    fn a_tick_that_never_ends_is_reported() {
        let stops = |second: u64| Some(second.min(100));
        assert_eq!(verdict(100, stops), Some((160, Stuck::Busy)));
        assert_eq!(verdict(0, stops), Some((1000, Stuck::Blocked)));
    }

    #[test]
    fn slow_ticks_and_slow_oracles_are_not_reported() {
        assert_eq!(verdict(100, |second| Some(second / 30)), None);
        assert_eq!(verdict(5, |second| Some(second / 600)), None);
        assert_eq!(verdict(100, |_| None), None);
    }
}

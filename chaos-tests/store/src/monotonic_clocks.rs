//! Stops hosts together with their monotonic clocks, or lets them run slowly.
//!
//! Turmoil has no such fault. In each step, it runs a host's runtime until a timer of one tick has fired. A
//! timer fires at once if tokio's timer wheel has already passed its deadline. So a host whose clock is one
//! tick behind its wheel runs no task, and its clock stands still. Messages still arrive in its sockets. No
//! task sees the clock go back.

use crate::outcome::Violation;
use crate::simulation::step;
use futures::FutureExt as _;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use turmoil::Sim;

/// How a host and its clock run. Of two rates, the lesser one applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rate {
    /// Nothing runs, and the clock stands still.
    Suspended,
    /// Nothing runs, but the clock counts that time.
    Frozen,
    /// Host and clock run at this share of the real speed.
    Percent(i64),
    Normal,
}

/// The clocks of all hosts. Cheap to clone.
#[derive(Clone, Default)]
pub struct MonotonicClocks(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    clocks: BTreeMap<&'static str, Clock>,
    /// The length of a step.
    tick: Duration,
}

struct Clock {
    runtime: Handle,
    rate: Rate,
    /// The hundredths of a tick that a slow host may still run.
    credit: i64,
    /// While the host is stopped, the time by which its clock advances when it continues.
    owed: Option<Duration>,
}

impl MonotonicClocks {
    /// Records that `host` boots on the current runtime.
    pub fn boot(&self, host: &'static str) {
        let clocks = &mut self.0.lock().clocks;
        let clock = Clock {
            runtime: Handle::current(),
            rate: clocks.get(host).map_or(Rate::Normal, |clock| clock.rate),
            credit: 0,
            owed: None,
        };
        clocks.insert(host, clock);
    }

    /// Sets a host's rate from the next step on, which must not be the world's first.
    ///
    /// # Panics
    /// When the host has never booted.
    pub fn set(&self, host: &str, rate: Rate) {
        let clocks = &mut self.0.lock().clocks;
        clocks.get_mut(host).expect("the host's clock is known").rate = rate;
    }

    /// Like [`step`], with each host at its rate.
    ///
    /// # Errors
    /// When the world has reached its time limit.
    pub fn step(&self, sim: &mut Sim<'_>) -> Result<bool, Violation> {
        let State { clocks, tick } = &mut *self.0.lock();
        let mut stopping = Vec::new();
        for (host, clock) in clocks {
            let is_affected = clock.rate != Rate::Normal || clock.owed.is_some();
            if is_affected && sim.is_host_running(*host) && clock.prepare(*tick) {
                stopping.push(&clock.runtime);
            }
        }
        let before = sim.elapsed();
        let ended = step(sim);
        *tick = sim.elapsed() - before;
        for runtime in stopping {
            // Paused at the time at which it was resumed, the clock is where it was before this step.
            let _entered = runtime.enter();
            test_os::earlier(*tick * 2, tokio::time::pause);
        }
        ended
    }
}

impl Clock {
    /// Prepares the next step. Returns whether the host stops at its end.
    fn prepare(&mut self, tick: Duration) -> bool {
        let may_run = match self.rate {
            Rate::Suspended | Rate::Frozen => false,
            Rate::Percent(percent) => {
                let may_run = self.credit >= 0;
                self.credit += percent - 100 * i64::from(may_run || self.owed.is_none());
                may_run
            }
            Rate::Normal => true,
        };
        match self.owed {
            Some(owed) if may_run => {
                let _entered = self.runtime.enter();
                // The clock advances at the first poll.
                tokio::time::advance(owed).now_or_never();
                self.owed = None;
            }
            Some(owed) if self.rate == Rate::Frozen => self.owed = Some(owed + tick),
            None if !may_run => {
                // A clock that was resumed one tick ago moves the wheel to the end of this step.
                self.runtime
                    .spawn(async move { test_os::earlier(tick, tokio::time::resume) });
                self.owed = Some(tick);
                return true;
            }
            _ => {}
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::{MonotonicClocks, Rate};
    use crate::simulation::simulation;
    use std::cell::RefCell;
    use std::rc::Rc;
    use std::time::Duration;
    use tokio::time::{Instant, sleep};

    /// Runs a host for 3 s, of which the second one is at `rate`. The host reads its clock every 100 ms.
    /// Returns the number of readings, and the last one in tenths of a second.
    fn readings(rate: Rate, tick: Duration) -> (usize, u128) {
        let mut sim = simulation(1, Duration::from_secs(9), tick);
        let clocks = MonotonicClocks::default();
        let readings = Rc::new(RefCell::new(Vec::new()));
        let shared = (clocks.clone(), Rc::clone(&readings));
        sim.host("host", move || {
            let (clocks, readings) = shared.clone();
            clocks.boot("host");
            async move {
                let began = Instant::now();
                loop {
                    sleep(Duration::from_millis(100)).await;
                    readings.borrow_mut().push(began.elapsed());
                }
            }
        });
        for (rate, until_ms) in [(Rate::Normal, 1_050), (rate, 2_050), (Rate::Normal, 3_030)] {
            clocks.set("host", rate);
            while sim.elapsed() < Duration::from_millis(until_ms) {
                clocks.step(&mut sim).unwrap();
            }
        }
        let readings = readings.take();
        (readings.len(), readings.last().unwrap().as_millis() / 100)
    }

    #[test]
    fn tasks_and_clock_follow_the_rate() {
        for tick in [1, 2].map(Duration::from_millis) {
            let at = |rate| test_os::isolated(1, || readings(rate, tick));
            assert_eq!(at(Rate::Normal), (30, 30));
            assert_eq!(at(Rate::Percent(60)), (26, 26));
            assert_eq!(at(Rate::Suspended), (20, 20));
            assert_eq!(at(Rate::Frozen), (20, 29));
        }
    }
}

//! Lets the engine of `trireme chaos` inject faults into these machines, and detects processes
//! that exit unexpectedly.

use crate::places::Places;
use crate::processes::Processes;
use anyhow::bail;
use chaos_engine::{
    Draw, Effect, Incident, Journal, Kind, Layout, Leaders, Machines, Overlap, Plan, Tempo, conduct,
};
use chaos_store::Violation;
use chaos_store::history::now;
use rustix::process::Signal;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a fault lasts. The longest ones outlast a leader's lease.
const LASTS: std::ops::Range<Duration> = Duration::from_millis(200)..Duration::from_secs(4);
/// For this long after its disk was full, a process may exit without that counting as a crash.
const AFTER_FULL: Duration = Duration::from_secs(2);
/// A process that doesn't stop within this time is killed.
/// systemd waits for 90 s (`TimeoutStopSec`); a control plane gives each of its four roles 4 s.
const STOPS: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(20);

/// The fault schedule of a run.
#[derive(Debug, Clone)]
pub struct Trouble {
    /// Faults happen for this long.
    pub duration: Duration,
    /// The mean time between the beginnings of two faults.
    pub pace: Duration,
    /// The kinds of faults to inject; `None` means all that are possible.
    pub kinds: Option<Vec<Kind>>,
}

impl Trouble {
    /// # Errors
    /// When a kind isn't possible on these machines, or the time is too short.
    pub fn plan(&self, seed: u64, layout: &Layout) -> anyhow::Result<Plan> {
        let possible = || {
            Kind::ALL
                .into_iter()
                .filter(|kind| kind.check(layout, &[]).is_ok())
                .collect()
        };
        let draw = Draw {
            seed,
            duration: self.duration,
            kinds: self.kinds.clone().unwrap_or_else(possible),
            targets: Vec::new(),
            tempo: Tempo {
                lasts: LASTS,
                between: Duration::ZERO..self.pace * 2,
                overlap: Overlap::Always,
            },
        };
        Ok(Plan::from_seed(&draw, layout)?)
    }
}

/// The machines with these names, and the numbers of those with a member of the store and with an API server.
pub fn layout(names: &[&str], stores: &[usize], apis: &[usize]) -> Layout {
    let machine = |(place, name): (usize, &&str)| chaos_engine::Machine {
        name: (*name).to_owned(),
        store: stores.contains(&place),
        disk: stores.contains(&place),
        api: apis.contains(&place),
        ..chaos_engine::Machine::default()
    };
    let impossible = [
        Kind::Delay,
        Kind::SlowDisk,
        Kind::PowerCut,
        Kind::HungDisk,
        Kind::Clock,
        Kind::Dns,
    ]
    .map(|kind| (kind, "it needs `trireme chaos run`".to_owned()));
    Layout {
        machines: names.iter().enumerate().map(machine).collect(),
        prefix: String::new(),
        impossible: impossible.into(),
    }
}

/// The machines of a run under faults.
pub struct Faults<'a> {
    places: &'a Places,
    processes: RefCell<Processes<'a>>,
    leaders: &'a dyn Fn() -> Leaders,
    journal: Journal,
    effects: RefCell<BTreeSet<Effect>>,
    /// When each full disk was freed again.
    cleared: RefCell<BTreeMap<usize, Duration>>,
}

impl<'a> Faults<'a> {
    pub fn new(places: &'a Places, processes: Processes<'a>, leaders: &'a dyn Fn() -> Leaders) -> Self {
        Self {
            places,
            processes: RefCell::new(processes),
            leaders,
            // Use the same clock as the history.
            journal: Journal::new(Instant::now() - now(), |_| {}),
            effects: RefCell::default(),
            cleared: RefCell::default(),
        }
    }

    /// Causes the faults of the plan, and heals the machines.
    ///
    /// # Errors
    /// When a system command fails.
    pub async fn cause(&self, plan: &Plan, layout: &Layout) -> anyhow::Result<()> {
        let never = std::future::pending();
        conduct(plan, layout, self, &self.journal, STOPS, never)
            .await
            .map(drop)
    }

    pub fn past(&self) -> Vec<Incident> {
        self.journal.record().incidents
    }

    /// Finds a process that has exited although no fault explains it.
    ///
    /// # Errors
    /// Fails if a system call fails.
    pub fn crash(&self) -> anyhow::Result<Option<Violation>> {
        let mut processes = self.processes.borrow_mut();
        let effects = self.effects.borrow();
        for ended in processes.ended()? {
            let place = ended.place;
            if effects.contains(&Effect::Stop(place)) || effects.contains(&Effect::FullDisk(place)) {
                continue;
            }
            if self
                .cleared
                .borrow()
                .get(&place)
                .is_none_or(|cleared| now() >= *cleared + AFTER_FULL)
            {
                let promise = "a process stops only on request or when its disk is full";
                return Ok(Some(Violation::crash(
                    promise,
                    format!("{} at {:.3?}", ended.what, now()),
                )));
            }
            // The process exited because a write failed while its disk was full, so restart it.
            processes.boot(place)?;
        }
        Ok(None)
    }

    fn begin(&self, effect: Effect) -> anyhow::Result<()> {
        let mut processes = self.processes.borrow_mut();
        match effect {
            Effect::Kill(place) => processes.kill(place),
            Effect::Stop(place) => processes.signal(place, Signal::TERM),
            Effect::Pause(place) => processes.signal(place, Signal::STOP),
            Effect::Wipe(place) => processes.kill(place).and_then(|()| self.places.wipe(place)),
            Effect::FullDisk(place) => self.places.fill(place),
            Effect::Drop(_) | Effect::Loss(..) => Ok(()),
            _ => bail!("these machines can't do {effect:?}"),
        }
    }

    fn end(&self, effect: Effect) -> anyhow::Result<()> {
        let mut processes = self.processes.borrow_mut();
        match effect {
            Effect::Kill(place) | Effect::Wipe(place) => processes.boot(place),
            // A supervisor, too, kills processes that don't stop in time.
            Effect::Stop(place) => processes.kill(place).and_then(|()| processes.boot(place)),
            Effect::Pause(place) => processes.signal(place, Signal::CONT),
            Effect::FullDisk(place) => {
                self.places.clear(place)?;
                self.cleared.borrow_mut().insert(place, now());
                processes.boot(place)
            }
            _ => Ok(()),
        }
    }
}

impl Machines for Faults<'_> {
    type Error = anyhow::Error;
    type Trouble = std::convert::Infallible;

    async fn change(&self, before: &BTreeSet<Effect>, after: &BTreeSet<Effect>) -> anyhow::Result<()> {
        self.effects.replace(after.clone());
        let is_link = |effect: &Effect| matches!(effect, Effect::Drop(_) | Effect::Loss(..));
        if before.symmetric_difference(after).any(is_link) {
            self.places.drop_packets(after)?;
        }
        before
            .difference(after)
            .try_for_each(|effect| self.end(*effect))?;
        after
            .difference(before)
            .try_for_each(|effect| self.begin(*effect))?;
        // [`Faults::crash`] collects the processes that have stopped.
        let is_stopping =
            |effect: &Effect| matches!(effect, Effect::Stop(place) if self.processes.borrow().has(*place));
        let deadline = now() + STOPS;
        while after.difference(before).any(is_stopping) && now() < deadline {
            sleep(POLL).await;
        }
        Ok(())
    }

    async fn heal(&self) -> anyhow::Result<()> {
        let active = self.effects.borrow().clone();
        self.change(&active, &BTreeSet::new()).await
    }

    fn leaders(&self) -> Leaders {
        (self.leaders)()
    }

    /// Always succeeds: faults don't wait for the cluster here. The oracles check its recovery.
    async fn health(&self) -> Result<(), Self::Trouble> {
        Ok(())
    }
}

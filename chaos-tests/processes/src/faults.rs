//! Lets the engine of `trireme chaos` inject faults into these machines, and detects processes
//! that exit unexpectedly.

use crate::places::Places;
use crate::report::Report;
use anyhow::bail;
use chaos_engine::{
    Draw, Duty, Effect, Journal, Kind, Layout, Leaders, Machines, Overlap, Period, Plan, Tempo, conduct,
};
use chaos_store::Violation;
use chaos_store::history::now;
use chaos_store::stage::{RunState, Stage};
use rustix::process::Signal;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;
use test_harness::Daemons;
use tokio::time::{Instant, sleep};

/// How long a fault lasts. The longest ones outlast a leader's lease.
const FAULT_DURATION: std::ops::Range<Duration> = Duration::from_millis(200)..Duration::from_secs(4);
/// For this long after its disk was full, a process may exit without that counting as a crash.
const AFTER_FULL: Duration = Duration::from_secs(2);
/// A process that doesn't stop within this time is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// How often the processes are polled.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);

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
                lasts: FAULT_DURATION,
                between: Duration::ZERO..self.pace * 2,
                overlap: Overlap::Always,
                tail: Duration::ZERO,
                ..Tempo::USUAL
            },
        };
        Ok(Plan::from_seed(&draw, layout)?)
    }
}

/// The machines with these names. Each has a member of the store.
pub fn layout(names: &[&str]) -> Layout {
    let machine = |name: &&str| chaos_engine::Machine {
        name: (*name).to_owned(),
        store: true,
        disk: true,
        ..chaos_engine::Machine::default()
    };
    let impossible = [
        Kind::Delay,
        Kind::SlowDisk,
        Kind::PowerCut,
        Kind::HungDisk,
        Kind::Clock,
        Kind::Drain,
        Kind::Dns,
    ]
    .map(|kind| (kind, "it needs `trireme chaos run`".to_owned()));
    Layout {
        machines: names.iter().map(machine).collect(),
        prefix: String::new(),
        impossible: impossible.into(),
    }
}

/// The machines of a run under faults. Their processes end when this is dropped.
pub struct Faults<'a> {
    places: &'a Places,
    /// The command of each machine's member. Every boot uses the same one.
    commands: Vec<Vec<String>>,
    /// The process of each machine.
    daemons: Vec<RefCell<Daemons>>,
    /// It knows the leader of the store.
    run_state: RunState,
    effects: RefCell<BTreeSet<Effect>>,
    /// When each full disk was freed again.
    cleared: RefCell<BTreeMap<usize, Duration>>,
    /// For each change of effects, when its links were set. Its signals follow at once.
    changes: RefCell<Vec<Duration>>,
}

impl<'a> Faults<'a> {
    /// Starts all processes.
    pub fn start(
        places: &'a Places,
        commands: Vec<Vec<String>>,
        run_state: &RunState,
    ) -> anyhow::Result<Self> {
        let daemons = places.names().iter().map(|_| Daemons::new(&places.base).into());
        let faults = Self {
            places,
            commands,
            daemons: daemons.collect(),
            run_state: run_state.clone(),
            effects: RefCell::default(),
            cleared: RefCell::default(),
            changes: RefCell::default(),
        };
        (0..faults.daemons.len()).try_for_each(|place| faults.boot(place))?;
        Ok(faults)
    }

    /// Causes the faults of the plan, heals the machines, and lets the clients work for `aftermath`.
    /// Ends when `observer` does, or when a process crashes.
    ///
    /// # Errors
    /// When a system command fails.
    pub async fn run(
        &self,
        plan: &Plan,
        layout: &Layout,
        aftermath: Duration,
        observer: impl Future<Output = Option<Violation>>,
    ) -> anyhow::Result<Report> {
        // Use the same clock as the history.
        let journal = Journal::new(origin(), |_| {});
        let mut causing = pin!(conduct(
            plan,
            layout,
            self,
            &journal,
            STOP_TIMEOUT,
            std::future::pending()
        ));
        let mut observer = pin!(observer);
        let mut trouble = Period {
            from: now(),
            to: now(),
        };
        let violation = loop {
            match self.run_state.stage() {
                Stage::Trouble => trouble.to = now(),
                Stage::Healed if now() >= trouble.to + aftermath => self.run_state.enter(Stage::Quiet),
                _ => {}
            }
            tokio::select! {
                observed = &mut observer => break self.crash()?.or(observed),
                caused = &mut causing, if self.run_state.stage() == Stage::Trouble => {
                    caused?;
                    self.run_state.enter(Stage::Healed);
                }
                () = sleep(POLL_INTERVAL) => {}
            }
            if let Some(crash) = self.crash()? {
                break Some(crash);
            }
        };
        let mut past = journal.record().incidents;
        for incident in &mut past {
            incident.at = onset(incident.at, &self.changes.borrow());
        }
        Ok(Report {
            violation,
            past,
            trouble,
            took: now(),
            figures: String::new(),
            summary: String::new(),
        })
    }

    /// Starts a machine's member, unless it runs.
    fn boot(&self, place: usize) -> anyhow::Result<()> {
        self.places.start(
            place,
            &self.commands[place],
            &mut self.daemons[place].borrow_mut(),
        )
    }

    /// Finds a process that has exited although no fault explains it.
    ///
    /// # Errors
    /// Fails if a system call fails.
    fn crash(&self) -> anyhow::Result<Option<Violation>> {
        let effects = self.effects.borrow();
        for (place, daemons) in self.daemons.iter().enumerate() {
            let Err(exit) = daemons.borrow_mut().check() else {
                continue;
            };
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
                    format!("at {:.3?}, {exit}", now()),
                )));
            }
            // The process exited because a write failed while its disk was full, so restart it.
            self.boot(place)?;
        }
        Ok(None)
    }

    fn begin(&self, effect: Effect) -> anyhow::Result<()> {
        match effect {
            Effect::Kill(place) => self.daemons[place].borrow_mut().kill(),
            Effect::Stop(place) => self.daemons[place].borrow().signal(Signal::TERM)?,
            Effect::Pause(place) => self.daemons[place].borrow().signal(Signal::STOP)?,
            Effect::Wipe(place) => {
                self.daemons[place].borrow_mut().kill();
                self.places.wipe(place)?;
            }
            Effect::FullDisk(place) => self.places.fill(place)?,
            Effect::Drop(_) | Effect::Loss(..) => {}
            _ => bail!("these machines can't do {effect:?}"),
        }
        Ok(())
    }

    fn end(&self, effect: Effect) -> anyhow::Result<()> {
        match effect {
            Effect::Kill(place) | Effect::Wipe(place) => self.boot(place),
            // A supervisor, too, kills processes that don't stop in time.
            Effect::Stop(place) => {
                self.daemons[place].borrow_mut().kill();
                self.boot(place)
            }
            Effect::Pause(place) => self.daemons[place].borrow().signal(Signal::CONT),
            Effect::FullDisk(place) => {
                self.places.clear(place)?;
                self.cleared.borrow_mut().insert(place, now());
                self.boot(place)
            }
            _ => Ok(()),
        }
    }
}

impl Machines for Faults<'_> {
    type Error = anyhow::Error;
    type Trouble = !;

    async fn change(&self, before: &BTreeSet<Effect>, after: &BTreeSet<Effect>) -> anyhow::Result<()> {
        self.effects.replace(after.clone());
        let is_link = |effect: &Effect| matches!(effect, Effect::Drop(_) | Effect::Loss(..));
        if before.symmetric_difference(after).any(is_link) {
            self.places.drop_packets(after)?;
        }
        self.changes.borrow_mut().push(now());
        before
            .difference(after)
            .try_for_each(|effect| self.end(*effect))?;
        after
            .difference(before)
            .try_for_each(|effect| self.begin(*effect))?;
        // [`Faults::crash`] collects the processes that have stopped.
        let is_stopping = |effect: &Effect| match effect {
            Effect::Stop(place) => !self.daemons[*place].borrow().pids().is_empty(),
            _ => false,
        };
        let deadline = now() + STOP_TIMEOUT;
        while after.difference(before).any(is_stopping) && now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn heal(&self) -> anyhow::Result<()> {
        let active = self.effects.borrow().clone();
        self.change(&active, &BTreeSet::new()).await
    }

    fn leaders(&self) -> Leaders {
        let leader = self.run_state.leader();
        let place = self.places.names().iter().position(|name| Some(*name) == leader);
        place.map(|place| (Duty::Store, place)).into_iter().collect()
    }

    /// Always succeeds: faults don't wait for the cluster here. The oracles check its recovery.
    async fn health(&self) -> Result<(), Self::Trouble> {
        Ok(())
    }
}

/// The start of the history's clock. It errs to the later side, so that no fault is noted after its change.
fn origin() -> Instant {
    let elapsed = now();
    Instant::now() - elapsed
}

/// Returns when a fault took effect. `nft` takes a while, and a write that passes meanwhile is no failover.
fn onset(ordered: Duration, changes: &[Duration]) -> Duration {
    changes
        .iter()
        .copied()
        .find(|at| *at >= ordered)
        .unwrap_or(ordered)
}

#[cfg(test)]
mod tests {
    use super::{Duration, onset};

    #[test]
    fn a_cut_begins_when_its_rules_are_in_place() {
        let changes = [900, 1040, 3000].map(Duration::from_millis);
        assert_eq!(onset(Duration::from_secs(1), &changes), changes[1]);
    }
}

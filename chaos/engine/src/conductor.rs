//! Injects the faults of a plan, and ends each one at its scheduled time.

mod recovery;

use crate::fault::{Effect, Fault};
use crate::journal::{Incident, Journal};
use crate::layout::{Duty, Layout, Leaders};
use crate::plan::{Hit, Matches, Plan, Start, Step, StepError};
use crate::pods::{Pod, Pods};
use crate::time::shown;
use futures::FutureExt as _;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::time::Duration;
use tokio::time::sleep;

/// The interval at which leaders and health are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long to wait for an election before injecting a fault that targets a leader. A recovered cluster has
/// leaders, so the wait is short. A fault that overlaps another one is injected without waiting.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// A fault counts as isolated if no other fault was active for this long before it.
const QUIET_PERIOD: Duration = Duration::from_secs(2);

/// The interface through which faults are injected into a cluster's machines.
pub trait Machines {
    type Error;
    /// What doesn't work at the moment. The call is retried, and the journal gets the last message.
    type Trouble: Display;

    /// Ends the effects that are only in `before`, and begins those that are only in `after`.
    fn change(
        &self,
        before: &BTreeSet<Effect>,
        after: &BTreeSet<Effect>,
    ) -> impl Future<Output = Result<(), Self::Error>>;

    /// Ends every active effect, including any that a failed or cancelled [`Machines::change`]
    /// call left behind.
    fn heal(&self) -> impl Future<Output = Result<(), Self::Error>>;

    /// Returns the most recently observed leaders.
    fn leaders(&self) -> Leaders;

    /// Checks that every part of the cluster works. The error says what doesn't.
    fn health(&self) -> impl Future<Output = Result<(), Self::Trouble>>;

    /// Gives a healthy cluster a task, unless it already has the one with this number.
    /// The error says what isn't done yet.
    fn work(&self, _task: usize) -> impl Future<Output = Result<(), Self::Trouble>> {
        async { Ok(()) }
    }

    /// Returns all running pods that match, in a stable order, or `None` if these machines run no pods.
    fn pods(&self, _wanted: &Pods) -> impl Future<Output = Result<Option<Vec<Pod>>, Self::Trouble>> {
        async { Ok(None) }
    }

    /// Says why an active effect has changed nothing so far, if that is so.
    fn idleness(&self, _effect: Effect) -> Option<String> {
        None
    }
}

/// How a run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    Finished,
    /// The cluster didn't recover from a fault, so the remaining faults were skipped.
    Unrecovered,
    /// The application didn't recover, or an invariant has failed. The remaining faults were skipped.
    Broken,
    Interrupted,
}

/// Executes the plan until it is over or `interrupt` completes. `time_limit` is how long the cluster may take
/// to recover from each fault.
///
/// The machines are healed before this returns, also after an error or a panic.
///
/// # Errors
/// When a fault can't be injected or ended, or the machines can't be healed.
/// A failure to heal takes precedence.
pub async fn conduct<M: Machines>(
    plan: &Plan,
    layout: &Layout,
    machines: &M,
    journal: &Journal,
    time_limit: Duration,
    interrupt: impl Future<Output = ()>,
) -> Result<Ending, M::Error> {
    journal.with(|record| {
        (record.is_drawn, record.tail) = (plan.is_drawn, plan.tail);
        record.untried.clone_from(&plan.untried);
    });
    let mut conductor = Conductor {
        layout,
        machines,
        journal,
        time_limit,
        active: Vec::new(),
        last_begin: journal.now(),
        last_end: journal.now(),
    };
    let playing = async {
        tokio::select! {
            biased;
            () = interrupt => Ok(Ending::Interrupted),
            ending = follow_leaders(layout, machines, journal) => ending,
            ending = conductor.play(plan) => ending,
        }
    };
    let played = AssertUnwindSafe(playing).catch_unwind().await;
    let healed = machines.heal().await;
    journal.with(|record| {
        for incident in &mut record.incidents {
            incident.until.get_or_insert(journal.now());
        }
    });
    healed.and(played.unwrap_or_else(|panic| resume_unwind(panic)))
}

/// Records each leader change in the journal. Never returns.
async fn follow_leaders<T>(layout: &Layout, machines: &impl Machines, journal: &Journal) -> T {
    let mut known = Leaders::new();
    loop {
        let leaders = machines.leaders();
        if leaders != known {
            for (duty, leader) in leaders
                .iter()
                .filter(|(duty, leader)| known.get(*duty) != Some(*leader))
            {
                journal.tell(&format!("{} leads the {duty}", layout.name(*leader)));
            }
            journal.with(|record| record.leaders.push((journal.now(), leaders.clone())));
            known = leaders;
        }
        sleep(POLL_INTERVAL).await;
    }
}

struct Conductor<'a, M> {
    layout: &'a Layout,
    machines: &'a M,
    journal: &'a Journal,
    time_limit: Duration,
    active: Vec<Active>,
    last_begin: Duration,
    last_end: Duration,
}

struct Active {
    /// The fault's index in `Record::incidents`.
    index: usize,
    effects: BTreeSet<Effect>,
    due: Duration,
}

/// Why a fault is left out.
#[derive(Debug, thiserror::Error)]
enum SkipReason<T> {
    #[error("these machines run no pods")]
    NoPods,
    #[error("{0}")]
    Lookup(T),
    #[error(transparent)]
    Step(StepError),
    #[error("the fault's target is already down")]
    AlreadyDown,
}

impl<M: Machines> Conductor<'_, M> {
    async fn play(&mut self, plan: &Plan) -> Result<Ending, M::Error> {
        let end = self.journal.now() + plan.duration;
        for (number, step) in (1..).zip(&plan.steps) {
            let (begin, time_limit) = match step.start {
                Start::Overlap(offset) => (self.last_begin + offset, Duration::ZERO),
                Start::Rest(rest) => {
                    if let Some(ending) = self.settle().await? {
                        return Ok(ending);
                    }
                    (self.last_end + rest, LEADER_TIMEOUT)
                }
            };
            self.end_faults_until(begin).await?;
            self.sleep_until(begin).await;
            self.last_begin = self.journal.now();
            match self.choose_victims(number - 1, step, time_limit).await {
                Ok((hit, leaders)) => self.begin(number, plan.steps.len(), step, hit, &leaders).await?,
                Err(reason) => {
                    self.journal
                        .tell(&format!("fault {number}, {step}, is left out: {reason}"));
                    self.journal
                        .with(|record| record.skipped.push((number, reason.to_string())));
                }
            }
        }
        if let Some(ending) = self.settle().await? {
            return Ok(ending);
        }
        Ok(self.conclude(end.max(self.journal.now() + plan.tail)).await)
    }

    /// Resolves the step's targets to machines or pods. What already has such a fault doesn't get another.
    async fn choose_victims(
        &self,
        index: usize,
        step: &Step,
        time_limit: Duration,
    ) -> Result<(Hit, Leaders), SkipReason<M::Trouble>> {
        let deadline = self.journal.now() + time_limit;
        let (mut hit, leaders) = loop {
            let leaders = self.machines.leaders();
            match self.resolve(step, &leaders).await {
                Ok(hit) => break (hit, leaders),
                Err(reason) if self.journal.now() >= deadline => return Err(reason),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        };
        hit.effects
            .extend((step.fault == Fault::Run).then_some(Effect::Run(index)));
        let active = self.effects();
        hit.effects
            .retain(|effect| !active.iter().any(|active| effect.is_preempted_by(*active)));
        if hit.effects.is_empty() {
            return Err(SkipReason::AlreadyDown);
        }
        Ok((hit, leaders))
    }

    async fn resolve(&self, step: &Step, leaders: &Leaders) -> Result<Hit, SkipReason<M::Trouble>> {
        let mut matches = Matches::new();
        for wanted in step.pods() {
            let pods = self.machines.pods(wanted).await.map_err(SkipReason::Lookup)?;
            matches.insert(wanted.clone(), pods.ok_or(SkipReason::NoPods)?);
        }
        step.resolve(self.layout, leaders, &matches)
            .map_err(SkipReason::Step)
    }

    async fn begin(
        &mut self,
        number: usize,
        count: usize,
        step: &Step,
        hit: Hit,
        leaders: &Leaders,
    ) -> Result<(), M::Error> {
        let at = self.journal.now();
        let victims = hit.groups.concat();
        let is_hit = |duty: &Duty| leaders.get(duty).is_some_and(|leader| victims.contains(leader));
        let names = |group: &Vec<usize>| {
            group
                .iter()
                .map(|victim| self.layout.name(*victim).to_owned())
                .collect()
        };
        let is_first = self.journal.with(|record| record.incidents.is_empty());
        let incident = Incident {
            number,
            fault: step.fault,
            pattern: step.pattern,
            target: step.target(),
            victims: hit.groups.iter().map(names).chain(hit.pods).collect(),
            without_effect: step.fault.idleness(&victims, self.layout).map(str::to_owned),
            duties: Duty::ALL.into_iter().filter(is_hit).collect(),
            machines: victims.clone(),
            effects: hit.effects.clone(),
            alone: is_first || (self.active.is_empty() && at >= self.last_end + QUIET_PERIOD),
            at,
            until: None,
            recovered: None,
            settled: None,
        };
        let title = incident.title();
        let lasts = shown(step.lasts);
        self.journal
            .tell(&format!("fault {number} of {count}: {title} for {lasts}"));
        let index = self.journal.with(|record| {
            record.incidents.push(incident);
            record.steps.push((hit.pinned, hit.chosen));
            record.incidents.len() - 1
        });
        let before = self.effects();
        self.machines.change(&before, &(&before | &hit.effects)).await?;
        self.active.push(Active {
            index,
            effects: hit.effects,
            due: self.journal.now() + step.lasts,
        });
        self.active.sort_by_key(|active| active.due);
        Ok(())
    }

    /// Ends the faults that are due by `limit`, each at its scheduled time.
    async fn end_faults_until(&mut self, limit: Duration) -> Result<(), M::Error> {
        while let Some(due) = self
            .active
            .first()
            .map(|next| next.due)
            .filter(|due| *due <= limit)
        {
            self.sleep_until(due).await;
            let before = self.effects();
            let ended = self.active.remove(0);
            let idleness = ended.effects.iter().map(|effect| self.machines.idleness(*effect));
            let observed = idleness
                .collect::<Option<Vec<_>>>()
                .and_then(|mut reasons| reasons.pop());
            self.machines.change(&before, &self.effects()).await?;
            self.last_end = self.journal.now();
            let (number, without_effect) = self.journal.with(|record| {
                let incident = &mut record.incidents[ended.index];
                incident.until = Some(self.last_end);
                incident.without_effect = incident.without_effect.take().or(observed);
                (incident.number, incident.without_effect.clone())
            });
            let remark = without_effect.map(|reason| format!(" without an effect: {reason}"));
            self.journal
                .tell(&format!("fault {number} has ended{}", remark.unwrap_or_default()));
        }
        Ok(())
    }

    fn effects(&self) -> BTreeSet<Effect> {
        let all = self.active.iter().flat_map(|active| &active.effects);
        all.copied().collect()
    }

    async fn sleep_until(&self, moment: Duration) {
        sleep(moment.saturating_sub(self.journal.now())).await;
    }
}

#[cfg(test)]
mod tests;

//! Runs the steps once, and judges what they lead to.

use super::bench::{Bench, POLL_INTERVAL, STEP_TIMEOUT};
use super::invariants::{self, Answer};
use crate::say;
use anyhow::{anyhow, ensure};
use chaos_engine::operator::{
    ApiFault, ApiTarget, Cause, Difference, Expectation, Failure, Leniency, State, Trace,
};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// What a step must lead to.
pub struct Goal {
    pub expectation: Expectation,
    /// How long that takes after its command without faults.
    pub takes: Duration,
}

pub struct Outcome {
    pub failure: Option<Failure>,
    pub trace: Trace,
    /// Why an invariant couldn't tell after a step, if that has happened.
    pub undecided: Option<String>,
}

/// Why a trial ends before its last step.
enum Stop {
    Failed(Cause, Option<String>, Vec<Difference>),
    Error(anyhow::Error),
}

impl From<anyhow::Error> for Stop {
    fn from(error: anyhow::Error) -> Self {
        Self::Error(error)
    }
}

/// How far the operator has got with a step.
enum Progress {
    Finished,
    /// One of its writes waits for the next step.
    Overtaken(Rc<State>),
}

struct Trial<'a> {
    bench: &'a Bench<'a>,
    faults: &'a [ApiFault],
    undecided: RefCell<Option<String>>,
}

/// Runs a trial without faults. `states` gets the state after each step, once that hasn't changed for at least
/// `quiet`, and the time until its last change.
pub async fn reference(
    bench: &Bench<'_>,
    quiet: Duration,
    states: &mut Vec<(Rc<State>, Duration)>,
) -> anyhow::Result<Outcome> {
    let trial = Trial::new(bench, &[]);
    let steps = async {
        for (number, command) in (1..).zip(&bench.options.steps) {
            let ran = bench.step(command).await?;
            ran.map_err(|error| anyhow!("step {number} fails without any fault: {error}"))?;
            states.push(trial.await_rest(number, quiet).await?);
            trial.conclude().await?;
        }
        Ok(())
    };
    trial.run(steps).await
}

/// Runs a trial until a step fails.
pub async fn with_faults(bench: &Bench<'_>, faults: &[ApiFault], goals: &[Goal]) -> anyhow::Result<Outcome> {
    let trial = Trial::new(bench, faults);
    trial.run(trial.pursue(goals)).await
}

impl<'a> Trial<'a> {
    fn new(bench: &'a Bench<'a>, faults: &'a [ApiFault]) -> Self {
        Self {
            bench,
            faults,
            undecided: RefCell::default(),
        }
    }

    /// Runs `steps` between the trial's set-up and its clean-up, and the invariants beside them.
    async fn run(&self, steps: impl Future<Output = Result<(), Stop>>) -> anyhow::Result<Outcome> {
        let bench = self.bench;
        bench.begin(self.faults).await?;
        let ended = tokio::select! {
            ended = steps => ended,
            breach = invariants::breach(bench) => Err(Stop::Failed(Cause::Invariant, Some(breach), Vec::new())),
        };
        bench
            .session
            .direct(|director, _| director.end_faults(Duration::MAX));
        let mut trace = bench.trace();
        trace.terminations = bench.recorder.history().terminations();
        let failure = match ended {
            Ok(()) => None,
            Err(Stop::Failed(cause, error, differences)) => {
                Some(Failure::new(self.faults, &trace, cause, error, differences))
            }
            Err(Stop::Error(error)) => return Err(error),
        };
        bench.has_failed.set(failure.is_some());
        bench.clean_up().await?;
        Ok(Outcome {
            failure,
            trace,
            undecided: self.undecided.take(),
        })
    }

    /// Waits until the state hasn't changed for `quiet`, and the cluster has finished its part.
    /// The wait grows with the pauses that are seen, because a slow operator or a busy machine would otherwise
    /// leave a half-finished state as the expected one. A field that ticks ends that after `--max-recovery`.
    async fn await_rest(&self, step: usize, quiet: Duration) -> Result<(Rc<State>, Duration), Stop> {
        let bench = self.bench;
        let began = Instant::now();
        let mut state = bench.state().await?;
        let mut since = began;
        let mut longest_pause = bench.longest_pause.get();
        let (mut paused, mut was_unfinished) = (Duration::ZERO, false);
        let operator_writes = || {
            let director = bench.session.director.borrow();
            let entries = director.trace().entries.iter();
            entries
                .filter(|entry| entry.is_of_operator && entry.is_stored_write())
                .count()
        };
        let mut writes = operator_writes();
        loop {
            sleep(POLL_INTERVAL).await;
            self.check_crash()?;
            let unfinished = bench
                .recorder
                .history()
                .unfinished(&bench.trace().written())
                .cloned();
            let next = bench.state().await?;
            if next != state {
                ensure_in_time(
                    step,
                    began.elapsed() < bench.options.max_recovery + STEP_TIMEOUT,
                    &state,
                    &next,
                )?;
                // The time in which pods start or end is the cluster's.
                let pause = if was_unfinished {
                    Duration::ZERO
                } else {
                    since.elapsed()
                };
                paused += pause;
                if std::mem::replace(&mut writes, operator_writes()) < writes {
                    longest_pause = longest_pause.max(pause);
                }
                (state, since) = (next, Instant::now());
            }
            was_unfinished = unfinished.is_some();
            let ticks = paused > bench.options.max_recovery;
            let learned = if ticks {
                Duration::ZERO
            } else {
                quiet.max(longest_pause * 2)
            };
            let quiet = learned.max(bench.options.settle * 2);
            if since.elapsed() >= quiet && (unfinished.is_none() || began.elapsed() >= STEP_TIMEOUT) {
                if !ticks {
                    bench.longest_pause.set(longest_pause);
                }
                if let Some(object) = unfinished {
                    let (resource, name) = (object.resource, object.name);
                    say(&format!(
                        "warning: {resource} {name} is still starting or ending after step {step}; end the step with `kubectl wait`"
                    ));
                }
                return Ok((state, since - began));
            }
        }
    }

    async fn pursue(&self, goals: &[Goal]) -> Result<(), Stop> {
        let bench = self.bench;
        let mut leniency = Leniency::new(goals.iter().map(|goal| &goal.expectation));
        let mut missed = Duration::ZERO;
        for (index, (command, goal)) in bench.options.steps.iter().zip(goals).enumerate() {
            let watches = bench.session.director.borrow().open_watches();
            if let Err(error) = bench.step(command).await? {
                // A command that fails while the operator is held back may need the result of the step before.
                if leniency.follows_missed_step && bench.session.director.borrow().is_disturbing() {
                    bench.session.director.borrow_mut().void_trial();
                    return Ok(());
                }
                let differences = goal.expectation.differences(&*bench.state().await?, &leniency);
                let error = format!("its command has failed ({error})");
                return Err(Stop::Failed(Cause::State, Some(error), differences));
            }
            let before = index.checked_sub(1).map(|before| &goals[before].expectation);
            if bench.session.director.borrow_mut().command_ended(bench.now()) {
                leniency.miss(before, &goal.expectation);
                missed += goal.takes;
                continue;
            }
            leniency.has_passing_versions = bench.trace().has_passing_versions();
            let takes = goal.takes + std::mem::take(&mut missed);
            let is_last = index + 1 == goals.len();
            let awaited = self.await_state(&goal.expectation, &leniency, takes, watches, is_last);
            if let Progress::Overtaken(reached) = awaited.await? {
                leniency.cut_short(before, &reached, &goal.expectation);
                missed = takes;
                continue;
            }
            leniency.follows_missed_step = false;
            bench
                .session
                .direct(|director, _| director.end_faults(Duration::MAX));
            self.rewind(index + 1, goal, &leniency).await?;
            self.conclude().await?;
        }
        Ok(())
    }

    /// Injects the rewinds that follow a step. None may change what the step has led to.
    async fn rewind(&self, step: usize, goal: &Goal, leniency: &Leniency) -> Result<(), Stop> {
        let bench = self.bench;
        for (index, fault) in self
            .faults
            .iter()
            .enumerate()
            .filter(|(_, fault)| fault.step == step)
        {
            let ApiTarget::Caches(moment) = &fault.target else {
                continue;
            };
            let Some(revision) = bench.recorder.history().revision_at(moment) else {
                continue;
            };
            bench.recorder.history().mark();
            let watches = bench.session.director.borrow().open_watches();
            let earlier = bench.trace().entries.len();
            bench
                .session
                .direct(|director, _| director.rewind(index, revision));
            bench.await_orders().await;
            bench.await_start(earlier).await?;
            bench.session.director.borrow_mut().command_ended(bench.now());
            self.await_state(&goal.expectation.again(), leniency, goal.takes, watches, false)
                .await?;
        }
        Ok(())
    }

    /// Waits until the faults have ended, the operator has its `watches` again, and the state stays the
    /// expected one. That may take `--max-recovery` longer than it `takes` without faults.
    async fn await_state(
        &self,
        expectation: &Expectation,
        leniency: &Leniency,
        takes: Duration,
        watches: usize,
        is_last: bool,
    ) -> Result<Progress, Stop> {
        let options = self.bench.options;
        let mut disturbed = Instant::now();
        let mut unsettled = Instant::now();
        let mut hits = 0;
        let mut judged = None;
        let mut differences = Vec::new();
        loop {
            self.check_crash()?;
            let is_overtaken = self
                .bench
                .session
                .director
                .borrow_mut()
                .overtake(self.bench.now());
            let state = self.bench.state().await?;
            if is_overtaken {
                return Ok(Progress::Overtaken(state));
            }
            if judged.as_ref().is_none_or(|judged| !Rc::ptr_eq(judged, &state)) {
                differences = expectation.differences(&state, leniency);
                judged = Some(state);
            }
            let (is_disturbing, is_back, has_doubt) = {
                let director = self.bench.session.director.borrow();
                // A kill or a lost response takes no time, but the recovery begins anew after it.
                let earlier = std::mem::replace(&mut hits, director.trace().effective.len());
                (
                    director.is_disturbing() || hits > earlier,
                    director.open_watches() >= watches,
                    director.has_left_doubt(),
                )
            };
            if is_disturbing {
                disturbed = Instant::now();
            }
            // An operator may need fewer watches after a step. Then only the time shows that it is back.
            let is_back = is_back || disturbed.elapsed() >= options.max_recovery / 4;
            if is_disturbing || !is_back || !differences.is_empty() {
                unsettled = Instant::now();
            }
            // What goes wrong later still shows in the next step.
            // A repeated write comes only after a backoff.
            let settle = options.settle.max(self.bench.longest_pause.get());
            let hold = if is_last || has_doubt {
                settle * 2
            } else {
                settle / 2
            };
            if unsettled.elapsed() >= hold {
                return Ok(Progress::Finished);
            }
            if disturbed.elapsed() >= options.max_recovery + takes && !differences.is_empty() {
                return Err(Stop::Failed(Cause::State, None, differences));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn check_crash(&self) -> Result<(), Stop> {
        let may_exit = self.bench.session.director.borrow().has_hindered_start();
        let crash = self.bench.take_crash().filter(|_| !may_exit);
        let error = crash.map(|crash| format!("the operator has crashed ({crash})"));
        error.map_or(Ok(()), |error| {
            Err(Stop::Failed(Cause::Crash, Some(error), Vec::new()))
        })
    }

    /// Ends a step with a run of each invariant that can tell.
    async fn conclude(&self) -> Result<(), Stop> {
        match invariants::conclude(self.bench).await {
            Answer::Holds => {}
            Answer::CantTell(reason) => drop(self.undecided.borrow_mut().get_or_insert(reason)),
            Answer::Fails(breach) => return Err(Stop::Failed(Cause::Invariant, Some(breach), Vec::new())),
        }
        self.check_crash()
    }
}

fn ensure_in_time(step: usize, is_in_time: bool, state: &State, next: &State) -> anyhow::Result<()> {
    let change = || {
        let differences = Expectation::exactly(state).differences(next, &Leniency::default());
        differences.first().map(ToString::to_string).unwrap_or_default()
    };
    ensure!(
        is_in_time,
        "without any fault, the state after step {step} keeps changing; --ignore leaves a field out: {}",
        change()
    );
    Ok(())
}

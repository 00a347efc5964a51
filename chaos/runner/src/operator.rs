//! `trireme chaos operator`: a test of an operator under faults of the API.
//! [`chaos_engine::operator`] has its design.
//!
//! It needs only the API. The operator and the steps each have a user, by which the API servers
//! tell their requests apart.

mod accounts;
mod bench;
mod invariants;
mod objects;
mod process;
mod recorder;
mod session;
mod trial;

use super::reports::{self, CONFIRMATIONS, FAILED_SCENARIO, SHRUNK_SCENARIO, UNCONFIRMED};
use super::say;
use crate::cli::Operator;
use crate::cluster::KubeContext;
use crate::interrupts::Interrupts;
use accounts::Accounts;
use anyhow::{Context as _, anyhow, bail};
use bench::Bench;
use chaos_engine::operator::{
    ApiFault, ApiKind, ApiTarget, Cause, Expectation, Failure, OperatorReport, Trace, Trials, read_scenario,
    write_scenario,
};
use chaos_engine::{Verdict, clock, shrink};
use futures::future::LocalBoxFuture;
use process::Process;
use session::Session;
use std::time::Duration;
use support::Random;
use trial::{Goal, Outcome};
use trireme_host::files;
use trireme_host::output::explain;

/// The first trial waits at least this long for the operator's next write, and so learns its pace.
/// Many operators look again after 5 s.
const FIRST_QUIET_PERIOD: Duration = Duration::from_secs(6);
const REPORTS: [&str; 3] = ["report.json", "junit.xml", "operator.log"];

/// Runs the test. It connects only once the scenario has been read.
pub async fn test(
    options: &Operator,
    connect: LocalBoxFuture<'_, anyhow::Result<KubeContext>>,
) -> anyhow::Result<Verdict> {
    let read = |file| {
        let faults = read_scenario(files::read(file)?.as_bytes(), options.steps.len());
        faults.with_context(|| format!("in {}", file.display()))
    };
    let scenario = options.scenario.as_deref().map(read).transpose()?;
    let context = connect.await?;
    let accounts = Accounts::new(options, &context);
    let process = Process::new(options, &context, options.report.join(REPORTS[2]));
    let kinds = kinds(options, scenario.as_deref(), &process)?;
    let seed = options
        .seed
        .unwrap_or_else(|| Random::from_os().below(1..1_000_000));
    let plan = match &options.scenario {
        Some(file) => format!("scenario {}", file.display()),
        None => format!(
            "--seed {seed} --faults {}",
            kinds
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(",")
        ),
    };
    let (session, notices) = Session::open(&context, &accounts).await?;
    // The page of an earlier `chaos run` must not be taken for this test's.
    reports::remove(&options.report, &[&REPORTS[..], &["report.html"]].concat())?;
    say(&format!(
        "chaos test of an operator in context `{}`: {plan}",
        context.name
    ));
    let mut report = OperatorReport::new(
        &context.name,
        plan,
        format!("{:.0}", jiff::Timestamp::now()),
        &kinds,
    );
    report.sees_crashes = options.user.is_none();
    report.invariants.clone_from(&options.invariants);
    let mut interrupts = Interrupts::catch()?;
    let bench = Bench::new(options, &context.access.client, &accounts, &session, &process);

    let testing = async {
        accounts.create().await?;
        let Some((goals, reference)) = learn(&bench, &mut report).await? else {
            return Ok(());
        };
        let search = Search {
            options,
            bench: &bench,
            goals,
        };
        for fault in scenario.iter().flatten() {
            if let ApiTarget::Watches(resource) = &fault.target
                && !reference.watched.contains(resource)
            {
                say(&format!(
                    "warning: the operator doesn't watch `{resource}`; name a resource as in the line above"
                ));
            }
        }
        match scenario {
            Some(faults) => search.replay(&faults, &mut report).await,
            None => {
                search
                    .explore(Trials::new(seed, &kinds, &reference), &mut report)
                    .await
            }
        }
    };
    let ended = tokio::select! {
        ended = testing => ended,
        ended = session.serve(notices, &process) => ended,
        _ = interrupts.next() => Err(anyhow!("the test was interrupted")),
    };
    // The session has ended with its notices, and so have all faults.
    let cleaned = tokio::select! {
        cleaned = async { bench.finish().await.and(accounts.delete().await) } => cleaned,
        _ = interrupts.next() => Ok(()),
    };
    if let Err(error) = cleaned {
        say(&explain(&error));
    }
    report.unchecked = ended
        .err()
        .map(|error| explain(&error))
        .or(report.unchecked.take());
    report.duration = session.now();
    say(&format!("\n{report}"));
    if report
        .failure
        .as_ref()
        .is_some_and(|failure| failure.cause == Cause::State)
    {
        let seconds = options.max_recovery.as_secs();
        say(&format!(
            "the operator had {seconds} s to recover; if {} shows that it was still backing off, raise --max-recovery",
            options.report.join(REPORTS[2]).display()
        ));
    }
    reports::write(&options.report, REPORTS[0], &report.json())?;
    reports::write(&options.report, REPORTS[1], &report.junit())?;
    say(&format!("reports: {}", options.report.join(REPORTS[0]).display()));
    Ok(report.verdict())
}

fn kinds(
    options: &Operator,
    scenario: Option<&[ApiFault]>,
    process: &Process,
) -> anyhow::Result<Vec<ApiKind>> {
    let asked = scenario.map_or_else(
        || options.faults.clone(),
        |faults| faults.iter().map(|fault| fault.kind).collect(),
    );
    let mut kinds = if asked.is_empty() {
        ApiKind::all()
    } else {
        asked.clone()
    };
    if let Some(reason) = process.why_unkillable() {
        if let Some(kind) = asked.iter().find(|kind| kind.kills()) {
            bail!("`{kind}` isn't possible here: {reason}");
        } else if asked.is_empty() {
            say(&format!(
                "`kill`, `rewind` and `downtime` aren't possible here: {reason}"
            ));
        }
        kinds.retain(|kind| !kind.kills());
    }
    Ok(kinds)
}

/// Runs the steps twice without faults. Returns what each must lead to, and the requests of the second trial.
/// Returns `None` if the operator fails even so.
async fn learn(bench: &Bench<'_>, report: &mut OperatorReport) -> anyhow::Result<Option<(Vec<Goal>, Trace)>> {
    say(&format!(
        "{}  running the steps twice without faults",
        clock(bench.now())
    ));
    let mut references = [Vec::new(), Vec::new()];
    let mut trace = Trace::default();
    for (quiet, reference) in [FIRST_QUIET_PERIOD, Duration::ZERO]
        .into_iter()
        .zip(&mut references)
    {
        let outcome = trial::reference(bench, quiet, reference).await?;
        (report.failure, trace) = (outcome.failure, outcome.trace);
        if report.failure.is_some() {
            return Ok(None);
        }
        if let Some(reason) = outcome.undecided {
            bail!("without any fault, {reason}");
        }
    }
    let [first, second] = references;
    for path in &bench.options.ignored {
        if !first
            .iter()
            .chain(&second)
            .any(|(state, _)| state.matched.contains(path))
        {
            say(&format!(
                "warning: --ignore {path} matches no field without faults"
            ));
        }
    }
    let mut goals = Vec::new();
    for (step, ((first, took), (second, took_again))) in (1..).zip(first.iter().zip(&second)) {
        let expectation = Expectation::new(first, second).map_err(|differences| {
            anyhow!("two trials without faults differ after step {step}: {}; a slow operator needs a longer --settle", differences[0])
        })?;
        report.not_compared.extend(expectation.blind_spots());
        goals.push(Goal {
            expectation,
            takes: *took.max(took_again),
        });
    }
    report.not_compared.sort();
    report.not_compared.dedup();
    let writes = trace
        .entries
        .iter()
        .filter(|entry| entry.is_of_operator && entry.step > 0 && entry.is_stored_write())
        .count();
    if writes == 0 {
        bail!("the operator has written nothing in any step; a slow operator needs a longer --settle");
    }
    let watched = if trace.watched.is_empty() {
        "nothing".to_owned()
    } else {
        trace
            .watched
            .iter()
            .map(String::as_str)
            .collect::<Vec<_>>()
            .join(", ")
    };
    say(&format!(
        "{}  without faults, the operator watches: {watched}; its writes: {writes}",
        clock(bench.now())
    ));
    Ok(Some((goals, trace)))
}

struct Search<'a> {
    options: &'a Operator,
    bench: &'a Bench<'a>,
    goals: Vec<Goal>,
}

impl Search<'_> {
    async fn explore(&self, mut trials: Trials, report: &mut OperatorReport) -> anyhow::Result<()> {
        say(&format!(
            "{}  trials that cover the possible faults: {}",
            clock(self.bench.now()),
            trials.remaining()
        ));
        while report.failure.is_none()
            && report.unchecked.is_none()
            && (self.bench.now() < self.options.duration || trials.remaining() > 0)
        {
            let Some(faults) = trials.next() else { break };
            self.judge(&faults, report).await?;
        }
        Ok(())
    }

    async fn replay(&self, faults: &[ApiFault], report: &mut OperatorReport) -> anyhow::Result<()> {
        let trace = self.judge(faults, report).await?;
        let idle =
            (0..faults.len()).find(|index| report.failure.is_none() && !trace.effective.contains(index));
        let idle = idle.map(|index| format!("{} had no effect", faults[index]));
        report.unchecked = report.unchecked.take().or(idle);
        Ok(())
    }

    async fn judge(&self, faults: &[ApiFault], report: &mut OperatorReport) -> anyhow::Result<Trace> {
        let Outcome {
            failure,
            trace,
            undecided,
        } = self
            .attempt(&format!("trial {}", report.trials + 1), faults)
            .await?;
        report.trials += 1;
        report.undecided = report.undecided.take().or(undecided);
        report.unchecked = failure.as_ref().and_then(Failure::doubt);
        report.failure = failure.filter(|_| report.unchecked.is_none());
        match report.failure.clone() {
            None => report.add_survival(faults, &trace),
            Some(failure) if failure.faults.is_empty() => {}
            Some(failure) => {
                self.save(FAILED_SCENARIO, &failure.faults);
                if self.options.shrink {
                    self.reduce(&failure, report).await?;
                }
            }
        }
        Ok(trace)
    }

    /// Repeats the trial with fewer faults. The report gets the last failure, which has the fewest.
    async fn reduce(&self, failure: &Failure, report: &mut OperatorReport) -> anyhow::Result<()> {
        let chosen = |kept: &[usize]| {
            kept.iter()
                .map(|index| failure.faults[*index].clone())
                .collect::<Vec<_>>()
        };
        // A trial that passes is quick, and one that fails waits for `--max-recovery`.
        // So each fault is tried alone first.
        let mut singles: Vec<_> = (0..failure.faults.len()).collect();
        singles.sort_by_key(|index| std::cmp::Reverse(failure.faults[*index].step));
        let singles = singles.into_iter().map(|index| vec![index]).collect();
        let mut fails = async |kept: &[usize]| {
            let mut last = None;
            for _ in 0..CONFIRMATIONS {
                let again = self.attempt("shrinking", &chosen(kept)).await?.failure;
                last = again.filter(|again| again.cause == failure.cause && !again.faults.is_empty());
                if last.is_none() {
                    return Ok(false);
                }
            }
            report.failure = last;
            anyhow::Ok(true)
        };
        let kept = shrink(failure.faults.len(), singles, &mut fails).await?;
        // Fewer faults have just failed. All of them may have come with others that had no effect.
        if kept.len() == failure.faults.len() && !fails(&kept).await? {
            say(UNCONFIRMED);
        } else {
            self.save(SHRUNK_SCENARIO, &chosen(&kept));
        }
        Ok(())
    }

    async fn attempt(&self, title: &str, faults: &[ApiFault]) -> anyhow::Result<Outcome> {
        let outcome = trial::with_faults(self.bench, faults, &self.goals).await?;
        let describe = |fault: &ApiFault| match fault.target.resource() {
            Some(resource) => format!("{} of {resource}", fault.kind),
            None => fault.kind.to_string(),
        };
        let mut kinds: Vec<_> = faults.iter().map(describe).collect();
        kinds.sort();
        kinds.dedup();
        let what = match faults {
            [only] => only.to_string(),
            _ => format!("{} faults ({})", faults.len(), kinds.join(", ")),
        };
        let result = match &outcome.failure {
            Some(failure) => format!("step {} FAILED", failure.step),
            None if outcome.trace.effective.is_empty() => "no effect".to_owned(),
            None => format!("{} had an effect; passed", outcome.trace.effective.len()),
        };
        say(&format!("{}  {title}: {what}: {result}", clock(self.bench.now())));
        Ok(outcome)
    }

    fn save(&self, file: &str, faults: &[ApiFault]) {
        reports::save_scenario(
            &self.options.report,
            file,
            &write_scenario(faults),
            self.options.scenario.as_deref(),
        );
    }
}

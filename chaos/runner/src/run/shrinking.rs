//! `--shrink`: repeats a failed run with fewer faults. A repetition counts if it breaks one of the gravest promises
//! that the run has broken.

use super::{Open, Test, execute};
use crate::interrupts::Interrupts;
use crate::reports::{self, CONFIRMATIONS, SHRUNK_SCENARIO, UNCONFIRMED};
use crate::{check, say};
use anyhow::{Context as _, anyhow, bail, ensure};
use chaos_engine::{Plan, Report, shrink};
use std::time::Duration;

const RESET_TIMEOUT: Duration = Duration::from_mins(10);
/// Few faults may miss a race, so they are repeated until there are so many.
const MIN_FAULTS: usize = 8;
/// A scenario that has just failed twice may miss the race the next time. So it is saved with at least so many
/// faults, and with a multiple of those that it has needed.
const MIN_SAVED_FAULTS: usize = 12;
const SAVED_FAULTS_FACTOR: usize = 4;

/// Saves only a scenario that has failed in runs of its own.
pub async fn reduce(
    test: &Test<'_>,
    open: Open<'_>,
    failed: &Report,
    interrupts: &mut Interrupts,
) -> anyhow::Result<()> {
    let (plan, blamed) = failed.replay();
    let count = plan.steps.len();
    let broken = failed.gravest();
    let options = test.options;
    let mut inconclusive = 0;
    let mut fails = async |kept: &[usize]| {
        let shrunk = plan.keeping(kept);
        // Further rounds cost nothing if the first failure ends the run.
        let rounds = |faults: usize| {
            if failed.has_ended_at_failure() {
                shrunk.rounds().max(faults.div_ceil(kept.len()))
            } else {
                shrunk.rounds()
            }
        };
        let scenario = shrunk.scenario_with_rounds(rounds(MIN_FAULTS));
        let mut saved_faults = MIN_SAVED_FAULTS;
        for run in 1..=CONFIRMATIONS {
            let (size, rounds) = (kept.len(), rounds(MIN_FAULTS));
            say(&format!(
                "\nshrinking: trying {size} of {count} faults in {rounds} rounds, for failure {run} of {CONFIRMATIONS}"
            ));
            let report = repeat(test, open, &scenario, interrupts).await?;
            if !report.broken().iter().any(|promise| broken.contains(promise)) {
                inconclusive += usize::from(!broken.iter().all(|promise| report.has_kept(promise)));
                return Ok(false);
            }
            saved_faults = saved_faults.max(report.fault_count() * SAVED_FAULTS_FACTOR);
        }
        reports::save_scenario(
            &options.report,
            SHRUNK_SCENARIO,
            &shrunk.scenario_with_rounds(rounds(saved_faults)),
            options.scenario.as_deref(),
        );
        anyhow::Ok(true)
    };
    let kept = shrink(count, blamed, &mut fails).await?;
    // Only a smaller set has run already.
    if kept.len() == count && !fails(&kept).await? {
        say(UNCONFIRMED);
    } else {
        say(&format!(
            "\n{} of {count} faults matter, and have failed again:",
            kept.len()
        ));
        plan.keeping(&kept).lines().iter().for_each(|line| say(line));
    }
    if inconclusive > 0 {
        say(&format!(
            "{inconclusive} of the repetitions couldn't check the broken promise, so another test may shrink the failure further"
        ));
    }
    Ok(())
}

async fn repeat(
    test: &Test<'_>,
    open: Open<'_>,
    scenario: &str,
    interrupts: &mut Interrupts,
) -> anyhow::Result<Report> {
    if let Some(command) = &test.options.reset {
        let mut shell = check::shell(command);
        shell.env("TRIREME_PROFILE", &test.cluster);
        tokio::select! {
            reset = check::run(shell, RESET_TIMEOUT) => reset.map_err(|error| anyhow!("--reset has failed: {error}"))?,
            _ = interrupts.next() => bail!("it was interrupted"),
        }
    }
    let cluster = open()?;
    let plan = Plan::from_scenario(scenario.as_bytes(), None, &cluster.inventory().layout)?;
    let source = "shrinking".to_owned();
    let executed = execute(
        test,
        &*cluster,
        &plan,
        source,
        interrupts,
        test.options.max_recovery,
    )
    .await;
    let (report, _) =
        executed.context("the next run can't begin; --reset can repair the application first")?;
    ensure!(!interrupts.has_come(), "it was interrupted");
    Ok(report)
}

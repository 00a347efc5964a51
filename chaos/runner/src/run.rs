//! `trireme chaos run`: a chaos test of a cluster and of the application in it.
//!
//! - All preconditions are checked before the first fault: the plan is valid, the report directory is
//!   writable, the cluster is healthy and does its work, and the probes succeed.
//! - A run holds the cluster's lock, so no other command changes the cluster meanwhile.

use super::check::{self, Check};
use super::machines::Machines;
use super::oracles::Oracles;
use super::probe::Probe;
use super::reports::{self, FAILED_SCENARIO, SHRUNK_SCENARIO};
use super::work::Work;
use super::writes::{LABEL, Writes};
use super::{namespaces, problems, say};
use crate::cli::Run;
use crate::cluster::Cluster;
use crate::interrupts::Interrupts;
use anyhow::{Context as _, anyhow, bail, ensure};
use chaos_engine::{
    Draw, Durability, Ending, Fault, Journal, Kind, Layout, Machines as _, Overlap, Plan, Report, Setting,
    Source, Step, Tempo, Verdict, conduct, shrink,
};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use support::Random;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use trireme_host::files;
use trireme_host::output::explain;
use trireme_host::requests;

const DURATION: Duration = Duration::from_secs(10 * 60);
/// How long to wait for the cluster and the application before the first fault.
/// They may have just been deployed.
const START_TIMEOUT: Duration = Duration::from_secs(15);
/// After a run that ended early, the writes are checked only if the cluster responds within this time.
const FINAL_CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval between progress lines, which show how many writes, probes and checks have succeeded.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
const RESET_TIMEOUT: Duration = Duration::from_secs(10 * 60);
const REPORTS: [&str; 3] = ["report.html", "report.json", "junit.xml"];

/// Locks and opens the cluster. A reset may have replaced it since the last call.
pub type Open<'a> = &'a dyn Fn() -> anyhow::Result<Box<dyn Cluster>>;

/// Runs the chaos test. Returns `None` for a dry run, which has no verdict.
pub async fn test(options: &Run, open: Open<'_>) -> anyhow::Result<Option<Verdict>> {
    let cluster = open()?;
    let name = cluster.inventory().name.clone();
    let (plan, source) = plan(options, &cluster.inventory().layout)?;
    let count = plan.steps.len();
    let seconds = plan.duration.as_secs();
    let faults = if count == 1 { "fault" } else { "faults" };
    say(&format!(
        "chaos test of cluster `{name}`: {source}, {count} {faults} in {seconds} s"
    ));
    if options.dry_run {
        plan.lines().iter().for_each(|line| say(line));
        return Ok(None);
    }
    reports::remove(&options.report, &REPORTS)?;
    let mut interrupts = Interrupts::catch()?;
    let report = execute(options, &*cluster, &plan, source, &mut interrupts, START_TIMEOUT).await?;
    for (file, text) in REPORTS
        .into_iter()
        .zip([report.html(), report.json(), report.junit()])
    {
        reports::write(&options.report, file, &text)?;
    }
    say(&format!("reports: {}", options.report.join(REPORTS[0]).display()));
    // The command of `--reset` may need the lock.
    drop(cluster);
    let (replay, _) = report.replay();
    if report.verdict == Verdict::Failed && !replay.steps.is_empty() {
        reports::save_scenario(
            &options.report,
            FAILED_SCENARIO,
            &replay.scenario(),
            options.scenario.as_deref(),
        );
        if options.shrink
            && !interrupts.has_come()
            && let Err(error) = reduce(options, &name, open, &report, &mut interrupts).await
        {
            say(&format!("failed to shrink the run: {}", explain(&error)));
        }
    }
    Ok(Some(report.verdict))
}

/// Repeats a failed run with fewer faults. A repetition counts if it breaks one of the same promises.
async fn reduce(
    options: &Run,
    name: &str,
    open: Open<'_>,
    failed: &Report,
    interrupts: &mut Interrupts,
) -> anyhow::Result<()> {
    let (plan, blamed) = failed.replay();
    let broken = failed.broken();
    let save = |kept: &[usize]| {
        reports::save_scenario(
            &options.report,
            SHRUNK_SCENARIO,
            &plan.keeping(kept).scenario(),
            options.scenario.as_deref(),
        );
    };
    let kept = shrink(plan.steps.len(), blamed, async |kept: &[usize]| {
        let fewer = plan.keeping(kept);
        say(&format!(
            "\nshrinking: trying {} of {} faults",
            kept.len(),
            plan.steps.len()
        ));
        if let Some(command) = &options.reset {
            let mut shell = check::shell(command);
            shell.env("TRIREME_PROFILE", name);
            tokio::select! {
                reset = check::run(shell, RESET_TIMEOUT) => {
                    reset.map_err(|error| anyhow!("--reset has failed: {error}"))?
                }
                _ = interrupts.next() => bail!("it was interrupted"),
            }
        }
        let cluster = open()?;
        let report = execute(
            options,
            &*cluster,
            &fewer,
            "shrinking".to_owned(),
            interrupts,
            options.max_recovery,
        )
        .await;
        let report = report.context("the next run can't begin; --reset can repair the application first")?;
        ensure!(!interrupts.has_come(), "it was interrupted");
        let fails = report.broken().iter().any(|promise| broken.contains(promise));
        if fails {
            save(kept);
        }
        Ok(fails)
    });
    let kept = kept.await?;
    say(&format!(
        "\n{} of {} faults matter:",
        kept.len(),
        plan.steps.len()
    ));
    plan.keeping(&kept).lines().iter().for_each(|line| say(line));
    save(&kept);
    Ok(())
}

/// Runs the plan once, and prints its report. The cluster and the application get `time_limit` to be ready
/// for it.
async fn execute(
    options: &Run,
    cluster: &dyn Cluster,
    plan: &Plan,
    source: String,
    interrupts: &mut Interrupts,
    time_limit: Duration,
) -> anyhow::Result<Report> {
    let layout = &cluster.inventory().layout;
    let machines = Machines::new(cluster)?;
    let preparing = async {
        ensure_healthy(cluster, &machines, time_limit).await?;
        let application = Application::find(cluster, options, time_limit).await?;
        ensure_pods(plan, &machines, time_limit).await?;
        let writes = Writes::prepare(cluster).await?;
        let namespace = namespaces::create(&cluster.access()?.client, LABEL).await?;
        let work = Work::prepare(cluster, &namespace).await?;
        machines.work.get_or_init(|| work);
        anyhow::Ok((application, writes, namespace))
    };
    let (application, writes, namespace) = tokio::select! {
        prepared = preparing => prepared?,
        _ = interrupts.next() => bail!("the run was interrupted"),
    };

    let setting = setting(cluster, options, source);
    let journal = Journal::new(Instant::now(), say);
    let shifts_clocks = plan
        .steps
        .iter()
        .any(|step| matches!(step.fault, Fault::Clock(_)));
    let oracles = Oracles::start(cluster, &namespace, &journal, plan.duration, shifts_clocks).await?;
    let mut observers = JoinSet::new();
    writes.start(&journal, &mut observers);
    application.start(&journal, &mut observers);
    observers.spawn(show_progress(journal.clone()));
    observers.spawn(machines.watch_leaders()?);
    observers.spawn(problems::watch(cluster.access()?.client, journal.clone()));
    machines.await_leaders().await;
    let mut reason = "";
    let interrupt = async {
        reason = tokio::select! {
            _ = interrupts.next() => "the run was interrupted",
            _ = observers.join_next() => "an observer has crashed",
            () = keep_pods_known(plan, &machines) => "an observer has ended",
        };
        journal.tell(&format!("{reason}; healing the cluster"));
    };
    let ending = conduct(plan, layout, &machines, &journal, options.max_recovery, interrupt).await;
    observers.shutdown().await;
    let mut record = journal.record();

    let (cut_short, time_limit) = match &ending {
        Ok(Ending::Finished) => (None, options.max_recovery),
        Ok(Ending::Broken) if record.incidents.len() + record.skipped.len() == plan.steps.len() => {
            (None, options.max_recovery)
        }
        Ok(Ending::Broken) => (
            Some("the application has failed".to_owned()),
            options.max_recovery,
        ),
        Ok(Ending::Unrecovered) => (Some("the cluster didn't recover".to_owned()), FINAL_CHECK_TIMEOUT),
        Ok(Ending::Interrupted) => (Some(reason.to_owned()), FINAL_CHECK_TIMEOUT),
        Err(error) => (Some(explain(error)), FINAL_CHECK_TIMEOUT),
    };
    journal.tell("checking the acknowledged writes and the history");
    let troubled_at = record.incidents.first().map(|incident| incident.at);
    let checking = async {
        tokio::join!(
            writes.verify(cut_short.is_none(), time_limit),
            oracles.finish(troubled_at, time_limit)
        )
    };
    let durability;
    (durability, record.findings) = tokio::select! {
        checked = checking => checked,
        _ = interrupts.next() => (Durability::Unchecked("the check was interrupted".to_owned()), Vec::new()),
    };
    let report = Report::new(setting, layout, record, &durability, cut_short.as_deref());
    say(&format!("\n{report}"));
    let of_work = async { namespaces::delete(&cluster.access()?.client, &namespace).await };
    for error in [of_work.await, writes.clean_up(&durability).await]
        .into_iter()
        .filter_map(Result::err)
    {
        say(&explain(&error));
    }
    Ok(report)
}

/// Returns the plan and a short description of its source: the scenario file or the seed.
fn plan(options: &Run, layout: &Layout) -> anyhow::Result<(Plan, String)> {
    if let Some(file) = &options.scenario {
        let plan = Plan::from_scenario(files::read(file)?.as_bytes(), options.duration, layout);
        let plan = plan.with_context(|| format!("in {}", file.display()))?;
        return Ok((plan, format!("scenario {}", file.display())));
    }
    let mut kinds = options.faults.clone();
    let targets = &options.targets;
    if kinds.is_empty() {
        // By default, leave out the kinds of faults that stop the whole control plane, lose synced data,
        // depend on the number of machines, or invalidate tokens.
        let usual = Kind::ALL
            .into_iter()
            .filter(|kind| !matches!(kind, Kind::KillAll | Kind::Wipe | Kind::Roll | Kind::Clock));
        for kind in usual {
            match kind.check(layout, targets) {
                Ok(()) => kinds.push(kind),
                Err(reason) if targets.is_empty() && kind != Kind::Dns => say(&reason.to_string()),
                Err(_) => {}
            }
        }
    }
    for target in targets {
        let checked = kinds.iter().chain(kinds.is_empty().then_some(&Kind::Kill));
        let checked = checked.map(|kind| kind.check(layout, std::slice::from_ref(target)));
        checked
            .reduce(Result::or)
            .transpose()
            .with_context(|| format!("no fault can hit {target}"))?;
    }
    let names: Vec<String> = kinds.iter().map(Kind::to_string).collect();
    let overlap = if options.no_overlap {
        Overlap::Never
    } else {
        Overlap::Pairs
    };
    let draw = Draw {
        seed: options
            .seed
            .unwrap_or_else(|| Random::from_os().below(1..1_000_000)),
        duration: options.duration.unwrap_or(DURATION),
        kinds,
        targets: targets.clone(),
        tempo: Tempo {
            overlap,
            ..Tempo::USUAL
        },
    };
    let mut flags = format!("--seed {} --faults {}", draw.seed, names.join(","));
    flags.extend(targets.iter().map(|target| format!(" --target '{target}'")));
    flags.extend(options.no_overlap.then_some(" --no-overlap"));
    Ok((Plan::from_seed(&draw, layout)?, flags))
}

fn setting(cluster: &dyn Cluster, options: &Run, plan: String) -> Setting {
    let inventory = cluster.inventory();
    Setting {
        cluster: inventory.name.clone(),
        topology: inventory.topology.clone(),
        plan,
        started: format!("{:.0}", jiff::Timestamp::now()),
        rules: options.rules(),
    }
}

/// Refuses a plan with a target that matches no pod, which is most likely a mistake.
async fn ensure_pods(plan: &Plan, machines: &Machines<'_>, time_limit: Duration) -> anyhow::Result<()> {
    for wanted in BTreeSet::from_iter(plan.steps.iter().filter_map(Step::pods)) {
        let found = requests::wait_for(time_limit, || async {
            let pods = machines.pods(wanted).await?.unwrap_or_default();
            Ok(pods
                .first()
                .map(drop)
                .ok_or_else(|| "no running pod matches it".to_owned()))
        });
        found.await.with_context(|| format!("failed to find {wanted}"))?;
    }
    Ok(())
}

/// Looks the plan's pods up again and again, so that a fault can hit them while another one keeps
/// the API away.
async fn keep_pods_known(plan: &Plan, machines: &Machines<'_>) {
    let targets = BTreeSet::from_iter(plan.steps.iter().filter_map(Step::pods));
    loop {
        sleep(Duration::from_secs(2)).await;
        for wanted in &targets {
            let _known_from_before = machines.pods(wanted).await;
        }
    }
}

async fn ensure_healthy(
    cluster: &dyn Cluster,
    machines: &Machines<'_>,
    time_limit: Duration,
) -> anyhow::Result<()> {
    let advice = format!(
        "`trireme fault heal -p {}` ends all faults",
        cluster.inventory().name
    );
    if let Some(fault) = cluster.faults()?.first() {
        bail!("the cluster has a fault already: {fault}; {advice}");
    }
    requests::wait_for(time_limit, || async { Ok(machines.health().await) })
        .await
        .with_context(|| format!("the cluster isn't healthy; {advice}"))
}

async fn show_progress(journal: Journal) {
    loop {
        let since = journal.now();
        sleep(PROGRESS_INTERVAL).await;
        journal.tell(&format!("  succeeded: {}", journal.summary(since)));
    }
}

/// The probes, checks and invariants that monitor the user's application.
struct Application {
    probes: Vec<Arc<Probe>>,
    checks: Vec<Check>,
}

impl Application {
    /// Creates the probes and checks, and waits until each has succeeded once.
    async fn find(cluster: &dyn Cluster, options: &Run, time_limit: Duration) -> anyhow::Result<Self> {
        let failing = |what: &dyn std::fmt::Display| format!("{what} fails before any fault");
        let mut probes = Vec::new();
        let mut checks = Vec::new();
        for url in &options.probes {
            let probe = Probe::new(cluster, url, options.max_outage).await?;
            let answered = requests::wait_for(time_limit, || async { Ok(probe.attempt().await) });
            answered.await.with_context(|| failing(&probe))?;
            probes.push(Arc::new(probe));
        }
        let profile = &cluster.inventory().name;
        let given = options
            .checks
            .iter()
            .map(|command| Check::new(profile, command, options.max_outage));
        for check in given.chain(
            options
                .invariants
                .iter()
                .map(|command| Check::invariant(profile, command)),
        ) {
            check
                .await_success(time_limit)
                .await
                .with_context(|| failing(&check))?;
            checks.push(check);
        }
        Ok(Self { probes, checks })
    }

    fn start(self, journal: &Journal, observers: &mut JoinSet<()>) {
        for probe in self.probes {
            let series = journal.add_series(&probe.to_string(), Source::Application);
            observers.spawn(probe.repeat(journal.clone(), series));
        }
        for check in self.checks {
            let series = journal.add_series(&check.to_string(), check.source);
            observers.spawn(check.repeat(journal.clone(), series));
        }
    }
}

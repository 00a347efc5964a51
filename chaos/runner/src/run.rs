//! `trireme chaos run`: a chaos test of a cluster and of the application in it.
//!
//! - All preconditions are checked before the first fault: the plan is valid, the report directory is
//!   writable, the cluster is healthy and does its work, and the probes succeed.
//! - A run holds the cluster's lock, so no other command changes the cluster meanwhile.

mod application;
mod planning;
mod shrinking;

use super::machines::Machines;
use super::oracles::Oracles;
use super::pod_logs::{self, PodLogs};
use super::readiness::Readiness;
use super::reports::{self, FAILED_SCENARIO};
use super::work::Work;
use super::writes::{LABEL, Writes};
use super::{drain, namespaces, overload, problems, say};
use crate::cli::Run;
use crate::cluster::Cluster;
use crate::interrupts::Interrupts;
use anyhow::{Context as _, bail};
use application::Application;
use chaos_engine::{
    Durability, Ending, Fault, Journal, Machines as _, Plan, Report, Setting, Step, Timings, Verdict, conduct,
};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use trireme_host::output::explain;
use trireme_host::requests;

/// How long to wait for the cluster and the application before the first fault.
/// They may have just been deployed.
const START_TIMEOUT: Duration = Duration::from_secs(15);
/// After a run that ended early, the writes are checked only if the cluster responds within this time.
const FINAL_CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval between progress lines, which show how many writes, probes and checks have succeeded.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
const REPORTS: [&str; 3] = ["report.html", "report.json", "junit.xml"];

/// Locks and opens the cluster. A reset may have replaced it since the last call.
pub type Open<'a> = &'a dyn Fn() -> anyhow::Result<Box<dyn Cluster>>;

/// What a run and its repetitions have in common.
struct Test<'a> {
    options: &'a Run,
    cluster: String,
    timings: Timings,
}

/// Runs the chaos test. Returns `None` for a dry run, which has no verdict.
pub async fn test(options: &Run, open: Open<'_>) -> anyhow::Result<Option<Verdict>> {
    let cluster = open()?;
    let name = cluster.inventory().name.clone();
    let timings = planning::timings(&*cluster).await?;
    let (plan, source) = planning::plan(options, &cluster.inventory().layout, timings)?;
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
    pod_logs::remove(&options.report)?;
    let test = Test {
        options,
        cluster: name,
        timings,
    };
    let mut interrupts = Interrupts::catch()?;
    let (report, logs) = execute(&test, &*cluster, &plan, source, &mut interrupts, START_TIMEOUT).await?;
    for (file, text) in REPORTS
        .into_iter()
        .zip([report.html(), report.json(), report.junit()])
    {
        reports::write(&options.report, file, &text)?;
    }
    say(&format!("reports: {}", options.report.join(REPORTS[0]).display()));
    if report.verdict == Verdict::Failed || (report.verdict == Verdict::Incomplete && !interrupts.has_come())
    {
        tokio::select! {
            () = logs.fetch(report.roster()) => {}
            _ = interrupts.next() => {}
        }
        match logs.save(&options.report) {
            Ok(0) => {}
            Ok(_) => say(&format!(
                "logs of pods: {}",
                options.report.join(pod_logs::DIRECTORY).display()
            )),
            Err(error) => say(&format!("failed to save the logs of pods: {}", explain(&error))),
        }
    }
    drop(logs);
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
        if !options.shrink || interrupts.has_come() {
            if options.scenario.is_none() && !options.shrink {
                say("no run has confirmed that this scenario fails again; --shrink does that");
            }
        } else if let Err(error) = shrinking::reduce(&test, open, &report, &mut interrupts).await {
            say(&format!(
                "failed to shrink and confirm the scenario: {}",
                explain(&error)
            ));
        }
        if options.shrink {
            say("\nthe test has FAILED; its report comes before the repetitions");
        }
    }
    Ok(Some(report.verdict))
}

/// Runs the plan once, and prints its report. The cluster and the application get `time_limit` to be ready
/// for it.
async fn execute(
    test: &Test<'_>,
    cluster: &dyn Cluster,
    plan: &Plan,
    source: String,
    interrupts: &mut Interrupts,
    time_limit: Duration,
) -> anyhow::Result<(Report, PodLogs)> {
    let options = test.options;
    let layout = &cluster.inventory().layout;
    let machines = Machines::new(cluster, plan)?;
    let preparing = async {
        ensure_healthy(cluster, &machines, time_limit).await?;
        let application = Application::find(cluster, options, time_limit).await?;
        ensure_pods(plan, &machines, time_limit).await?;
        let mut readiness = Readiness::read(cluster.access()?.client)
            .await
            .context("failed to list the workloads")?;
        let writes = Writes::prepare(cluster).await?;
        let namespace = namespaces::create(&cluster.access()?.client, LABEL).await?;
        let work = Work::prepare(cluster, &namespace).await?;
        machines.work.get_or_init(|| work);
        readiness
            .confirm()
            .await
            .context("failed to list the workloads")?;
        anyhow::Ok((application, readiness, writes, namespace))
    };
    let (application, readiness, writes, namespace) = tokio::select! {
        prepared = preparing => prepared?,
        _ = interrupts.next() => bail!("the run was interrupted"),
    };

    let setting = setting(cluster, test, source);
    let journal = Journal::new(Instant::now(), say);
    let shifts_clocks = plan
        .steps
        .iter()
        .any(|step| matches!(step.fault, Fault::Clock(_)));
    let logs = PodLogs::new(cluster.access()?.client);
    let oracles = Oracles::start(
        cluster,
        &namespace,
        &journal,
        logs.clone(),
        plan.duration,
        shifts_clocks,
    )
    .await?;
    let mut observers = JoinSet::new();
    writes.start(&journal, &mut observers);
    application.start(&journal, &mut observers);
    observers.spawn(readiness.watch(journal.clone()));
    observers.spawn(show_progress(journal.clone(), options.rules().max_outage));
    observers.spawn(overload::watch(journal.clone()));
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
    let deleting_work = async { namespaces::delete(&cluster.access()?.client, &namespace).await };
    for error in [deleting_work.await, writes.clean_up(&durability).await]
        .into_iter()
        .filter_map(Result::err)
    {
        say(&explain(&error));
    }
    Ok((report, logs))
}

fn setting(cluster: &dyn Cluster, test: &Test<'_>, plan: String) -> Setting {
    let inventory = cluster.inventory();
    Setting {
        cluster: inventory.name.clone(),
        topology: inventory.topology.clone(),
        plan,
        started: format!("{:.0}", jiff::Timestamp::now()),
        rules: test.options.rules(),
        timings: test.timings,
    }
}

/// Refuses a plan with a target that matches no pod, which is most likely a mistake.
async fn ensure_pods(plan: &Plan, machines: &Machines<'_>, time_limit: Duration) -> anyhow::Result<()> {
    for wanted in plan.steps.iter().flat_map(Step::pods).collect::<BTreeSet<_>>() {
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
    let targets: BTreeSet<_> = plan.steps.iter().flat_map(Step::pods).collect();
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
        .with_context(|| format!("the cluster isn't healthy; {advice}"))?;
    if let Some(node) = drain::drained(&cluster.access()?.client).await?.first() {
        bail!("the cluster has a fault already: {node} is drained; {advice}");
    }
    Ok(())
}

async fn show_progress(journal: Journal, max_outage: Duration) {
    let mut has_warned = false;
    loop {
        let since = journal.now();
        sleep(PROGRESS_INTERVAL).await;
        journal.tell(&format!("  succeeded: {}", journal.summary(since)));
        if !has_warned && let Some(name) = journal.unavailable(max_outage) {
            has_warned = true;
            journal.tell(&format!(
                "{name} has exceeded --max-outage; the run goes on, and Ctrl+C ends it with its reports"
            ));
        }
    }
}

//! A run of a store: members start, clients work, faults begin and end, and the history is checked.

use crate::faults::{self, Faults, POLL_INTERVAL, Trouble};
use crate::figures::Figures;
use crate::network::environments;
use crate::places::Places;
use crate::report::Report;
use chaos_store::client::Client;
use chaos_store::history::{self, History, now};
use chaos_store::observer::{self, Report as ObserverReport};
use chaos_store::stage::RunState;
use chaos_store::workload::{OperatorTasks, etcd_user, kubernetes_user, lease_holder, operator, watcher};
use chaos_store::{MEMBER_NAMES, Recording, Violation, Workload, check_history};
use std::path::PathBuf;
use std::time::Duration;
use support::Env;
use tokio::task::JoinSet;

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub seed: u64,
    /// A program that takes etcd's flags, and the arguments before them.
    pub program: Vec<String>,
    /// Number of members: 1, 3 or 5.
    pub members: usize,
    pub trouble: Trouble,
    pub workload: Workload,
    /// The directory for the members' data and logs.
    pub base: PathBuf,
    /// The directory for a history that fails its check.
    pub failures: PathBuf,
}

/// Clients continue for this long after the last fault.
const AFTERMATH: Duration = Duration::from_secs(2);
/// A healthy majority that accepts no write for this long is stuck.
/// Much longer than elections and reconnections.
const MAX_STALL: Duration = Duration::from_secs(15);
/// The time within which the members must be up.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs to the end.
///
/// # Errors
/// When a system command fails. The report contains everything that members do wrong.
pub async fn run(plan: Plan) -> anyhow::Result<Report> {
    history::count_real_time();
    let names = &MEMBER_NAMES[..plan.members];
    let env = environments(plan.seed, names);
    let layout = faults::layout(names);
    let steps = plan.trouble.plan(plan.seed, &layout)?;
    let places = Places::create(&plan.base, names)?;
    let command = |place: usize| {
        let mut words = plan.program.clone();
        words.extend(["--log-level=warn", "--snapshot-count=2000"].map(String::from));
        words.extend(places.store_flags(place));
        words
    };
    let history = History::default();
    let run_state = RunState::default();
    let faults = Faults::start(&places, (0..plan.members).map(command).collect(), &run_state)?;
    let findings = ObserverReport::default();
    let mut observing = std::pin::pin!(observer::observe(
        env(),
        names,
        history.clone(),
        run_state.clone(),
        findings.clone(),
    ));
    while run_state.leader().is_none() {
        anyhow::ensure!(now() < START_TIMEOUT, "no member leads");
        tokio::select! {
            () = &mut observing => anyhow::bail!("the observer ended too early"),
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
    let clients = clients(&plan.workload, names, &env, &history, &run_state);
    let observed = async {
        observing.await;
        None
    };
    let mut report = faults.run(&steps, &layout, AFTERMATH, observed).await?;
    if report.violation.is_none() {
        clients.join_all().await;
    }
    let (operations, sessions) = history.take();
    let (observed, healed_in) = findings.with(|found| (found.violation.take(), found.healed_in));
    report.violation = report.violation.or(observed);
    let figures = Figures::new(&operations, &report.past, &layout, report.trouble);
    let work = format!("{} operations, {} watches", operations.len(), sessions.len());
    let mut revision = 0;
    if report.violation.is_none() {
        match check_history(&operations, &sessions) {
            Ok(last) => revision = last,
            Err(found) => {
                report.violation = Some(found);
                let file = format!("processes-{}-seed-{}.history", plan.members, plan.seed);
                Recording { operations, sessions }.save(&plan.failures.join(file));
            }
        }
    }
    let (stall, from) = figures.longest_refusal;
    if report.violation.is_none() && stall > MAX_STALL {
        let what = format!("no write was acknowledged for {stall:.1?} from {from:.1?} on");
        report.violation = Some(Violation::liveness("a healthy majority accepts writes", what));
    }
    report.figures = figures.to_string();
    report.summary = format!("({healed_in:.1?} to heal): {work}, revision {revision}");
    Ok(report)
}

fn clients(
    workload: &Workload,
    names: &'static [&'static str],
    env: &dyn Fn() -> Env,
    history: &History,
    run_state: &RunState,
) -> JoinSet<()> {
    let client =
        |kind: &str, number: usize| Client::new(format!("{kind}{number}"), env(), names, history.clone());
    let mut clients = JoinSet::new();
    for number in 0..workload.etcd_users {
        clients.spawn(etcd_user(client("e", number), run_state.clone(), workload.pace));
    }
    for number in 0..workload.kubernetes_users {
        clients.spawn(kubernetes_user(
            client("k", number),
            run_state.clone(),
            workload.pace,
        ));
    }
    for number in 0..workload.lease_holders {
        clients.spawn(lease_holder(
            client("l", number),
            run_state.clone(),
            workload.pace,
        ));
    }
    for number in 0..workload.watchers {
        clients.spawn(watcher(client("w", number), run_state.clone()));
    }
    let duties = OperatorTasks {
        transfers: workload.transfers,
        compactions: workload.compactions,
        recorders: names.len(),
    };
    clients.spawn(operator(client("operator", 0), run_state.clone(), duties));
    clients
}

//! A run of a store: members start, clients work, faults begin and end, and the history is checked.

use crate::faults::{self, Faults, Trouble};
use crate::figures::Figures;
use crate::members::{self, Program};
use crate::network::Named;
use crate::places::Places;
use crate::processes::Processes;
use chaos_engine::{Duty, Incident, Leaders, Period};
use chaos_store::client::Client;
use chaos_store::history::{self, History, now};
use chaos_store::observer::{self, Report as ObserverReport};
use chaos_store::stage::{Board, Stage};
use chaos_store::workload::{OperatorTasks, etcd_user, kubernetes_user, lease_holder, operator, watcher};
use chaos_store::{MEMBER_NAMES, Recording, Violation, Workload, check_history, verdict};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, Random};
use tokio::task::JoinSet;

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub seed: u64,
    pub program: Program,
    /// Number of members: 1, 3 or 5.
    pub members: usize,
    pub trouble: Trouble,
    pub workload: Workload,
    /// The directory for the members' data and logs.
    pub base: PathBuf,
}

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    pub violation: Option<Violation>,
    pub operations: usize,
    pub sessions: usize,
    /// The store's last revision.
    pub revision: i64,
    pub past: Vec<Incident>,
    pub healed_in: Duration,
    pub took: Duration,
    pub figures: Figures,
    /// The history, if it failed its check.
    pub history: Option<Recording>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for fault in &self.past {
            writeln!(f, "{fault}")?;
        }
        write!(f, "{}", self.figures)?;
        if let Some(violation) = &self.violation {
            writeln!(f, "VIOLATION {violation}")?;
        }
        write!(
            f,
            "{} after {:.1?} ({:.1?} to heal): {} operations, {} watches, revision {}, {} faults",
            verdict(self.violation.as_ref()),
            self.took,
            self.healed_in,
            self.operations,
            self.sessions,
            self.revision,
            self.past.len()
        )
    }
}

/// Clients continue for this long after the last fault.
const AFTERMATH: Duration = Duration::from_secs(2);
/// How often the processes are polled.
const STEP: Duration = Duration::from_millis(20);
/// A healthy majority that accepts no write for this long is stuck.
/// Much longer than elections and reconnections.
const BOUND: Duration = Duration::from_secs(15);
/// The time within which the members must be up.
const PATIENCE: Duration = Duration::from_secs(60);

/// Runs to the end.
///
/// # Errors
/// When a system command fails. The report contains everything that members do wrong.
pub async fn run(plan: Plan) -> anyhow::Result<Report> {
    history::count_real_time();
    let names = &MEMBER_NAMES[..plan.members];
    let random = Random::seeded(plan.seed);
    let env = || Env {
        net: Arc::new(Named {
            names: names.to_vec(),
            store_tls: None,
        }),
        random: random.fork(),
        ..Env::production()
    };
    let layout = faults::layout(names, &(0..plan.members).collect::<Vec<_>>(), &[]);
    let steps = plan.trouble.plan(plan.seed, &layout)?;
    let places = Places::make(&plan.base, names)?;
    let processes = Processes::start(&places, members::launches(&plan.program, &places))?;
    let history = History::default();
    let board = Board::default();
    let findings = ObserverReport::default();
    let mut observing = std::pin::pin!(observer::observe(
        env(),
        names,
        history.clone(),
        board.clone(),
        findings.clone(),
    ));
    while board.leader().is_none() {
        anyhow::ensure!(now() < PATIENCE, "no member leads");
        tokio::select! {
            () = &mut observing => anyhow::bail!("the observer ended too early"),
            () = tokio::time::sleep(STEP) => {}
        }
    }
    let clients = clients(&plan.workload, names, &env, &history, &board);
    let leaders = || acting(&board);
    let faults = Faults::new(&places, processes, &leaders);
    let mut causing = std::pin::pin!(faults.cause(&steps, &layout));
    let mut trouble = Period {
        from: now(),
        to: now(),
    };
    let mut violation = None;
    let mut done = false;
    while violation.is_none() && !done {
        match board.stage() {
            Stage::Trouble => trouble.to = now(),
            Stage::Healed if now() >= trouble.to + AFTERMATH => board.enter(Stage::Quiet),
            _ => {}
        }
        tokio::select! {
            () = &mut observing => done = true,
            caused = &mut causing, if board.stage() == Stage::Trouble => {
                caused?;
                board.enter(Stage::Healed);
            }
            () = tokio::time::sleep(STEP) => {}
        }
        violation = faults.crash()?;
    }
    let took = now();
    if violation.is_none() {
        clients.join_all().await;
    }
    let (operations, sessions) = history.take();
    let (observed, healed_in) = findings.with(|found| (found.violation.take(), found.healed_in));
    violation = violation.or(observed);
    let mut revision = 0;
    let mut failed_check = false;
    if violation.is_none() {
        match check_history(&operations, &sessions) {
            Ok(last) => revision = last,
            Err(found) => (violation, failed_check) = (Some(found), true),
        }
    }
    let past = faults.past();
    let figures = Figures::of(&operations, &past, &layout, trouble);
    let (refusal, from) = figures.longest_refusal;
    if violation.is_none() && refusal > BOUND {
        violation = Some(Violation::liveness(
            "a healthy majority accepts writes",
            format!("no write was acknowledged for {refusal:.1?} from {from:.1?} on"),
        ));
    }
    Ok(Report {
        violation,
        figures,
        operations: operations.len(),
        sessions: sessions.len(),
        history: failed_check.then_some(Recording { operations, sessions }),
        revision,
        past,
        healed_in,
        took,
    })
}

/// The leader according to the observer.
fn acting(board: &Board) -> Leaders {
    let leader = board.leader();
    let place = leader.and_then(|leader| MEMBER_NAMES.iter().position(|member| *member == leader));
    place.map(|place| (Duty::Store, place)).into_iter().collect()
}

fn clients(
    workload: &Workload,
    names: &'static [&'static str],
    env: &dyn Fn() -> Env,
    history: &History,
    board: &Board,
) -> JoinSet<()> {
    let client =
        |kind: &str, number: usize| Client::new(format!("{kind}{number}"), env(), names, history.clone());
    let mut clients = JoinSet::new();
    for number in 0..workload.etcd_users {
        clients.spawn(etcd_user(client("e", number), board.clone(), workload.pace));
    }
    for number in 0..workload.kubernetes_users {
        clients.spawn(kubernetes_user(client("k", number), board.clone(), workload.pace));
    }
    for number in 0..workload.lease_holders {
        clients.spawn(lease_holder(client("l", number), board.clone(), workload.pace));
    }
    for number in 0..workload.watchers {
        clients.spawn(watcher(client("w", number), board.clone()));
    }
    let duties = OperatorTasks {
        transfers: workload.transfers,
        compactions: workload.compactions,
        recorders: names.len(),
    };
    clients.spawn(operator(client("operator", 0), board.clone(), duties));
    clients
}

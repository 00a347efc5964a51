//! A run of a whole cluster: its control plane starts, users work, machines fail and return, all faults end,
//! and the history is checked.

use super::acting::{self, Seen};
use super::balancer::Balancer;
use super::beats::{self, Beats};
use super::figures::{Figures, Material};
use super::keys::Keys;
use super::kubectl::{Calls, Kubectl};
use super::machines::Machines;
use super::nodes::Nodes;
use super::writers::{self, Records};
use super::{checks, founding, prepare};
use crate::faults::{self, Faults, Trouble};
use crate::network::Named;
use crate::places::{Places, address};
use crate::processes::Processes;
use chaos_engine::{Incident, Period};
use chaos_store::history::{self, History, now};
use chaos_store::observer::Report as Findings;
use chaos_store::revision_history::RevisionHistory;
use chaos_store::stage::{Board, Stage};
use chaos_store::{Class, Violation, verdict};
use chaos_tests::invariants::{Change, Excuses};
use chaos_tests::observer::{Endpoints, Observer};
use chaos_tests::users::{self, DesiredStates, Identity, Sessions};
use chaos_tests::{Role, Topology, Workload, invariants};
use serde_json::Value;
use std::fmt;
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use support::{Env, Random};
use tokio::task::JoinSet;

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub seed: u64,
    /// The `trireme` binary.
    pub program: PathBuf,
    pub topology: Topology,
    /// Number of nodes beside the control plane.
    pub nodes: usize,
    pub trouble: Trouble,
    pub workload: Workload,
    pub writers: usize,
    /// Whether a user works with `kubectl`.
    pub kubectl: bool,
    /// The directory for data, keys and logs.
    pub base: PathBuf,
}

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    pub violation: Option<Violation>,
    pub watches: usize,
    /// The store's last revision.
    pub revision: i64,
    pub past: Vec<Incident>,
    pub up_after: Duration,
    pub healed_in: Duration,
    pub took: Duration,
    pub figures: Figures,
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
            "{} after {:.1?} (up after {:.1?}, {:.1?} to heal): {} watches, revision {}, {} faults",
            verdict(self.violation.as_ref()),
            self.took,
            self.up_after,
            self.healed_in,
            self.watches,
            self.revision,
            self.past.len()
        )
    }
}

/// Users continue for this long after the last fault.
const AFTERMATH: Duration = Duration::from_secs(3);
/// How often the processes are polled.
const STEP: Duration = Duration::from_millis(20);
/// How often to compare the pods of all nodes.
const COMPARE: Duration = Duration::from_millis(500);
/// A healthy control plane that accepts no write for this long is stuck.
/// Longer than a restart takes on a slow, busy machine.
const BOUND: Duration = Duration::from_secs(30);
/// The time within which the cluster must be up and its nodes ready.
const COMES_UP: Duration = Duration::from_secs(300);

/// Runs to the end. Must be called inside a `LocalSet`.
///
/// # Errors
/// When a system command fails, or the cluster doesn't start.
/// The report contains everything that goes wrong later.
pub async fn run(plan: Plan) -> anyhow::Result<Report> {
    history::count_real_time();
    let machines = Machines::of(plan.topology, plan.nodes);
    let names = machines.names();
    let apis = machines.apis();
    let layout = faults::layout(
        &names,
        &machines.places_of(Role::Store),
        &machines.places_of(Role::Api),
    );
    let steps = plan.trouble.plan(plan.seed, &layout)?;
    let places = Places::make(&plan.base, &names)?;
    let (keys, launches) = if plan.topology == Topology::Apart {
        let addresses: Vec<String> = (0..names.len()).map(address).collect();
        let keys = Keys::make(&plan.program, &plan.base.join("pki"), &addresses)?;
        let launches = machines.launches(&plan.program, &keys, &places);
        (keys, launches)
    } else {
        let launches = founding::make(&machines, &plan.program, &places).await?;
        let founder = machines.places_of(Role::Api)[0];
        (Keys::of_server(&founding::keys(&places, founder)), launches)
    };
    let random = Random::seeded(plan.seed);
    let store_tls = keys.store_client()?;
    let env = || Env {
        net: Arc::new(Named {
            names: names.clone(),
            store_tls: Some(store_tls.clone()),
        }),
        random: random.fork(),
        ..Env::production()
    };
    let processes = Processes::start(&places, launches)?;
    let admin = kubeclient::client(&env(), &keys.admin(&apis)?)?;
    prepare::prepare(&admin).await?;
    let mut nodes = Nodes::start(&machines.nodes, &apis, &keys, &plan.base, &env)?;

    let history = History::default();
    let board = Board::default();
    let findings = Findings::default();
    let desired = DesiredStates::default();
    let seen = Seen::default();
    let endpoints = endpoints(&machines, &keys)?;
    let observer = Observer {
        env: env(),
        endpoints: endpoints.clone(),
        nodes: machines.nodes.clone(),
        history: history.clone(),
        board: board.clone(),
        report: findings.clone(),
        desired: desired.clone(),
    };
    tokio::task::spawn_local(observer.observe());
    tokio::spawn(acting::look(admin, names.clone(), board.clone(), seen.clone()));
    while !board.is_up() {
        anyhow::ensure!(
            now() < COMES_UP && board.stage() < Stage::Done,
            "the nodes don't become ready"
        );
        tokio::time::sleep(STEP).await;
    }
    let up_after = now();
    let balancer = Balancer::start(&plan.program, &keys, &apis, &places).await?;
    let records = Recorded::default();
    let mut users = working(
        &plan,
        &env,
        &keys,
        &apis,
        &endpoints,
        UserState {
            board: &board,
            desired: &desired,
            recorded: &records,
        },
    )?;

    let leaders = || seen.with(&board, &names);
    let faults = Faults::new(&places, processes, &leaders);
    let mut causing = std::pin::pin!(faults.cause(&steps, &layout));
    let mut trouble = Period {
        from: now(),
        to: now(),
    };
    let mut violation = None;
    let mut compare_at = now();
    while violation.is_none() && board.stage() < Stage::Done {
        match board.stage() {
            Stage::Trouble => trouble.to = now(),
            Stage::Healed if now() >= trouble.to + AFTERMATH => board.enter(Stage::Quiet),
            _ => {}
        }
        tokio::select! {
            caused = &mut causing, if board.stage() == Stage::Trouble => {
                caused?;
                board.enter(Stage::Healed);
            }
            () = tokio::time::sleep(STEP) => {}
        }
        violation = faults.crash()?;
        if now() >= compare_at {
            compare_at = now() + COMPARE;
            violation = violation.or(nodes.look().err());
        }
    }
    let took = now();
    let past = faults.past();
    // Watchers and recorders end with the board. Later requests fail.
    board.enter(Stage::Done);
    users.abort_all();
    drop(balancer);
    let (_, recorded) = history.take();
    let (observed, healed_in) = findings.with(|found| (found.violation.take(), found.healed_in));
    violation = violation.or(observed);
    let sessions = records.sessions.take();
    let writes = records.writes.take();
    let asked = records.beats.take();
    let calls = records.kubectl.take();
    let mut revision = 0;
    let mut changes = Vec::new();
    let judged = RevisionHistory::of(&recorded).and_then(|revision_history| {
        revision = revision_history.last();
        changes = invariants::changes(&revision_history);
        invariants::check(&changes, &sessions, Excuses::default())?;
        checks::read_own_writes(&calls)?;
        // After an aborted run, the recorders may have missed the end.
        if violation.is_none() {
            checks::acknowledged(&changes, &writes)?;
        }
        Ok(())
    });
    // A safety violation explains more than a liveness violation that follows from it.
    let weaker = |found: &Violation| found.class == Class::Liveness;
    if violation.as_ref().is_none_or(weaker) {
        violation = judged.err().or(violation);
    }
    let figures = Figures::of(&Material {
        changes: &changes,
        writes: &writes,
        asked: &asked,
        kubectl: &calls,
        past: &past,
        layout: &layout,
        trouble,
    });
    let (refusal, from) = figures.longest_refusal;
    if violation.is_none() && refusal > BOUND {
        violation = Some(Violation::liveness(
            "a healthy control plane accepts writes",
            format!("no write was acknowledged for {refusal:.1?} from {from:.1?} on"),
        ));
    }
    if violation.is_some() {
        write_history(&plan.base.join("history.log"), &changes)?;
    }
    Ok(Report {
        violation,
        watches: sessions.len(),
        revision,
        past,
        up_after,
        healed_in,
        took,
        figures,
    })
}

/// Writes every change of every object to a file beside the logs, one line for each.
fn write_history(path: &Path, changes: &[Change]) -> anyhow::Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    for change in changes {
        let after = change
            .after
            .as_ref()
            .map_or_else(|| "deleted".to_owned(), Value::to_string);
        writeln!(
            file,
            "{:.3?} {} {} {after}",
            change.at, change.revision, change.key
        )?;
    }
    Ok(file.flush()?)
}

/// Everything that is recorded about the users.
#[derive(Default)]
struct Recorded {
    sessions: Sessions,
    writes: Records,
    beats: Beats,
    kubectl: Calls,
}

fn endpoints(machines: &Machines, keys: &Keys) -> anyhow::Result<Endpoints> {
    let name = |place: usize| machines.machines[place].name;
    let mut apis = Vec::new();
    for (place, server) in machines.places_of(Role::Api).into_iter().zip(machines.apis()) {
        apis.push((name(place), keys.admin(&[server])?));
    }
    Ok(Endpoints {
        stores: machines.places_of(Role::Store).into_iter().map(name).collect(),
        apis,
    })
}

/// The state that the users share with the checks.
struct UserState<'a> {
    board: &'a Board,
    desired: &'a DesiredStates,
    recorded: &'a Recorded,
}

/// All users.
fn working(
    plan: &Plan,
    env: &dyn Fn() -> Env,
    keys: &Keys,
    servers: &[String],
    endpoints: &Endpoints,
    state: UserState<'_>,
) -> anyhow::Result<JoinSet<()>> {
    let UserState {
        board,
        desired,
        recorded,
    } = state;
    let mut working = JoinSet::new();
    let admin = keys.admin(servers)?;
    let identity = |name: String, config: &kubeclient::ClientConfig| {
        let env = env();
        Identity {
            name,
            random: env.random.fork(),
            env,
            config: config.clone(),
            board: board.clone(),
            desired: desired.clone(),
        }
    };
    for number in 0..plan.workload.deployments {
        working.spawn_local(users::deploy(identity(format!("web-{number}"), &admin).enter()));
    }
    for number in 0..plan.workload.stateful_sets {
        working.spawn_local(users::keep_ordinals(
            identity(format!("db-{number}"), &admin).enter(),
        ));
    }
    for number in 0..plan.workload.counters {
        working.spawn_local(users::count(
            identity(format!("counter-{number}"), &admin).enter(),
        ));
    }
    for number in 0..plan.workload.appliers {
        working.spawn_local(users::apply(
            identity(format!("applier-{number}"), &admin).enter(),
        ));
    }
    for (api, config) in &endpoints.apis {
        let user = identity(format!("watcher-of-{api}"), config).enter();
        working.spawn_local(users::watch_everything(user, api, recorded.sessions.clone()));
    }
    for writer in 0..plan.writers {
        let env = env();
        let board = board.clone();
        let records = recorded.writes.clone();
        let client = kubeclient::client(&env, &admin)?;
        working.spawn(writers::write(writer, client, env.random, board, records));
    }
    let client = kubeclient::client(&env(), &admin)?;
    working.spawn(beats::beat(client, board.clone(), recorded.beats.clone()));
    if plan.kubectl {
        let kubectl = Kubectl::new(keys, &plan.base, recorded.kubectl.clone());
        working.spawn(kubectl.work(board.clone()));
    }
    Ok(working)
}

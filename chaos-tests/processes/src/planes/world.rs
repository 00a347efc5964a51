//! A run of a whole cluster: its control plane starts, users work, machines fail and return, all faults end,
//! and the history is checked.

use super::beats::{self, Asked};
use super::figures::{Figures, Material};
use super::keys::Keys;
use super::kubectl::{Call, Kubectl};
use super::machines::{Machines, repeated};
use super::nodes::Nodes;
use super::writers::{self, Written};
use super::{BALANCER, Shared, acting, checks, founding, prepare};
use crate::faults::{self, Faults, POLL_INTERVAL, Trouble};
use crate::network::environments;
use crate::places::{Places, address};
use crate::report::Report;
use chaos_store::history::{self, History, now};
use chaos_store::observer::Report as Findings;
use chaos_store::revision_history::RevisionHistory;
use chaos_store::stage::{RunState, Stage};
use chaos_store::{Class, Violation};
use chaos_tests::invariants::{Change, Excuses};
use chaos_tests::observer::{Endpoints, Observer};
use chaos_tests::users::{self, DesiredStates, Identity, Sessions};
use chaos_tests::{Role, Topology, Workload, invariants};
use serde_json::Value;
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use support::Env;
use test_harness::Daemons;
use tokio::net::TcpStream;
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

/// Users continue for this long after the last fault.
const AFTERMATH: Duration = Duration::from_secs(3);
/// How often to compare the pods of all nodes.
const COMPARE_INTERVAL: Duration = Duration::from_millis(500);
/// A healthy control plane that accepts no write for this long is stuck.
/// Longer than a restart takes on a slow, busy machine.
const MAX_STALL: Duration = Duration::from_secs(30);
/// The time within which the cluster must be up and its nodes ready.
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs to the end. Must be called inside a `LocalSet`.
///
/// # Errors
/// When a system command fails, or the cluster doesn't start.
/// The report contains everything that goes wrong later.
pub async fn run(plan: Plan) -> anyhow::Result<Report> {
    history::count_real_time();
    let machines = Machines::new(plan.topology, plan.nodes);
    let names = machines.names();
    let apis = machines.apis();
    let layout = faults::layout(
        &names,
        &machines.places_of(Role::Store),
        &machines.places_of(Role::Api),
    );
    let steps = plan.trouble.plan(plan.seed, &layout)?;
    let places = Places::create(&plan.base, &names)?;
    let (keys, launches) = if plan.topology == Topology::Apart {
        let addresses: Vec<String> = (0..names.len()).map(|place| address(place).to_string()).collect();
        let keys = Keys::create(&plan.program, &plan.base.join("pki"), &addresses)?;
        let launches = machines.launches(&plan.program, &keys, &places);
        (keys, launches)
    } else {
        let launches = founding::create(&machines, &plan.program, &places).await?;
        let founder = machines.places_of(Role::Api)[0];
        (Keys::open(&founding::keys(&places, founder)), launches)
    };
    let env = environments(plan.seed, &names, Some(keys.store_client()?));
    let run_state = RunState::default();
    let faults = Faults::start(&places, launches, &run_state)?;
    let admin = kubeclient::client(&env(), &keys.admin(&apis)?)?;
    prepare::prepare(&admin).await?;
    let mut nodes = Nodes::start(&machines.nodes, &apis, &keys, &plan.base, &env)?;

    let history = History::default();
    let findings = Findings::default();
    let records = Recorded::default();
    let endpoints = endpoints(&machines, &keys)?;
    let observer = Observer {
        env: env(),
        endpoints: endpoints.clone(),
        nodes: machines.nodes.clone(),
        history: history.clone(),
        run_state: run_state.clone(),
        report: findings.clone(),
        desired: records.desired.clone(),
    };
    tokio::task::spawn_local(observer.observe());
    tokio::spawn(acting::look(
        admin,
        names.clone(),
        run_state.clone(),
        faults.leaders.clone(),
    ));
    while !run_state.is_up() {
        anyhow::ensure!(
            now() < START_TIMEOUT && run_state.stage() < Stage::Done,
            "the nodes don't become ready"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let up_after = now();
    let balancer = start_balancer(&plan, &keys, &apis).await?;
    let mut users = working(&plan, &env, &keys, &apis, &endpoints, &run_state, &records)?;
    let observed = async {
        let mut compare_at = now();
        while run_state.stage() < Stage::Done {
            if now() >= compare_at {
                compare_at = now() + COMPARE_INTERVAL;
                if let Err(violation) = nodes.look() {
                    return Some(violation);
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        None
    };
    let mut report = faults.run(&steps, &layout, AFTERMATH, observed).await?;
    // Watchers and recorders end with the run state. Later requests fail.
    run_state.enter(Stage::Done);
    users.abort_all();
    drop(balancer);
    let (_, recorded) = history.take();
    let (observed, healed_in) = findings.with(|found| (found.violation.take(), found.healed_in));
    report.violation = report.violation.or(observed);
    let sessions = records.sessions.take();
    let writes = records.writes.lock().clone();
    let asked = records.beats.lock().clone();
    let calls = records.kubectl.lock().clone();
    let mut revision = 0;
    let mut changes = Vec::new();
    let judged = RevisionHistory::from_sessions(&recorded).and_then(|revision_history| {
        revision = revision_history.last();
        changes = invariants::changes(&revision_history);
        invariants::check(&changes, &sessions, Excuses::default())?;
        checks::read_own_writes(&calls)?;
        // After an aborted run, the recorders may have missed the end.
        if report.violation.is_none() {
            checks::acknowledged(&changes, &writes)?;
        }
        Ok(())
    });
    // A safety violation explains more than a liveness violation that follows from it.
    let weaker = |found: &Violation| found.class == Class::Liveness;
    if report.violation.as_ref().is_none_or(weaker) {
        report.violation = judged.err().or(report.violation);
    }
    let figures = Figures::new(&Material {
        changes: &changes,
        writes: &writes,
        asked: &asked,
        kubectl: &calls,
        past: &report.past,
        layout: &layout,
        trouble: report.trouble,
    });
    report.check_progress(
        "a healthy control plane accepts writes",
        figures.longest_refusal,
        MAX_STALL,
    );
    if report.violation.is_some() {
        write_history(&plan.base.join("history.log"), &changes)?;
    }
    report.figures = figures.to_string();
    report.summary = format!(
        "(up after {up_after:.1?}, {healed_in:.1?} to heal): {} watches, revision {revision}",
        sessions.len()
    );
    Ok(report)
}

/// Waits until the balancer listens, because earlier connections would be refused.
async fn start_balancer(plan: &Plan, keys: &Keys, servers: &[String]) -> anyhow::Result<Daemons> {
    let mut args = Vec::from(["balancer", "--listen", BALANCER].map(String::from));
    args.push(format!("--ca={}", keys.ca_file().display()));
    args.extend(repeated("--server", servers));
    let mut balancer = Daemons::new(&plan.base);
    balancer.spawn("balancer", &plan.program, args)?;
    balancer
        .ready(async || Ok(TcpStream::connect(BALANCER).await?))
        .await?;
    Ok(balancer)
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
    desired: DesiredStates,
    writes: Shared<Vec<Written>>,
    beats: Shared<Asked>,
    kubectl: Shared<Vec<Call>>,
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

/// All users.
fn working(
    plan: &Plan,
    env: &dyn Fn() -> Env,
    keys: &Keys,
    servers: &[String],
    endpoints: &Endpoints,
    run_state: &RunState,
    recorded: &Recorded,
) -> anyhow::Result<JoinSet<()>> {
    let mut working = JoinSet::new();
    let admin = keys.admin(servers)?;
    let identity = |name: String, config: &kubeclient::ClientConfig| {
        let env = env();
        Identity {
            name,
            random: env.random.fork(),
            env,
            config: config.clone(),
            run_state: run_state.clone(),
            desired: recorded.desired.clone(),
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
        let run_state = run_state.clone();
        let records = recorded.writes.clone();
        let client = kubeclient::client(&env, &admin)?;
        working.spawn(writers::write(writer, client, env.random, run_state, records));
    }
    let client = kubeclient::client(&env(), &admin)?;
    working.spawn(beats::beat(client, run_state.clone(), recorded.beats.clone()));
    if plan.kubectl {
        let kubectl = Kubectl::new(keys, &plan.base, recorded.kubectl.clone());
        working.spawn(kubectl.work(run_state.clone()));
    }
    Ok(working)
}

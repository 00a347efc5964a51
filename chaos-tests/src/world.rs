//! Builds a simulated cluster from its options, runs it through faults and recovery, and checks its history.

use crate::failover;
use crate::final_state;
use crate::health::Sample;
use crate::hosts::{self, Hardware, NodeHardware};
use crate::identities::{Directory, USERS};
use crate::invariants::{self, Excuses};
use crate::observer::Observer;
use crate::options::{LeaderFault, Options, stall_limit};
use crate::stalls;
use crate::tenants::{SeenSlices, Tenant, webhook_server};
use crate::topology::{Machine, Role, with_role};
use crate::users::{self, Calls, DesiredStates, Identity, Sessions};
use chaos_store::history::History;
use chaos_store::observer::Report as Findings;
use chaos_store::revision_history::RevisionHistory;
use chaos_store::stage::{RunState, Stage};
use chaos_store::{
    Class, Ending, Exits, Failovers, FaultKind, Faults, NetworkModel, Progress, Replacements, Seeds, Summary,
    Targets, Violation, patience, simulation, verdict,
};
use kvstore_storage::MemoryDisk;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use turmoil::Sim;

/// The time within which a new cluster must be up.
const COMES_UP: Duration = Duration::from_secs(60);
/// Users continue for this long after the last fault.
const AFTERMATH: Duration = Duration::from_secs(5);
/// The time limit of a run, longer than all waits of the observer together. A run that exceeds it has hung.
const LIMIT: Duration = Duration::from_secs(1_800);
/// After slow responses, an API server waits up to 24 s instead of 8 s before it gives up on the store
/// (`apiserver/README.md`, "A cache that has lost the store serves nothing").
const AFTER_SLOW_RESPONSES: Duration = Duration::from_secs(16);
/// The nodes' runtimes are compared every so many steps.
const COMPARE_EVERY: u64 = 50;
/// The machines' health is sampled every so many steps.
const SAMPLE_EVERY: u64 = 500;
const OBSERVER: &str = "observer";

/// How a world ended.
#[derive(Debug)]
pub struct Report {
    pub options: Options,
    pub ending: Ending,
    pub failovers: Failovers,
    pub watches: usize,
    /// The requests that have reached API servers through memory, and those that have reached the store so.
    pub shortcuts: [u64; 2],
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ending = &self.ending;
        ending.write_violation(f)?;
        for line in self.failovers.lines() {
            writeln!(f, "{line}")?;
        }
        let [to_api, to_store] = self.shortcuts;
        writeln!(
            f,
            "shortcuts: {to_api} requests to API servers, {to_store} to the store"
        )?;
        write!(
            f,
            "{} seed {} {} after {:?} simulated ({:?} to heal): revision {}, {} watches, {} faults, {} events, trace {:016x}",
            verdict(ending.violation.as_ref()),
            self.options.seed,
            self.options.topology,
            ending.simulated,
            ending.healed_in,
            ending.revision,
            self.watches,
            ending.faults.len(),
            ending.trace.events,
            ending.trace.hash
        )
    }
}

impl Report {
    pub(crate) fn summary(&self) -> Summary {
        Summary {
            violation: self.ending.violation.clone(),
            text: self.to_string(),
            details: self.ending.details(self.options.seed),
            history: None,
        }
    }
}

/// Runs one world to its end. A process can run only one; see `support::sim`.
pub fn run(options: Options) -> Report {
    let seeds = Seeds::new(options.seed, options.trouble.injected_bug);
    let machines = options.topology.machines(options.nodes);
    let environment = options.trouble.environment;
    let names: Vec<&'static str> = machines.iter().map(|machine| machine.name).collect();
    let network_model = NetworkModel::new(options.seed, environment, &names, &[USERS]);
    let progress = Progress::new(stall_limit(&environment)).with_grace(AFTER_SLOW_RESPONSES);
    let mut sim = simulation(options.seed, patience(LIMIT, 1_000), Duration::from_millis(2));
    let directory = Arc::new(directory_of(&options, &machines));
    let run_state = RunState::default();
    let exits = Exits::default();
    let history = History::default();
    let findings = Findings::default();
    let desired = DesiredStates::default();
    let sessions = Sessions::default();
    let calls = Calls::default();
    let hardware = populate(
        &mut sim,
        &seeds,
        &network_model,
        &machines,
        &directory,
        &exits,
        options.has_budgets,
    );
    let working = users_of(
        &options,
        &seeds,
        &network_model,
        &directory,
        UserState {
            run_state: &run_state,
            desired: &desired,
            sessions: &sessions,
            calls: &calls,
        },
    );
    let seen_slices = SeenSlices::default();
    let tenants = tenants_of(
        &options,
        &seeds,
        &network_model,
        &directory,
        &run_state,
        &desired,
        &seen_slices,
    );
    let sentinels = sentinels(&seeds, &directory, &run_state, &progress);
    sim.client(USERS, async move {
        tokio::task::spawn_local(tenants.join_all());
        working.join_all().await;
        Ok(())
    });
    let observer = Observer {
        env: seeds.env(),
        endpoints: directory.endpoints(),
        nodes: with_role(&machines, Role::Agent),
        history: history.clone(),
        run_state: run_state.clone(),
        report: findings.clone(),
        desired,
    };
    sim.client(OBSERVER, async move {
        tokio::task::spawn_local(sentinels.join_all());
        observer.observe().await;
        Ok(())
    });
    network_model.lay_out(&sim);
    let mut faults = faults_of(
        &options,
        &seeds,
        &network_model,
        &machines,
        &hardware,
        &run_state,
        &progress,
    );
    let mut health = Vec::new();
    let ended = step_to_the_end(
        &mut sim,
        &mut faults,
        &options,
        &run_state,
        &exits,
        &hardware,
        &mut health,
    );
    let simulated = sim.elapsed();
    let (observed, healed_in) = findings.with(|findings| (findings.violation.take(), findings.healed_in));
    // If the observer has found something, a world that doesn't end afterwards is only a consequence of it.
    let mut violation = observed.or(ended.err());
    let (_, recorded) = history.take();
    let sessions = sessions.take();
    let mut revision = 0;
    let mut changes = Vec::new();
    let mut failovers = Failovers::default();
    let checked = RevisionHistory::from_sessions(&recorded).and_then(|revision_history| {
        revision = revision_history.last();
        changes = invariants::changes(&revision_history);
        if environment.is_lan() {
            failovers = failover::measure(&changes, &faults.incidents(), &machines);
        }
        let excuses = Excuses {
            nodes_hit_at: faults.first_hit(&with_role(&machines, Role::Agent)),
            troubled_at: faults.incidents().iter().map(|incident| incident.began).min(),
            clocks_were_wrong: options.trouble.faults.keys().any(|kind| kind.is_about_clocks()),
        };
        invariants::check(&changes, &sessions, excuses)?;
        invariants::check_tenants(&changes, &seen_slices.lock(), excuses)?;
        invariants::applications::check(&changes, &health)?;
        // If the world was cut short, users may know revisions that no recorder has received.
        if violation.is_none() {
            chaos_oracles::responses::check(&changes, "default", &calls.lock())
                .map_err(invariants::violation)?;
            stalls::check(&changes, &health)?;
        }
        Ok(())
    });
    // A safety violation explains more than a liveness violation that follows from it.
    let weaker = |found: &Violation| found.class == Class::Liveness;
    if violation.as_ref().is_none_or(weaker) {
        violation = checked.err().or(violation);
    }
    let ending = Ending::new(
        violation,
        simulated,
        healed_in,
        revision,
        &faults,
        &seeds.trace,
        || final_state::lines(&changes),
    );
    let boots = hardware.values().flat_map(|machine| machine.shortcuts.take());
    let boots: Vec<_> = boots.collect();
    Report {
        shortcuts: ["apiserver", "store"]
            .map(|server| boots.iter().map(|boot| boot.requests_to(server)).sum()),
        ending,
        failovers,
        watches: sessions.len(),
        options,
    }
}

fn directory_of(options: &Options, machines: &[Machine]) -> Directory {
    let mut directory = Directory::new(machines);
    if options.leaders == Some(LeaderFault::Blind) {
        directory.blind_scheduler = with_role(machines, Role::Scheduler).first().copied();
    }
    directory
}

pub(crate) fn populate(
    sim: &mut Sim<'_>,
    seeds: &Seeds,
    network_model: &NetworkModel,
    machines: &[Machine],
    directory: &Arc<Directory>,
    exits: &Exits,
    has_budgets: bool,
) -> BTreeMap<&'static str, Hardware> {
    // All replicas use the same key. Its signatures never cross the network.
    let key: Arc<str> = trireme_tls::generate_key()
        .expect("a P-256 key can be made")
        .serialize_pem()
        .into();
    let mut all = BTreeMap::new();
    let nodes = u32::try_from(with_role(machines, Role::Agent).len()).unwrap_or(u32::MAX);
    for (number, machine) in machines.iter().enumerate() {
        let hardware = Hardware {
            machine: machine.clone(),
            directory: Arc::clone(directory),
            disk: MemoryDisk::new(),
            sync: network_model.environment().sync,
            store_cluster: std::rc::Rc::default(),
            node: NodeHardware::new(number + 1, nodes),
            signing_key_pem: Arc::clone(&key),
            has_budgets,
            shortcuts: std::rc::Rc::default(),
        };
        all.insert(machine.name, hardware.clone());
        let boot = seeds.boots_in(network_model, machine.name, &hardware.node.skew);
        let exits = exits.clone();
        sim.host(machine.name, move || {
            let living = hosts::live(hardware.clone(), boot(), exits.clone());
            async move {
                living.await;
                Ok(())
            }
        });
    }
    all
}

/// The observer's users, who measure progress.
fn sentinels(seeds: &Seeds, directory: &Directory, run_state: &RunState, progress: &Progress) -> UserTasks {
    let mut working = UserTasks::default();
    for api in directory.apis.clone() {
        let env = seeds.env();
        let progress = progress.clone();
        let user = Identity {
            name: format!("sentinel-of-{api}"),
            random: env.random.fork(),
            env,
            config: directory.admin_at(api),
            run_state: run_state.clone(),
            desired: DesiredStates::default(),
        };
        working.add(async move { users::stand_guard(user.enter(), api, progress).await });
    }
    working
}

/// The state that the users share with the checks.
struct UserState<'a> {
    run_state: &'a RunState,
    desired: &'a DesiredStates,
    sessions: &'a Sessions,
    calls: &'a Calls,
}

fn users_of(
    options: &Options,
    seeds: &Seeds,
    network_model: &NetworkModel,
    directory: &Directory,
    state: UserState<'_>,
) -> UserTasks {
    let UserState {
        run_state,
        desired,
        sessions,
        calls,
    } = state;
    let mut working = UserTasks::default();
    let user = |name: String, config: kubeclient::ClientConfig| {
        let env = seeds.env_in(network_model, USERS);
        Identity {
            name,
            random: env.random.fork(),
            env,
            config,
            run_state: run_state.clone(),
            desired: desired.clone(),
        }
    };
    let admin = directory.admin();
    let workload = &options.workload;
    for number in 0..workload.deployments {
        let user = user(format!("web-{number}"), admin.clone());
        working.add(async { users::deploy(user.enter()).await });
    }
    for number in 0..workload.stateful_sets {
        let user = user(format!("db-{number}"), admin.clone());
        working.add(async { users::keep_ordinals(user.enter()).await });
    }
    for number in 0..workload.counters {
        let user = user(format!("counter-{number}"), admin.clone());
        working.add(async { users::count(user.enter()).await });
    }
    for number in 0..workload.appliers {
        let user = user(format!("applier-{number}"), admin.clone());
        working.add(async { users::apply(user.enter()).await });
    }
    for number in 0..workload.boats {
        let user = user(format!("boat-{number}"), admin.clone());
        working.add(async { users::create_boats(user.enter()).await });
    }
    if options.leaders == Some(LeaderFault::Deposed) {
        let user = user("deposer".to_owned(), admin.clone());
        working.add(async { users::depose(user.enter()).await });
    }
    for number in 0..workload.steady {
        let user = user(format!("steady-{number}"), admin.clone());
        working.add(async { users::leave_alone(user.enter()).await });
    }
    for (number, api) in (0..options.editors).zip(directory.apis.iter().cycle()) {
        let user = user(format!("editor-{number}"), directory.admin_at(api));
        let calls = calls.clone();
        working.add(run_state.run_client(async { users::edit(user.enter(), calls).await }));
    }
    for api in directory.apis.clone() {
        let user = user(format!("watcher-of-{api}"), directory.admin_at(api));
        let sessions = sessions.clone();
        working.add(async move { users::watch_everything(user.enter(), api, sessions).await });
    }
    working
}

fn tenants_of(
    options: &Options,
    seeds: &Seeds,
    network_model: &NetworkModel,
    directory: &Arc<Directory>,
    run_state: &RunState,
    desired: &DesiredStates,
    seen_slices: &SeenSlices,
) -> UserTasks {
    let mut working = UserTasks::default();
    if options.tenants.iter().any(|kind| kind.needs_webhook_server()) {
        working.add(webhook_server::serve(seeds.env_in(network_model, USERS)));
    }
    for &kind in &options.tenants {
        let env = seeds.env_in(network_model, USERS);
        let user = Identity {
            name: kind.to_string(),
            random: env.random.fork(),
            env: env.clone(),
            config: directory.admin(),
            run_state: run_state.clone(),
            desired: desired.clone(),
        };
        let directory = Arc::clone(directory);
        let seen_slices = Arc::clone(seen_slices);
        let has_clock_jumps = options.trouble.faults.contains_key(&FaultKind::ClockJump);
        working.add(async move {
            let client =
                |api: &&str| kubeclient::client(&env, &directory.admin_at(api)).expect("a named server");
            let tenant = Tenant {
                user: user.enter(),
                servers: directory.apis.iter().map(client).collect(),
                env,
                nodes: directory.nodes(),
                has_clock_jumps,
                seen_slices,
                rounds: Cell::new(0),
            };
            kind.run(tenant).await;
        });
    }
    working
}

fn faults_of(
    options: &Options,
    seeds: &Seeds,
    network_model: &NetworkModel,
    machines: &[Machine],
    hardware: &BTreeMap<&'static str, Hardware>,
    run_state: &RunState,
    progress: &Progress,
) -> Faults {
    let runtimes: BTreeMap<&'static str, NodeHardware> = hardware
        .iter()
        .map(|(name, hardware)| (*name, hardware.node.clone()))
        .collect();
    let nodes = runtimes.clone();
    let random = seeds.random.fork();
    let disks = with_role(machines, Role::Store);
    let targets = Targets {
        network_model: network_model.clone(),
        fronts: with_role(machines, Role::Api),
        victims: options.victims(machines).map(|machine| machine.name).collect(),
        hosts: machines
            .iter()
            .map(|machine| machine.name)
            .chain([USERS])
            .collect(),
        disks: disks
            .into_iter()
            .map(|name| (name, hardware[name].disk.clone()))
            .collect(),
        clocks: hardware
            .iter()
            .map(|(name, hardware)| (*name, hardware.node.skew.clone()))
            .collect(),
        terminators: hardware
            .iter()
            .map(|(name, hardware)| (*name, hardware.node.terminator.clone()))
            .collect(),
        // Members aren't replaced here; the store's own simulation covers that.
        replacements: Replacements::default(),
        // A node without power also loses its containers.
        on_crash: Some(Box::new(move |host| {
            if let Some(node) = runtimes.get(host) {
                node.runtime.crash();
            }
        })),
    };
    let mut kinds = options.trouble.faults.clone();
    if machines.len() == 1 {
        kinds.retain(|kind, _| kind.concerns_one_member());
    }
    // A store with a failed disk stops its whole control plane. The store's own worlds cover this.
    kinds.retain(|kind, _| *kind != FaultKind::BadDisk && !kind.is_for_stores_only());
    Faults::new(
        seeds.random.fork(),
        &kinds,
        options.trouble.pace,
        targets,
        run_state.clone(),
        progress.clone(),
    )
    .with_disk_bug(options.trouble.injected_bug)
    .with_monotonic_clocks(seeds)
    .with_nodes(with_role(machines, Role::Agent), move |host, kind, is_active| {
        nodes[host].set_fault(kind, is_active, &random)
    })
}

/// Users that haven't started: tasks can only be created inside the simulation.
#[derive(Default)]
struct UserTasks(Vec<std::pin::Pin<Box<dyn Future<Output = ()>>>>);

impl UserTasks {
    fn add(&mut self, user: impl Future<Output = ()> + 'static) {
        self.0.push(Box::pin(user));
    }

    async fn join_all(self) {
        let mut tasks = JoinSet::new();
        for user in self.0 {
            tasks.spawn_local(user);
        }
        // If a user panics, so does the simulation.
        while tasks.join_next().await.is_some() {}
    }
}

fn step_to_the_end<'a>(
    sim: &mut Sim<'_>,
    faults: &mut Faults,
    options: &Options,
    run_state: &RunState,
    exits: &Exits,
    hardware: &'a BTreeMap<&'static str, Hardware>,
    health: &mut Vec<Sample<'a>>,
) -> Result<(), Violation> {
    let aftermath = if options.trouble.faults.is_empty() {
        AFTERMATH.min(options.trouble.lasts)
    } else {
        AFTERMATH
    };
    let mut up_at = None;
    let mut steps = 0_u64;
    while !faults.step_world(sim, exits)? {
        steps += 1;
        if steps.is_multiple_of(COMPARE_EVERY) {
            let running = hardware
                .iter()
                .map(|(name, hardware)| (*name, hardware.node.runtime.running()));
            invariants::once_each(running, sim.elapsed())?;
        }
        let now = sim.elapsed();
        if up_at.is_none() && run_state.is_up() {
            up_at = Some(now);
        }
        let Some(up_at) = up_at else {
            let limit = patience(COMES_UP, 50);
            if now > limit && run_state.stage() < Stage::Done {
                return Err(Violation::liveness(
                    "a new cluster comes up",
                    format!("not within {limit:?}"),
                ));
            }
            continue;
        };
        // Watchers may still be waiting for events that nobody will check.
        if run_state.stage() == Stage::Done {
            break;
        }
        if steps.is_multiple_of(SAMPLE_EVERY) && run_state.working() {
            let grace = AFTER_SLOW_RESPONSES * u32::from(faults.incidents().len() > 1);
            health.extend(hardware.values().map(|Hardware { machine, .. }| Sample {
                machine,
                at: now,
                well_since: faults.majority_well_since(&[machine.name]).max(up_at),
                limit: stall_limit(&options.trouble.environment) + grace,
            }));
        }
        faults.follow_stage(sim, up_at + options.trouble.lasts, aftermath);
    }
    Ok(())
}

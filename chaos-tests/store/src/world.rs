//! Builds a world from its options, runs it through faults and recovery, and checks its history.

use crate::client::Client;
use crate::ending::Ending;
use crate::environment::Environment;
use crate::failover::Failovers;
use crate::fault_kind::FaultKind;
use crate::faults::{Faults, Targets};
use crate::history::History;
use crate::members::{self, Exits, MemberOptions, Replacements, Terminator};
use crate::network_model::NetworkModel;
use crate::observer::{self, Report as ObserverReport};
use crate::options::{Options, stall_limit};
use crate::oracles;
use crate::outcome::{Violation, verdict};
use crate::patience::patience;
use crate::program::{Smaller, Summary, World};
use crate::progress::Progress;
use crate::recording::Recording;
use crate::seeds::Seeds;
use crate::simulation::simulation;
use crate::stage::RunState;
use crate::workload::{
    OperatorTasks, bulk_writer, etcd_user, event_writer, keep_reading, keep_watching, keep_writing,
    kubernetes_user, lease_holder, loader, lock_holder, operator, prober, replacer, watcher,
};
use kvstore_storage::MemoryDisk;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use support::sim::Skew;
use tokio::task::JoinSet;
use turmoil::Sim;

/// Clients continue for this long after the last fault.
const AFTERMATH: Duration = Duration::from_secs(2);
/// The time limit of a simulation, longer than all of the observer's timeouts together.
/// One that takes longer has hung.
const LIMIT: Duration = Duration::from_secs(400);
/// Clients run on two hosts, so that members can be cut off from some of them only.
const CLIENT_HOSTS: [&str; 2] = ["clients-1", "clients-2"];
const OBSERVER: &str = "observer";

/// How a world ended.
#[derive(Debug)]
pub struct Report {
    pub options: Options,
    pub ending: Ending,
    pub operations: usize,
    pub failovers: Failovers,
    pub sessions: usize,
    /// The history, if it failed its check.
    pub history: Option<Recording>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ending = &self.ending;
        ending.write_violation(f)?;
        for line in self.failovers.lines() {
            writeln!(f, "{line}")?;
        }
        write!(
            f,
            "{} seed {} after {:?} simulated ({:?} to heal): {} operations, {} watches, revision {}, {} faults, {} events, trace {:016x}",
            verdict(ending.violation.as_ref()),
            self.options.seed,
            ending.simulated,
            ending.healed_in,
            self.operations,
            self.sessions,
            ending.revision,
            ending.faults.len(),
            ending.trace.events,
            ending.trace.hash
        )
    }
}

impl Report {
    pub(crate) fn summary(self) -> Summary {
        let mut details = self.ending.details(self.options.seed);
        details["operations"] = self.operations.into();
        Summary {
            violation: self.ending.violation.clone(),
            text: self.to_string(),
            details,
            history: self.history,
        }
    }
}

impl World for Options {
    fn arguments(&self) -> String {
        let mut text = format!("--seed {} --members {}", self.seed, self.members);
        let usual = Self::from_seed(self.seed, self.members);
        text += &self.trouble.arguments_beside(&usual.trouble);
        if self.snapshot_entries != usual.snapshot_entries {
            text += &format!(" --snapshot-entries {}", self.snapshot_entries);
        }
        if let Some(election) = self.election {
            text += &format!(" --election-ms {}", election.as_millis());
        }
        if self.lease_reads || usual.lease_reads {
            text += &format!(" --lease-reads {}", self.lease_reads);
        }
        if self.workload != usual.workload {
            text += &format!(" --workload {}", self.workload);
        }
        text
    }

    fn smaller(&self) -> Vec<Self> {
        let mut found = Smaller::new(self);
        if self.trouble.lasts > Duration::from_secs(3) {
            found.add(|smaller| smaller.trouble.lasts /= 2);
            found.add(|smaller| smaller.trouble.lasts = smaller.trouble.lasts * 3 / 4);
        }
        for kind in self.trouble.faults.keys() {
            found.add(|smaller| {
                smaller.trouble.faults.remove(kind);
            });
        }
        found.add(|smaller| smaller.trouble.environment = Environment::LAN);
        found.add(|smaller| smaller.workload.bulk_kib = 0);
        found.add(|smaller| smaller.workload.lease_holders = 0);
        found.add(|smaller| smaller.workload.events = false);
        found.add(|smaller| smaller.workload.watchers = 0);
        found.add(|smaller| smaller.workload.transfers = false);
        found.add(|smaller| smaller.workload.compactions = false);
        found.add(|smaller| smaller.workload.replacements = false);
        found.add(|smaller| smaller.workload.kubernetes_users = 0);
        found.add(|smaller| smaller.workload.etcd_users /= 2);
        found.add(|smaller| smaller.snapshot_entries = 5_000);
        found.worlds
    }

    fn name(&self) -> String {
        format!("seed {} of {} members", self.seed, self.members)
    }

    fn file_name(&self) -> String {
        format!("store-{}-seed-{}", self.members, self.seed)
    }

    fn run(self) -> Summary {
        run(self).summary()
    }
}

/// Runs one world to its end. A process can run only one; see `support::sim`.
pub fn run(options: Options) -> Report {
    let seeds = Seeds::new(options.seed, options.trouble.injected_bug);
    let members = &members::NAMES[..options.members];
    let environment = options.trouble.environment;
    let network_model = NetworkModel::new(options.seed, environment, members, &CLIENT_HOSTS);
    let progress = Progress::new(stall_limit(&environment));
    let mut sim = simulation(options.seed, patience(LIMIT, 200), Duration::from_millis(1));
    let history = History::default();
    let run_state = RunState::default();
    let findings = ObserverReport::default();
    let exits = Exits::default();
    let disks: BTreeMap<&'static str, MemoryDisk> =
        members.iter().map(|name| (*name, MemoryDisk::new())).collect();
    let clocks: BTreeMap<&'static str, Skew> = members.iter().map(|name| (*name, Skew::default())).collect();
    let terminators: BTreeMap<&'static str, Terminator> = members
        .iter()
        .map(|name| (*name, Terminator::default()))
        .collect();
    for name in members {
        let terminator = terminators[name].clone();
        let boot = seeds.boots_in(&network_model, name, &clocks[name]);
        let exits = exits.clone();
        let member = MemberOptions {
            name,
            members,
            disk: disks[name].clone(),
            sync: environment.sync,
            snapshot_entries: options.snapshot_entries,
            election: options.election,
            lease_reads: options.lease_reads,
            terminator,
        };
        sim.host(*name, move || {
            let living = members::live(member.clone(), boot(), exits.clone());
            async move {
                living.await;
                Ok(())
            }
        });
    }
    let replacements = Replacements::default();
    for host in CLIENT_HOSTS {
        let working = clients(
            &options,
            &seeds,
            &network_model,
            members,
            host,
            ClientState {
                history: &history,
                run_state: &run_state,
                replacements: &replacements,
            },
        );
        sim.client(host, async move {
            working.join_all().await;
            Ok(())
        });
    }
    {
        let env = seeds.env();
        let history = history.clone();
        let run_state = run_state.clone();
        let report = findings.clone();
        let sentinels = sentinels(&seeds, members, &history, &run_state, &progress);
        sim.client(OBSERVER, async move {
            tokio::spawn(sentinels.join_all());
            observer::observe(env, members, history, run_state, report).await;
            Ok(())
        });
    }
    network_model.lay_out(&sim);
    // No fault cuts off the observer, because its record must be complete.
    let targets = Targets {
        network_model,
        fronts: Vec::new(),
        victims: members.to_vec(),
        hosts: members.iter().copied().chain(CLIENT_HOSTS).collect(),
        disks,
        clocks,
        terminators,
        replacements,
        on_crash: None,
    };
    let mut kinds = options.trouble.faults.clone();
    if options.workload.replacements {
        // If one member is being replaced and another one loses its disk, all data could be lost.
        // A replacement also voids the promises of trials.
        kinds.retain(|kind, _| *kind != FaultKind::Wipe && !kind.is_for_stores_only());
    }
    let mut faults = Faults::new(
        seeds.random.fork(),
        &kinds,
        options.trouble.pace,
        targets,
        run_state.clone(),
        progress,
    )
    .with_monotonic_clocks(&seeds)
    .with_disk_bug(options.trouble.injected_bug);
    let ended = step_to_the_end(&mut sim, &mut faults, &options, &exits, &findings);
    let simulated = sim.elapsed();
    let (operations, sessions) = history.take();
    let hits = if environment.is_lan() {
        faults.leader_hits()
    } else {
        &[]
    };
    let failovers = Failovers::from_operations(&operations, hits);
    let (observed, healed_in) = findings.with(|findings| (findings.violation.take(), findings.healed_in));
    let mut violation = ended.err().or(observed);
    let mut revision = 0;
    let mut failed_check = false;
    if violation.is_none() {
        match oracles::check_history(&operations, &sessions) {
            Ok(last) => revision = last,
            Err(found) => (violation, failed_check) = (Some(found), true),
        }
    }
    let incidents = faults.incidents();
    let violation = violation
        .or_else(|| oracles::check_outages(&operations, &incidents).err())
        .or_else(|| oracles::check_lifetimes(&operations, &incidents).err());
    let ending = Ending::new(
        violation,
        simulated,
        healed_in,
        revision,
        &faults,
        &seeds.trace,
        || findings.with(|findings| dump(&findings.seen)),
    );
    Report {
        ending,
        operations: operations.len(),
        failovers,
        sessions: sessions.len(),
        history: failed_check.then_some(Recording { operations, sessions }),
        options,
    }
}

fn dump(seen: &observer::Seen) -> Vec<String> {
    seen.iter()
        .map(|(member, (at, status))| {
            format!(
                "{member} at {at:?}: id {:x}, leader {:x}, term {}, index {}, applied {}, revision {}, {:?}",
                status.header.as_ref().map_or(0, |header| header.member_id),
                status.leader,
                status.raft_term,
                status.raft_index,
                status.raft_applied_index,
                status.header.as_ref().map_or(0, |header| header.revision),
                status.errors
            )
        })
        .collect()
}

/// The observer's clients, which measure progress.
fn sentinels(
    seeds: &Seeds,
    members: &[&'static str],
    history: &History,
    run_state: &RunState,
    progress: &Progress,
) -> Working {
    let mut working = Working::default();
    for member in members {
        let client = || {
            Client::new(
                format!("sentinel-of-{member}"),
                seeds.env(),
                &[*member],
                history.clone(),
            )
        };
        working.add(run_state.run_client(keep_writing(client(), run_state.clone(), progress.clone())));
        working.add(run_state.run_client(keep_reading(client(), run_state.clone(), progress.clone())));
        working.add(keep_watching(client(), progress.clone()));
    }
    working
}

/// The state that the clients of all hosts share.
struct ClientState<'a> {
    history: &'a History,
    run_state: &'a RunState,
    replacements: &'a Replacements,
}

/// The clients of one host: every second one of each kind.
fn clients(
    options: &Options,
    seeds: &Seeds,
    network_model: &NetworkModel,
    members: &'static [&'static str],
    host: &'static str,
    state: ClientState<'_>,
) -> Working {
    let ClientState {
        history,
        run_state,
        replacements,
    } = state;
    let mut working = Working::default();
    let side = CLIENT_HOSTS.iter().position(|name| *name == host).unwrap_or(0);
    let workload = &options.workload;
    let pace = workload.pace;
    let client = |kind: &str, number: usize| {
        Client::new(
            format!("{kind}{number}"),
            seeds.env_in(network_model, host),
            members,
            history.clone(),
        )
    };
    for number in (0..workload.etcd_users).filter(|number| number % 2 == side) {
        working.add(run_state.run_client(etcd_user(client("e", number), run_state.clone(), pace)));
    }
    for number in (0..workload.kubernetes_users).filter(|number| number % 2 != side) {
        working.add(run_state.run_client(kubernetes_user(client("k", number), run_state.clone(), pace)));
    }
    for number in (0..workload.lease_holders).filter(|number| number % 2 == side) {
        working.add(run_state.run_client(lease_holder(client("l", number), run_state.clone(), pace)));
    }
    for number in (0..workload.watchers).filter(|number| number % 2 != side) {
        working.add(watcher(client("w", number), run_state.clone()));
    }
    for (number, member) in members
        .iter()
        .enumerate()
        .filter(|(number, _)| number % 2 == side)
    {
        for prober_of_it in 0..workload.probers {
            let name = format!("probe/{number}-{prober_of_it}");
            let client = Client::new(
                name,
                seeds.env_in(network_model, host),
                &[*member],
                history.clone(),
            );
            working.add(run_state.run_client(prober(client, run_state.clone())));
        }
    }
    if side == 0 && workload.events {
        working.add(run_state.run_client(event_writer(client("events", 0), run_state.clone())));
    }
    if side == 0 && workload.bulk_kib > 0 {
        working.add(run_state.run_client(bulk_writer(
            client("bulk", 0),
            run_state.clone(),
            workload.bulk_kib,
        )));
    }
    if side == 0 && options.trouble.faults.contains_key(&FaultKind::SlowSnapshot) {
        working.add(run_state.run_client(loader(client("loader", 0), run_state.clone())));
    }
    if side == 1 && options.trouble.faults.contains_key(&FaultKind::LoseQuorum) {
        working.add(run_state.run_client(lock_holder(client("lock", 0), run_state.clone())));
    }
    if side == 0 {
        let duties = OperatorTasks {
            transfers: workload.transfers,
            compactions: workload.compactions,
            recorders: members.len(),
        };
        working.add(run_state.run_client(operator(client("operator", 0), run_state.clone(), duties)));
    }
    if side == 1 && workload.replacements {
        let client = client("replacer", 0);
        let replacer = replacer(client, members, run_state.clone(), replacements.clone());
        working.add(run_state.run_client(replacer));
    }
    working
}

/// Clients that haven't started: tasks can only be created inside the simulation.
#[derive(Default)]
struct Working(Vec<std::pin::Pin<Box<dyn Future<Output = ()> + Send>>>);

impl Working {
    fn add(&mut self, client: impl Future<Output = ()> + Send + 'static) {
        self.0.push(Box::pin(client));
    }

    async fn join_all(self) {
        let mut tasks = JoinSet::new();
        for client in self.0 {
            tasks.spawn(client);
        }
        // If a client panics, so does the simulation.
        while tasks.join_next().await.is_some() {}
    }
}

fn step_to_the_end(
    sim: &mut Sim<'_>,
    faults: &mut Faults,
    options: &Options,
    exits: &Exits,
    findings: &ObserverReport,
) -> Result<(), Violation> {
    // After a violation, some clients may wait for the store forever.
    while !faults.step_world(sim, exits)? && findings.with(|findings| findings.violation.is_none()) {
        faults.follow_stage(sim, options.trouble.lasts, AFTERMATH);
    }
    Ok(())
}

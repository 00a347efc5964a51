//! Injects faults. Kinds are drawn by weight, and each fault has a start and an end time.

mod choice;
mod disk_loss;
mod health;
mod lasting;
mod stalls;
mod trial;

use crate::failover::LeaderHit;
use crate::fault_kind::FaultKind;
use crate::incident::Incident;
use crate::links::{Break, Links};
use crate::members::{Exit, Exits, Replacements, Terminator};
use crate::monotonic_clocks::MonotonicClocks;
use crate::network_model::NetworkModel;
use crate::outcome::Violation;
use crate::progress::Progress;
use crate::seeds::Seeds;
use crate::stage::{RunState, Stage};
use disk_loss::DiskLoss;
use health::Health;
use jiff::SignedDuration;
use kvstore_storage::MemoryDisk;
use stalls::Stall;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use support::Random;
use support::sim::Skew;
use trial::Trial;
use turmoil::Sim;

/// The milliseconds between two members in a rolling restart; enough for a member to serve again.
const TURN: std::ops::Range<u64> = 1_500..5_000;

/// After this time without a fault, the store has recovered from the last one.
const RECOVERED: Duration = Duration::from_secs(2);

/// Faults begin this long after the world is up.
const WARM_UP: Duration = Duration::from_secs(2);

/// How often progress is checked.
const CHECK: Duration = Duration::from_millis(100);

/// An active fault.
struct Fault {
    until: Duration,
    kind: FaultKind,
    members: Vec<&'static str>,
}

/// Called with the name of a member that has crashed.
pub type OnCrash = Box<dyn Fn(&str)>;

/// Called with a node, one of [`FaultKind::NODE_FAULTS`], and whether that fault is active from now on.
type OnNodeFault = Box<dyn Fn(&str, FaultKind, bool)>;

/// The hosts that faults may hit.
pub struct Targets {
    pub network_model: NetworkModel,
    /// The API servers through which progress is measured. Without any, it is measured at the members.
    pub fronts: Vec<&'static str>,
    /// Hosts that faults hit.
    pub victims: Vec<&'static str>,
    /// All hosts from which victims can be cut off, including the victims.
    pub hosts: Vec<&'static str>,
    /// The disks of hosts that have one.
    pub disks: BTreeMap<&'static str, MemoryDisk>,
    /// The wall clocks that can be wrong.
    pub clocks: BTreeMap<&'static str, Skew>,
    /// How to ask hosts to stop.
    pub terminators: BTreeMap<&'static str, Terminator>,
    /// Members that an operator replaces.
    pub replacements: Replacements,
    /// Called after each loss of power, to stop what else runs on the machine.
    pub on_crash: Option<OnCrash>,
}

/// Causes the faults of a world.
pub struct Faults {
    random: Random,
    weights: Vec<(FaultKind, u64)>,
    pace: Duration,
    targets: Targets,
    links: Links,
    run_state: RunState,
    progress: Progress,
    health: Health,
    next_check: Duration,
    disk_loss: Option<DiskLoss>,
    trial: Option<Trial>,
    /// The effects of active faults on disks, clocks, packets and nodes, by the faults' numbers.
    stalls: BTreeMap<u64, Vec<Stall>>,
    clocks: MonotonicClocks,
    nodes: Vec<&'static str>,
    on_node_fault: OnNodeFault,
    /// The name of the bug that is injected into all disks, if any.
    disk_bug: Option<&'static str>,
    next: Duration,
    number: u64,
    on: BTreeMap<u64, Fault>,
    /// Members without power.
    down: BTreeSet<&'static str>,
    /// Members that were asked to stop and are still running.
    stopping: BTreeSet<&'static str>,
    /// Members that are due to be restarted, with the time.
    turns: VecDeque<(Duration, &'static str)>,
    /// Whether a member has already lost its disk.
    has_wiped: bool,
    /// Members whose disk has failed since their last start.
    failed_disks: BTreeSet<&'static str>,
    /// All hosts that were hit, with the time of the first fault.
    hit: BTreeMap<&'static str, Duration>,
    /// When the last fault ended.
    healed_since: Duration,
    leader_hits: Vec<LeaderHit>,
    /// Active faults by number.
    incidents: BTreeMap<u64, Incident>,
    /// All faults, for the report.
    log: Vec<String>,
}

impl Faults {
    pub fn new(
        random: Random,
        weights: &BTreeMap<FaultKind, u64>,
        pace: Duration,
        targets: Targets,
        run_state: RunState,
        progress: Progress,
    ) -> Self {
        if weights
            .get(&FaultKind::FilledDisk)
            .is_some_and(|weight| *weight > 0)
        {
            for disk in targets.disks.values() {
                disk.report_room(stalls::AMPLE_ROOM);
            }
        }
        Self {
            random,
            weights: weights.iter().map(|(kind, weight)| (*kind, *weight)).collect(),
            pace,
            links: Links::new(&targets.hosts),
            targets,
            run_state,
            progress,
            health: Health::default(),
            next_check: Duration::ZERO,
            disk_loss: None,
            trial: None,
            stalls: BTreeMap::new(),
            clocks: MonotonicClocks::default(),
            nodes: Vec::new(),
            on_node_fault: Box::new(|_, _, _| {}),
            disk_bug: None,
            next: WARM_UP,
            number: 0,
            on: BTreeMap::new(),
            down: BTreeSet::new(),
            stopping: BTreeSet::new(),
            turns: VecDeque::new(),
            has_wiped: false,
            failed_disks: BTreeSet::new(),
            hit: BTreeMap::new(),
            healed_since: Duration::ZERO,
            leader_hits: Vec::new(),
            incidents: BTreeMap::new(),
            log: Vec::new(),
        }
    }

    /// Injects `bug` into all disks, if it is a disk bug.
    pub fn with_disk_bug(mut self, bug: Option<&'static str>) -> Self {
        self.disk_bug = bug;
        for member in self.targets.disks.keys() {
            self.break_promise(member);
        }
        self
    }

    /// Gives access to the clocks of the hosts that boot from `seeds`. [`FaultKind::CLOCKS`] need it.
    pub fn with_monotonic_clocks(mut self, seeds: &Seeds) -> Self {
        self.clocks = seeds.clocks.clone();
        self
    }

    /// Lets [`FaultKind::NODE_FAULTS`] hit these hosts.
    /// `switch` gets the host, the kind and whether it is active from now on.
    pub fn with_nodes(
        mut self,
        nodes: Vec<&'static str>,
        switch: impl Fn(&str, FaultKind, bool) + 'static,
    ) -> Self {
        self.nodes = nodes;
        self.on_node_fault = Box::new(switch);
        self
    }

    /// The hosts of the store's members.
    fn members(&self) -> Vec<&'static str> {
        self.targets.disks.keys().copied().collect()
    }

    /// Whether a fault is in progress beside which no other one may begin.
    fn is_reserved(&self) -> bool {
        self.disk_loss.is_some() || self.trial.is_some()
    }

    fn break_promise(&self, member: &str) {
        if self.disk_bug == Some(crate::injected_bug::CANARY) {
            self.targets.disks[member].ignore_syncs(true);
        }
    }

    /// Ends faults whose time is over, and begins the next one when it is due.
    fn step(&mut self, sim: &mut Sim<'_>) {
        let now = sim.elapsed();
        let over: Vec<u64> = self
            .on
            .iter()
            .filter(|(_, fault)| fault.until <= now)
            .map(|(number, _)| *number)
            .collect();
        for number in over {
            self.end(sim, number);
        }
        if let Some((_, member)) = self.turns.pop_front_if(|(at, _)| *at <= now) {
            let kind = FaultKind::Restart;
            let until = now + self.duration_of(kind);
            let members = vec![member];
            self.begin_with(sim, Fault { until, kind, members });
        }
        if now >= self.next && !self.weights.is_empty() && !self.is_reserved() {
            let most = u64::try_from(self.pace.as_millis()).unwrap_or(u64::MAX).max(1) * 2;
            self.next = now + Duration::from_millis(self.random.below(1..most));
            let kind = self.any_kind();
            self.begin(sim, kind);
        }
    }

    /// Ends all faults.
    fn heal(&mut self, sim: &mut Sim<'_>) {
        self.turns.clear();
        self.healed_since = sim.elapsed();
        for number in self.on.keys().copied().collect::<Vec<_>>() {
            self.end(sim, number);
        }
        for member in self.targets.victims.clone() {
            self.restart(sim, member);
        }
        self.log
            .push(format!("{:?} all faults have ended", sim.elapsed()));
    }

    /// Starts a member that has stopped.
    fn restart(&mut self, sim: &mut Sim<'_>, member: &'static str) {
        if !sim.is_host_running(member) {
            self.health.impair(member, member, sim.elapsed());
            self.down.remove(member);
            // If the disk still fails, it will stop the member again.
            if !self.has_disk_fault(member) {
                self.failed_disks.remove(member);
            }
            self.log.push(format!("{:?} {member} starts", sim.elapsed()));
            sim.bounce(member);
        }
    }

    /// Advances the world by one step and starts members that may have stopped.
    /// Returns whether the world has ended.
    ///
    /// # Errors
    /// When the world hangs, a member that no fault had hit has stopped, or progress is missing.
    pub fn step_world(&mut self, sim: &mut Sim<'_>, exits: &Exits) -> Result<bool, Violation> {
        let ended = self.clocks.step(sim)?;
        if !ended {
            for (member, why) in exits.take() {
                if !self.note_stop(sim, member, &why) {
                    return Err(Violation::crash(
                        "a store member stops only when its disk fails",
                        format!("{member} {why:?}"),
                    ));
                }
            }
            self.replace(sim);
            self.check(sim)?;
        }
        Ok(ended)
    }

    /// Checks the guarantees that hold during faults, as long as clients are working.
    fn check(&mut self, sim: &mut Sim<'_>) -> Result<(), Violation> {
        let now = sim.elapsed();
        if now < self.next_check || !self.run_state.working() {
            return Ok(());
        }
        self.next_check = now + CHECK;
        self.note_health(sim);
        self.check_progress(now)?;
        self.check_catching_up(now)?;
        self.advance_disk_loss(sim)?;
        self.advance_trial(sim)?;
        self.progress.take_violation().map_or(Ok(()), Err)
    }

    /// Restarts members with empty disks once an operator has added their replacements.
    fn replace(&mut self, sim: &mut Sim<'_>) {
        for member in self.targets.replacements.take_admitted() {
            self.crash(sim, member);
            self.targets.disks[member].wipe();
            self.health.lose_data(member, sim.elapsed());
            self.log
                .push(format!("{:?} {member} is replaced by a new one", sim.elapsed()));
            self.restart(sim, member);
        }
    }

    /// Advances the stage of the world: faults happen until `ends`, then all of them end, and after
    /// `aftermath` the clients stop.
    pub fn follow_stage(&mut self, sim: &mut Sim<'_>, ends: Duration, aftermath: Duration) {
        let now = sim.elapsed();
        match self.run_state.stage() {
            // A disk loss or trial that is in progress is completed first.
            Stage::Trouble if now >= ends && !self.is_reserved() => {
                self.heal(sim);
                self.run_state.enter(Stage::Healed);
            }
            Stage::Trouble => self.step(sim),
            Stage::Healed if now >= ends.max(self.healed_since) + aftermath => {
                self.run_state.enter(Stage::Quiet)
            }
            _ => {}
        }
    }

    /// A member has stopped without losing power. Returns whether the faults explain this.
    /// If they have already ended, the member is started again.
    fn note_stop(&mut self, sim: &mut Sim<'_>, member: &'static str, why: &Exit) -> bool {
        self.log
            .push(format!("{:?} {member} stopped: {why:?}", sim.elapsed()));
        self.stopping.remove(member);
        if *why == Exit::Asked {
            self.restart(sim, member);
            return true;
        }
        if self.repair_disk(sim, member, why) {
            return true;
        }
        // A member stops if it was removed, even before it had joined.
        let left_out = matches!(why, Exit::Removed | Exit::NotListed);
        if self.targets.replacements.is_retired(member) && left_out {
            return true;
        }
        if !self.failed_disks.contains(member) {
            return false;
        }
        if !self.has_disk_fault(member) {
            self.restart(sim, member);
        }
        true
    }

    fn has_disk_fault(&self, member: &'static str) -> bool {
        let still = |fault: &Fault| fault.kind.is_about_disks() && fault.members.contains(&member);
        self.on.values().any(still)
    }

    /// The time when a fault first hit one of these hosts.
    pub fn first_hit(&self, hosts: &[&str]) -> Option<Duration> {
        let hit = self.hit.iter().filter(|(hit, _)| hosts.contains(hit));
        hit.map(|(_, at)| *at).min()
    }

    /// Faults that hit the leader while nothing else was wrong.
    pub fn leader_hits(&self) -> &[LeaderHit] {
        &self.leader_hits
    }

    /// All faults in order.
    pub fn incidents(&self) -> Vec<Incident> {
        self.incidents.values().cloned().collect()
    }

    pub fn log(&self) -> &[String] {
        &self.log
    }

    fn others(&self, members: &[&'static str]) -> Vec<&'static str> {
        self.targets
            .hosts
            .iter()
            .copied()
            .filter(|host| !members.contains(host))
            .collect()
    }

    fn begin(&mut self, sim: &mut Sim<'_>, kind: FaultKind) {
        // If two of three members were wiped, all data could be lost.
        if kind == FaultKind::Wipe && (self.has_wiped || self.targets.disks.len() < 3) {
            return;
        }
        if matches!(kind, FaultKind::SlowSnapshot | FaultKind::LoseQuorum) && self.targets.disks.len() < 3 {
            return;
        }
        if kind == FaultKind::Roll {
            return self.roll(sim.elapsed());
        }
        if FaultKind::DISK_LOSSES.contains(&kind) {
            self.disk_loss = Some(DiskLoss::new(kind, sim.elapsed()));
            return;
        }
        if FaultKind::TRIALS.contains(&kind) {
            return self.begin_trial(kind, sim.elapsed());
        }
        if FaultKind::NODE_FAULTS.contains(&kind) && self.nodes.is_empty() {
            return;
        }
        let until = sim.elapsed() + self.duration_of(kind);
        if kind.is_lasting() {
            if self.on.values().any(|fault| fault.kind.is_lasting()) {
                return;
            }
            // Usually postpone other faults, or a majority would rarely stay healthy for long enough.
            if self.random.below(0..3) > 0 {
                self.next = until;
            }
        }
        let members = self.members_for(kind);
        self.begin_with(sim, Fault { until, kind, members });
    }

    /// Schedules the restart of all members in the order of their names.
    fn roll(&mut self, now: Duration) {
        if !self.turns.is_empty() {
            return;
        }
        let mut at = now;
        for member in self.targets.victims.clone() {
            self.turns.push_back((at, member));
            at += Duration::from_millis(self.random.below(TURN));
        }
        self.log
            .push(format!("{now:?} all members are restarted in turn until {at:?}"));
    }

    fn begin_with(&mut self, sim: &mut Sim<'_>, fault: Fault) {
        let now = sim.elapsed();
        let Fault { until, kind, members } = fault;
        let alone = self.on.is_empty()
            && !self.is_reserved()
            && self.targets.replacements.is_empty()
            && now >= self.healed_since + RECOVERED;
        if alone && self.run_state.leader().is_some_and(|leader| members == [leader]) {
            self.leader_hits.push(LeaderHit {
                at: now,
                kind: kind.to_string(),
            });
        }
        for member in &members {
            self.hit.entry(member).or_insert(now);
        }
        self.number += 1;
        let number = self.number;
        if number > 1 {
            self.progress.grant_grace();
        }
        self.incidents.insert(
            number,
            Incident {
                kind,
                members: members.clone(),
                began: now,
                ended: None,
                leader: self.run_state.leader(),
            },
        );
        let others = self.others(&members);
        match kind {
            FaultKind::Crash | FaultKind::CrashLeader | FaultKind::PowerCut | FaultKind::Loss => {
                for member in &members {
                    self.crash(sim, member);
                }
            }
            FaultKind::Isolate | FaultKind::IsolateLeader | FaultKind::LongPartition => {
                self.links.begin(sim, number, Break::Cut(members.clone(), others));
            }
            FaultKind::Unlink => {
                let cut = Break::Cut(vec![members[0]], vec![members[1]]);
                self.links.begin(sim, number, cut);
            }
            FaultKind::CutLinks | FaultKind::Bridge | FaultKind::Strand => {
                let pairs = self.links_to_cut(kind);
                let names: Vec<String> = pairs.iter().map(|(a, b)| format!("{a}/{b}")).collect();
                self.log
                    .push(format!("{now:?} links are cut: {}", names.join(" ")));
                self.links.begin(sim, number, Break::Pairs(pairs));
            }
            FaultKind::LoseQuorum => {
                if self.random.below(0..3) > 0 {
                    let leader = self.run_state.leader();
                    for member in members.iter().filter(|member| Some(**member) != leader) {
                        self.crash(sim, member);
                    }
                }
                self.links
                    .begin(sim, number, Break::Pairs(self.links_to_cut(kind)));
            }
            FaultKind::HungSyncs
            | FaultKind::HungApplies
            | FaultKind::HungDisk
            | FaultKind::FilledDisk
            | FaultKind::BlackHole
            | FaultKind::Suspend
            | FaultKind::SuspendLeader
            | FaultKind::Freeze
            | FaultKind::SlowClock
            | FaultKind::HungDisks
            | FaultKind::NodeDisk
            | FaultKind::RuntimeDown
            | FaultKind::RuntimeHangs => self.begin_stalls(number, kind, &members),
            FaultKind::SlowDisks => {
                let extra = Duration::from_millis(self.random.below(300..2_500));
                for disk in self.targets.disks.values() {
                    disk.slow_down(extra);
                }
            }
            FaultKind::Resets => self.targets.network_model.begin_resets(members[0]),
            FaultKind::Split => {
                let rest = self
                    .targets
                    .victims
                    .iter()
                    .copied()
                    .filter(|member| !members.contains(member));
                let rest = rest.collect();
                self.links.begin(sim, number, Break::Cut(members.clone(), rest));
            }
            FaultKind::OneWay => {
                let broken = if self.random.below(0..2) == 0 {
                    Break::OneWay(members.clone(), others)
                } else {
                    Break::OneWay(others, members.clone())
                };
                self.links.begin(sim, number, broken);
            }
            FaultKind::Pause | FaultKind::PauseLeader => {
                self.links
                    .begin(sim, number, Break::Hold(members.clone(), others));
            }
            FaultKind::SlowNetwork => {
                let jitter = Duration::from_millis(self.random.below(20..150));
                self.targets.network_model.set_delays(sim, jitter);
            }
            FaultKind::LossyNetwork => sim.set_fail_rate(0.002),
            FaultKind::SlowDisk => {
                for member in &members {
                    self.targets.disks[member].slow_down(Duration::from_millis(self.random.below(5..400)));
                }
            }
            FaultKind::FullDisk => {
                for member in &members {
                    self.failed_disks.insert(member);
                    let disk = &self.targets.disks[member];
                    disk.limit(Some(disk.used() + self.random.below(0..2_000)));
                }
            }
            FaultKind::BadDisk => {
                for member in &members {
                    self.failed_disks.insert(member);
                    self.targets.disks[member].fail();
                }
            }
            FaultKind::Restart | FaultKind::RestartLeader => {
                for member in &members {
                    if sim.is_host_running(*member) && self.stopping.insert(member) {
                        self.targets.terminators[member].ask();
                    }
                }
            }
            FaultKind::Wipe => {
                self.has_wiped = true;
                for member in &members {
                    self.crash(sim, member);
                    self.targets.disks[member].wipe();
                    self.health.lose_data(member, now);
                }
            }
            FaultKind::ClockJump => {
                for member in &members {
                    self.targets.clocks[member].set(self.any_skew());
                }
            }
            // These faults have several steps, which are scheduled elsewhere.
            FaultKind::Roll | FaultKind::Revert | FaultKind::LoseLog | FaultKind::SlowSnapshot => {}
        }
        self.log
            .push(format!("{now:?} {kind} of {} until {until:?}", members.join(" ")));
        self.on.insert(number, Fault { until, kind, members });
    }

    fn crash(&mut self, sim: &mut Sim<'_>, member: &'static str) {
        if !sim.is_host_running(member) {
            return;
        }
        sim.crash(member);
        self.down.insert(member);
        self.stopping.remove(member);
        if let Some(told) = &self.targets.on_crash {
            told(member);
        }
        let Some(disk) = self.targets.disks.get(member) else {
            return;
        };
        // Some of the unsynced data may have reached the disk all the same.
        let unsynced = u64::try_from(disk.unsynced()).unwrap_or(u64::MAX - 1);
        let kept = usize::try_from(self.random.below(0..unsynced + 1)).unwrap_or(0);
        if self.disk_bug == Some("torn-writes") {
            disk.tear(kept);
        } else {
            disk.survive(kept);
        }
    }

    fn end(&mut self, sim: &mut Sim<'_>, number: u64) {
        self.note_health(sim);
        let Some(fault) = self.on.remove(&number) else {
            return;
        };
        self.healed_since = sim.elapsed();
        if let Some(incident) = self.incidents.get_mut(&number) {
            incident.ended = Some(sim.elapsed());
        }
        match fault.kind {
            // A member that doesn't stop when asked loses its power.
            FaultKind::Restart | FaultKind::RestartLeader => {
                for member in fault.members {
                    if self.stopping.contains(member) {
                        self.log
                            .push(format!("{:?} {member} didn't stop in time", sim.elapsed()));
                        self.crash(sim, member);
                        self.restart(sim, member);
                    }
                }
            }
            FaultKind::Crash
            | FaultKind::CrashLeader
            | FaultKind::PowerCut
            | FaultKind::Loss
            | FaultKind::LoseQuorum
            | FaultKind::Wipe => {
                self.links.end(sim, number);
                for member in fault.members {
                    if self.down.contains(member) {
                        self.restart(sim, member);
                    }
                }
            }
            FaultKind::Isolate
            | FaultKind::IsolateLeader
            | FaultKind::LongPartition
            | FaultKind::Split
            | FaultKind::Unlink
            | FaultKind::CutLinks
            | FaultKind::Bridge
            | FaultKind::Strand
            | FaultKind::OneWay
            | FaultKind::Pause
            | FaultKind::PauseLeader => self.links.end(sim, number),
            FaultKind::SlowNetwork => self.targets.network_model.lay_out(sim),
            FaultKind::Resets => self.targets.network_model.end_resets(fault.members[0]),
            FaultKind::LossyNetwork => sim.set_fail_rate(0.0),
            FaultKind::HungSyncs
            | FaultKind::HungApplies
            | FaultKind::HungDisk
            | FaultKind::FilledDisk
            | FaultKind::BlackHole
            | FaultKind::Suspend
            | FaultKind::SuspendLeader
            | FaultKind::Freeze
            | FaultKind::SlowClock
            | FaultKind::HungDisks
            | FaultKind::NodeDisk
            | FaultKind::RuntimeDown
            | FaultKind::RuntimeHangs => self.end_stalls(number),
            FaultKind::SlowDisks | FaultKind::SlowDisk | FaultKind::FullDisk | FaultKind::BadDisk => {
                for member in fault.members {
                    self.targets.disks[member].heal();
                    self.break_promise(member);
                    self.restart(sim, member);
                }
            }
            FaultKind::Roll | FaultKind::Revert | FaultKind::LoseLog | FaultKind::SlowSnapshot => {}
            FaultKind::ClockJump => {
                for member in fault.members {
                    self.targets.clocks[member].set(SignedDuration::ZERO);
                }
            }
        }
    }
}

//! Chooses the kind and the target of each fault.
//!
//! They are drawn without replacement, like cards: none repeats before all have been used. So even a short run
//! is varied. But a few random faults would miss most bugs of an application, so its pods first get the basic ones.

use super::{Draw, Overlap, Tempo};
use crate::fault::Fault;
use crate::kind::Kind;
use crate::layout::{Duty, Layout};
use crate::plan::{Start, Step};
use crate::target::{Target, in_turn};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;
use support::Random;

/// Every third fault hits a node, if there is one.
const NODE_EVERY: usize = 3;
/// The pause before a fault that must run alone. Such a fault runs alone even in a plan that allows overlaps.
const ISOLATION_DELAY: Duration = Duration::from_secs(2);
/// Each round takes the next pod of a target, and most workloads have at most so many.
const BASIC_ROUNDS: usize = 3;
/// After the first round, every third fault is of another kind.
const OTHER_EVERY: usize = 3;

/// Returns the position of a basic fault in its round. The quick ones come first.
fn rank(kind: Kind, target: &Target) -> Option<u8> {
    match (kind, target) {
        (Kind::Kill, Target::Pods(_)) => Some(0),
        (Kind::Restart, Target::Pods(_)) => Some(1),
        (Kind::Pause, Target::Pods(_)) => Some(2),
        (Kind::Partition, Target::Pods(_)) => Some(3),
        (Kind::Kill, _) => Some(4),
        _ => None,
    }
}

struct Deck<T> {
    all: Vec<T>,
    left: Vec<T>,
}

impl<T: Clone> Deck<T> {
    fn new(cards: impl IntoIterator<Item = T>) -> Self {
        Self {
            all: cards.into_iter().collect(),
            left: Vec::new(),
        }
    }

    fn deal(&mut self, random: &Random) -> Option<T> {
        if self.left.is_empty() {
            self.left.clone_from(&self.all);
        }
        let index = random.below(0..self.left.len() as u64) as usize;
        (!self.left.is_empty()).then(|| self.left.swap_remove(index))
    }
}

pub(super) struct Dealer<'a> {
    random: Random,
    tempo: &'a Tempo,
    layout: &'a Layout,
    kinds: Deck<Kind>,
    kinds_for_nodes: Deck<Kind>,
    targets: Deck<Target>,
    targets_with_disks: Deck<Target>,
    /// Each target that the user gave, with each kind that can hit it.
    given: Deck<(Kind, Target)>,
    /// The rounds of basic faults that are still to come. There are none without a target of pods.
    basics: VecDeque<(Kind, Target)>,
    round_length: usize,
    /// The given faults that aren't basic.
    others: Deck<(Kind, Target)>,
    /// The round-robin position of each target. Faults that take down all pods of a machine use a separate
    /// counter, so that every node gets such a fault early in the run.
    turns: BTreeMap<(String, bool), usize>,
    /// The position at which each kind has last hit a target with pods. Pods differ by their roles, so a kind
    /// goes through all of them.
    pod_turns: BTreeMap<(String, Kind), usize>,
}

impl<'a> Dealer<'a> {
    pub(super) fn new(draw: &'a Draw, layout: &'a Layout) -> Self {
        let mut kinds = draw.kinds.clone();
        kinds.sort_unstable();
        kinds.dedup();
        let pairs = draw
            .targets
            .iter()
            .flat_map(|target| kinds.iter().map(|kind| (*kind, target.clone())));
        let given = Deck::new(pairs.filter(|(kind, target)| kind.check_target(layout, target).is_ok()));
        let random = Random::seeded(draw.seed);
        let (mut round, others): (Vec<_>, Vec<_>) =
            (given.all.iter().cloned()).partition(|(kind, target)| rank(*kind, target).is_some());
        if !round.iter().any(|(_, target)| matches!(target, Target::Pods(_))) {
            round.clear();
        }
        round.sort_by_cached_key(|(kind, target)| (rank(*kind, target), random.u64()));
        let members = layout.stores().len();
        let mut with_disks = vec![Target::Leader(Duty::Store)];
        with_disks.extend((members > 1).then_some(Target::Follower));
        let mut targets = with_disks.clone();
        targets.extend((members > 2).then_some(Target::Minority));
        if !layout.apis().is_empty() {
            targets.extend([Duty::Scheduler, Duty::Controllers].map(Target::Leader));
            targets.push(Target::Server);
        }
        targets.extend((layout.regions().len() > 1).then_some(Target::Region(None)));
        let for_nodes = kinds.iter().copied().filter(|kind| {
            use Kind::{Bridge, KillAll, Roll};
            !matches!(kind, Bridge | KillAll | Roll) && kind.check_target(layout, &Target::Node).is_ok()
        });
        Self {
            random,
            tempo: &draw.tempo,
            layout,
            kinds_for_nodes: Deck::new(for_nodes),
            kinds: Deck::new(kinds),
            targets: Deck::new(targets),
            targets_with_disks: Deck::new(with_disks),
            given,
            basics: std::iter::repeat_n(&round, BASIC_ROUNDS)
                .flatten()
                .cloned()
                .collect(),
            round_length: round.len(),
            others: Deck::new(others),
            turns: BTreeMap::new(),
            pod_turns: BTreeMap::new(),
        }
    }

    /// Picks the plan's next steps at random. `dealt` is the number of steps so far.
    /// Returns `None` if there is no kind of fault left to pick.
    pub(super) fn next(&mut self, dealt: usize) -> Option<Vec<Step>> {
        if !self.given.all.is_empty() {
            return self.next_given(dealt).map(|step| vec![step]);
        }
        if dealt % NODE_EVERY == 1
            && let Some(kind) = self.kinds_for_nodes.deal(&self.random)
        {
            return Some(vec![self.step(kind, Target::Node)]);
        }
        let kind = self.kinds.deal(&self.random)?;
        let target = match kind {
            Kind::Roll => return Some(self.roll()),
            Kind::KillAll => Target::ControlPlane,
            Kind::Drain => Target::Node,
            Kind::Bridge => Target::Leader(Duty::Store),
            Kind::Wipe | Kind::SlowDisk | Kind::FullDisk | Kind::HungDisk | Kind::PowerCut => {
                // Only the nodes may have disks of their own.
                let member = self.targets_with_disks.deal(&self.random)?;
                let has_disk = kind.check_target(self.layout, &member).is_ok();
                if has_disk { member } else { Target::Node }
            }
            _ => self.targets.deal(&self.random)?,
        };
        let mut step = self.step(kind, target);
        if kind == Kind::Wipe {
            // Wipe only once, and with no other fault active: no store survives the loss of most
            // of its disks.
            self.kinds.all.retain(|kind| *kind != Kind::Wipe);
            step.start = Start::Rest(ISOLATION_DELAY.max(self.tempo.between.start));
        }
        Some(vec![step])
    }

    fn next_given(&mut self, dealt: usize) -> Option<Step> {
        let since_round = dealt.checked_sub(self.round_length);
        if !self.basics.is_empty()
            && since_round.is_some_and(|count| count.is_multiple_of(OTHER_EVERY))
            && let Some((kind, target)) = self.others.deal(&self.random)
        {
            return Some(self.step(kind, target));
        }
        if let Some((kind, target)) = self.basics.pop_front() {
            return Some(self.basic_step(kind, target));
        }
        // The kinds that are left come before any of the others is repeated.
        let pair = if self.round_length > 0 && !self.others.left.is_empty() {
            self.others.deal(&self.random)
        } else {
            self.given.deal(&self.random)
        };
        pair.map(|(kind, target)| self.step(kind, target))
    }

    fn basic_step(&mut self, kind: Kind, target: Target) -> Step {
        let is_of_pods = matches!(target, Target::Pods(_));
        let mut step = self.step(kind, target);
        if let Start::Rest(rest) = &mut step.start {
            *rest = self.tempo.between.start;
        }
        match kind {
            // These happen at once, and the next fault waits for the recovery anyway.
            Kind::Kill | Kind::Restart if is_of_pods => step.lasts = self.tempo.lasts.start,
            // After a short pause, a program isn't restarted, and handles the requests that have timed out.
            Kind::Pause if self.basics.len() / self.round_length == 1 => step.lasts = self.tempo.lasts.start,
            // Probes with the default settings take 30 s to fail, and so do many leases and locks.
            Kind::Pause => step.lasts = self.tempo.lasts.end,
            _ => {}
        }
        step
    }

    /// Describes the given faults that these steps lack, by their targets.
    pub(super) fn untried(&self, steps: &[Step]) -> Vec<String> {
        let is_tried = |(kind, target): &&(Kind, Target)| {
            let mut steps = steps.iter();
            steps.any(|step| step.fault.kind() == *kind && step.groups.concat().contains(target))
        };
        let untried: Vec<_> = self.given.all.iter().filter(|pair| !is_tried(pair)).collect();
        let describe = |pairs: &[&(Kind, Target)]| {
            let kinds: Vec<_> = pairs.iter().map(|(kind, _)| kind.to_string()).collect();
            format!("{} of {}", kinds.join(", "), pairs[0].1)
        };
        untried
            .chunk_by(|this, next| this.1 == next.1)
            .map(describe)
            .collect()
    }

    fn roll(&mut self) -> Vec<Step> {
        let machines = self.layout.select(|machine| !machine.node);
        let first = self.random.below(0..1 << 16) as usize;
        let restart = |machine| Step {
            start: Start::Rest(ISOLATION_DELAY),
            fault: Fault::Restart,
            pattern: Some(Kind::Roll),
            groups: vec![vec![Target::Machine(self.layout.name(machine).to_owned())]],
            turn: 0,
            lasts: Duration::ZERO,
            peers: 1,
            command: None,
        };
        in_turn(&machines, first).map(restart).collect()
    }

    fn step(&mut self, kind: Kind, target: Target) -> Step {
        let random = &self.random;
        let fault = kind.fault(random);
        let takes_pods = matches!(fault, Fault::Kill | Fault::Pause | Fault::Cut | Fault::PowerCut);
        let turn = self.turns.entry((target.to_string(), takes_pods));
        let turn = turn.or_insert_with(|| random.below(0..1 << 16) as usize);
        *turn += 1;
        let turn = match target.pods() {
            Some(_) => {
                let last_turn = self.pod_turns.entry((target.to_string(), kind));
                *last_turn.and_modify(|last| *last += 1).or_insert(*turn)
            }
            None => *turn,
        };
        let between = within(random, &self.tempo.between);
        Step {
            start: if self.tempo.overlap == Overlap::Always {
                Start::Overlap(between)
            } else {
                Start::Rest(between)
            },
            fault,
            pattern: kind.pattern(),
            groups: vec![vec![target]],
            turn,
            lasts: within(random, &self.tempo.lasts),
            peers: 1,
            command: None,
        }
    }
}

/// Returns a random duration in the range. It is a multiple of 100 ms, and never zero.
pub(super) fn within(random: &Random, range: &Range<Duration>) -> Duration {
    let tenths = |duration: Duration| (duration.as_millis() / 100) as u64;
    Duration::from_millis(100 * random.below(tenths(range.start)..tenths(range.end)).max(1))
}

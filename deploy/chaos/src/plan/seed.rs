//! Generates random plans from a seed.
//!
//! Kinds and targets are drawn without replacement, like cards: none repeats before all have been used. So even a short
//! run is varied.

use super::{Pace, Plan, PlanError, Start, Step};
use crate::fault::Fault;
use crate::kind::Kind;
use crate::layout::{Duty, Layout};
use crate::target::{Target, in_turn};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use support::Random;

/// Every third fault hits a node, if there is one.
const NODE_EVERY: usize = 3;
const DELAY_MS: Range<u64> = 50..201;
const LOSS_PERCENT: Range<u64> = 2..16;
const IOPS: Range<u64> = 10..41;
/// The pause before a fault that must run alone. Such a fault runs alone even in a plan that allows overlaps.
const ALONE: Duration = Duration::from_secs(2);

/// The parameters from which a random plan is generated.
#[derive(Debug, Clone)]
pub struct Draw {
    pub seed: u64,
    pub duration: Duration,
    pub kinds: Vec<Kind>,
    pub tempo: Tempo,
}

#[derive(Debug, Clone)]
pub struct Tempo {
    /// How long a fault lasts.
    pub lasts: Range<Duration>,
    /// The time from the end of a fault to the start of the next one. If faults may overlap, it is measured from the
    /// start of the earlier fault instead.
    pub between: Range<Duration>,
    pub overlap: bool,
}

impl Tempo {
    /// Injects one fault at a time. The durations vary, so that only some faults last long enough for a failed node's
    /// pods to be replaced.
    pub const ONE_BY_ONE: Self = Self {
        lasts: Duration::from_secs(10)..Duration::from_secs(35),
        between: Duration::from_secs(5)..Duration::from_secs(10),
        overlap: false,
    };
}

impl Kind {
    /// Checks that a seeded plan for this cluster can contain this kind of fault.
    ///
    /// # Errors
    /// Fails with the reason if this kind of fault isn't possible in the cluster.
    pub fn check(self, layout: &Layout) -> Result<(), PlanError> {
        let reason = match (layout.impossible.get(&self), self) {
            (Some(reason), _) => reason,
            (None, Self::Bridge | Self::Wipe) if layout.stores().len() < 3 => {
                "it needs a store of three or more members"
            }
            (None, Self::Partition | Self::OneWay) if layout.machines.len() < 2 => "it needs two machines",
            _ => return Ok(()),
        };
        Err(PlanError::Impossible {
            kind: self,
            reason: reason.to_owned(),
        })
    }
}

impl Plan {
    /// Generates the plan for a seed. With the same seed, a longer run begins with the faults of a shorter one.
    ///
    /// # Errors
    /// Fails if a kind of fault isn't possible in this cluster, or the run is too short for even one fault.
    pub fn of_seed(draw: &Draw, layout: &Layout) -> Result<Self, PlanError> {
        draw.kinds.iter().try_for_each(|kind| kind.check(layout))?;
        let (mut dealer, mut pace, mut steps) = (Dealer::new(draw, layout), Pace::default(), Vec::new());
        // The cluster is watched for a while after the last fault.
        let tail = draw.tempo.between.start;
        'dealing: while let Some(next) = dealer.next(steps.len()) {
            for step in next {
                pace.add(&step);
                if pace.last_end + tail <= draw.duration {
                    steps.push(step);
                } else if steps.is_empty() {
                    return Err(PlanError::TooShort(pace.last_end + tail));
                } else {
                    break 'dealing;
                }
            }
        }
        Ok(Self {
            steps,
            duration: draw.duration,
        })
    }
}

struct Deck<T> {
    all: Vec<T>,
    left: Vec<T>,
}

impl<T: Clone> Deck<T> {
    fn of(cards: impl IntoIterator<Item = T>) -> Self {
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

struct Dealer<'a> {
    random: Random,
    tempo: &'a Tempo,
    layout: &'a Layout,
    kinds: Deck<Kind>,
    kinds_for_nodes: Deck<Kind>,
    targets: Deck<Target>,
    targets_with_disks: Deck<Target>,
    /// The round-robin position of each target. Faults that take down all pods of a machine use a separate counter, so
    /// that every node gets such a fault early in the run.
    turns: BTreeMap<(String, bool), usize>,
}

impl<'a> Dealer<'a> {
    fn new(draw: &'a Draw, layout: &'a Layout) -> Self {
        let mut kinds = draw.kinds.clone();
        kinds.sort_unstable();
        kinds.dedup();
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
            use Kind::{Cut, Delay, Kill, Loss, OneWay, Partition, Pause, Restart};
            !layout.nodes().is_empty()
                && matches!(
                    kind,
                    Kill | Restart | Pause | Cut | Partition | OneWay | Delay | Loss
                )
        });
        Self {
            random: Random::seeded(draw.seed),
            tempo: &draw.tempo,
            layout,
            kinds_for_nodes: Deck::of(for_nodes),
            kinds: Deck::of(kinds),
            targets: Deck::of(targets),
            targets_with_disks: Deck::of(with_disks),
            turns: BTreeMap::new(),
        }
    }

    /// Picks the plan's next steps at random. `dealt` is the number of steps so far. Returns `None` if there is no kind
    /// of fault left to pick.
    fn next(&mut self, dealt: usize) -> Option<Vec<Step>> {
        if dealt % NODE_EVERY == 1
            && let Some(kind) = self.kinds_for_nodes.deal(&self.random)
        {
            return Some(vec![self.step(kind, Target::Node)]);
        }
        let kind = self.kinds.deal(&self.random)?;
        let target = match kind {
            Kind::Roll => return Some(self.roll()),
            Kind::KillAll => Target::ControlPlane,
            Kind::Bridge => Target::Leader(Duty::Store),
            Kind::Wipe | Kind::SlowDisk | Kind::FullDisk => self.targets_with_disks.deal(&self.random)?,
            _ => self.targets.deal(&self.random)?,
        };
        let mut step = self.step(kind, target);
        if kind == Kind::Wipe {
            // Wipe only once, and with no other fault active: no store survives the loss of most of its disks.
            self.kinds.all.retain(|kind| *kind != Kind::Wipe);
            step.start = Start::Rest(ALONE.max(self.tempo.between.start));
        }
        Some(vec![step])
    }

    fn roll(&mut self) -> Vec<Step> {
        let machines = self.layout.select(|machine| !machine.node);
        let first = self.random.below(0..1 << 16) as usize;
        let restart = |machine| Step {
            start: Start::Rest(ALONE),
            fault: Fault::Restart,
            groups: vec![vec![Target::Machine(self.layout.name(machine).to_owned())]],
            turn: 0,
            lasts: Duration::ZERO,
        };
        in_turn(&machines, first).map(restart).collect()
    }

    fn step(&mut self, kind: Kind, target: Target) -> Step {
        let random = &self.random;
        let fault = match kind {
            Kind::Kill | Kind::KillAll => Fault::Kill,
            Kind::Restart | Kind::Roll => Fault::Restart,
            Kind::Pause => Fault::Pause,
            Kind::Wipe => Fault::Wipe,
            Kind::Cut => Fault::Cut,
            Kind::Partition => Fault::Partition,
            Kind::OneWay => Fault::OneWay,
            Kind::Bridge => Fault::Bridge,
            Kind::Delay => Fault::Delay(Duration::from_millis(random.below(DELAY_MS))),
            Kind::Loss => Fault::Loss(random.below(LOSS_PERCENT) as u8),
            Kind::SlowDisk => Fault::SlowDisk(random.below(IOPS) as u32),
            Kind::FullDisk => Fault::FullDisk,
        };
        let takes_pods = matches!(fault, Fault::Kill | Fault::Pause | Fault::Cut);
        let turn = self.turns.entry((target.to_string(), takes_pods));
        let turn = turn.or_insert_with(|| random.below(0..1 << 16) as usize);
        *turn += 1;
        let between = within(random, &self.tempo.between);
        Step {
            start: if self.tempo.overlap {
                Start::Overlap(between)
            } else {
                Start::Rest(between)
            },
            fault,
            groups: vec![vec![target]],
            turn: *turn,
            lasts: within(random, &self.tempo.lasts),
        }
    }
}

/// Returns a random duration in the range. It is a multiple of 100 ms, and never zero.
fn within(random: &Random, range: &Range<Duration>) -> Duration {
    let tenths = |duration: Duration| (duration.as_millis() / 100) as u64;
    Duration::from_millis(100 * random.below(tenths(range.start)..tenths(range.end)).max(1))
}

#[cfg(test)]
mod tests {
    use crate::{Draw, Fault, Kind, Layout, Plan, Start, Target, Tempo};
    use std::collections::BTreeSet;
    use std::time::Duration;

    fn draw(seed: u64, minutes: u64) -> Draw {
        Draw {
            seed,
            duration: Duration::from_secs(60 * minutes),
            kinds: Kind::ALL.into_iter().filter(|kind| *kind != Kind::Roll).collect(),
            tempo: Tempo::ONE_BY_ONE,
        }
    }

    #[test]
    fn a_seed_gives_the_same_plan_in_both_topologies() {
        let plan = |seed, minutes, layout| Plan::of_seed(&draw(seed, minutes), &layout).unwrap();
        let stacked = plan(7, 20, Layout::stacked(3));
        assert_eq!(stacked, plan(7, 20, Layout::external(3)));
        assert_ne!(stacked, plan(8, 20, Layout::stacked(3)));
        assert!(stacked.steps.starts_with(&plan(7, 5, Layout::stacked(3)).steps));
    }

    #[test]
    fn twenty_minutes_have_every_kind_and_take_every_node_away() {
        for (seed, layout) in (0..100).zip([Layout::stacked(3), Layout::external(5)].iter().cycle()) {
            let steps = Plan::of_seed(&draw(seed, 20), layout).unwrap().steps;
            assert!(steps.iter().all(|step| step.check(layout).is_ok()), "seed {seed}");
            let kinds: BTreeSet<Kind> = steps.iter().map(|step| step.fault.kind()).collect();
            assert_eq!(kinds.len(), 12, "seed {seed}");
            let lost = steps.iter().filter(|step| {
                step.groups == [[Target::Node]]
                    && matches!(step.fault, Fault::Kill | Fault::Pause | Fault::Cut)
            });
            let nodes: BTreeSet<usize> = lost.map(|step| step.turn % 3).collect();
            assert_eq!(nodes.len(), 3, "seed {seed}");
        }
    }

    #[test]
    fn a_disk_is_wiped_once_and_alone() {
        let mut draw = draw(1, 60);
        draw.tempo.overlap = true;
        let mut steps = Plan::of_seed(&draw, &Layout::stacked(3)).unwrap().steps;
        steps.retain(|step| step.fault == Fault::Wipe);
        assert!(matches!(&steps[..], [step] if matches!(step.start, Start::Rest(_))));
    }

    #[test]
    fn what_cannot_be_drawn_is_refused() {
        let error = |draw, layout| Plan::of_seed(&draw, &layout).unwrap_err().to_string();
        assert!(error(draw(1, 20), Layout::stacked(1)).contains("three or more members"));
        assert!(error(draw(1, 0), Layout::stacked(3)).contains("too short"));
    }
}

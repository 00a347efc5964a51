//! Generates random plans from a seed.

mod dealer;

use super::{Obstacle, Pace, Plan, PlanError, Start, Step, StepError, TAIL};
use crate::fault::Fault;
use crate::kind::Kind;
use crate::layout::Layout;
use crate::target::Target;
use crate::timings::Timings;
use dealer::{Dealer, within};
use std::ops::Range;
use std::time::Duration;
use support::Random;

const DELAY_MS: Range<u64> = 50..201;
const LOSS_PERCENT: Range<u64> = 2..16;
const IOPS: Range<u64> = 10..41;
const SHIFT_SECONDS: Range<u64> = 5..601;

/// The parameters from which a random plan is generated.
#[derive(Debug, Clone)]
pub struct Draw {
    pub seed: u64,
    pub duration: Duration,
    pub kinds: Vec<Kind>,
    /// What the faults hit. Without any, they hit the machines of the cluster.
    pub targets: Vec<Target>,
    pub tempo: Tempo,
}

#[derive(Debug, Clone)]
pub struct Tempo {
    /// How long a fault lasts.
    pub lasts: Range<Duration>,
    /// The time from the end of a fault to the start of the next one.
    /// With [`Overlap::Always`], it is measured from the start of the earlier fault instead.
    pub between: Range<Duration>,
    pub overlap: Overlap,
    /// As [`Plan::tail`].
    pub tail: Duration,
    /// If the cluster is slow to replace a lost node's pods, faults of nodes last longer than `lasts`.
    pub timings: Timings,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overlap {
    Never,
    /// Half of the faults that can begin during the previous one do so.
    /// They are the same faults as with `Never`.
    Pairs,
    Always,
}

impl Tempo {
    /// The tempo for users. The durations vary, so that only some faults last long enough for a failed node's
    /// pods to be replaced.
    pub const USUAL: Self = Self {
        lasts: Duration::from_secs(10)..Duration::from_secs(35),
        between: Duration::from_secs(5)..Duration::from_secs(10),
        overlap: Overlap::Pairs,
        tail: TAIL,
        timings: Timings::TRIREME,
    };

    /// Returns what may be added to the length of the fault that takes a node away for the `count`th time, from 0.
    /// Of three such faults, one outlasts the detection and one the eviction. The longest choice comes first.
    fn extensions(&self, count: usize) -> Vec<Duration> {
        let Timings { detection, .. } = self.timings;
        let eviction = self.timings.eviction();
        match count % 3 {
            _ if eviction <= Timings::TRIREME.eviction() => Vec::new(),
            0 => vec![detection],
            1 => vec![eviction, detection],
            _ => Vec::new(),
        }
    }
}

impl Kind {
    /// Checks that a seeded plan for this cluster can contain this kind of fault.
    ///
    /// # Errors
    /// Fails with the reason if this kind of fault isn't possible in the cluster.
    pub fn check(self, layout: &Layout, targets: &[Target]) -> Result<(), PlanError> {
        let reason = match (layout.impossible.get(&self), self) {
            (Some(reason), _) => Obstacle::Unsupported {
                reason: reason.clone(),
            },
            (None, Self::Run) => Obstacle::NoCommand,
            (None, Self::KillAll | Self::Roll) if !targets.is_empty() => Obstacle::OwnTargets,
            (None, _) if !targets.is_empty() => {
                let checked = targets.iter().map(|target| self.check_target(layout, target));
                match checked.reduce(Result::or) {
                    Some(Err(error)) => Obstacle::Step(error),
                    _ => return Ok(()),
                }
            }
            (None, Self::Bridge | Self::Wipe) if layout.stores().len() < 3 => Obstacle::TooFewMembers,
            (None, Self::Partition | Self::OneWay) if layout.machines.len() < 2 => Obstacle::TooFewMachines,
            (None, Self::Dns | Self::Rollout | Self::Cpu | Self::Memory) => Obstacle::NoPodTarget,
            (None, Self::Drain) => return self.check(layout, &[Target::Node]),
            _ => return Ok(()),
        };
        Err(PlanError::Impossible { kind: self, reason })
    }

    fn check_target(self, layout: &Layout, target: &Target) -> Result<(), StepError> {
        let step = Step {
            start: Start::Rest(Duration::ZERO),
            fault: self.fault(&Random::seeded(0)),
            pattern: self.pattern(),
            groups: vec![vec![target.clone()]],
            turn: 0,
            lasts: Duration::ZERO,
            peers: 1,
            command: None,
        };
        step.check(layout)
    }

    fn fault(self, random: &Random) -> Fault {
        match self {
            Self::Kill | Self::KillAll => Fault::Kill,
            Self::Restart | Self::Roll => Fault::Restart,
            Self::Pause => Fault::Pause,
            Self::Wipe => Fault::Wipe,
            Self::Cut => Fault::Cut,
            Self::Partition => Fault::Partition,
            Self::OneWay => Fault::OneWay,
            Self::Bridge => Fault::Bridge,
            Self::Delay => Fault::Delay(Duration::from_millis(random.below(DELAY_MS))),
            Self::Loss => Fault::Loss(random.below(LOSS_PERCENT) as u8),
            Self::SlowDisk => Fault::SlowDisk(random.below(IOPS) as u32),
            Self::FullDisk => Fault::FullDisk,
            Self::PowerCut => Fault::PowerCut,
            Self::HungDisk => Fault::HungDisk,
            Self::Clock => {
                Fault::Clock(random.below(SHIFT_SECONDS) as i32 * [-1, 1][random.below(0..2) as usize])
            }
            Self::Dns => Fault::Dns,
            Self::Drain => Fault::Drain,
            Self::Rollout => Fault::Rollout,
            Self::Cpu => Fault::Cpu,
            Self::Memory => Fault::Memory,
            Self::Run => Fault::Run,
        }
    }
}

impl Plan {
    /// Generates the plan for a seed. With the same seed, a longer run begins with the faults of
    /// a shorter one. Only the faults of nodes may be shorter where their extension doesn't fit.
    ///
    /// # Errors
    /// Fails if a kind of fault isn't possible in this cluster, or the run is too short for even one fault.
    pub fn from_seed(draw: &Draw, layout: &Layout) -> Result<Self, PlanError> {
        draw.kinds
            .iter()
            .try_for_each(|kind| kind.check(layout, &draw.targets))?;
        let mut dealer = Dealer::new(draw, layout);
        let mut pace = Pace::default();
        let mut steps = Vec::new();
        let pairing = Random::seeded(!draw.seed);
        let margin = draw.tempo.between.start;
        let mut lost_nodes = 0;
        'dealing: while let Some(next) = dealer.next(steps.len()) {
            for mut step in next {
                if let Some(previous) = steps.last()
                    && draw.tempo.overlap == Overlap::Pairs
                    && may_overlap(previous, &step)
                    && pairing.below(0..2) == 0
                {
                    step.start = Start::Overlap(within(&pairing, &(Duration::ZERO..previous.lasts / 2)));
                }
                if takes_node_away(&step) {
                    let end = { pace }.add(&step) + step.lasts + margin;
                    let mut extensions = draw.tempo.extensions(lost_nodes).into_iter();
                    step.lasts += extensions
                        .find(|more| end + *more <= draw.duration)
                        .unwrap_or_default();
                    lost_nodes += 1;
                }
                pace.add(&step);
                if pace.last_end + margin <= draw.duration {
                    steps.push(step);
                } else if steps.is_empty() {
                    return Err(PlanError::TooShort(pace.last_end + margin));
                } else {
                    break 'dealing;
                }
            }
        }
        Ok(Self {
            untried: dealer.untried(&steps),
            steps,
            duration: draw.duration,
            tail: draw.tempo.tail,
            is_drawn: true,
        })
    }
}

pub(super) fn takes_node_away(step: &Step) -> bool {
    let is_node = |target: &Target| {
        matches!(
            target,
            Target::Node | Target::NodeOf(_) | Target::Region(_) | Target::Machine(_)
        )
    };
    let silences = matches!(
        step.fault,
        Fault::Kill | Fault::PowerCut | Fault::Pause | Fault::Cut | Fault::Partition | Fault::OneWay
    );
    silences && step.groups.iter().flatten().all(is_node)
}

/// Whether an application that survives the loss of one node or pod has to survive both faults at once.
fn may_overlap(first: &Step, second: &Step) -> bool {
    let hits = |step: &Step, is_such: fn(&Target) -> bool| step.groups.iter().flatten().all(is_such);
    let hits_plane = |step| {
        hits(step, |target| {
            matches!(
                target,
                Target::Leader(_) | Target::Follower | Target::Minority | Target::Server
            )
        })
    };
    let hits_node = |step| hits(step, |target| *target == Target::Node);
    let is_harmless = |step: &Step| {
        step.fault.is_mild() && !matches!(step.fault, Fault::Loss(_) | Fault::Cpu | Fault::Memory)
    };
    let are_apart = (hits_plane(first) && hits_node(second)) || (hits_node(first) && hits_plane(second));
    matches!(first.start, Start::Rest(_))
        && [first, second]
            .iter()
            .all(|step| !step.lasts.is_zero() && step.fault != Fault::Wipe)
        && first.fault.kind() != second.fault.kind()
        && (are_apart || is_harmless(first) || is_harmless(second))
}

#[cfg(test)]
mod tests {
    use crate::{Draw, Fault, Kind, Layout, Overlap, Plan, Start, Step, Target, Tempo, Timings};
    use std::collections::BTreeSet;
    use std::time::Duration;

    fn draw(seed: u64, minutes: u64) -> Draw {
        Draw {
            seed,
            duration: Duration::from_mins(minutes),
            kinds: Kind::ALL
                .into_iter()
                .filter(|kind| *kind < Kind::Dns && *kind != Kind::Roll)
                .collect(),
            targets: Vec::new(),
            tempo: Tempo::USUAL,
        }
    }

    #[test]
    fn a_seed_gives_the_same_plan_in_both_topologies() {
        let plan = |seed, minutes, layout| Plan::from_seed(&draw(seed, minutes), &layout).unwrap();
        let stacked = plan(7, 20, Layout::stacked(3));
        assert_eq!(stacked, plan(7, 20, Layout::external(3)));
        assert_ne!(stacked, plan(8, 20, Layout::stacked(3)));
        assert!(stacked.steps.starts_with(&plan(7, 5, Layout::stacked(3)).steps));
    }

    #[test]
    fn twenty_minutes_have_every_kind_and_take_every_node_away() {
        for (seed, layout) in (0..100).zip([Layout::stacked(3), Layout::external(5)].iter().cycle()) {
            let steps = Plan::from_seed(&draw(seed, 20), layout).unwrap().steps;
            assert!(steps.iter().all(|step| step.check(layout).is_ok()), "seed {seed}");
            let kinds: BTreeSet<Kind> = steps.iter().map(|step| step.fault.kind()).collect();
            assert_eq!(kinds.len(), 15, "seed {seed}");
            let lost = steps.iter().filter(|step| {
                step.groups == [[Target::Node]]
                    && matches!(step.fault, Fault::Kill | Fault::Pause | Fault::Cut)
            });
            let nodes: BTreeSet<usize> = lost.map(|step| step.turn % 3).collect();
            assert_eq!(nodes.len(), 3, "seed {seed}");
        }
    }

    #[test]
    fn overlaps_change_only_when_faults_begin_and_never_take_two_nodes_away() {
        let layout = Layout::stacked(3);
        for seed in 0..50 {
            let paired = Plan::from_seed(&draw(seed, 20), &layout).unwrap().steps;
            let mut single = draw(seed, 20);
            single.tempo.overlap = Overlap::Never;
            let single = Plan::from_seed(&single, &layout).unwrap().steps;
            assert!(
                paired
                    .iter()
                    .zip(&single)
                    .all(|(a, b)| a.to_string() == b.to_string())
            );
            let pairs: Vec<_> = paired
                .windows(2)
                .filter(|pair| matches!(pair[1].start, Start::Overlap(_)))
                .collect();
            let takes_node = |step: &Step| {
                matches!(step.groups[0][0], Target::Node | Target::Region(_)) && !step.fault.is_mild()
            };
            assert!(
                !pairs.is_empty() && !pairs.iter().any(|pair| pair.iter().all(takes_node)),
                "seed {seed}"
            );
        }
    }

    #[test]
    fn given_targets_get_the_kinds_that_can_hit_them() {
        let mut draw = draw(1, 10);
        draw.targets = ["pod:app=db", "node-of:pod:app=db"]
            .map(|target| target.parse().unwrap())
            .into();
        draw.kinds = vec![Kind::Dns, Kind::Clock, Kind::Kill];
        let steps = Plan::from_seed(&draw, &Layout::stacked(3)).unwrap().steps;
        let pairs = steps
            .iter()
            .map(|step| format!("{} {}", step.fault.kind(), &step.target()[..3]));
        let pairs: Vec<_> = pairs.into_iter().collect::<BTreeSet<_>>().into_iter().collect();
        assert_eq!(pairs, ["clock nod", "dns pod", "kill nod", "kill pod"]);
    }

    #[test]
    fn faults_of_nodes_outlast_the_detection_and_the_eviction_of_the_cluster() {
        for seed in 0..50 {
            let lengths = |timings, minutes| {
                let mut draw = draw(seed, minutes);
                draw.kinds.retain(|kind| kind.is_usual());
                draw.tempo.timings = timings;
                let steps = Plan::from_seed(&draw, &Layout::stacked(3)).unwrap().steps;
                steps.iter().map(|step| step.lasts.as_secs()).collect::<Vec<_>>()
            };
            assert!(lengths(Timings::TRIREME, 20).iter().all(|length| *length < 35));
            let upstream = lengths(Timings::UPSTREAM, 22);
            for range in [10..35, 60..85, 360..385] {
                assert!(
                    upstream.iter().any(|length| range.contains(length)),
                    "seed {seed}: {upstream:?}"
                );
            }
            assert!(lengths(Timings::UPSTREAM, 5).len() > 2, "seed {seed}");
        }
    }

    #[test]
    fn each_kind_goes_through_all_pods_of_a_target() {
        for seed in 0..50 {
            let mut draw = draw(seed, 20);
            draw.targets = vec!["pod:app=db".parse().unwrap()];
            draw.kinds = vec![Kind::Kill, Kind::Pause, Kind::Partition];
            let steps = Plan::from_seed(&draw, &Layout::stacked(3)).unwrap().steps;
            let partitions = steps.iter().filter(|step| step.fault == Fault::Partition);
            let pods: BTreeSet<_> = partitions.take(3).map(|step| step.turn % 3).collect();
            assert_eq!(pods.len(), 3, "seed {seed}");
        }
    }

    fn application(seed: u64, minutes: u64, targets: &[&str]) -> Plan {
        let layout = Layout::stacked(3);
        let mut draw = draw(seed, minutes);
        draw.targets = targets.iter().map(|target| target.parse().unwrap()).collect();
        let is_possible = |kind: &Kind| kind.is_usual() && kind.check(&layout, &draw.targets).is_ok();
        draw.kinds = Kind::ALL.into_iter().filter(is_possible).collect();
        Plan::from_seed(&draw, &layout).unwrap()
    }

    #[test]
    fn four_minutes_kill_delete_and_pause_a_pod_of_each_of_three_workloads() {
        for seed in 0..50 {
            let plan = application(seed, 4, &["pod:app=a", "pod:app=b", "pod:app=c", "node"]);
            let first: BTreeSet<_> = plan.steps[..9].iter().map(ToString::to_string).collect();
            let faults = [("kill", 10), ("restart", 10), ("pause", 35)];
            let wanted = ["a", "b", "c"].iter().flat_map(|app| {
                faults.map(|(kind, seconds)| format!("{kind} of pod:default/app={app} for {seconds}.0 s"))
            });
            assert_eq!(first, wanted.collect(), "seed {seed}");
            let last = plan.untried.last().unwrap();
            assert!(
                last.starts_with("kill, restart, pause") && last.ends_with(" of node"),
                "{last}"
            );
        }
    }

    #[test]
    fn the_default_length_takes_three_pods_through_the_basic_faults() {
        for seed in 0..50 {
            let steps = application(seed, 10, &["pod:app=db", "node"]).steps;
            for fault in [Fault::Kill, Fault::Restart, Fault::Pause, Fault::Partition] {
                let hits_pods = |step: &&Step| step.fault == fault && step.pods().next().is_some();
                let pods: BTreeSet<_> = steps.iter().filter(hits_pods).map(|step| step.turn % 3).collect();
                assert_eq!(pods.len(), 3, "seed {seed}: {fault}");
            }
            let pauses = steps
                .iter()
                .filter(|step| step.fault == Fault::Pause && step.pods().next().is_some());
            let lengths: Vec<_> = pauses.take(3).map(|step| step.lasts.as_secs()).collect();
            assert_eq!(lengths, [35, 10, 35], "seed {seed}");
            assert_eq!(application(seed, 20, &["pod:app=db", "node"]).untried, [""; 0]);
        }
    }

    #[test]
    fn a_disk_is_wiped_once_and_alone() {
        let mut draw = draw(1, 60);
        draw.tempo.overlap = Overlap::Always;
        let mut steps = Plan::from_seed(&draw, &Layout::stacked(3)).unwrap().steps;
        steps.retain(|step| step.fault == Fault::Wipe);
        std::assert_matches!(&steps[..], [step] if matches!(step.start, Start::Rest(_)));
    }

    #[test]
    fn what_cannot_be_drawn_is_refused() {
        let error = |draw, layout| Plan::from_seed(&draw, &layout).unwrap_err().to_string();
        assert!(error(draw(1, 20), Layout::stacked(1)).contains("three or more members"));
        assert!(error(draw(1, 0), Layout::stacked(3)).contains("too short"));
    }
}

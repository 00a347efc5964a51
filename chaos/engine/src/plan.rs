//! The fault schedule of a run: which faults are injected, in which order and for how long.

mod error;
mod scenario;
mod seed;

pub use error::{EntryError, Obstacle, PlanError, StepError};
pub use scenario::parse_shift;
pub use seed::{Draw, Overlap, Tempo};

use crate::fault::{Effect, Fault};
use crate::kind::Kind;
use crate::layout::{Duty, Layout, Leaders};
use crate::pods::{Choice, Pod, Pods};
use crate::target::Target;
use crate::time::{clock, shown};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// The shortest [`Plan::tail`] of a scenario. Damage may show only once an application has reconciled the sides of a fault.
const TAIL: Duration = Duration::from_secs(30);

/// The running pods that each target matches, in a stable order.
pub(crate) type Matches = BTreeMap<Pods, Vec<Pod>>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// The run takes at least this long. It takes longer if the cluster is slow to recover.
    pub duration: Duration,
    /// How long the run goes on watching after the last recovery.
    pub tail: Duration,
    /// Whether a seed has chosen the faults. Some of those may find nothing to hit, unlike those
    /// that a user has written.
    pub is_drawn: bool,
    /// The faults of the user's targets for which a seed had no time, with one entry for each target.
    pub untried: Vec<String>,
}

/// One fault of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub start: Start,
    pub fault: Fault,
    /// `kill-all` or `roll`, if the fault is part of one.
    pub pattern: Option<Kind>,
    /// The groups of targets. Only a partition has more than one group.
    pub groups: Vec<Vec<Target>>,
    /// If several machines match a target, this counter selects one of them round-robin.
    pub turn: usize,
    /// How many pods the target had to choose from, in the run that this step repeats. Otherwise it is 1.
    pub peers: usize,
    pub lasts: Duration,
    /// The shell command of [`Fault::Run`], which has no targets.
    pub command: Option<String>,
}

/// When a fault begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// The fault begins this long after all earlier faults have ended, but only once the cluster
    /// has recovered.
    Rest(Duration),
    /// The fault begins this long after the previous fault began, even if the previous one is still active.
    Overlap(Duration),
}

/// A step with its targets resolved.
pub(crate) struct Hit {
    pub groups: Vec<Vec<usize>>,
    /// The names of the pods by group, if the fault hits those and not machines.
    pub pods: Vec<Vec<String>>,
    /// The pod that a target of the form `pod:` has taken.
    pub chosen: Option<String>,
    pub effects: BTreeSet<Effect>,
    /// The step with its turn spelt out, so that it hits the same by itself.
    pub pinned: Step,
}

impl Plan {
    /// Returns one line for each fault, with the time at which it would begin if the cluster
    /// always recovered at once.
    pub fn lines(&self) -> Vec<String> {
        let mut pace = Pace::default();
        let line = |step: &Step| format!("{} {step}", clock(pace.add(step)));
        self.steps.iter().map(line).collect()
    }

    /// Returns a plan with only the steps at these indexes, which must ascend.
    pub fn keeping(&self, indexes: &[usize]) -> Self {
        let kept = |index: &usize| {
            let follows = index
                .checked_sub(1)
                .is_some_and(|previous| indexes.contains(&previous));
            self.steps[*index].clone().following(follows)
        };
        Self::from_steps(indexes.iter().map(kept).collect(), self.tail)
    }

    /// Whether it takes nodes away, but none for this long.
    pub fn returns_nodes_within(&self, time: Duration) -> bool {
        let losses = self.steps.iter().filter(|step| seed::takes_node_away(step));
        losses
            .map(|step| step.lasts)
            .max()
            .is_some_and(|longest| longest < time)
    }

    /// Returns a plan that lasts as long as a scenario with these steps.
    pub(crate) fn from_steps(steps: Vec<Step>, tail: Duration) -> Self {
        let mut pace = Pace::default();
        for step in &steps {
            pace.add(step);
        }
        Self {
            steps,
            duration: pace.last_end + scenario::REST_PERIOD,
            tail,
            is_drawn: false,
            untried: Vec::new(),
        }
    }
}

impl Step {
    /// The pods that must be looked up to resolve this step.
    pub fn pods(&self) -> impl Iterator<Item = &Pods> {
        self.groups.iter().flatten().filter_map(Target::pods)
    }

    /// Returns the pods that a target of this step takes, and the position of the first among all that match.
    fn choose<'a>(&self, wanted: &Pods, matches: &'a Matches) -> Result<(&'a [Pod], usize), StepError> {
        let running = matches.get(wanted).map_or(&[][..], Vec::as_slice);
        let first = self.turn.checked_rem(running.len());
        let first = first.ok_or_else(|| StepError::NoPod(wanted.clone()))?;
        Ok(match wanted.choice {
            Choice::One(_) => (&running[first..=first], first),
            Choice::All(_) | Choice::Holder(_) => (running, 0),
        })
    }

    /// If several groups name the same pod, only the first group gets it.
    fn pod_groups<'a>(&self, matches: &'a Matches) -> Result<Vec<Vec<&'a Pod>>, StepError> {
        let mut taken = BTreeSet::new();
        let mut groups = Vec::new();
        for targets in &self.groups {
            let mut group = Vec::new();
            for wanted in targets.iter().filter_map(Target::pods) {
                let (pods, _) = self.choose(wanted, matches)?;
                group.extend(pods.iter().filter(|pod| taken.insert(pod.id)));
            }
            groups.push(group);
        }
        Ok(groups)
    }

    pub(crate) fn resolve(
        &self,
        layout: &Layout,
        leaders: &Leaders,
        matches: &Matches,
    ) -> Result<Hit, StepError> {
        let mut pinned = Self {
            turn: 0,
            ..self.clone()
        };
        let mut pods = &[][..];
        let mut chosen = None;
        for wanted in self.pods() {
            let first;
            (pods, first) = self.choose(wanted, matches)?;
            if let Choice::One(_) = wanted.choice {
                pinned.turn = if self.pods().count() == 1 {
                    first
                } else {
                    self.turn
                };
                pinned.peers = pinned.peers.max(matches[wanted].len());
                chosen = pods.first().map(|pod| pod.name.clone());
            }
        }
        if let Some(Target::Pods(_)) = self.groups.iter().flatten().next() {
            let groups = self.pod_groups(matches)?;
            let names = |group: &Vec<&Pod>| group.iter().map(|pod| pod.name.clone()).collect();
            return Ok(Hit {
                groups: Vec::new(),
                pods: groups.iter().map(names).collect(),
                chosen,
                effects: self.fault.effects_on(&groups)?,
                pinned,
            });
        }
        let mut groups = Vec::new();
        let mut taken = BTreeSet::new();
        let mut turn = self.turn;
        for targets in &mut pinned.groups {
            let mut group = Vec::new();
            for target in targets {
                // If several groups name the same machine, only the first group gets it.
                let machines = target.resolve(layout, leaders, pods, turn)?;
                if let Some(machine) = machines.first().map(|first| &layout.machines[*first]) {
                    match target {
                        Target::Node | Target::Server => {
                            let short = machine.name.strip_prefix(&layout.prefix);
                            *target = Target::Machine(short.unwrap_or(&machine.name).to_owned());
                        }
                        Target::Region(name) => name.clone_from(&machine.region),
                        _ => {}
                    }
                }
                group.extend(machines.into_iter().filter(|machine| taken.insert(*machine)));
                turn += 1;
            }
            groups.push(group);
        }
        let effects = self.fault.effects(&groups, layout, self.turn)?;
        Ok(Hit {
            groups,
            pods: Vec::new(),
            chosen,
            effects,
            pinned,
        })
    }

    /// Checks that the step is possible in this cluster.
    /// The real leaders and pods aren't known yet, so arbitrary ones are used.
    fn check(&self, layout: &Layout) -> Result<(), StepError> {
        let kind = self.fault.kind();
        if let Some(reason) = layout.impossible.get(&kind) {
            return Err(StepError::Unsupported {
                kind,
                reason: reason.clone(),
            });
        }
        let mut leaders = Leaders::new();
        leaders.extend(layout.stores().first().map(|store| (Duty::Store, *store)));
        if let Some(&server) = layout.apis().first() {
            leaders.extend([(Duty::Scheduler, server), (Duty::Controllers, server)]);
        }
        let targets = self.groups.concat();
        let are_all_pods = targets.iter().all(|target| matches!(target, Target::Pods(_)));
        if self.pods().next().is_some() && targets.len() > 1 && !are_all_pods {
            return Err(StepError::PodsInGroups);
        }
        let machine = layout.nodes().into_iter().chain(layout.apis()).next();
        let matches = self.pods().enumerate().map(|(id, wanted)| {
            let pod = machine.map(|machine| Pod {
                id,
                machine,
                ..Pod::default()
            });
            (wanted.clone(), pod.into_iter().collect::<Vec<_>>())
        });
        self.resolve(layout, &leaders, &matches.collect()).map(drop)
    }

    /// Returns the step for a plan in which it still follows its predecessor, or not.
    pub(crate) fn following(self, follows: bool) -> Self {
        match self.start {
            Start::Overlap(_) if !follows => Self {
                start: Start::Rest(scenario::REST_PERIOD),
                ..self
            },
            _ => self,
        }
    }

    /// Formats the targets as users write them.
    pub(crate) fn target(&self) -> String {
        if let Some(command) = &self.command {
            return format!("`{}`", command.trim().replace(char::is_control, " "));
        }
        let group = |targets: &Vec<Target>| {
            let names: Vec<String> = targets.iter().map(Target::to_string).collect();
            names.join(", ")
        };
        self.groups.iter().map(group).collect::<Vec<_>>().join(" | ")
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.fault.name(self.pattern);
        write!(f, "{name} of {} for {}", self.target(), shown(self.lasts))
    }
}

/// Computes the start and end times of steps, assuming that the cluster recovers at once.
#[derive(Debug, Clone, Copy, Default)]
struct Pace {
    last_begin: Duration,
    last_end: Duration,
}

impl Pace {
    /// Appends a step and returns its start time.
    fn add(&mut self, step: &Step) -> Duration {
        self.last_begin = match step.start {
            Start::Rest(rest) => self.last_end + rest,
            Start::Overlap(offset) => self.last_begin + offset,
        };
        self.last_end = self.last_end.max(self.last_begin + step.lasts);
        self.last_begin
    }
}

//! The faults, and what each of them does to machines and links.

use crate::kind::Kind;
use crate::layout::{Layout, Machine};
use crate::pods::{Pod, PodEffect};
use crate::target::in_turn;
use crate::time::shown;
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// A fault with its parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Kill,
    Restart,
    Pause,
    Wipe,
    /// Isolates the target machines: they reach only each other, and clients can't reach them.
    Cut,
    /// Splits the machines into groups that can't reach each other. Clients still reach all of them.
    Partition,
    /// Drops the packets that the target machines send to other machines.
    OneWay,
    /// Disconnects the target machines from the other store members, except for one member that
    /// still reaches every machine.
    Bridge,
    /// Adds this latency in each direction between the target machines and everything else,
    /// including clients.
    Delay(Duration),
    /// Drops this percentage of packets in each direction.
    Loss(u8),
    /// Limits the disk to this many write operations per second.
    SlowDisk(u32),
    FullDisk,
    /// Like [`Fault::Kill`], but the machines' own disks also lose what wasn't synced.
    PowerCut,
    HungDisk,
    /// Shifts the wall clock by this many seconds.
    Clock(i32),
    /// Drops the DNS queries of pods.
    Dns,
    /// Cordons nodes and evicts their pods.
    Drain,
    /// Restarts the workloads of pods.
    Rollout,
    Cpu,
    Memory,
    /// Runs the command of its step.
    Run,
}

/// A basic operation that [`Machines`](crate::Machines) implements. Each fault consists of a set of effects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// All processes of the machine are killed. They are restarted when the effect ends.
    Kill(usize),
    /// The machine's own processes are stopped gracefully. They are restarted when the effect ends.
    Stop(usize),
    /// All processes of the machine are suspended.
    Pause(usize),
    /// Like [`Effect::Kill`], but the machine's store data is also deleted.
    Wipe(usize),
    FullDisk(usize),
    /// The machine's disk is limited to this many write operations per second.
    SlowDisk(usize, u32),
    Drop(Link),
    Delay(Link, Duration),
    /// This percentage of the link's packets is dropped.
    Loss(Link, u8),
    /// Like [`Effect::Kill`], but the machine's own disks also lose what wasn't synced.
    PowerCut(usize),
    /// Writes to the machine's own disks wait until the effect ends.
    HungDisk(usize),
    /// The machine's wall clock is ahead by this many seconds.
    Clock(usize, i32),
    /// Hits the pod with this [`Pod::id`].
    Pod(usize, PodEffect),
    /// The machine's node is cordoned, and its pods are evicted as their budgets allow.
    Drain(usize),
    /// The command of the plan's step with this index runs.
    Run(usize),
}

/// One direction of the network path between two endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link {
    pub from: End,
    pub to: End,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    Machine(usize),
    /// Everything outside of the cluster.
    Clients,
}

/// Why a fault would have no effect on its target.
#[derive(Debug, thiserror::Error)]
pub enum EffectError {
    #[error("`{0}` hits machines; put `node-of:` before the target")]
    HitsMachines(Kind),
    #[error("`{0}` hits pods; give a target such as `pods:app=web`")]
    HitsPods(Kind),
    #[error("the target has no node")]
    NoNode,
    #[error("no pod is left on the other side")]
    NoOtherPod,
    #[error("the target has no member of the store")]
    NoMember,
    #[error("the target has no disk of its own; see `--store-disk` and `--volume-disk` of `trireme up`")]
    NoDisk,
    #[error("a bridge needs two members of the store beside the target")]
    NoBridge,
    #[error("no machine is left on the other side")]
    NoOtherSide,
}

impl Fault {
    /// Returns the reason if the layout alone shows that this fault changes nothing for its victims.
    pub(crate) fn idleness(self, victims: &[usize], layout: &Layout) -> Option<&'static str> {
        let hits_only_workers = victims.iter().all(|victim| layout.machines[*victim].node);
        let is_external = layout.stores().iter().all(|member| !layout.machines[*member].api);
        (matches!(self, Self::Bridge) && hits_only_workers && is_external)
            .then_some("a worker doesn't talk to an external store")
    }

    pub fn kind(self) -> Kind {
        match self {
            Self::Kill => Kind::Kill,
            Self::Restart => Kind::Restart,
            Self::Pause => Kind::Pause,
            Self::Wipe => Kind::Wipe,
            Self::Cut => Kind::Cut,
            Self::Partition => Kind::Partition,
            Self::OneWay => Kind::OneWay,
            Self::Bridge => Kind::Bridge,
            Self::Delay(_) => Kind::Delay,
            Self::Loss(_) => Kind::Loss,
            Self::SlowDisk(_) => Kind::SlowDisk,
            Self::FullDisk => Kind::FullDisk,
            Self::PowerCut => Kind::PowerCut,
            Self::HungDisk => Kind::HungDisk,
            Self::Clock(_) => Kind::Clock,
            Self::Dns => Kind::Dns,
            Self::Drain => Kind::Drain,
            Self::Rollout => Kind::Rollout,
            Self::Cpu => Kind::Cpu,
            Self::Memory => Kind::Memory,
            Self::Run => Kind::Run,
        }
    }

    /// Returns the name that the user has typed: that of the `pattern`, if the fault is part of one.
    pub(crate) fn name(self, pattern: Option<Kind>) -> String {
        pattern.map_or_else(|| self.to_string(), |pattern| pattern.to_string())
    }

    /// Whether the target goes on doing its work, only worse.
    pub(crate) fn is_mild(self) -> bool {
        matches!(
            self,
            Self::Delay(_) | Self::Loss(_) | Self::SlowDisk(_) | Self::Clock(_) | Self::Cpu | Self::Memory
        )
    }

    /// Returns what this fault does to a pod.
    ///
    /// # Errors
    /// When this is a fault of machines.
    pub fn pod_effect(self) -> Result<PodEffect, EffectError> {
        Ok(match self {
            Self::Kill => PodEffect::Kill,
            Self::Restart => PodEffect::Delete,
            Self::Pause => PodEffect::Pause,
            Self::Cut => PodEffect::Cut,
            Self::Partition => PodEffect::Partition,
            Self::Delay(delay) => PodEffect::Delay(delay),
            Self::Loss(percent) => PodEffect::Loss(percent),
            Self::Dns => PodEffect::Dns,
            Self::Rollout => PodEffect::Rollout,
            Self::Cpu => PodEffect::Cpu,
            Self::Memory => PodEffect::Memory,
            _ => return Err(EffectError::HitsMachines(self.kind())),
        })
    }

    /// Returns the effects of this fault on groups of pods. Only a partition has more than one group.
    pub(crate) fn effects_on(self, groups: &[Vec<&Pod>]) -> Result<BTreeSet<Effect>, EffectError> {
        if let [pods] = groups {
            let effect = self.pod_effect()?;
            return Ok(pods.iter().map(|pod| Effect::Pod(pod.id, effect)).collect());
        }
        let members = (0..)
            .zip(groups)
            .flat_map(|(side, pods)| pods.iter().map(move |pod| (side, pod.id)));
        let members: Vec<(usize, usize)> = members.collect();
        let effects: BTreeSet<_> = members
            .iter()
            .flat_map(|(side, pod)| {
                let others = members.iter().filter(move |(other, _)| other != side);
                others.map(|(_, peer)| Effect::Pod(*pod, PodEffect::Apart(*peer)))
            })
            .collect();
        Some(effects)
            .filter(|effects| !effects.is_empty())
            .ok_or(EffectError::NoOtherPod)
    }

    /// Returns the effects of this fault on the given groups of machines.
    /// Only a partition has more than one group.
    ///
    /// # Errors
    /// When the fault would have no effect; the error says why.
    pub fn effects(
        self,
        groups: &[Vec<usize>],
        layout: &Layout,
        turn: usize,
    ) -> Result<BTreeSet<Effect>, EffectError> {
        let victims = groups.concat();
        let each = |effect: fn(usize) -> Effect| victims.iter().copied().map(effect).collect();
        let on = |is_hit: fn(&Machine) -> bool, effect: &dyn Fn(usize) -> Effect| -> BTreeSet<Effect> {
            let hit = victims.iter().filter(|victim| is_hit(&layout.machines[**victim]));
            hit.copied().map(effect).collect()
        };
        let others: Vec<usize> = (0..layout.machines.len())
            .filter(|machine| !victims.contains(machine))
            .collect();
        let inside = ends(&victims);
        let outside = ends(&others);
        let world = [&outside[..], &[End::Clients]].concat();
        let effects: BTreeSet<Effect> = match self {
            Self::Kill => each(Effect::Kill),
            Self::Restart => each(Effect::Stop),
            Self::Pause => each(Effect::Pause),
            Self::Wipe => on(|machine| machine.store, &Effect::Wipe),
            Self::SlowDisk(iops) => on(|machine| machine.store, &|machine| {
                Effect::SlowDisk(machine, iops)
            }),
            Self::FullDisk => on(|machine| machine.disk, &Effect::FullDisk),
            Self::HungDisk => on(|machine| machine.disk, &Effect::HungDisk),
            Self::PowerCut => match on(|machine| machine.disk, &Effect::PowerCut) {
                cut if cut.is_empty() => cut,
                cut => &cut | &on(|machine| !machine.disk, &Effect::Kill),
            },
            Self::Clock(seconds) => on(|_| true, &|machine| Effect::Clock(machine, seconds)),
            Self::Drain => on(|machine| machine.node || machine.api, &Effect::Drain),
            Self::Run => return Ok(BTreeSet::new()),
            Self::Dns | Self::Rollout | Self::Cpu | Self::Memory => {
                return Err(EffectError::HitsPods(self.kind()));
            }
            Self::Cut => both_ways(&inside, &world).map(Effect::Drop).collect(),
            Self::Partition if groups.len() > 1 => between(groups).map(Effect::Drop).collect(),
            Self::Partition => both_ways(&inside, &outside).map(Effect::Drop).collect(),
            Self::OneWay => one_way(&inside, &outside).map(Effect::Drop).collect(),
            Self::Bridge => {
                let mut members = layout.stores();
                members.retain(|member| others.contains(member));
                let beyond: Vec<usize> = in_turn(&members, turn).skip(1).collect();
                both_ways(&inside, &ends(&beyond)).map(Effect::Drop).collect()
            }
            Self::Delay(delay) => both_ways(&inside, &world)
                .map(|link| Effect::Delay(link, delay))
                .collect(),
            Self::Loss(percent) => both_ways(&inside, &world)
                .map(|link| Effect::Loss(link, percent))
                .collect(),
        };
        if effects.is_empty() {
            return Err(match self {
                Self::Wipe | Self::SlowDisk(_) => EffectError::NoMember,
                Self::FullDisk | Self::HungDisk | Self::PowerCut => EffectError::NoDisk,
                Self::Bridge => EffectError::NoBridge,
                Self::Drain => EffectError::NoNode,
                _ => EffectError::NoOtherSide,
            });
        }
        Ok(effects)
    }
}

fn ends(machines: &[usize]) -> Vec<End> {
    machines.iter().copied().map(End::Machine).collect()
}

fn one_way(senders: &[End], receivers: &[End]) -> impl Iterator<Item = Link> {
    let links_of = |&from: &End| receivers.iter().map(move |&to| Link { from, to });
    senders.iter().flat_map(links_of)
}

fn both_ways(these: &[End], those: &[End]) -> impl Iterator<Item = Link> {
    one_way(these, those).chain(one_way(those, these))
}

fn between(groups: &[Vec<usize>]) -> impl Iterator<Item = Link> {
    groups.iter().enumerate().flat_map(|(index, group)| {
        let group = ends(group);
        let later = ends(&groups[index + 1..].concat());
        both_ways(&group, &later).collect::<Vec<_>>()
    })
}

impl Effect {
    /// Returns the machine that this effect may take down, if any.
    pub fn downs(self) -> Option<usize> {
        match self {
            Self::Kill(machine)
            | Self::Stop(machine)
            | Self::Pause(machine)
            | Self::Wipe(machine)
            | Self::FullDisk(machine)
            | Self::PowerCut(machine)
            | Self::HungDisk(machine) => Some(machine),
            Self::SlowDisk(..)
            | Self::Drop(_)
            | Self::Delay(..)
            | Self::Loss(..)
            | Self::Clock(..)
            | Self::Pod(..)
            | Self::Drain(_)
            | Self::Run(_) => None,
        }
    }

    /// Whether this effect can't begin while `active` lasts.
    pub(crate) fn is_preempted_by(self, active: Self) -> bool {
        match (self, active) {
            (Self::Pod(_, PodEffect::Apart(_)) | Self::Drain(_), _) => self == active,
            (Self::Pod(pod, effect), Self::Pod(other, has)) => {
                pod == other && std::mem::discriminant(&effect) == std::mem::discriminant(&has)
            }
            (Self::Clock(machine, _), Self::Clock(other, _)) => machine == other,
            _ => self.downs().is_some() && self.downs() == active.downs(),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.kind())?;
        match self {
            Self::Delay(delay) => write!(f, " {}", shown(*delay)),
            Self::Loss(percent) => write!(f, " {percent}%"),
            Self::SlowDisk(iops) => write!(f, " {iops} IOPS"),
            Self::Clock(seconds) => write!(f, " {seconds:+} s"),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Effect, End, Fault};
    use crate::layout::Layout;

    /// Lists the links that the fault drops among three servers and a node, as `from>to`; `c`
    /// stands for the clients.
    fn dropped(fault: Fault, groups: &[Vec<usize>]) -> String {
        let mut layout = Layout::stacked(3);
        layout.machines.truncate(4);
        let end = |end| match end {
            End::Machine(machine) => machine.to_string(),
            End::Clients => "c".to_owned(),
        };
        let effects = fault.effects(groups, &layout, 0).unwrap();
        let links = effects.into_iter().map(|effect| match effect {
            Effect::Drop(link) => format!("{}>{}", end(link.from), end(link.to)),
            other => panic!("{other:?}"),
        });
        links.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_kind_of_partition_drops_its_own_links() {
        assert_eq!(dropped(Fault::Cut, &[vec![0]]), "0>1 0>2 0>3 0>c 1>0 2>0 3>0 c>0");
        assert_eq!(
            dropped(Fault::Partition, &[vec![0, 3]]),
            "0>1 0>2 1>0 1>3 2>0 2>3 3>1 3>2"
        );
        assert_eq!(
            dropped(Fault::Partition, &[vec![0], vec![1], vec![3]]),
            "0>1 0>3 1>0 1>3 3>0 3>1"
        );
        assert_eq!(dropped(Fault::OneWay, &[vec![0]]), "0>1 0>2 0>3");
        assert_eq!(dropped(Fault::Bridge, &[vec![0]]), "0>2 2>0");
    }

    #[test]
    fn a_bridge_between_a_worker_and_an_external_store_runs_without_an_effect() {
        for (victim, layout, is_idle) in [
            (6, Layout::external(3), true),
            (0, Layout::external(3), false),
            (3, Layout::stacked(3), false),
        ] {
            assert!(Fault::Bridge.effects(&[vec![victim]], &layout, 0).is_ok());
            assert_eq!(Fault::Bridge.idleness(&[victim], &layout).is_some(), is_idle);
        }
    }

    #[test]
    fn a_fault_without_an_effect_is_an_error() {
        let layout = Layout::stacked(1);
        assert!(Fault::Bridge.effects(&[vec![0]], &layout, 0).is_err());
        assert!(Fault::FullDisk.effects(&[vec![1]], &layout, 0).is_err());
        assert!(Fault::Partition.effects(&[vec![0, 1, 2, 3]], &layout, 0).is_err());
    }
}

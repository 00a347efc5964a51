//! Which machines or pods a fault hits. A target is resolved when its fault begins, because leaders change.

use crate::layout::{Duty, Layout, Leaders};
use crate::pods::{ParsePodsError, Pod, Pods};
use std::fmt;
use std::str::FromStr;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    Leader(Duty),
    /// A store member that isn't the leader.
    Follower,
    /// The largest minority of the store members, including the leader.
    /// If the API servers run on separate machines, also the largest minority of those.
    Minority,
    /// The smallest majority of the store members, including the leader.
    Majority,
    /// All machines except the worker nodes.
    ControlPlane,
    /// One machine with an API server.
    Server,
    /// One machine that only runs pods.
    Node,
    /// All machines of the named region. Without a name, regions are selected round-robin.
    Region(Option<String>),
    Machine(String),
    Pods(Pods),
    /// The machines that run these pods.
    NodeOf(Pods),
}

const FORMS: &str = "leader, leader:store, leader:scheduler, leader:controllers, follower, minority, majority, \
                     control-plane, server, node, region, region:NAME, machine:NAME, pod:SELECTOR, \
                     pods:SELECTOR, lease:NAME, and the last three after `node-of:`";

#[derive(Debug, thiserror::Error)]
pub enum ParseTargetError {
    #[error(transparent)]
    Pods(#[from] ParsePodsError),
    #[error("`node-of:` needs pods, not `{0}`")]
    NotPods(Target),
    #[error("unknown target `{text}`; targets: {FORMS}")]
    Unknown { text: String },
}

/// Why a target refers to no machine.
#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    #[error("no leader of the {0} is known")]
    NoLeader(Duty),
    #[error("the cluster has no second member of the store")]
    NoFollower,
    #[error("a minority needs a store of three or more members")]
    NoMinority,
    #[error("the cluster has no server")]
    NoServer,
    #[error("the cluster has no node beside its servers")]
    NoNode,
    #[error("the cluster has no regions")]
    NoRegions,
    #[error("no region `{name}`; regions: {}", .known.join(", "))]
    UnknownRegion { name: String, known: Vec<String> },
    #[error("no machine `{name}`; machines: {}", .known.join(", "))]
    UnknownMachine { name: String, known: Vec<String> },
}

impl Target {
    /// The pods that must be looked up to resolve this target.
    pub fn pods(&self) -> Option<&Pods> {
        match self {
            Self::Pods(pods) | Self::NodeOf(pods) => Some(pods),
            _ => None,
        }
    }

    /// Returns the machines that the target currently refers to. Where there are several candidates, `turn`
    /// selects among them round-robin. `pods` are those that were chosen for [`Self::pods`].
    ///
    /// # Errors
    /// When the cluster has no such machine, or the leader is unknown.
    pub(crate) fn resolve(
        &self,
        layout: &Layout,
        leaders: &Leaders,
        pods: &[Pod],
        turn: usize,
    ) -> Result<Vec<usize>, ResolveError> {
        let leader = |duty: Duty| {
            let known = leaders.get(&duty).copied();
            known.ok_or(ResolveError::NoLeader(duty))
        };
        let one = |candidates: Vec<usize>, missing: ResolveError| match in_turn(&candidates, turn).next() {
            Some(machine) => Ok(vec![machine]),
            None => Err(missing),
        };
        let followers = || {
            let leader = leader(Duty::Store)?;
            let mut members = layout.stores();
            members.retain(|member| *member != leader);
            Ok::<_, ResolveError>(members)
        };
        let with_leader = |count: usize| {
            let mut members = vec![leader(Duty::Store)?];
            members.extend(in_turn(&followers()?, turn).take(count - 1));
            Ok::<_, ResolveError>(members)
        };
        let members = layout.stores().len();
        match self {
            Self::Leader(duty) => Ok(vec![leader(*duty)?]),
            Self::Follower => one(followers()?, ResolveError::NoFollower),
            Self::Minority if members < 3 => Err(ResolveError::NoMinority),
            Self::Minority => {
                let mut minority = with_leader((members - 1) / 2)?;
                let servers = layout.select(|machine| machine.api && !machine.store);
                minority.extend(in_turn(&servers, turn).take(servers.len().saturating_sub(1) / 2));
                Ok(minority)
            }
            Self::Majority => with_leader(members / 2 + 1),
            Self::ControlPlane => Ok(layout.select(|machine| !machine.node)),
            Self::Server => one(layout.apis(), ResolveError::NoServer),
            Self::Node => one(layout.nodes(), ResolveError::NoNode),
            Self::Region(name) => region(layout, name.as_deref(), turn),
            Self::Machine(name) => machine(layout, name),
            Self::Pods(_) => Ok(Vec::new()),
            Self::NodeOf(_) => Ok(pods.iter().map(|pod| pod.machine).collect()),
        }
    }
}

/// Iterates over all candidates, starting at index `turn` and wrapping around.
pub(crate) fn in_turn<T: Copy>(candidates: &[T], turn: usize) -> impl Iterator<Item = T> {
    let count = candidates.len();
    (0..count).map(move |step| candidates[(turn % count + step) % count])
}

fn region(layout: &Layout, name: Option<&str>, turn: usize) -> Result<Vec<usize>, ResolveError> {
    let regions = layout.regions();
    let any = in_turn(&regions, turn).next().ok_or(ResolveError::NoRegions)?;
    let name = name.unwrap_or(any);
    if !regions.contains(&name) {
        return Err(ResolveError::UnknownRegion {
            name: name.to_owned(),
            known: regions.iter().map(ToString::to_string).collect(),
        });
    }
    Ok(layout.select(|machine| machine.region.as_deref() == Some(name)))
}

fn machine(layout: &Layout, name: &str) -> Result<Vec<usize>, ResolveError> {
    let full = format!("{}{name}", layout.prefix);
    let names: Vec<&str> = layout.machines.iter().map(|machine| &*machine.name).collect();
    let found = names.iter().position(|known| *known == name || *known == full);
    found
        .map(|machine| vec![machine])
        .ok_or_else(|| ResolveError::UnknownMachine {
            name: name.to_owned(),
            known: names.iter().map(ToString::to_string).collect(),
        })
}

impl FromStr for Target {
    type Err = ParseTargetError;

    fn from_str(text: &str) -> Result<Self, ParseTargetError> {
        let (word, name) = match text.split_once(':') {
            Some((word, name)) => (word, Some(name)),
            None => (text, None),
        };
        if let Some(pods) = name.and_then(|name| Pods::parse(word, name)) {
            return Ok(Self::Pods(pods?));
        }
        Ok(match (word, name) {
            ("node-of", Some(pods)) => match pods.parse()? {
                Self::Pods(pods) => Self::NodeOf(pods),
                other => return Err(ParseTargetError::NotPods(other)),
            },
            ("leader", None | Some("store")) => Self::Leader(Duty::Store),
            ("leader", Some("scheduler")) => Self::Leader(Duty::Scheduler),
            ("leader", Some("controllers")) => Self::Leader(Duty::Controllers),
            ("follower", None) => Self::Follower,
            ("minority", None) => Self::Minority,
            ("majority", None) => Self::Majority,
            ("control-plane", None) => Self::ControlPlane,
            ("server", None) => Self::Server,
            ("node", None) => Self::Node,
            ("region", name) => Self::Region(name.map(str::to_owned)),
            ("machine", Some(name)) => Self::Machine(name.to_owned()),
            _ => {
                return Err(ParseTargetError::Unknown {
                    text: text.to_owned(),
                });
            }
        })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader(duty) => write!(f, "leader:{duty}"),
            Self::Follower => f.write_str("follower"),
            Self::Minority => f.write_str("minority"),
            Self::Majority => f.write_str("majority"),
            Self::ControlPlane => f.write_str("control-plane"),
            Self::Server => f.write_str("server"),
            Self::Node => f.write_str("node"),
            Self::Region(None) => f.write_str("region"),
            Self::Region(Some(name)) => write!(f, "region:{name}"),
            Self::Machine(name) => write!(f, "machine:{name}"),
            Self::Pods(pods) => write!(f, "{pods}"),
            Self::NodeOf(pods) => write!(f, "node-of:{pods}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Target;
    use crate::layout::{Duty, Layout, Leaders};

    /// Resolves a target to machine names, with the last store member as the leader.
    fn names(layout: &Layout, target: &str, turn: usize) -> Result<String, Box<dyn std::error::Error>> {
        let leaders = Leaders::from([(Duty::Store, *layout.stores().last().unwrap())]);
        let machines = target.parse::<Target>()?.resolve(layout, &leaders, &[], turn)?;
        let names: Vec<&str> = machines
            .iter()
            .map(|machine| &layout.name(*machine)[5..])
            .collect();
        Ok(names.join(" "))
    }

    #[test]
    fn targets_are_found_in_both_topologies() {
        for (target, stacked, external) in [
            ("leader", "server-5", "store-5"),
            ("follower", "server-1", "store-1"),
            (
                "minority",
                "server-5 server-1",
                "store-5 store-1 server-1 server-2",
            ),
            (
                "majority",
                "server-5 server-1 server-2",
                "store-5 store-1 store-2",
            ),
            ("region:c", "server-3 node-3", "server-3 store-3 node-3"),
            ("machine:server-2", "server-2", "server-2"),
            ("machine:blue-node-2", "node-2", "node-2"),
        ] {
            assert_eq!(names(&Layout::stacked(5), target, 0).unwrap(), stacked);
            assert_eq!(names(&Layout::external(5), target, 0).unwrap(), external);
        }
    }

    #[test]
    fn consecutive_turns_reach_every_node() {
        let hit = [7, 8, 9].map(|turn| names(&Layout::stacked(3), "node", turn).unwrap());
        assert_eq!(hit, ["node-2", "node-3", "node-1"]);
    }

    #[test]
    fn what_does_not_exist_is_named() {
        let error = |target| names(&Layout::stacked(1), target, 0).unwrap_err().to_string();
        assert_eq!(error("region:d"), "no region `d`; regions: a, b, c");
        assert_eq!(error("leader:scheduler"), "no leader of the scheduler is known");
        assert!(error("minority").contains("three or more"));
        assert!(error("follower").contains("no second member"));
        assert!(error("server-1").contains("machine:NAME"));
    }
}

//! Names the victim of a fault by its role. Pods move and are renamed, so a machine or a position in a list
//! wouldn't hit the same in a repetition.

use crate::plan::Step;
use crate::pods::{Choice, Pods};
use crate::roster::{Labels, PodIdentity, PodState, Roster};
use crate::target::Target;
use std::time::Duration;

/// These labels change with a pod's version, or only repeat its name.
const VOLATILE_LABELS: [&str; 9] = [
    "pod-template-hash",
    "pod-template-generation",
    "controller-revision-hash",
    "controller-uid",
    "batch.kubernetes.io/controller-uid",
    "apps.kubernetes.io/pod-index",
    "app.kubernetes.io/version",
    "helm.sh/chart",
    "version",
];

type Running<'a> = (&'a PodIdentity, &'a PodState);

/// The pods behind a probe, or those of a workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Backends {
    Service { namespace: String, selector: Labels },
    Workload(String),
}

impl Backends {
    fn contains(&self, (pod, state): Running<'_>) -> bool {
        match self {
            Self::Service { namespace, selector } => pod.namespace == *namespace && selects(selector, state),
            Self::Workload(name) => pod.workload == *name,
        }
    }
}

/// Returns a step that hits the role which `step` has hit, if a pod's labels tell one.
///
/// `chosen` is the pod that the step's target has taken at the time `at`, and `node` its first victim.
/// `suspects` are the pods whose promises were broken.
pub(crate) fn by_role(
    step: &Step,
    chosen: Option<&str>,
    node: Option<&str>,
    at: Duration,
    roster: &Roster,
    suspects: &[&Backends],
) -> Option<Step> {
    let running = roster.running(at);
    let named = || {
        running
            .iter()
            .copied()
            .find(|(pod, _)| Some(&*pod.full_name()) == chosen)
    };
    let (victim, target, is_selected): (_, fn(Pods) -> Target, _) = match &step.groups.concat()[..] {
        [Target::Pods(_)] => (named()?, Target::Pods, true),
        [Target::NodeOf(_)] => (named()?, Target::NodeOf, true),
        [Target::Machine(_)] if step.pattern.is_none() => {
            (most_exposed(node?, &running, suspects)?, Target::NodeOf, false)
        }
        _ => return None,
    };
    let (selector, is_distinct) = role(victim, &running);
    // Among equal replicas, the user's own selector is as good as any.
    if selector.is_empty() || (is_selected && !is_distinct) {
        return None;
    }
    let namespace = victim.0.namespace.clone();
    let is_peer = |(pod, state): &&Running<'_>| pod.namespace == namespace && selects(&selector, state);
    let peers: Vec<_> = running.iter().filter(is_peer).collect();
    let turn = peers.iter().position(|(pod, _)| *pod == victim.0)?;
    let terms: Vec<_> = selector
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let choice = Choice::One(terms.join(","));
    Some(Step {
        groups: vec![vec![target(Pods { namespace, choice })]],
        turn,
        peers: peers.len(),
        ..step.clone()
    })
}

/// Returns the pod on this node whose loss most likely mattered. One that alone has its role comes first, because
/// a replicated front end fails with its only database.
fn most_exposed<'a>(node: &str, running: &[Running<'a>], suspects: &[&Backends]) -> Option<Running<'a>> {
    let is_suspect = |pod: Running<'_>| suspects.iter().any(|suspect| suspect.contains(pod));
    let candidates = running.iter().copied().filter(|candidate| {
        let (pod, state) = candidate;
        let is_everywhere = pod.workload.starts_with("DaemonSet ");
        state.node == node && (is_suspect(*candidate) || !(pod.is_of_system() || is_everywhere))
    });
    candidates.min_by_key(|candidate| {
        let own = shared_labels(*candidate);
        let stands_in = |other: &&Running<'_>| {
            other.0.workload == candidate.0.workload && other.1.node != node && shared_labels(**other) == own
        };
        (
            running.iter().any(|other| stands_in(&other)),
            !is_suspect(*candidate),
        )
    })
}

/// Returns the labels of a pod's role, and whether they tell it from other pods of its workload.
fn role(victim: Running<'_>, running: &[Running<'_>]) -> (Labels, bool) {
    let shared = shared_labels(victim);
    let mut siblings = running
        .iter()
        .filter(|(pod, _)| pod.workload == victim.0.workload);
    let is_distinct = siblings.any(|(_, state)| !selects(&shared, state));
    (shared, is_distinct)
}

/// The labels that last, without those that have the pod's name as their value.
fn shared_labels((pod, state): Running<'_>) -> Labels {
    let mut labels = state.labels.clone();
    labels.retain(|key, value| *value != pod.name && !VOLATILE_LABELS.contains(&key.as_str()));
    labels
}

fn selects(selector: &Labels, state: &PodState) -> bool {
    selector
        .iter()
        .all(|(key, value)| state.labels.get(key) == Some(value))
}

#[cfg(test)]
mod tests {
    use super::{Backends, by_role};
    use crate::roster::{Phase, Roster};
    use crate::{Layout, Plan};
    use std::time::Duration;

    /// Returns the role of a kill of the first node, or of the pod `chosen`. Each pod is a name, a node and labels.
    fn role(target: &str, chosen: Option<&str>, pods: &[(&str, u8, &str)], suspect: &str) -> Option<String> {
        let layout = Layout::stacked(3);
        let text = format!("faults: [{{fault: kill, target: '{target}', for: 1s}}]");
        let plan = Plan::from_scenario(text.as_bytes(), None, &layout).unwrap();
        let mut roster = Roster::default();
        for (name, node, labels) in pods {
            roster.sketch(0, name, Phase::Ready, &format!("blue-node-{node}"), labels);
            // What a pod has become after the fault doesn't count.
            roster.sketch(6, name, Phase::Ready, "elsewhere", "role=replica");
        }
        let (node, at) = (Some("blue-node-1"), Duration::from_secs(5));
        let suspect = Backends::Workload(suspect.to_owned());
        let step = by_role(&plan.steps[0], chosen, node, at, &roster, &[&suspect])?;
        Some(format!("{} {}", step.target(), step.turn))
    }

    #[test]
    fn a_machine_is_named_by_the_pod_that_had_no_stand_in() {
        let node = |pods, suspect| role("machine:node-1", None, pods, suspect);
        let singles = [
            ("api-x", 1, "app=api"),
            ("web-x", 1, "app=web,pod-template-hash=1"),
        ];
        assert_eq!(node(&singles, "web").unwrap(), "node-of:pod:default/app=web 0");
        let tiers = [
            ("web-x", 2, "app=web"),
            ("web-y", 1, "app=web"),
            ("db-x", 1, "app=db"),
        ];
        assert_eq!(node(&tiers, "web").unwrap(), "node-of:pod:default/app=db 0");
        assert_eq!(node(&tiers[..2], "web").unwrap(), "node-of:pod:default/app=web 1");
        assert_eq!(node(&tiers[..1], "web"), None);
    }

    #[test]
    fn a_pod_is_named_by_its_role_and_never_by_its_name() {
        let pod = |pods| role("pod:app=db", Some("default/db-1"), pods, "db");
        let roles = [
            ("db-0", 1, "app=db,n=db-0,role=replica"),
            ("db-1", 2, "app=db,n=db-1,role=primary"),
        ];
        assert_eq!(pod(&roles).unwrap(), "pod:default/app=db,role=primary 0");
        let names = [("db-0", 1, "app=db,n=db-0"), ("db-1", 2, "app=db,n=db-1")];
        assert_eq!(pod(&names), None);
        assert_eq!(pod(&[("db-0", 1, "app=db"), ("db-1", 2, "app=db")]), None);
    }
}

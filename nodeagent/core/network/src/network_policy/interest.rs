//! Decides which pods of other nodes an agent watches: those that the policies of its own pods name as peers.
//!
//! Invariants:
//! - The watches select every pod that the rules can depend on.
//!   They may select more, because the rules apply each policy's selectors again.
//! - Peers only ever allow traffic. So rules that are planned from an incomplete list allow less, never more.

use super::LocalPod;
use super::peers::terms;
use super::selection::{Direction, Selection};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyPeer};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kuberules::selector::{self, Operator, Requirement, Selector};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of pod watches. It lets each of 110 pods have a namespace of its own.
pub const MAX_PEER_WATCHES: usize = 128;
/// Beyond this many selector comparisons, or pairs of a namespace and a pod selector, all pods are watched.
const MAX_COMPARISONS: usize = 5_000_000;
const MAX_PAIRS: usize = 20_000;
/// The maximum size of a watch's label selector, which is part of a URL. Larger requirements are left out.
const MAX_SELECTOR_BYTES: usize = 1024;

/// One watch of pods. The default selects all pods of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerWatch {
    /// `None` for all namespaces.
    pub namespace: Option<String>,
    requirements: Arc<BTreeSet<Requirement>>,
}

/// The peers that the policies of some local pods name. They don't depend on Namespaces or on other pods.
#[derive(Debug, Default)]
pub struct NamedPeers {
    /// A watch with a namespace selector stands for one in each selected namespace.
    watches: Vec<(Option<LabelSelector>, PeerWatch)>,
    reads_namespaces: bool,
    reads_all_pods: bool,
}

/// What the policies of a node's pods read of the cluster.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PeerInterest {
    pub pods: BTreeSet<PeerWatch>,
    /// Whether a peer has a namespace selector. If so, `pods` is only complete if all Namespaces are known.
    pub reads_namespaces: bool,
}

impl PeerWatch {
    /// Returns the label selector as a query parameter takes it. It is empty if it selects all pods.
    pub fn label_selector(&self) -> String {
        self.requirements
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(",")
    }

    fn covers(&self, other: &Self) -> bool {
        (self.namespace.is_none() || self.namespace == other.namespace)
            && self.requirements.is_subset(&other.requirements)
    }
}

impl NamedPeers {
    pub fn new(policies: &[Arc<NetworkPolicy>], local: &[LocalPod]) -> Self {
        let mut named = Self::default();
        for (own, policies) in Selection::new(policies, local).policies {
            for (policy, _) in policies {
                named.reads_all_pods |= names_ports_of_any_pod(policy);
                for peer in peers(policy) {
                    named.reads_namespaces |= peer.namespace_selector.is_some();
                    named.reads_all_pods |= named.watches.len() > MAX_PAIRS;
                    if !named.reads_all_pods {
                        named.watches.extend(watch_of(peer, own));
                    }
                }
            }
        }
        named.watches.shrink_to_fit();
        named
    }
}

/// Returns the watches for all peers that a node's pods name.
pub fn peer_interest(all: &[Arc<NamedPeers>], namespaces: &[Arc<Namespace>]) -> PeerInterest {
    let mut interest = PeerInterest {
        pods: BTreeSet::new(),
        reads_namespaces: all.iter().any(|named| named.reads_namespaces),
    };
    let mut reads_all_pods = all.iter().any(|named| named.reads_all_pods);
    let mut comparisons = 0_usize;
    for (among, watch) in all.iter().flat_map(|named| &named.watches) {
        let cost = among.as_ref().map_or(0, terms);
        comparisons = comparisons.saturating_add(cost.saturating_mul(namespaces.len()));
        reads_all_pods |= comparisons > MAX_COMPARISONS || interest.pods.len() > MAX_PAIRS;
        if reads_all_pods {
            break;
        }
        let Some(among) = among else {
            interest.pods.insert(watch.clone());
            continue;
        };
        let known = namespaces.iter().map(|namespace| &namespace.metadata);
        let chosen = known.filter(|meta| selector::selects(among, meta.labels.as_ref()));
        interest.pods.extend(chosen.map(|meta| PeerWatch {
            namespace: meta.name.clone(),
            requirements: Arc::clone(&watch.requirements),
        }));
    }
    interest.pods = if reads_all_pods {
        [PeerWatch::default()].into()
    } else {
        bounded(interest.pods)
    };
    interest
}

fn peers(policy: &NetworkPolicy) -> impl Iterator<Item = &NetworkPolicyPeer> {
    let isolating = |direction| policy.spec.iter().filter(move |_| isolates(policy, direction));
    let ingress = isolating(Direction::Ingress).flat_map(|spec| spec.ingress.iter().flatten());
    let egress = isolating(Direction::Egress).flat_map(|spec| spec.egress.iter().flatten());
    let from = ingress.flat_map(|rule| rule.from.iter().flatten());
    from.chain(egress.flat_map(|rule| rule.to.iter().flatten()))
}

fn isolates(policy: &NetworkPolicy, direction: Direction) -> bool {
    Direction::for_policy(policy).any(|isolated| isolated == direction)
}

/// Whether an egress rule has a named port, and destinations that no selector describes.
/// Any pod may have that port.
fn names_ports_of_any_pod(policy: &NetworkPolicy) -> bool {
    let mut rules = policy.spec.iter().flat_map(|spec| spec.egress.iter().flatten());
    isolates(policy, Direction::Egress)
        && rules.any(|rule| {
            let to = rule.to.as_deref().unwrap_or_default();
            let mut ports = rule.ports.iter().flatten();
            ports.any(|port| matches!(port.port, Some(IntOrString::String(_))))
                && (to.is_empty() || to.iter().any(|peer| peer.ip_block.is_some()))
        })
}

fn watch_of(peer: &NetworkPolicyPeer, own: &str) -> Option<(Option<LabelSelector>, PeerWatch)> {
    let among = peer.namespace_selector.as_ref();
    let pods = peer.pod_selector.as_ref();
    if among.is_none() && pods.is_none() {
        return None;
    }
    let watch = PeerWatch {
        namespace: among.is_none().then(|| own.to_owned()),
        requirements: Arc::new(pods.map(requirements).unwrap_or_default()),
    };
    Some((among.filter(|among| !selector::is_empty(among)).cloned(), watch))
}

/// Returns the requirements that a request can carry.
/// A stored policy may have others, such as invalid label values.
fn requirements(source: &LabelSelector) -> BTreeSet<Requirement> {
    let mut all = Selector::from_label_selector(source).requirements;
    let mut room = MAX_SELECTOR_BYTES;
    all.retain(|requirement| {
        let text = requirement.to_string();
        let is_sendable = text.len() < room
            && !requirement.values.iter().any(String::is_empty)
            && selector::parse(&text)
                .is_ok_and(|read| read.requirements == std::slice::from_ref(requirement));
        if is_sendable {
            room -= text.len() + 1;
        }
        is_sendable
    });
    all.into_iter().collect()
}

/// Widens the watches until there are at most [`MAX_PEER_WATCHES`], and drops those that another one covers.
fn bounded(exact: BTreeSet<PeerWatch>) -> BTreeSet<PeerWatch> {
    let fits = |watches: &BTreeSet<PeerWatch>| watches.len() <= MAX_PEER_WATCHES;
    let mut watches = if fits(&exact) {
        exact
    } else {
        let wider = [one_for_each_namespace(&exact), across_namespaces(&exact)];
        let fitting = wider.into_iter().find(fits);
        fitting.unwrap_or_else(|| [PeerWatch::default()].into())
    };
    // The watches of all namespaces sort first. Only they and those of its own namespace can cover a watch.
    let sorted: Vec<_> = watches.iter().collect();
    let wide = &sorted[..sorted.partition_point(|watch| watch.namespace.is_none())];
    let mut covered = Vec::new();
    for group in sorted.chunk_by(|one, other| one.namespace == other.namespace) {
        for &watch in group {
            if wide
                .iter()
                .chain(group)
                .any(|&other| other != watch && other.covers(watch))
            {
                covered.push(watch.clone());
            }
        }
    }
    for watch in &covered {
        watches.remove(watch);
    }
    watches
}

/// Merges the watches of each namespace into one.
fn one_for_each_namespace(watches: &BTreeSet<PeerWatch>) -> BTreeSet<PeerWatch> {
    let mut merged: BTreeMap<Option<String>, Arc<BTreeSet<Requirement>>> = BTreeMap::new();
    for watch in watches {
        let known = merged.entry(watch.namespace.clone());
        known
            .and_modify(|known| *known = Arc::new(either(known, &watch.requirements)))
            .or_insert_with(|| watch.requirements.clone());
    }
    let watch = |(namespace, requirements)| PeerWatch {
        namespace,
        requirements,
    };
    merged.into_iter().map(watch).collect()
}

/// Extends each watch that has a label selector to all namespaces, so that equal selectors share one watch.
fn across_namespaces(watches: &BTreeSet<PeerWatch>) -> BTreeSet<PeerWatch> {
    let widen = |watch: &PeerWatch| PeerWatch {
        namespace: watch.namespace.clone().filter(|_| watch.requirements.is_empty()),
        requirements: watch.requirements.clone(),
    };
    watches.iter().map(widen).collect()
}

/// Returns requirements that hold for a pod if all of `one` or all of `other` hold.
/// `app=a` and `app=b` become `app in (a,b)`.
fn either(one: &BTreeSet<Requirement>, other: &BTreeSet<Requirement>) -> BTreeSet<Requirement> {
    let lists_values =
        |requirement: &&Requirement| matches!(requirement.operator, Operator::Equals | Operator::In);
    let mut both: BTreeSet<Requirement> = one.intersection(other).cloned().collect();
    let mut room = MAX_SELECTOR_BYTES;
    for left in one.difference(other).filter(lists_values) {
        let mut candidates = other.iter().filter(lists_values);
        let Some(right) = candidates.find(|right| right.key == left.key) else {
            continue;
        };
        let union = Requirement::new(&left.key, Operator::In, left.values.iter().chain(&right.values));
        if let Some(rest) = room.checked_sub(union.to_string().len()) {
            room = rest;
            both.insert(union);
        }
    }
    both
}

#[cfg(test)]
mod tests {
    use super::{Arc, MAX_PEER_WATCHES, NamedPeers, PeerInterest};
    use crate::network_policy::PolicyInput;
    use crate::network_policy::tests::{input, object};
    use serde_json::{Value, json};

    /// Names the peers of each pod separately.
    fn peer_interest(input: &PolicyInput) -> PeerInterest {
        let named = input
            .local
            .chunks(1)
            .map(|pod| Arc::new(NamedPeers::new(&input.policies, pod)));
        super::peer_interest(&named.into_iter().collect::<Vec<_>>(), &input.namespaces)
    }

    fn watches(input: &PolicyInput) -> Vec<String> {
        let all = peer_interest(input).pods.into_iter();
        all.map(|watch| {
            let namespace = watch.namespace.as_deref().unwrap_or("*");
            format!("{namespace}:{}", watch.label_selector())
        })
        .collect()
    }

    fn from(peers: Value) -> Value {
        json!({"ingress": [{"from": peers}]})
    }

    fn app(name: &str) -> Value {
        json!({"podSelector": {"matchLabels": {"app": name}}})
    }

    #[test]
    fn only_the_peers_of_policies_that_select_a_local_pod_are_watched_and_each_once() {
        let mut unselected = from(json!([app("x")]));
        unselected["podSelector"] = json!({"matchLabels": {"app": "absent"}});
        let unused_direction = json!({"policyTypes": ["Ingress"], "egress": [{"to": [app("y")]}]});
        let input = input(&[
            (
                "shop",
                from(json!([app("a"), {"ipBlock": {"cidr": "10.0.0.0/8"}}])),
            ),
            ("shop", json!({"egress": [{"to": [app("a"), app("b")]}]})),
            ("shop", unselected),
            ("shop", unused_direction),
            ("elsewhere", from(json!([app("z")]))),
        ]);
        assert_eq!(watches(&input), ["shop:app=a", "shop:app=b"]);
        assert!(!peer_interest(&input).reads_namespaces);
    }

    #[test]
    fn a_namespace_selector_becomes_its_namespaces_and_a_wider_watch_replaces_narrower_ones() {
        let other = json!({"namespaceSelector": {"matchLabels": {"name": "other"}}});
        let mut anywhere = app("a");
        anywhere["namespaceSelector"] = json!({});
        let input = input(&[
            ("shop", from(json!([other, anywhere, app("a")]))),
            ("other", from(json!([app("b")]))),
        ]);
        assert_eq!(watches(&input), ["*:app=a", "other:"]);
        assert!(peer_interest(&input).reads_namespaces);
    }

    #[test]
    fn a_named_port_of_unselected_destinations_needs_all_pods() {
        let to = |to: Value| {
            input(&[(
                "shop",
                json!({"egress": [{"to": to, "ports": [{"port": "http"}]}]}),
            )])
        };
        assert_eq!(watches(&to(json!([]))), ["*:"]);
        assert_eq!(watches(&to(json!([{"ipBlock": {"cidr": "10.0.0.0/8"}}]))), ["*:"]);
        assert_eq!(watches(&to(json!([app("a")]))), ["shop:app=a"]);
    }

    #[test]
    fn a_requirement_that_no_request_can_carry_is_left_out() {
        let labels = json!({"app": "a", "odd": "x,y", "spaced": "x y"});
        let input = input(&[("shop", from(json!([{"podSelector": {"matchLabels": labels}}])))]);
        assert_eq!(watches(&input), ["shop:app=a"]);
    }

    #[test]
    fn too_many_watches_are_widened() {
        let names: Vec<_> = (0..=MAX_PEER_WATCHES)
            .map(|number| format!("n{number:03}"))
            .collect();
        let apps: Value = names.iter().map(|name| app(name)).collect();
        let merged = format!("shop:app in ({})", names.join(","));
        assert_eq!(watches(&input(&[("shop", from(apps))])), [merged]);

        for (mut peer, expected) in [(app("a"), "*:app=a"), (json!({}), "*:")] {
            peer["namespaceSelector"] = json!({"matchLabels": {"team": "x"}});
            let mut input = input(&[("shop", from(json!([peer])))]);
            let namespace = |name| object(json!({"metadata": {"name": name, "labels": {"team": "x"}}}));
            input.namespaces = names.iter().map(namespace).collect();
            assert_eq!(watches(&input), [expected]);
        }
    }
}

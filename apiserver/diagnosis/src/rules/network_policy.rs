//! NetworkPolicies that cut pods off. What a policy is meant to allow isn't known, so only a blocked Service
//! and blocked DNS are failures.

use super::service::{number, workload_for};
use crate::context::{APPLY_WINDOW, Context, metadata, selector, selects, workload_of};
use crate::finding::Finding;
use crate::kind::{self, Kind};
use crate::references::pod_selector;
use crate::report::Reference;
use crate::words::{labelled, list};
use jsontree::{Value, json};
use kuberules::address::sloppy_cidr;
use kuberules::built_in::Part;
use kubeview::core_v1::{Pod, Service};
use kubeview::networking_v1::{NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort};
use kubeview::{List, View};
use std::net::IpAddr;

const RULE: &str = "network-policy";
/// So many pods of a policy are examined.
const SAMPLE: usize = 16;

/// Reads the policies that isolate a pod in one direction. A plugin that enforces them in the agent's place
/// may have policies of its own that allow more, so none counts then.
fn isolating(context: &Context<'_>, pod: &Value, direction: &str) -> impl Iterator<Item = Value> {
    context
        .visible(kind::NETWORK_POLICY, metadata(pod).namespace())
        .filter(move |policy| {
            let spec = NetworkPolicy::new(policy).spec();
            !Pod::new(pod).spec().host_network()
                && spec.policy_types().contains(direction)
                && selects(&selector(spec.pod_selector()), metadata(pod))
                && context.runs(Part::NetworkPolicy) == Some(true)
        })
}

/// Whether a rule's ports include this one. A name counts as a match unless the receiving pod is known.
fn covers<'a>(
    ports: List<'a, NetworkPolicyPort<'a>>,
    protocol: &str,
    port: i64,
    pod: Option<&Value>,
) -> bool {
    ports.is_empty()
        || ports
            .iter()
            .filter(|one| one.protocol().unwrap_or("TCP") == protocol)
            .any(|one| {
                let Some(given) = one.port() else { return true };
                let first = pod.map_or(given.as_i64().or(Some(port)), |pod| number(given, pod));
                first.is_some_and(|first| (first..=one.end_port().unwrap_or(first)).contains(&port))
            })
}

/// Whether a rule's peers match anything, or may.
fn has_peer<'a>(context: &Context<'_>, namespace: &str, peers: List<'a, NetworkPolicyPeer<'a>>) -> bool {
    peers.is_empty()
        || peers.iter().any(|peer| {
            let pods = selector(peer.pod_selector());
            let has_pods = |namespace: &str| {
                !peer.pod_selector().is_set()
                    || context
                        .source
                        .select(kind::POD, namespace, &pods)
                        .is_none_or(|found| !found.is_empty())
                    || workload_for(context, namespace, &pods).is_some()
            };
            match peer.namespace_selector().present() {
                None => has_pods(namespace),
                Some(wanted) => context
                    .source
                    .select(kind::NAMESPACE, "", &selector(wanted))
                    .is_none_or(|all| all.len() > SAMPLE || all.iter().any(|one| has_pods(&one.name))),
            }
        })
}

/// Describes the namespaceSelectors of a rule's peers that are known to match no namespace.
fn lost_namespaces<'a>(context: &Context<'_>, peers: List<'a, NetworkPolicyPeer<'a>>) -> Vec<String> {
    let given = peers
        .iter()
        .filter_map(|peer| peer.namespace_selector().present());
    let lost = given.take(SAMPLE).map(selector).filter(|wanted| {
        let found = context.source.select(kind::NAMESPACE, "", wanted);
        found.is_some_and(|all| all.is_empty())
    });
    lost.map(|wanted| format!("The namespaceSelector {wanted} matches no namespace"))
        .collect()
}

/// Reports a Service if nobody may connect to any of its ports on this pod.
pub(super) fn blocked(context: &Context<'_>, service: &Value, pod: &Value) -> Option<Finding> {
    let ports = Service::new(service).spec().ports().iter().take(SAMPLE);
    let targets: Vec<_> = ports
        .filter_map(|port| Some((port.protocol(), number(port.target_port()?, pod)?)))
        .collect();
    let mut why = format!("no rule allows port {}", targets.first()?.1);
    let mut remedy = "Allow its clients in an ingress rule. A rule names the pod's port, not the Service's.";
    let mut lost = Vec::new();
    let mut policies = Vec::new();
    for policy in isolating(context, pod, "Ingress") {
        if context.age(&policy) < APPLY_WINDOW {
            return None;
        }
        for rule in NetworkPolicy::new(&policy).spec().ingress() {
            if targets
                .iter()
                .any(|(protocol, port)| covers(rule.ports(), protocol, *port, Some(pod)))
            {
                if has_peer(context, metadata(pod).namespace(), rule.from()) {
                    return None;
                }
                why = "the allowed sources match no pod".to_owned();
                lost.extend(lost_namespaces(context, rule.from()));
                remedy = if lost.is_empty() {
                    "Correct the selectors of its sources. A podSelector alone matches only in the policy's namespace."
                } else {
                    "Correct the namespaceSelector, or label the clients' namespace. \
                     Every namespace has its name in the label kubernetes.io/metadata.name."
                };
            }
        }
        policies.push(Reference::to(&policy));
    }
    let first = policies.first()?.clone();
    let finding = Finding::failing(
        RULE,
        &format!("NetworkPolicies block all traffic to it: {why}."),
        remedy,
    );
    Some(
        finding
            .evidence(&labelled(
                "Its pods are isolated by",
                &list(policies.iter().map(|policy| &policy.name)),
            ))
            .all_evidence(lost)
            .see(Some(first)),
    )
}

/// Whether a rule of a policy in `namespace` includes this pod, or may.
fn admits<'a>(
    context: &Context<'_>,
    namespace: &str,
    peers: List<'a, NetworkPolicyPeer<'a>>,
    pod: &Value,
) -> bool {
    peers.is_empty() || peers.iter().any(|peer| may_select(context, namespace, peer, pod))
}

fn may_select(context: &Context<'_>, namespace: &str, peer: NetworkPolicyPeer<'_>, pod: &Value) -> bool {
    let home = metadata(pod).namespace();
    let is_in_namespace = match peer.namespace_selector().present() {
        None => peer.ip_block().is_set() || home == namespace,
        Some(wanted) => context
            .find(&kind::NAMESPACE.named("", home))
            .is_none_or(|found| selects(&selector(wanted), metadata(&found))),
    };
    is_in_namespace
        && (!peer.pod_selector().is_set() || selects(&selector(peer.pod_selector()), metadata(pod)))
}

fn is_in_block(peer: NetworkPolicyPeer<'_>, address: IpAddr) -> bool {
    let has_it = |range: &str| sloppy_cidr(range).is_some_and(|range| range.contains(&address));
    has_it(peer.ip_block().cidr()) && !peer.ip_block().except().iter().any(has_it)
}

/// Reports a workload that names a Service which policies keep it from. Without a `port`, any one suffices.
pub(super) fn between(
    context: &Context<'_>,
    workload: &Value,
    service: &Value,
    port: Option<i64>,
) -> Option<Finding> {
    let has_policies = |object: &Value| {
        context
            .all(kind::NETWORK_POLICY, metadata(object).namespace())
            .is_some_and(|all| !all.is_empty())
    };
    if !has_policies(workload) && !has_policies(service) {
        return None;
    }
    let pod_of = |object: &Value| {
        if Kind::from_object(object) == kind::POD {
            return Some(object.clone());
        }
        let selector = pod_selector(object)?;
        context.pods(metadata(object).namespace(), &selector)?.next()
    };
    let client = pod_of(workload).filter(|pod| !Pod::new(pod).spec().host_network())?;
    // A program often gets its own address, to tell it to others.
    let server = pod_of(service).filter(|pod| workload_of(pod) != workload_of(&client))?;
    let ports = Service::new(service).spec().ports().iter().take(SAMPLE);
    let ports = ports.filter(|one| port.is_none_or(|port| port == one.port()));
    let targets: Vec<_> = ports
        .filter_map(|one| Some((one.protocol(), number(one.target_port()?, &server)?)))
        .collect();
    let first = targets.first()?.1;
    let sides = [("Egress", &client, &server), ("Ingress", &server, &client)];
    sides.into_iter().find_map(|(direction, isolated, peer)| {
        let mut policies = Vec::new();
        let mut lost = Vec::new();
        for policy in isolating(context, isolated, direction) {
            let spec = NetworkPolicy::new(&policy).spec();
            let rules = match direction {
                "Egress" => spec
                    .egress()
                    .iter()
                    .map(|rule| (rule.ports(), rule.to()))
                    .collect::<Vec<_>>(),
                _ => spec
                    .ingress()
                    .iter()
                    .map(|rule| (rule.ports(), rule.from()))
                    .collect::<Vec<_>>(),
            };
            for (ports, peers) in rules {
                if targets
                    .iter()
                    .any(|(protocol, port)| covers(ports, protocol, *port, Some(&server)))
                {
                    if admits(context, metadata(isolated).namespace(), peers, peer) {
                        return None;
                    }
                    lost.extend(lost_namespaces(context, peers));
                }
            }
            if context.age(&policy) < APPLY_WINDOW {
                return None;
            }
            policies.push(Reference::to(&policy));
        }
        let policy = policies.first()?.clone();
        let cause = format!(
            "It addresses the {}, but NetworkPolicies block that.",
            Reference::to(service)
        );
        let home = metadata(peer).namespace();
        let hint = if home == metadata(isolated).namespace() {
            String::new()
        } else {
            format!(" That takes a namespaceSelector, such as kubernetes.io/metadata.name={home}.")
        };
        let remedy = format!(
            "Allow the {} and port {first} in an {} rule.{hint}",
            workload_of(peer),
            direction.to_lowercase()
        );
        let finding = Finding::warning(RULE, &cause, &remedy).evidence(&format!(
            "The {} is isolated by the {}",
            workload_of(isolated),
            list(policies)
        ));
        Some(finding.all_evidence(lost).see(Some(policy)))
    })
}

pub(super) fn examine(context: &Context<'_>, policy: &Value) -> Option<Finding> {
    if context.age(policy) < APPLY_WINDOW {
        return None;
    }
    let spec = NetworkPolicy::new(policy).spec();
    let namespace = metadata(policy).namespace();
    let selected = selector(spec.pod_selector());
    let mut pods = context.pods(namespace, &selected)?.take(SAMPLE).peekable();
    if pods.peek().is_none() && !selected.is_empty() && workload_for(context, namespace, &selected).is_none()
    {
        return Some(
            Finding::warning(
                RULE,
                "It selects no pod, so it has no effect.",
                "Correct its podSelector.",
            )
            .evidence(&format!("Its podSelector is {selected}")),
        );
    }
    spec.policy_types()
        .contains("Egress")
        .then(|| pods.find_map(|pod| egress(context, &pod)))?
}

fn egress(context: &Context<'_>, pod: &Value) -> Option<Finding> {
    let namespace = metadata(pod).namespace();
    let service = context.find(&kind::SERVICE.named("kube-system", "kube-dns"));
    let address = service
        .as_ref()
        .and_then(|dns| dns["spec"]["clusterIP"].as_str()?.parse().ok());
    let uses_built_in_dns = !matches!(Pod::new(pod).spec().dns_policy(), "None" | "Default")
        && context.runs(Part::Dns) != Some(false)
        && service.as_ref().is_none_or(|dns| pod_selector(dns).is_none());
    // Nodes judge the built-in DNS as this pod.
    let dns = json!({"metadata": {"namespace": "kube-system", "labels": {"k8s-app": "kube-dns"}}});
    let mut reaches_any = false;
    let mut reaches_dns = false;
    let mut names = Vec::new();
    let mut lost = Vec::new();
    for policy in isolating(context, pod, "Egress") {
        for rule in NetworkPolicy::new(&policy).spec().egress() {
            let has_peer = has_peer(context, namespace, rule.to());
            let has_server = if uses_built_in_dns {
                let reaches = |peer: NetworkPolicyPeer<'_>| match address.filter(|_| peer.ip_block().is_set())
                {
                    Some(address) => is_in_block(peer, address),
                    None => may_select(context, namespace, peer, &dns),
                };
                rule.to().is_empty() || rule.to().iter().any(reaches)
            } else {
                has_peer
            };
            reaches_any |= has_peer;
            reaches_dns |= has_server && covers(rule.ports(), "UDP", 53, None);
            if !has_peer {
                lost.extend(lost_namespaces(context, rule.to()));
            }
        }
        names.push(metadata(&policy).name().to_owned());
    }
    let workload = workload_of(pod);
    let finding = if names.is_empty() || reaches_dns {
        return None;
    } else if !reaches_any {
        Finding::warning(
            RULE,
            &format!("It blocks all connections that the {workload} opens, and its DNS queries."),
            "Add egress rules for what these pods need, and check the selectors of those that exist.",
        )
    } else {
        Finding::failing(
            RULE,
            &format!("It blocks the DNS queries of the {workload}."),
            "Add an egress rule for port 53, over UDP and TCP. The cluster's DNS counts as the pods of kube-system \
             with the label k8s-app=kube-dns.",
        )
    };
    Some(
        finding
            .evidence(&labelled("Its pods are isolated by", &list(names)))
            .all_evidence(lost)
            .see(Some(workload)),
    )
}

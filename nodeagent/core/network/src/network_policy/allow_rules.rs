//! The nftables rules that accept what one policy allows in one direction.

use super::budget::{Meter, RULE, SET};
use super::peers::{Member, Peers};
use super::selection::{Direction, namespace};
use super::{PolicyError, dns};
use crate::ranges::{Range, Ranges, port_number};
use k8s_openapi::api::core::v1::{ContainerPort, Pod};
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct AllowRules<'a> {
    pub policy: &'a NetworkPolicy,
    pub direction: Direction,
    /// The pods of this node that the policy selects.
    pub selected: &'a [Member<'a>],
    pub peers: &'a Peers<'a>,
}

/// The ports of one protocol in one rule.
#[derive(Default)]
struct Ports<'a> {
    numbers: Vec<Range>,
    names: BTreeSet<&'a str>,
}

/// A match expression of an nftables rule. The default matches every packet.
#[derive(Default)]
struct Condition {
    text: String,
    entries: usize,
}

impl AllowRules<'_> {
    pub fn rules(&self, meter: &mut Meter) -> Result<String, PolicyError> {
        let spec = self.policy.spec.iter();
        let rules: Vec<_> = match self.direction {
            Direction::Ingress => {
                let rules = spec.flat_map(|spec| spec.ingress.iter().flatten());
                rules
                    .map(|rule| (rule.from.as_deref(), rule.ports.as_deref()))
                    .collect()
            }
            Direction::Egress => {
                let rules = spec.flat_map(|spec| spec.egress.iter().flatten());
                rules
                    .map(|rule| (rule.to.as_deref(), rule.ports.as_deref()))
                    .collect()
            }
        };
        let mut text = String::new();
        let mut queries = BTreeSet::new();
        for (peers, ports) in rules {
            let (peers, ports) = (peers.unwrap_or_default(), ports.unwrap_or_default());
            text += &self.rule(peers, ports, meter)?;
            if matches!(self.direction, Direction::Egress) {
                queries.extend(dns::rules(
                    namespace(&self.policy.metadata),
                    peers,
                    ports,
                    self.peers,
                )?);
            }
        }
        meter.add_entries(queries.len().saturating_mul(RULE + SET))?;
        text.extend(queries);
        Ok(text)
    }

    /// Generates the nftables rules for one policy rule. An empty list of peers or ports matches everything.
    fn rule(
        &self,
        peers: &[NetworkPolicyPeer],
        ports: &[NetworkPolicyPort],
        meter: &mut Meter,
    ) -> Result<String, PolicyError> {
        let family = self.peers.family;
        let policy_namespace = namespace(&self.policy.metadata);
        let addresses = (!peers.is_empty())
            .then(|| self.peers.addresses(policy_namespace, peers, meter))
            .transpose()?;
        let ports = self.port_conditions(ports, addresses.as_ref(), meter)?;
        let field = match self.direction {
            Direction::Ingress => format!("{} saddr", family.header()),
            Direction::Egress => format!("{} daddr", family.header()),
        };
        let peers = match addresses {
            Some(addresses) => Condition::one_of(&field, &addresses.addresses(family)),
            None => Some(Condition::default()),
        };
        let Some(peers) = peers else {
            return Ok(String::new());
        };
        let rules = ports.iter().map(|ports| {
            meter.add_entries(RULE.saturating_add(peers.entries).saturating_add(ports.entries))?;
            Ok(format!("{}{}accept\n", peers.text, ports.text))
        });
        rules.collect()
    }

    /// Returns the port match expressions, of which a packet must satisfy one.
    /// There are at most two per protocol.
    fn port_conditions(
        &self,
        ports: &[NetworkPolicyPort],
        peers: Option<&Ranges>,
        meter: &mut Meter,
    ) -> Result<Vec<Condition>, PolicyError> {
        if ports.is_empty() {
            return Ok(vec![Condition::default()]);
        }
        let mut conditions = Vec::new();
        for (protocol, Ports { numbers, names }) in by_protocol(ports)? {
            let field = format!("meta l4proto {protocol} th dport");
            conditions.extend(Condition::one_of(
                &field,
                &numbers.into_iter().collect::<Ranges>().ports(),
            ));
            if names.is_empty() {
                continue;
            }
            // A named port refers to a container port of the destination pod.
            let destinations = match self.direction {
                Direction::Ingress => self.selected.to_vec(),
                Direction::Egress => self.peers.at(peers, meter)?,
            };
            let mut elements = BTreeSet::new();
            for (address, pod) in destinations {
                meter.add_comparisons(container_ports(pod).count().max(1))?;
                let named = container_ports(pod).filter(|port| {
                    port.name.as_deref().is_some_and(|name| names.contains(name))
                        && protocol_name(port.protocol.as_deref()) == Some(protocol)
                });
                let numbers = named.filter_map(|port| port_number(port.container_port));
                elements.extend(numbers.map(|number| format!("{address} . {number}")));
                meter.has_room(elements.len())?;
            }
            let field = format!(
                "meta l4proto {protocol} {} daddr . th dport",
                self.peers.family.header()
            );
            conditions.extend(Condition::set(&field, &elements.into_iter().collect::<Vec<_>>()));
        }
        Ok(conditions)
    }
}

impl Condition {
    /// Builds a match for any of `elements`. Returns `None` if there are none.
    fn one_of(field: &str, elements: &[String]) -> Option<Self> {
        match elements {
            [single] => Some(Self {
                text: format!("{field} {single} "),
                entries: 1,
            }),
            _ => Self::set(field, elements),
        }
    }

    fn set(field: &str, elements: &[String]) -> Option<Self> {
        (!elements.is_empty()).then(|| Self {
            text: format!("{field} {{ {} }} ", elements.join(", ")),
            entries: SET.saturating_add(elements.len()),
        })
    }
}

fn by_protocol(ports: &[NetworkPolicyPort]) -> Result<BTreeMap<&'static str, Ports<'_>>, PolicyError> {
    let mut found: BTreeMap<&str, Ports<'_>> = BTreeMap::new();
    for port in ports {
        let protocol = protocol_name(port.protocol.as_deref()).ok_or(PolicyError::Invalid("protocol"))?;
        let ports = found.entry(protocol).or_default();
        match (&port.port, port.end_port) {
            (None, None) => ports.numbers.push((0, u16::MAX.into())),
            (Some(IntOrString::String(name)), None) => ports.names.extend([name.as_str()]),
            (Some(IntOrString::Int(first)), last) => {
                let range = port_number(*first).zip(port_number(last.unwrap_or(*first)));
                let range = range.filter(|(first, last)| first <= last);
                let (first, last) = range.ok_or(PolicyError::Invalid("port"))?;
                ports.numbers.push((first.into(), last.into()));
            }
            (_, Some(_)) => return Err(PolicyError::Invalid("endPort")),
        }
    }
    Ok(found)
}

fn protocol_name(protocol: Option<&str>) -> Option<&'static str> {
    match protocol {
        None | Some("TCP") => Some("tcp"),
        Some("UDP") => Some("udp"),
        Some("SCTP") => Some("sctp"),
        Some(_) => None,
    }
}

pub fn container_ports(pod: &Pod) -> impl Iterator<Item = &ContainerPort> {
    let containers = pod.spec.iter().flat_map(|spec| {
        let init = spec.init_containers.iter().flatten();
        let sidecars = init.filter(|container| container.restart_policy.as_deref() == Some("Always"));
        spec.containers.iter().chain(sidecars)
    });
    containers.flat_map(|container| container.ports.iter().flatten())
}

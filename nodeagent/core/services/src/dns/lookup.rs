//! Looks up names in the cluster's DNS zone.

use super::zone::{DNS_NAMESPACE, DNS_SERVICE, DnsZone, PortRecord, ServiceRecords, dashed};
use kuberules::dns_settings::Entry;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The result of looking up a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Lookup<'a> {
    Hosts(Hosts<'a>),
    Alias(&'a str),
    /// The names of an address.
    Names(BTreeSet<String>),
    /// The name `dns-version`.
    Version,
    /// The cluster domain itself.
    Apex,
    /// The name exists, but has no records.
    NoData,
    /// There is no such name in the cluster.
    NxDomain,
    /// The name is outside the cluster's zone.
    OutOfZone,
}

/// The addresses and ports behind a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Hosts<'a> {
    /// The labels of the name that the hosts share, such as their Service's.
    pub(super) parent: &'a [&'a str],
    pub(super) hosts: Vec<Host<'a>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Host<'a> {
    /// The label of an endpoint below the parent's name.
    pub(super) label: Option<&'a str>,
    pub(super) address: IpAddr,
    /// The sorted ports.
    pub(super) ports: &'a [PortRecord],
}

impl DnsZone {
    /// Looks up a name. `labels` are in lower case, from left to right, without the root.
    pub(super) fn find<'a>(&'a self, labels: &'a [&'a str]) -> Lookup<'a> {
        if !self.contains(labels) {
            return Lookup::OutOfZone;
        }
        match &labels[..labels.len() - self.domain.len()] {
            [] => Lookup::Apex,
            // Namespaces aren't watched. Each one has pod names, and those with Services have Service names.
            ["svc" | "pod"] | [_, "pod"] | [DNS_NAMESPACE, "svc"] => Lookup::NoData,
            [namespace, "svc"] if self.services.contains_key(*namespace) => Lookup::NoData,
            ["dns-version"] => Lookup::Version,
            ["ns", "dns"] => {
                let addresses = self.server.iter().flat_map(|server| &server.addresses);
                hosts(labels, addresses.copied().map(without_ports).collect())
            }
            // CoreDNS ignores one or two labels before a pod's name.
            [rest @ .., address, _, "pod"] if rest.len() <= 2 => hosts(
                labels,
                undashed(address)
                    .map(without_ports)
                    .into_iter()
                    .collect::<Vec<_>>(),
            ),
            [rest @ .., service, namespace, "svc"] => match self.service(namespace, service) {
                Some(ServiceRecords {
                    external_name: Some(target),
                    ..
                }) if rest.is_empty() && target.parse::<IpAddr>().is_err() => Lookup::Alias(target),
                Some(records) if records.external_name.is_none() => {
                    self.find_in_service(labels, rest.len(), records)
                }
                _ => Lookup::NxDomain,
            },
            _ => Lookup::NxDomain,
        }
    }

    /// Like [`Self::find`], and with the administrator's hosts and aliases.
    pub(super) fn find_host<'a>(&'a self, labels: &'a [&'a str]) -> Lookup<'a> {
        match self.find(labels) {
            Lookup::OutOfZone => match self.custom.find(labels) {
                Some(Entry::Addresses(all)) => {
                    hosts(labels, all.iter().copied().map(without_ports).collect())
                }
                Some(Entry::Alias(target)) => Lookup::Alias(target),
                None => Lookup::OutOfZone,
            },
            found => found,
        }
    }

    /// Whether a name outside the zone is probably a search for one inside, such as `web-0.web` before that
    /// pod is ready, or a reverse lookup.
    pub fn may_be_meant(&self, labels: &[String]) -> bool {
        let [_, .., last] = labels else {
            return true;
        };
        let mut namespaces = self.services.iter();
        last == "arpa"
            || labels.iter().any(|label| label == "svc")
            || namespaces.any(|(namespace, services)| namespace == last || services.contains_key(last))
    }

    /// Whether a name is in the cluster's domain.
    pub(super) fn contains(&self, labels: &[&str]) -> bool {
        let split = labels.len().checked_sub(self.domain.len());
        split.is_some_and(|split| labels[split..] == *self.domain)
    }

    /// Looks up a name whose first `depth` labels are below the name of the Service with these `records`.
    fn find_in_service<'a>(
        &'a self,
        labels: &'a [&'a str],
        depth: usize,
        records: &'a ServiceRecords,
    ) -> Lookup<'a> {
        let (rest, parent) = labels.split_at(depth);
        let endpoints = || {
            let endpoints = self.endpoints(parent[1], parent[0]).into_iter();
            endpoints.map(|endpoint| Host {
                label: Some(&endpoint.label),
                address: endpoint.address,
                ports: &endpoint.ports,
            })
        };
        let all = || -> Vec<Host<'a>> {
            let host = |address: &IpAddr| Host {
                label: None,
                address: *address,
                ports: &records.ports,
            };
            match records.addresses.as_slice() {
                [] => endpoints().collect(),
                addresses => addresses.iter().map(host).collect(),
            }
        };
        match rest {
            [] => hosts(parent, all()),
            [protocol] if protocol.starts_with('_') => {
                let any = records.ports.iter().any(|port| port.protocol == bare(protocol));
                if any { Lookup::NoData } else { Lookup::NxDomain }
            }
            [label] => {
                // An IPv6 address has several spellings.
                let respelled = undashed(label).map(dashed);
                let is_named =
                    |host: &Host<'_>| host.label == Some(label) || host.label == respelled.as_deref();
                hosts(parent, endpoints().filter(is_named).collect())
            }
            [port, protocol] => {
                let wanted = (bare(port), bare(protocol));
                let with_port = |host: Host<'a>| {
                    let order = |port: &PortRecord| (port.name.as_str(), port.protocol.as_str()).cmp(&wanted);
                    let at = host.ports.binary_search_by(order).ok()?;
                    let ports = &host.ports[at..=at];
                    Some(Host { ports, ..host })
                };
                hosts(parent, all().into_iter().filter_map(with_port).collect())
            }
            _ => Lookup::NxDomain,
        }
    }

    /// Looks up a name for a PTR query. It scans all Services and slices, because such queries are too rare
    /// to justify an index by address.
    pub(super) fn find_pointer<'a>(&'a self, labels: &'a [&'a str]) -> Lookup<'a> {
        let Some(address) = reversed_address(labels) else {
            return self.find(labels);
        };
        let domain = self.domain.join(".");
        let stored = self.services.iter().flat_map(|(namespace, services)| {
            let services = services.iter();
            services.map(move |(service, records)| (namespace.as_str(), service.as_str(), records))
        });
        let server = self.service(DNS_NAMESPACE, DNS_SERVICE);
        let mut services = stored.chain(server.map(|records| (DNS_NAMESPACE, DNS_SERVICE, records)));
        if let Some((namespace, service, _)) =
            services.find(|(_, _, records)| records.addresses.contains(&address))
        {
            return Lookup::Names([format!("{service}.{namespace}.svc.{domain}")].into());
        }
        let name = |(label, key): (&str, &str)| {
            let (namespace, service) = key.split_once('/')?;
            Some(format!("{label}.{service}.{namespace}.svc.{domain}"))
        };
        let names: BTreeSet<String> = self.endpoints_at(address).filter_map(name).collect();
        if names.is_empty() {
            Lookup::OutOfZone
        } else {
            Lookup::Names(names)
        }
    }
}

fn hosts<'a>(parent: &'a [&'a str], hosts: Vec<Host<'a>>) -> Lookup<'a> {
    if hosts.is_empty() {
        // CoreDNS returns NXDOMAIN for a headless Service without ready endpoints.
        return Lookup::NxDomain;
    }
    Lookup::Hosts(Hosts { parent, hosts })
}

fn without_ports<'a>(address: IpAddr) -> Host<'a> {
    Host {
        label: None,
        address,
        ports: &[],
    }
}

/// Removes the underscore before the name of a port or a protocol. It is optional.
fn bare(label: &str) -> &str {
    label.strip_prefix('_').unwrap_or(label)
}

fn undashed(label: &str) -> Option<IpAddr> {
    if let Ok(address) = label.replace('-', ".").parse::<Ipv4Addr>() {
        return Some(IpAddr::V4(address));
    }
    let address = label.replace('-', ":").parse::<Ipv6Addr>().ok()?;
    Some(IpAddr::V6(address))
}

/// The address that a name under `in-addr.arpa` or `ip6.arpa` stands for.
fn reversed_address(labels: &[&str]) -> Option<IpAddr> {
    match labels {
        [d, c, b, a, "in-addr", "arpa"] => format!("{a}.{b}.{c}.{d}")
            .parse::<Ipv4Addr>()
            .ok()
            .map(IpAddr::V4),
        [nibbles @ .., "ip6", "arpa"] if nibbles.len() == 32 => {
            let mut bits: u128 = 0;
            for nibble in nibbles.iter().rev() {
                if nibble.len() != 1 {
                    return None;
                }
                bits = bits << 4 | u128::from(u8::from_str_radix(nibble, 16).ok()?);
            }
            Some(IpAddr::V6(Ipv6Addr::from_bits(bits)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::zone::dashed;
    use super::{reversed_address, undashed};

    #[test]
    fn addresses_survive_being_written_as_labels() {
        for text in ["10.0.0.1", "fd00::1", "::1", "fd00::"] {
            let address = text.parse().expect("an address");
            assert_eq!(undashed(&dashed(address)), Some(address), "{text}");
        }
        assert_eq!(undashed("web-0"), None);
        let labels = ["4", "3", "2", "1", "in-addr", "arpa"];
        assert_eq!(
            reversed_address(&labels),
            Some("1.2.3.4".parse().expect("an address"))
        );
    }
}

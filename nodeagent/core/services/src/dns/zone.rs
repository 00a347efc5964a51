//! The contents of the zone: Services and EndpointSlices, reduced to what queries need.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kuberules::dns_settings::{CustomNameError, CustomNames};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

pub(super) use kuberules::built_in::{DNS_NAME as DNS_SERVICE, NAMESPACE as DNS_NAMESPACE};

/// The zone of one cluster. Keys are `namespace/name`.
#[derive(Debug, Clone, Default)]
pub struct DnsZone {
    /// The labels of the cluster domain in lower case, such as `["cluster", "local"]`.
    pub(super) domain: Vec<String>,
    /// The records of Services by namespace, then name.
    pub(super) services: BTreeMap<String, BTreeMap<String, ServiceRecords>>,
    /// The records of this server. They stand in for the Service `kube-dns` if the cluster has none.
    pub(super) server: Option<ServiceRecords>,
    pub(super) custom: CustomNames,
    slices: BTreeMap<String, SliceRecords>,
    by_service: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ServiceRecords {
    /// The cluster IPs. Empty for a headless Service.
    pub(super) addresses: Vec<IpAddr>,
    pub(super) external_name: Option<String>,
    /// The sorted ports.
    pub(super) ports: Vec<PortRecord>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct PortRecord {
    pub(super) name: String,
    /// The protocol in lower case.
    pub(super) protocol: String,
    pub(super) port: u16,
}

#[derive(Debug, Clone, Default)]
struct SliceRecords {
    service: String,
    /// The ready endpoints, sorted by address.
    endpoints: Vec<EndpointRecord>,
}

/// One address behind a Service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EndpointRecord {
    pub(super) address: IpAddr,
    /// The endpoint's DNS label below the Service's name: its hostname, or its address with dashes.
    pub(super) label: String,
    /// The sorted ports. A slice's endpoints share one list, because there may be thousands of
    /// ports and endpoints.
    pub(super) ports: Arc<[PortRecord]>,
}

/// What a zone needs to know of a changed or deleted object.
#[derive(Debug, Serialize, Deserialize)]
pub struct ZoneChange {
    key: String,
    content: Content,
}

#[derive(Debug, Serialize, Deserialize)]
enum Content {
    Service(Option<ServiceRecords>),
    Slice(Option<ReadyAddresses>),
}

#[derive(Debug, Serialize, Deserialize)]
struct ReadyAddresses {
    service: String,
    ports: Arc<[PortRecord]>,
    /// Each address with its label.
    addresses: BTreeSet<(IpAddr, String)>,
}

impl ZoneChange {
    pub fn service(key: &str, service: Option<&Service>) -> Self {
        Self {
            key: key.to_owned(),
            content: Content::Service(service.map(service_records)),
        }
    }

    pub fn slice(key: &str, slice: Option<&EndpointSlice>) -> Self {
        Self {
            key: key.to_owned(),
            content: Content::Slice(slice.and_then(ready_addresses)),
        }
    }
}

impl DnsZone {
    /// A zone without any records, for `domain` such as `cluster.local`.
    pub fn new(domain: &str) -> Self {
        Self {
            domain: domain
                .trim_matches('.')
                .to_ascii_lowercase()
                .split('.')
                .map(str::to_owned)
                .collect(),
            ..Self::default()
        }
    }

    /// Sets the addresses at which this zone is served.
    #[must_use]
    pub fn served_at(mut self, addresses: Vec<IpAddr>) -> Self {
        let port = |(name, protocol): (&str, &str)| PortRecord {
            name: name.to_owned(),
            protocol: protocol.to_owned(),
            port: 53,
        };
        self.server = Some(ServiceRecords {
            addresses,
            external_name: None,
            ports: [("dns", "udp"), ("dns-tcp", "tcp")].map(port).into(),
        });
        self
    }

    /// Takes the valid hosts and aliases from the data of the ConfigMap `kube-dns`, and returns its mistakes.
    #[must_use]
    pub fn set_custom_names(&mut self, data: &BTreeMap<String, String>) -> Vec<CustomNameError> {
        let (names, mistakes) = CustomNames::parse(data, &self.domain.join("."));
        self.custom = names;
        mistakes
    }

    pub fn apply(&mut self, ZoneChange { key, content }: ZoneChange) {
        match content {
            Content::Service(Some(records)) => self.insert_service(&key, records),
            Content::Service(None) => self.remove_service(&key),
            Content::Slice(Some(slice)) => self.insert_slice(&key, slice),
            Content::Slice(None) => self.remove_slice(&key),
        }
    }

    /// Takes the Services and endpoints of `other`. The hosts and aliases stay.
    pub fn replace_records(&mut self, other: Self) {
        let custom = std::mem::take(&mut self.custom);
        *self = Self { custom, ..other };
    }

    pub fn set_service(&mut self, key: &str, service: &Service) {
        self.apply(ZoneChange::service(key, Some(service)));
    }

    fn insert_service(&mut self, key: &str, records: ServiceRecords) {
        let Some((namespace, name)) = key.split_once('/') else {
            return;
        };
        self.services
            .entry(namespace.to_owned())
            .or_default()
            .insert(name.to_owned(), records);
    }

    pub fn remove_service(&mut self, key: &str) {
        let Some((namespace, name)) = key.split_once('/') else {
            return;
        };
        if let Some(services) = self.services.get_mut(namespace) {
            services.remove(name);
            if services.is_empty() {
                self.services.remove(namespace);
            }
        }
    }

    pub fn set_slice(&mut self, key: &str, slice: &EndpointSlice) {
        self.apply(ZoneChange::slice(key, Some(slice)));
    }

    fn insert_slice(&mut self, key: &str, slice: ReadyAddresses) {
        self.remove_slice(key);
        let ReadyAddresses {
            service,
            ports,
            addresses,
        } = slice;
        let record = |(address, label)| EndpointRecord {
            address,
            label,
            ports: Arc::clone(&ports),
        };
        let endpoints = addresses.into_iter().map(record).collect();
        self.by_service
            .entry(service.clone())
            .or_default()
            .insert(key.to_owned());
        self.slices
            .insert(key.to_owned(), SliceRecords { service, endpoints });
    }

    pub fn remove_slice(&mut self, key: &str) {
        let Some(slice) = self.slices.remove(key) else {
            return;
        };
        if let Some(keys) = self.by_service.get_mut(&slice.service) {
            keys.remove(key);
            if keys.is_empty() {
                self.by_service.remove(&slice.service);
            }
        }
    }

    /// Returns the ready endpoints of a Service, without duplicates across slices.
    pub(super) fn endpoints(&self, namespace: &str, service: &str) -> Vec<&EndpointRecord> {
        let keys = self.by_service.get(&format!("{namespace}/{service}"));
        let all: BTreeSet<&EndpointRecord> = keys
            .into_iter()
            .flatten()
            .filter_map(|key| self.slices.get(key))
            .flat_map(|slice| &slice.endpoints)
            .collect();
        all.into_iter().collect()
    }

    pub(super) fn service(&self, namespace: &str, name: &str) -> Option<&ServiceRecords> {
        let stored = self
            .services
            .get(namespace)
            .and_then(|services| services.get(name));
        let is_server = (namespace, name) == (DNS_NAMESPACE, DNS_SERVICE);
        stored.or(self.server.as_ref().filter(|_| is_server))
    }

    /// Returns the label and the Service's key of each ready endpoint with this address.
    pub(super) fn endpoints_at(&self, address: IpAddr) -> impl Iterator<Item = (&str, &str)> {
        self.slices.values().flat_map(move |slice| {
            let first = slice
                .endpoints
                .partition_point(|endpoint| endpoint.address < address);
            let from_first = slice.endpoints[first..].iter();
            let found = from_first.take_while(move |endpoint| endpoint.address == address);
            found.map(|endpoint| (endpoint.label.as_str(), slice.service.as_str()))
        })
    }
}

fn service_records(service: &Service) -> ServiceRecords {
    let spec = service.spec.clone().unwrap_or_default();
    let addresses = if spec.cluster_ips.as_ref().is_some_and(|ips| !ips.is_empty()) {
        spec.cluster_ips.unwrap_or_default()
    } else {
        spec.cluster_ip.into_iter().collect()
    };
    let external = spec.type_.as_deref() == Some("ExternalName");
    let mut records = ServiceRecords {
        // The cluster IP "None" of a headless Service doesn't parse and is skipped.
        addresses: addresses.iter().filter_map(|ip| ip.parse().ok()).collect(),
        external_name: spec.external_name.filter(|_| external),
        ports: spec
            .ports
            .into_iter()
            .flatten()
            .filter_map(|port| port_record(port.name, port.protocol, Some(port.port)))
            .collect(),
    };
    records.ports.sort();
    records
}

/// Returns `None` for a slice that belongs to no Service.
fn ready_addresses(slice: &EndpointSlice) -> Option<ReadyAddresses> {
    let namespace = slice.metadata.namespace.as_deref().unwrap_or_default();
    let service = slice
        .metadata
        .labels
        .as_ref()?
        .get("kubernetes.io/service-name")?;
    let mut ports: Vec<PortRecord> = slice
        .ports
        .iter()
        .flatten()
        .filter_map(|port| port_record(port.name.clone(), port.protocol.clone(), port.port))
        .collect();
    ports.sort();
    let ports: Arc<[PortRecord]> = ports.into();
    let mut addresses = BTreeSet::new();
    for endpoint in slice.endpoints.iter().flatten() {
        // An unset condition counts as ready. With `publishNotReadyAddresses`, endpoints are already
        // marked as ready.
        let ready = endpoint
            .conditions
            .as_ref()
            .and_then(|conditions| conditions.ready);
        if ready == Some(false) {
            continue;
        }
        for address in &endpoint.addresses {
            let Ok(address) = address.parse::<IpAddr>() else {
                continue;
            };
            let label = match endpoint.hostname.as_deref() {
                Some(hostname) if !hostname.is_empty() => hostname.to_ascii_lowercase(),
                _ => dashed(address),
            };
            addresses.insert((address, label));
        }
    }
    Some(ReadyAddresses {
        service: format!("{namespace}/{service}"),
        ports,
        addresses,
    })
}

/// Formats an address as a DNS label, such as `10-0-0-1` or `fd00--1`.
/// A label can't begin or end with a dash.
pub(super) fn dashed(address: IpAddr) -> String {
    let label = address.to_string().replace(['.', ':'], "-");
    let zero_if = |needed: bool| if needed { "0" } else { "" };
    format!(
        "{}{label}{}",
        zero_if(label.starts_with('-')),
        zero_if(label.ends_with('-'))
    )
}

fn port_record(name: Option<String>, protocol: Option<String>, port: Option<i32>) -> Option<PortRecord> {
    Some(PortRecord {
        name: name.unwrap_or_default().to_ascii_lowercase(),
        protocol: protocol.unwrap_or_else(|| "TCP".to_owned()).to_ascii_lowercase(),
        port: u16::try_from(port?).ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::DnsZone;
    use serde_json::json;

    #[test]
    fn the_addresses_of_a_slice_share_one_list_of_ports() {
        let slice = json!({"metadata": {"namespace": "n", "labels": {"kubernetes.io/service-name": "s"}},
            "addressType": "IPv4", "ports": [{"port": 80}],
            "endpoints": [{"addresses": ["10.0.0.1", "10.0.0.2"]}]});
        let mut zone = DnsZone::new("cluster.local");
        zone.set_slice("n/s-1", &serde_json::from_value(slice).expect("a slice"));
        let endpoints = zone.endpoints("n", "s");
        assert_eq!(endpoints[0].ports.as_ptr(), endpoints[1].ports.as_ptr());
    }
}

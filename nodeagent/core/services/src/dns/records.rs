//! Builds the records for a name of the zone. Follows `plugin/backend_lookup.go` of CoreDNS 1.14.

use super::lookup::{Host, Hosts, Lookup};
use super::zone::{DNS_NAMESPACE, DNS_SERVICE, DnsZone};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::rdata::{A, AAAA, CNAME, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The TTL of all records in seconds, which is CoreDNS's default.
const TTL: u32 = 5;
/// The version of the DNS specification, served as the TXT record `dns-version`.
const SPECIFICATION: &str = "1.1.0";
/// The limit for the pairs of an address and a port in an SRV response. No message holds as many.
const MAX_LOCATIONS: usize = 8192;

/// Adds the records that `found` has for the question.
pub(super) fn add_records(reply: &mut Message, zone: &DnsZone, question: &Query, found: &Lookup<'_>) {
    let kind = question.query_type();
    let mut data: Vec<RData> = match (found, kind) {
        (Lookup::Hosts(found), RecordType::A | RecordType::AAAA) => {
            let addresses: BTreeSet<IpAddr> = found.hosts.iter().map(|host| host.address).collect();
            let all = addresses.into_iter().map(address);
            all.filter(|data| data.record_type() == kind).collect()
        }
        (Lookup::Hosts(found), RecordType::SRV) => locations(found, &mut reply.additionals),
        (Lookup::Alias(target), RecordType::CNAME) => {
            full_name(target).map(alias).into_iter().collect::<Vec<_>>()
        }
        (Lookup::Names(names), RecordType::PTR) => {
            let targets = names.iter().filter_map(|name| full_name(name));
            targets.map(|target| RData::PTR(PTR(target))).collect()
        }
        (Lookup::Version, RecordType::TXT) => TXT::try_new([SPECIFICATION.as_bytes()].into_iter())
            .map(RData::TXT)
            .into_iter()
            .collect::<Vec<_>>(),
        (Lookup::Apex, RecordType::SOA) => authority(zone)
            .map(|record| record.data)
            .into_iter()
            .collect::<Vec<_>>(),
        (Lookup::Apex, RecordType::NS) => name_server(zone, &mut reply.additionals)
            .into_iter()
            .collect::<Vec<_>>(),
        _ => Vec::new(),
    };
    // Rotate the records for each query, because most clients use only the first.
    if let Some(first) = usize::from(reply.metadata.id).checked_rem(data.len()) {
        data.rotate_left(first);
    }
    reply.add_answers(data.into_iter().map(|data| record(question.name(), data)));
}

/// Returns an SRV record for each name and port, and adds the addresses of those names to `additionals`.
fn locations(found: &Hosts<'_>, additionals: &mut Vec<Record>) -> Vec<RData> {
    // All pairs of an address and a port get an equal share of a total weight of 100.
    let count: usize = found.hosts.iter().map(|host| host.ports.len().max(1)).sum();
    let weight = u16::try_from(100 / count.max(1)).unwrap_or(1).max(1);
    let parent = found.parent.join(".");
    let name = |host: &Host<'_>| match host.label {
        Some(label) => full_name(&format!("{label}.{parent}")),
        None => full_name(&parent),
    };
    let pairs = found
        .hosts
        .iter()
        .flat_map(|host| host.ports.iter().map(move |port| (host, port.port)));
    let mut ports = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    let mut data = Vec::new();
    for (host, port) in pairs.take(MAX_LOCATIONS) {
        let Some(target) = name(host) else { continue };
        if addresses.insert((host.label, host.address)) {
            additionals.push(record(&target, address(host.address)));
        }
        if ports.insert((host.label, port)) {
            data.push(RData::SRV(SRV::new(0, weight, port, target)));
        }
    }
    data
}

/// Returns the zone's NS record, and adds the server's addresses to `additionals`.
fn name_server(zone: &DnsZone, additionals: &mut Vec<Record>) -> Option<RData> {
    let name = full_name(&format!(
        "{DNS_SERVICE}.{DNS_NAMESPACE}.svc.{}",
        zone.domain.join(".")
    ))?;
    let addresses = &zone.service(DNS_NAMESPACE, DNS_SERVICE)?.addresses;
    additionals.extend(addresses.iter().map(|ip| record(&name, address(*ip))));
    Some(RData::NS(NS(name)))
}

/// Builds the zone's SOA record, which tells resolvers how long to cache a negative response.
pub(super) fn authority(zone: &DnsZone) -> Option<Record> {
    let domain = zone.domain.join(".");
    let soa = SOA::new(
        full_name(&format!("ns.dns.{domain}"))?,
        full_name(&format!("hostmaster.{domain}"))?,
        1,
        7200,
        1800,
        86400,
        TTL,
    );
    Some(record(&full_name(&domain)?, RData::SOA(soa)))
}

pub(super) fn record(name: &Name, data: RData) -> Record {
    Record::from_rdata(name.clone(), TTL, data)
}

pub(super) fn alias(target: Name) -> RData {
    RData::CNAME(CNAME(target))
}

fn address(address: IpAddr) -> RData {
    match address {
        IpAddr::V4(address) => RData::A(A(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA(address)),
    }
}

pub(super) fn full_name(text: &str) -> Option<Name> {
    let mut name = Name::from_ascii(text).ok()?;
    name.set_fqdn(true);
    Some(name)
}

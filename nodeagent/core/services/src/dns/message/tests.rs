//! Tests of DNS responses as clients see them.

use super::{DnsOutcome, finish_chase, respond};
use crate::dns::DnsZone;
use hickory_proto::op::{Edns, Message, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use serde_json::{Value, json};

fn zone() -> DnsZone {
    let mut zone = DnsZone::new("cluster.local").served_at(vec![[10, 96, 0, 10].into()]);
    for (key, spec) in [
        (
            "default/web",
            json!({"clusterIP": "10.96.0.5", "clusterIPs": ["10.96.0.5"],
            "ports": [{"name": "http", "port": 80, "protocol": "TCP"}]}),
        ),
        (
            "default/db",
            json!({"clusterIP": "None", "clusterIPs": ["None"],
            "ports": [{"name": "sql", "port": 5432}]}),
        ),
        (
            "default/dual",
            json!({"clusterIPs": ["10.96.0.6", "fd01::6"],
            "ports": [{"name": "b", "port": 53, "protocol": "UDP"}, {"name": "a", "port": 53}, {"name": "c", "port": 9}]}),
        ),
        ("default/six", json!({"clusterIP": "None"})),
        ("default/twice", external("in.default.svc.cluster.local")),
        ("default/leaves", external("out.default.svc.cluster.local.")),
        ("default/dangling", external("none.default.svc.cluster.local")),
        ("default/loop", external("loop.default.svc.cluster.local")),
        ("default/address", external("192.0.2.1")),
        ("default/empty", json!({"clusterIP": "None"})),
        ("default/out", external("example.com")),
        ("default/in", external("web.default.svc.cluster.local")),
    ] {
        zone.set_service(
            key,
            &serde_json::from_value(json!({"spec": spec})).expect("a service"),
        );
    }
    set_slice(
        &mut zone,
        "default/db-1",
        "db",
        json!([
            {"addresses": ["10.244.1.2"], "hostname": "db-0", "conditions": {"ready": true}},
            {"addresses": ["10.244.1.3"], "conditions": {}},
            {"addresses": ["10.244.1.4"], "hostname": "db-2", "conditions": {"ready": false}},
        ]),
    );
    set_slice(
        &mut zone,
        "default/web-1",
        "web",
        json!([{"addresses": ["10.244.1.9"]}]),
    );
    let six = json!([{"addresses": ["fd00::1:2"]}, {"addresses": ["fd00:1::"]}]);
    set_slice(&mut zone, "default/six-1", "six", six);
    zone
}

fn external(name: &str) -> Value {
    json!({"type": "ExternalName", "externalName": name})
}

fn set_slice(zone: &mut DnsZone, key: &str, service: &str, endpoints: Value) {
    let slice = json!({"metadata": {"namespace": "default", "labels": {"kubernetes.io/service-name": service}},
        "addressType": "IPv4", "endpoints": endpoints, "ports": [{"name": "sql", "port": 5432, "protocol": "TCP"}]});
    zone.set_slice(key, &serde_json::from_value(slice).expect("a slice"));
}

fn query(name: &str, kind: RecordType) -> Vec<u8> {
    let mut message = Message::query();
    message.metadata.id = 6;
    message.add_query(Query::query(Name::from_ascii(name).expect("a name"), kind));
    message.to_vec().expect("encodable")
}

/// Returns the response to a query as `CODE: record data, …`, with the records sorted.
fn ask(zone: &DnsZone, name: &str, kind: RecordType) -> String {
    match respond(zone, &query(name, kind), true) {
        DnsOutcome::Reply(bytes) => {
            let message = Message::from_vec(&bytes).expect("decodable");
            assert_eq!(message.metadata.id, 6);
            let mut data: Vec<String> = message
                .answers
                .iter()
                .map(|record| record.data.to_string())
                .collect();
            data.sort();
            match message.metadata.response_code {
                ResponseCode::NoError => data.join(" | "),
                code => format!("{code:?}"),
            }
        }
        other => format!("{other:?}")
            .chars()
            .take_while(char::is_ascii_alphanumeric)
            .collect(),
    }
}

#[test]
fn every_kind_of_name_is_answered_by_the_specification() {
    let zone = zone();
    for (name, kind, expected) in [
        ("web.default.svc.cluster.local.", RecordType::A, "10.96.0.5"),
        ("WEB.Default.svc.cluster.LOCAL.", RecordType::A, "10.96.0.5"),
        ("web.default.svc.cluster.local.", RecordType::AAAA, ""),
        ("web.other.svc.cluster.local.", RecordType::A, "NXDomain"),
        ("default.svc.cluster.local.", RecordType::A, ""),
        ("other.svc.cluster.local.", RecordType::A, "NXDomain"),
        ("cluster.local.", RecordType::A, ""),
        (
            "_http._tcp.web.default.svc.cluster.local.",
            RecordType::SRV,
            "0 100 80 web.default.svc.cluster.local.",
        ),
        (
            "_http._udp.web.default.svc.cluster.local.",
            RecordType::SRV,
            "NXDomain",
        ),
        (
            "db.default.svc.cluster.local.",
            RecordType::A,
            "10.244.1.2 | 10.244.1.3",
        ),
        ("db-0.db.default.svc.cluster.local.", RecordType::A, "10.244.1.2"),
        (
            "10-244-1-3.db.default.svc.cluster.local.",
            RecordType::A,
            "10.244.1.3",
        ),
        ("db-2.db.default.svc.cluster.local.", RecordType::A, "NXDomain"),
        (
            "_sql._tcp.db.default.svc.cluster.local.",
            RecordType::SRV,
            "0 50 5432 10-244-1-3.db.default.svc.cluster.local. | 0 50 5432 db-0.db.default.svc.cluster.local.",
        ),
        ("empty.default.svc.cluster.local.", RecordType::A, "NXDomain"),
        (
            "5.0.96.10.in-addr.arpa.",
            RecordType::PTR,
            "web.default.svc.cluster.local.",
        ),
        (
            "2.1.244.10.in-addr.arpa.",
            RecordType::PTR,
            "db-0.db.default.svc.cluster.local.",
        ),
        ("8.8.8.8.in-addr.arpa.", RecordType::PTR, "Forward"),
        (
            "10-244-9-9.default.pod.cluster.local.",
            RecordType::A,
            "10.244.9.9",
        ),
        ("nonsense.default.pod.cluster.local.", RecordType::A, "NXDomain"),
        ("dns-version.cluster.local.", RecordType::TXT, "1.1.0"),
        (
            "out.default.svc.cluster.local.",
            RecordType::CNAME,
            "example.com.",
        ),
        ("out.default.svc.cluster.local.", RecordType::A, "Chase"),
        (
            "in.default.svc.cluster.local.",
            RecordType::A,
            "10.96.0.5 | web.default.svc.cluster.local.",
        ),
        ("example.com.", RecordType::A, "Forward"),
    ] {
        assert_eq!(ask(&zone, name, kind), expected, "{name} {kind}");
    }
}

/// Each line has a name below the cluster domain, a type, and CoreDNS's response. `~` stands for
/// `default.svc.cluster.local.`, and `-` for a response without records.
const AS_COREDNS: &str = "
web.~ SRV 0 100 80 web.~
db.~ SRV 0 50 5432 10-244-1-3.db.~ | 0 50 5432 db-0.db.~
db-0.db.~ SRV 0 100 5432 db-0.db.~
dual.~ SRV 0 16 53 dual.~ | 0 16 9 dual.~
_b._udp.dual.~ SRV 0 50 53 dual.~
http.tcp.web.~ SRV 0 100 80 web.~
_http._tcp.web.~ A 10.96.0.5
_sql._tcp.db.~ A 10.244.1.2 | 10.244.1.3
empty.~ SRV NXDomain
dual.~ AAAA fd01::6
web.~ ANY -
web.~ TXT -
10-244-1-9.web.~ A 10.244.1.9
9.1.244.10.in-addr.arpa. PTR 10-244-1-9.web.~
4.1.244.10.in-addr.arpa. PTR Forward
5.0.96.10.in-addr.arpa. A Forward
six.~ SRV 0 50 5432 fd00--1-2.six.~ | 0 50 5432 fd00-1--0.six.~
fd00--1-2.six.~ AAAA fd00::1:2
twice.~ A 10.96.0.5 | in.~ | web.~
twice.~ AAAA -
twice.~ CNAME in.~
leaves.~ A Chase
dangling.~ A -
loop.~ A -
address.~ A NXDomain
out.~ SRV -
out.~ MX -
x.out.~ A NXDomain
other.pod.cluster.local. A -
x.10-244-9-9.default.pod.cluster.local. A 10.244.9.9
cluster.local. SOA ns.dns.cluster.local. hostmaster.cluster.local. 1 7200 1800 86400 5
cluster.local. NS kube-dns.kube-system.svc.cluster.local.
cluster.local. AXFR Refused
ns.dns.cluster.local. A 10.96.0.10
kube-dns.kube-system.svc.cluster.local. A 10.96.0.10
_dns._udp.kube-dns.kube-system.svc.cluster.local. SRV 0 100 53 kube-dns.kube-system.svc.cluster.local.
10.0.96.10.in-addr.arpa. PTR kube-dns.kube-system.svc.cluster.local.
";

#[test]
fn what_the_specification_leaves_open_is_answered_as_by_coredns() {
    let zone = zone();
    for line in AS_COREDNS
        .trim()
        .replace('~', "default.svc.cluster.local.")
        .lines()
    {
        let [name, kind, expected] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            panic!("malformed line {line}");
        };
        let answer = ask(&zone, name, kind.parse().expect("a type"));
        assert_eq!(answer, expected.trim_start_matches('-'), "{name} {kind}");
    }
}

#[test]
fn the_unabbreviated_name_of_an_ipv6_endpoint_resolves_too() {
    let name = "fd00-0-0-0-0-0-1-2.six.default.svc.cluster.local.";
    assert_eq!(ask(&zone(), name, RecordType::AAAA), "fd00::1:2");
}

#[test]
fn a_real_service_kube_dns_replaces_the_built_in_one() {
    let mut zone = zone();
    let name = "kube-dns.kube-system.svc.cluster.local.";
    let service = serde_json::from_value(json!({"spec": {"clusterIP": "10.96.0.99"}}));
    zone.set_service("kube-system/kube-dns", &service.expect("a service"));
    assert_eq!(ask(&zone, name, RecordType::A), "10.96.0.99");
    zone.remove_service("kube-system/kube-dns");
    assert_eq!(ask(&zone, name, RecordType::A), "10.96.0.10");
}

/// Returns the response to a query for the addresses of `db`, after `change` has changed the query.
fn response(zone: &DnsZone, over_udp: bool, change: impl FnOnce(&mut Message)) -> Message {
    let request = query("db.default.svc.cluster.local.", RecordType::A);
    let mut request = Message::from_vec(&request).expect("decodable");
    change(&mut request);
    match respond(zone, &request.to_vec().expect("encodable"), over_udp) {
        DnsOutcome::Reply(bytes) => Message::from_vec(&bytes).expect("decodable"),
        other => panic!("no reply: {other:?}"),
    }
}

#[test]
fn other_classes_and_versions_of_edns_are_rejected() {
    let code = |change: fn(&mut Message)| u16::from(response(&zone(), true, change).metadata.response_code);
    let chaos = code(|request| _ = request.queries[0].set_query_class(DNSClass::CH));
    assert_eq!(chaos, u16::from(ResponseCode::Refused));
    let version = code(|request| _ = request.edns.insert(Edns::new()).set_version(1));
    assert_eq!(version, u16::from(ResponseCode::BADVERS));
}

#[test]
fn negative_answers_say_how_long_they_hold() {
    let DnsOutcome::Reply(bytes) = respond(
        &zone(),
        &query("x.default.svc.cluster.local.", RecordType::A),
        true,
    ) else {
        panic!("no reply");
    };
    let message = Message::from_vec(&bytes).expect("decodable");
    assert_eq!(message.authorities.len(), 1);
    assert!(message.metadata.authoritative);
}

#[test]
fn an_alias_ends_with_what_others_say_about_its_target() {
    let request = query("leaves.default.svc.cluster.local.", RecordType::A);
    let DnsOutcome::Chase { query, reply } = respond(&zone(), &request, true) else {
        panic!("no chase");
    };
    let finish = |code, addresses: u8| {
        let mut answer = Message::from_vec(&query).expect("decodable").into_response();
        let name = answer.queries[0].name().clone();
        assert_eq!(name.to_ascii(), "example.com.");
        answer.metadata.response_code = code;
        let address = |last| RData::A(std::net::Ipv4Addr::new(192, 0, 2, last).into());
        answer.add_answers((0..addresses).map(|last| Record::from_rdata(name.clone(), 60, address(last))));
        let whole = finish_chase(&request, &reply, &answer.to_vec().expect("encodable"), true)?;
        assert!(whole.len() <= 512);
        let whole = Message::from_vec(&whole).expect("decodable");
        assert_eq!(whole.metadata.response_code, ResponseCode::NoError);
        Some((whole.answers.len(), whole.metadata.truncation))
    };
    assert_eq!(finish(ResponseCode::NoError, 1), Some((3, false)));
    assert_eq!(finish(ResponseCode::NoError, 30), Some((28, true)));
    assert_eq!(finish(ResponseCode::NXDomain, 0), Some((2, false)));
    assert_eq!(finish(ResponseCode::ServFail, 0), None);
}

#[test]
fn a_response_that_is_too_large_has_the_records_that_fit() {
    let mut zone = zone();
    let many = (0..5000).map(|i| json!({"addresses": [format!("10.245.{}.{}", i / 250, i % 250)]}));
    set_slice(&mut zone, "default/db-2", "db", many.collect());
    // The header and the question take 46 bytes, EDNS 11, and each address 16.
    for (over_udp, payload, records) in [
        (true, None, 29),
        (true, Some(512), 28),
        (true, Some(1232), 73),
        (true, Some(4096), 73),
        (false, None, 4093),
        (false, Some(512), 4092),
    ] {
        let reply = response(&zone, over_udp, |request| {
            if let Some(payload) = payload {
                request.edns.insert(Edns::new()).set_max_payload(payload);
            }
        });
        assert_eq!(reply.answers.len(), records, "{over_udp} {payload:?}");
        assert!(reply.metadata.truncation);
        assert_eq!(reply.edns.is_some(), payload.is_some());
    }
}

#[test]
fn garbage_and_answers_get_no_conversation() {
    let zone = zone();
    assert_eq!(respond(&zone, &[1], true), DnsOutcome::Ignore);
    std::assert_matches!(
        respond(&zone, &[0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 99], true),
        DnsOutcome::Reply(_)
    );
    let mut reply = Message::from_vec(&query("a.", RecordType::A))
        .expect("decodable")
        .into_response();
    reply.metadata.id = 1;
    assert_eq!(
        respond(&zone, &reply.to_vec().expect("encodable"), true),
        DnsOutcome::Ignore
    );
}

#[test]
fn what_is_gone_is_not_answered() {
    let mut zone = zone();
    zone.remove_slice("default/db-1");
    assert_eq!(
        ask(&zone, "db.default.svc.cluster.local.", RecordType::A),
        "NXDomain"
    );
    for name in zone.services["default"].clone().keys() {
        zone.remove_service(&format!("default/{name}"));
    }
    assert_eq!(
        ask(&zone, "default.svc.cluster.local.", RecordType::A),
        "NXDomain"
    );
}

fn customise(zone: &mut DnsZone, hosts: &str, aliases: &str) -> Result<(), String> {
    let data = [("hosts", hosts), ("aliases", aliases)].map(|(key, text)| (key.to_owned(), text.to_owned()));
    let mistakes = zone.set_custom_names(&data.into());
    mistakes.first().map_or(Ok(()), |first| Err(first.to_string()))
}

#[test]
fn hosts_and_aliases_answer_for_addresses_outside_the_cluster() {
    let mut zone = zone();
    let hosts = "# machines\n192.0.2.1 NAS nas.shop.test. # both\n\nfd00::1 nas\n192.0.2.2 *.lab.shop.test *.local example.com";
    let aliases = "*.shop.test web.default.svc.cluster.local\nold.test example.org";
    customise(&mut zone, hosts, aliases).expect("valid");
    for (name, kind, expected) in [
        ("nas.", RecordType::AAAA, "fd00::1"),
        ("nas.shop.test.", RecordType::A, "192.0.2.1"),
        ("nas.shop.test.", RecordType::AAAA, ""),
        ("a.b.lab.shop.test.", RecordType::A, "192.0.2.2"),
        (
            "Login.shop.test.",
            RecordType::A,
            "10.96.0.5 | web.default.svc.cluster.local.",
        ),
        ("login.shop.test.", RecordType::TXT, "Forward"),
        ("shop.test.", RecordType::A, "Forward"),
        ("old.test.", RecordType::A, "Chase"),
        (
            "out.default.svc.cluster.local.",
            RecordType::A,
            "192.0.2.2 | example.com.",
        ),
        ("none.default.svc.cluster.local.", RecordType::A, "NXDomain"),
    ] {
        assert_eq!(ask(&zone, name, kind), expected, "{name} {kind}");
    }
    customise(&mut zone, "", "").expect("valid");
    assert_eq!(ask(&zone, "nas.", RecordType::A), "Forward");
}

#[test]
fn a_wrong_host_or_alias_is_named_and_the_others_work() {
    for (hosts, aliases, said) in [
        ("\nnas 192.0.2.1", "", "hosts: line 2"),
        ("192.0.2.1", "", "hosts: line 1"),
        ("192.0.2.1 a.*.test", "", "isn't a DNS name"),
        ("192.0.2.1 *.cluster.local", "", "cluster's domain"),
        ("", "rewrite name a.test b.test", "aliases: line 1"),
        ("", "a.test 192.0.2.1", "isn't a DNS name"),
        ("192.0.2.1 a.test", "a.test b.test", "twice"),
        ("", "*.a.test in.a.test", "loop"),
        ("", "x.test y.test\ny.test x.test", "x.test leads into a loop"),
    ] {
        let mut zone = zone();
        let hosts = format!("{hosts}\n192.0.2.1 nas");
        let aliases = format!("{aliases}\nold.test example.org");
        let error = customise(&mut zone, &hosts, &aliases).expect_err(said);
        assert_eq!(ask(&zone, "old.test.", RecordType::A), "Chase");
        assert_eq!(ask(&zone, "x.test.", RecordType::A), "Forward");
        assert!(error.contains(said), "{error}");
        assert_eq!(ask(&zone, "nas.", RecordType::A), "192.0.2.1");
    }
}

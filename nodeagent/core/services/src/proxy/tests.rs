//! The rules of whole Services, and how they follow changes.

use super::ServiceLimitError;
use super::frontends::SERVICE_NAME;
use super::ruleset::Ruleset;
use super::settings::ProxySettings;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use nodeagent_network_core::{Family, Reservations};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

fn service(spec: Value) -> Arc<Service> {
    Arc::new(
        serde_json::from_value(json!({"metadata": {"name": "web", "namespace": "ns"}, "spec": spec}))
            .expect("a service"),
    )
}

fn slice(endpoints: &[(&str, &str, bool)]) -> Arc<EndpointSlice> {
    let endpoints: Vec<Value> = endpoints
        .iter()
        .map(|(address, node, ready)| json!({"addresses": [address], "nodeName": node, "conditions": {"ready": ready}}))
        .collect();
    let slice = json!({"metadata": {"name": "web-1", "namespace": "ns", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4", "ports": [{"name": "", "port": 8080, "protocol": "TCP"}], "endpoints": endpoints});
    Arc::new(serde_json::from_value(slice).expect("a slice"))
}

fn settings() -> ProxySettings {
    ProxySettings {
        family: Family::V4,
        node_name: "n1".to_owned(),
        zone: Some("a".to_owned()),
        cluster_cidr: "10.244.0.0/16".parse().ok(),
        service_cidr: "10.96.0.0/16".parse().ok(),
        ..ProxySettings::default()
    }
}

fn ruleset(service: &Arc<Service>, slice: &Arc<EndpointSlice>) -> Ruleset {
    ruleset_of(settings(), service, std::slice::from_ref(slice))
}

fn ruleset_of(settings: ProxySettings, service: &Arc<Service>, slices: &[Arc<EndpointSlice>]) -> Ruleset {
    let mut ruleset = Ruleset::new(settings);
    ruleset.set_service("ns/web", Some(Arc::clone(service)));
    for (index, slice) in slices.iter().enumerate() {
        ruleset.set_slice(&format!("ns/web-{index}"), None, Some(Arc::clone(slice)));
    }
    ruleset.full();
    ruleset
}

fn element(ruleset: &Ruleset, map: &str, key: &str) -> Option<String> {
    let mut elements = ruleset.elements_of(map);
    elements.find(|(known, _)| *known == key).map(|(_, value)| value)
}

fn plain() -> Value {
    json!({"type": "NodePort", "clusterIP": "10.96.0.5", "ports": [{"port": 80, "nodePort": 30080}]})
}

#[test]
fn a_detour_leaves_out_unreachable_endpoints_but_never_the_last() {
    let both = slice(&[("10.244.2.2", "n2", true), ("10.244.3.2", "n3", true)]);
    let mut rules = ruleset(&service(plain()), &both);
    let lost = ["10.244.2.0/24", "10.244.3.0/24"].map(|range| range.parse().expect("a range"));
    for (count, expected) in [
        (1, vec!["10.244.3.2 . 8080"]),
        (2, vec![]),
        (1, vec!["10.244.3.2 . 8080"]),
        (0, vec![]),
    ] {
        rules.set_avoided(&lost[..count]);
        let change = rules.change().expect("a change").text;
        assert!(change.lines().all(|line| line.contains(" detour_")), "{change}");
        for map in ["detour_tcp_ep1", "detour_tcp_npep1"] {
            assert_eq!(
                rules.elements_of(map).map(|(_, to)| to).collect::<Vec<_>>(),
                expected
            );
        }
        assert_eq!(rules.detour_renewal().is_some(), count == 1);
    }
}

#[test]
fn a_detour_looks_for_a_clients_endpoint_among_all_before_it_chooses_another() {
    let mut spec = plain();
    spec["sessionAffinity"] = json!("ClientIP");
    let both = slice(&[("10.244.2.2", "n2", true), ("10.244.3.2", "n3", true)]);
    let mut rules = ruleset(&service(spec), &both);
    rules.set_avoided(&["10.244.2.0/24".parse().expect("a range")]);
    let change = rules.change().expect("a change").text;
    let chain = change
        .lines()
        .filter(|line| line.contains(" detour_tcp_addr1_a10800 "));
    let maps = chain.filter_map(|rule| rule.split_once(" map @")?.1.split(' ').next());
    assert_eq!(
        maps.into_iter().collect::<Vec<_>>(),
        [
            "tcp_clients_addr",
            "detour_tcp_epid",
            "tcp_epid",
            "detour_tcp_choose1",
            "detour_tcp_epid"
        ]
    );
}

#[test]
fn a_slice_that_is_labelled_as_headless_gets_no_traffic() {
    let old = slice(&[("10.244.1.2", "n1", true)]);
    let mut rules = ruleset(&service(plain()), &old);
    let endpoints = |rules: &Ruleset| rules.elements_of("tcp_ep1").count();
    assert_eq!(endpoints(&rules), 1);
    let mut new = EndpointSlice::clone(&old);
    let labels = new.metadata.labels.get_or_insert_default();
    labels.insert("service.kubernetes.io/headless".to_owned(), String::new());
    rules.set_slice("ns/web-0", Some(&old), Some(Arc::new(new)));
    rules.full();
    assert_eq!(endpoints(&rules), 0);
}

#[test]
fn a_service_is_elements_for_its_address_and_its_node_port() {
    let rules = ruleset(
        &service(plain()),
        &slice(&[("10.244.1.2", "n1", true), ("10.244.2.2", "n2", true)]),
    );
    assert_eq!(
        element(&rules, "services", "10.96.0.5 . tcp . 80").as_deref(),
        Some("goto tcp_addr2")
    );
    assert_eq!(
        element(&rules, "nodeports", "tcp . 30080").as_deref(),
        Some("goto tcp_port2_m")
    );
    assert_eq!(
        element(&rules, "tcp_ep2", "10.96.0.5 . 80 . 1").as_deref(),
        Some("10.244.2.2 . 8080")
    );
    assert_eq!(
        element(&rules, "tcp_npep2", "30080 . 0").as_deref(),
        Some("10.244.1.2 . 8080")
    );
    assert_eq!(
        element(&rules, "hairpin", "10.244.1.2 . 10.244.1.2").as_deref(),
        Some("")
    );
}

#[test]
fn a_service_without_ready_endpoints_is_rejected() {
    let rules = ruleset(&service(plain()), &slice(&[("10.244.1.2", "n1", false)]));
    assert_eq!(
        element(&rules, "rejected", "10.96.0.5 . tcp . 80").as_deref(),
        Some("")
    );
    assert_eq!(
        element(&rules, "rejected_ports", "tcp . 30080").as_deref(),
        Some("")
    );
    assert_eq!(element(&rules, "services", "10.96.0.5 . tcp . 80"), None);
}

#[test]
fn the_local_policy_keeps_the_source_and_never_leaves_the_node() {
    let mut spec = plain();
    spec["externalTrafficPolicy"] = json!("Local");
    let local = ruleset(
        &service(spec.clone()),
        &slice(&[("10.244.1.2", "n1", true), ("10.244.2.2", "n2", true)]),
    );
    assert_eq!(
        element(&local, "nodeports", "tcp . 30080").as_deref(),
        Some("goto tcp_port1")
    );
    let elsewhere = ruleset(&service(spec), &slice(&[("10.244.2.2", "n2", true)]));
    assert_eq!(
        element(&elsewhere, "dropped_ports", "tcp . 30080").as_deref(),
        Some("")
    );
    // Pods and the node itself still reach the remote endpoints.
    assert_eq!(
        element(&elsewhere, "inside_nodeports", "tcp . 30080").as_deref(),
        Some("goto tcp_port1_n")
    );
    assert_eq!(
        element(&elsewhere, "services", "10.96.0.5 . tcp . 80").as_deref(),
        Some("goto tcp_addr1")
    );
}

#[test]
fn a_change_of_one_endpoint_is_a_change_of_its_elements() {
    let slices = [
        slice(&[("10.244.1.2", "n1", true)]),
        slice(&[("10.244.1.3", "n1", true)]),
    ];
    let mut rules = ruleset(&service(plain()), &slices[0]);
    rules.set_slice("ns/web-0", Some(&slices[0]), Some(Arc::clone(&slices[1])));
    let change = rules.change().expect("a change").text;
    assert!(
        change.contains("delete element ip trireme-proxy tcp_ep1 { 10.96.0.5 . 80 . 0 }"),
        "{change}"
    );
    assert!(
        change.contains("add element ip trireme-proxy tcp_ep1 { 10.96.0.5 . 80 . 0 : 10.244.1.3 . 8080 }")
    );
    assert!(!change.contains("add map"), "{change}");
    // Setting the same slice again, as after a relist, changes nothing.
    rules.set_slice("ns/web-0", Some(&slices[1]), Some(Arc::clone(&slices[1])));
    assert_eq!(rules.change(), None);
}

/// Services come, go, move their ports and share pods and external addresses.
#[test]
fn a_ruleset_that_followed_changes_equals_a_new_one() {
    let mut turn = 7_u64;
    let mut pick = move |count: u64| {
        turn = turn.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (turn >> 33) % count
    };
    let mut followed = Ruleset::new(settings());
    let mut kernel = BTreeSet::new();
    let mut services = BTreeMap::new();
    let mut slices = BTreeMap::new();
    for _ in 0..400 {
        let namespace = format!("ns{}", pick(2));
        let name = format!("s{}", pick(2));
        let key = format!("{namespace}/{name}");
        if pick(2) == 0 {
            let new = (pick(4) > 0).then(|| {
                let protocol = ["TCP", "UDP"][usize::from(pick(3) == 0)];
                let affinity = ["None", "ClientIP"][usize::from(pick(3) == 0)];
                service(
                    json!({"type": "NodePort", "clusterIP": format!("10.96.0.{}", 5 + pick(2)),
                    "externalIPs": ["203.0.113.9"], "sessionAffinity": affinity,
                    "ports": [{"port": 80 + pick(2), "nodePort": 30080 + pick(2), "protocol": protocol}]}),
                )
            });
            followed.set_service(&key, new.clone());
            services.insert(key, new);
        } else {
            let new = (pick(4) > 0).then(|| {
                let pods = ["10.244.1.2", "10.244.1.3", "10.244.1.4"];
                let chosen: Vec<_> = pods.iter().map(|pod| (*pod, "n1", pick(2) == 0)).collect();
                let mut slice = slice(&chosen).as_ref().clone();
                let labels = slice.metadata.labels.as_mut().expect("labels");
                labels.insert(SERVICE_NAME.to_owned(), name);
                slice.metadata.namespace = Some(namespace);
                Arc::new(slice)
            });
            let old: Option<Arc<EndpointSlice>> = slices.insert(key.clone(), new.clone()).flatten();
            followed.set_slice(&key, old.as_deref(), new);
        }
        if let Some(change) = followed.change() {
            apply(&mut kernel, &change.text);
        }
        let mut anew = Ruleset::new(settings());
        for (key, service) in &services {
            anew.set_service(key, service.clone());
        }
        for (key, slice) in &slices {
            anew.set_slice(key, None, slice.clone());
        }
        let mut wanted = BTreeSet::new();
        apply(&mut wanted, &anew.full());
        assert_eq!(kernel, wanted);
    }
}

/// Applies a transaction to the set of elements in `kernel`, as `nft` would.
/// Panics where the kernel would reject it.
fn apply(kernel: &mut BTreeSet<String>, text: &str) {
    for line in text.lines() {
        let Some((verb, rest)) = line.split_once(" element ip trireme-proxy ") else {
            continue;
        };
        let (map, elements) = rest.split_once(" { ").expect("elements");
        for element in elements.trim_end_matches(" }").split(", ") {
            if verb == "add" {
                assert!(
                    kernel.insert(format!("{map} {element}")),
                    "{element} is in {map} twice"
                );
                continue;
            }
            let is_it = |known: &String| {
                let known = known.strip_prefix(map).and_then(|known| known.strip_prefix(' '));
                known.is_some_and(|known| known.split(" : ").next() == Some(element))
            };
            let known = kernel.iter().find(|known| is_it(known)).cloned();
            kernel.remove(&known.unwrap_or_else(|| panic!("{element} isn't in {map}")));
        }
    }
}

/// A rolling update: this node's last pod is ending, another node has a ready one.
#[test]
fn with_the_local_policy_a_node_serves_on_while_its_last_pod_ends() {
    let mut spec = plain();
    spec["externalTrafficPolicy"] = json!("Local");
    let mut slice: EndpointSlice = slice(&[("10.244.1.2", "n1", false), ("10.244.2.2", "n2", true)])
        .as_ref()
        .clone();
    let conditions = &mut slice.endpoints.as_mut().expect("endpoints")[0].conditions;
    let conditions = conditions.as_mut().expect("conditions");
    (conditions.serving, conditions.terminating) = (Some(true), Some(true));
    let rules = ruleset(&service(spec), &Arc::new(slice));
    assert_eq!(
        element(&rules, "nodeports", "tcp . 30080").as_deref(),
        Some("goto tcp_port1")
    );
    assert_eq!(
        element(&rules, "tcp_npep1", "30080 . 0").as_deref(),
        Some("10.244.1.2 . 8080")
    );
    assert_eq!(
        element(&rules, "tcp_ep1", "10.96.0.5 . 80 . 0").as_deref(),
        Some("10.244.2.2 . 8080")
    );
}

/// A user's DNS server replaces the agent's at the same address.
#[test]
fn a_service_at_the_nodes_own_address_takes_over_while_it_has_endpoints() {
    let dns = service(plain());
    let planned = |ready| {
        let settings = ProxySettings {
            served_locally: vec!["10.96.0.5".parse().expect("an address")],
            ..settings()
        };
        ruleset_of(settings, &dns, &[slice(&[("10.244.1.2", "n1", ready)])])
    };
    let frontend = "10.96.0.5 . tcp . 80";
    assert_eq!(
        element(&planned(true), "services", frontend).as_deref(),
        Some("goto tcp_addr1")
    );
    let without = planned(false);
    assert_eq!(element(&without, "services", frontend), None);
    assert_eq!(element(&without, "rejected", frontend), None);
}

#[test]
fn endpoints_that_are_meant_for_this_node_or_zone_are_preferred_while_there_are_any() {
    let endpoints = [("10.244.1.2", "n1", true), ("10.244.2.2", "n2", true)];
    let chosen = |hints: [Value; 2]| {
        let mut slice = slice(&endpoints).as_ref().clone();
        for (endpoint, hints) in slice.endpoints.iter_mut().flatten().zip(hints) {
            endpoint.hints = serde_json::from_value(hints).expect("hints");
        }
        let rules = ruleset(&service(plain()), &Arc::new(slice));
        let all = ["tcp_ep1", "tcp_ep2"]
            .into_iter()
            .flat_map(|map| rules.elements_of(map));
        let endpoints = all.map(|(_, endpoint)| endpoint);
        endpoints.collect::<Vec<_>>()
    };
    let zones = |one: &str, two: &str| [one, two].map(|zone| json!({"forZones": [{"name": zone}]}));
    let first = "10.244.1.2 . 8080";
    let second = "10.244.2.2 . 8080";
    assert_eq!(chosen(zones("b", "a")), [second]);
    assert_eq!(chosen(zones("b", "c")), [first, second], "none is for this zone");
    let nodes = ["n1", "n2"].map(|node| json!({"forNodes": [{"name": node}], "forZones": [{"name": "a"}]}));
    assert_eq!(chosen(nodes), [first]);
    // Hints are ignored while some endpoints have none.
    assert_eq!(
        chosen([json!({"forZones": [{"name": "a"}]}), json!({})]),
        [first, second]
    );
}

#[test]
fn each_family_has_its_own_addresses_and_endpoints() {
    let mut spec = plain();
    spec["clusterIPs"] = json!(["10.96.0.5", "fd00:96::5"]);
    let service = service(spec);
    let mut six = slice(&[("fd00:244:1::2", "n1", true)]).as_ref().clone();
    six.address_type = "IPv6".to_owned();
    let slices = [slice(&[("10.244.1.2", "n1", true)]), Arc::new(six)];
    let planned = |family| {
        let settings = ProxySettings { family, ..settings() };
        ruleset_of(settings, &service, &slices)
    };
    let four = planned(Family::V4);
    let six = planned(Family::V6);
    let endpoint = element(&four, "tcp_ep1", "10.96.0.5 . 80 . 0");
    assert_eq!(endpoint.as_deref(), Some("10.244.1.2 . 8080"));
    let endpoint = element(&six, "tcp_ep1", "fd00:96::5 . 80 . 0");
    assert_eq!(endpoint.as_deref(), Some("fd00:244:1::2 . 8080"));
    assert_eq!(
        [four, six].map(|rules| rules.elements_of("tcp_ep1").count()),
        [1, 1]
    );
    assert!(!planned(Family::V6).full().contains("ip daddr"));
}

#[test]
fn only_the_ranges_of_a_load_balancer_may_use_its_address() {
    let listed = json!(["10.0.0.0/8", "10.1.0.0/16", " 192.168.1.0/24"]);
    for (field, annotation) in [(listed, "0.0.0.0/0"), (json!([]), "10.0.0.0/8, 192.168.1.0/24")] {
        let spec = json!({"type": "LoadBalancer", "clusterIP": "10.96.0.5", "ports": [{"port": 80}],
            "loadBalancerSourceRanges": field});
        let mut service = service(spec).as_ref().clone();
        let key = "service.beta.kubernetes.io/load-balancer-source-ranges";
        service.metadata.annotations = Some([(key.to_owned(), annotation.to_owned())].into());
        let status = json!({"loadBalancer": {"ingress": [{"ip": "203.0.113.9"}]}});
        service.status = serde_json::from_value(status).expect("a status");
        let rules = ruleset(&Arc::new(service), &slice(&[("10.244.1.2", "n1", true)]));
        let limited: Vec<String> = rules.elements_of("limited").map(|(key, _)| key).collect();
        assert_eq!(limited, ["203.0.113.9 . tcp . 80"]);
        let allowed = "allowed_tcp { 203.0.113.9 . 80 . 10.0.0.0-10.255.255.255, 203.0.113.9 . 80 . 192.168.1.0-192.168.1.255 }";
        assert!(rules.clone().full().contains(allowed));
    }
}

#[test]
fn a_client_with_affinity_keeps_its_endpoint_while_others_come_and_go() {
    let mut spec = plain();
    spec["sessionAffinity"] = json!("ClientIP");
    let few = ruleset(&service(spec.clone()), &slice(&[("10.244.1.5", "n1", true)]));
    let more = [
        ("10.244.1.2", "n1", true),
        ("10.244.1.5", "n1", true),
        ("10.244.1.9", "n1", true),
    ];
    let many = ruleset(&service(spec), &slice(&more));
    for (remembered, endpoint) in few.elements_of("tcp_epid") {
        assert_eq!(element(&many, "tcp_epid", &remembered), Some(endpoint));
    }
    assert_eq!(many.elements_of("tcp_epid").count(), 3);
}

#[test]
fn a_client_with_affinity_is_remembered_by_its_endpoint() {
    let mut spec = plain();
    spec["sessionAffinity"] = json!("ClientIP");
    spec["sessionAffinityConfig"] = json!({"clientIP": {"timeoutSeconds": 60}});
    let mut rules = ruleset(&service(spec), &slice(&[("10.244.1.2", "n1", true)]));
    assert_eq!(
        element(&rules, "services", "10.96.0.5 . tcp . 80").as_deref(),
        Some("goto tcp_addr1_a60")
    );
    let id = element(&rules, "tcp_choose1", "10.96.0.5 . 80 . 0").expect("an ID");
    assert_eq!(
        element(&rules, "tcp_epid", &format!("10.96.0.5 . 80 . {id}")).as_deref(),
        Some("10.244.1.2 . 8080")
    );
    assert!(rules.full().contains("timeout 60s"));
}

fn many_endpoints(count: u32) -> Arc<EndpointSlice> {
    let address = |index| std::net::Ipv4Addr::from_bits(0x0a00_0000 + index).to_string();
    let addresses: Vec<String> = (0..count).map(address).collect();
    slice(
        &addresses
            .iter()
            .map(|address| (address.as_str(), "n2", true))
            .collect::<Vec<_>>(),
    )
}

#[test]
fn a_service_beyond_a_limit_has_no_rules_until_it_shrinks() {
    let mut wide = plain();
    let mut sticky = plain();
    wide["externalIPs"] = (1..=250).map(|last| format!("192.0.2.{last}")).collect();
    sticky["sessionAffinity"] = json!("ClientIP");
    for (spec, endpoints, rejection) in [
        (wide, 1000, ServiceLimitError::TooLarge),
        (sticky, 16_384, ServiceLimitError::TooManyEndpoints),
    ] {
        let few = many_endpoints(1);
        let many = many_endpoints(endpoints);
        let mut rules = ruleset(&service(spec), &few);
        let before = rules.full();
        rules.set_slice("ns/web-0", Some(&few), Some(Arc::clone(&many)));
        rules.change().expect("a change");
        assert_eq!(rules.rejected().collect::<Vec<_>>(), [("ns/web", rejection)]);
        assert!(!rules.full().contains("add element"));
        rules.set_slice("ns/web-0", Some(&many), Some(few));
        assert_eq!(rules.full(), before);
        assert_eq!(rules.rejected().count(), 0);
    }
}

#[test]
fn changing_affinity_timeouts_leave_no_pile_of_chains() {
    let mut rules = ruleset(&service(plain()), &many_endpoints(1));
    let mut chains = 0;
    for seconds in 1..=1500 {
        let mut spec = plain();
        spec["sessionAffinity"] = json!("ClientIP");
        spec["sessionAffinityConfig"] = json!({"clientIP": {"timeoutSeconds": seconds}});
        rules.set_service("ns/web", Some(service(spec)));
        let text = rules.change().expect("a change").text;
        chains += text.matches("add chain").count();
        chains -= text.matches("delete chain").count();
    }
    assert!(chains <= 260, "{chains}");
}

#[test]
fn a_service_loses_only_the_frontends_that_are_reserved_and_only_while_they_are() {
    let spec = json!({"clusterIP": "10.96.0.5", "externalIPs": ["10.0.0.1"], "healthCheckNodePort": 2379,
        "ports": [{"port": 6443, "nodePort": 2380}]});
    let mut rules = ruleset(&service(spec), &slice(&[("10.244.1.2", "n1", true)]));
    let before = rules.full();
    rules.set_reservations(&Reservations {
        address: "10.0.0.1".parse().ok(),
        servers: ["10.0.0.1:6443".parse().expect("a server")].into(),
        ..Reservations::default()
    });
    let text = rules.full();
    assert!(text.contains("10.96.0.5 . tcp . 6443") && !text.contains("10.0.0.1") && !text.contains("2380"));
    assert_eq!(rules.health_checks().count(), 0);
    let conflict = "port 2379/TCP belongs to the control plane (and 2 more)";
    assert_eq!(rules.conflicts().collect::<Vec<_>>(), [("ns/web", conflict)]);
    rules.set_reservations(&Reservations::default());
    assert_eq!(rules.full(), before);
    assert_eq!(rules.conflicts().count(), 0);
}

/// CVE-2020-8554.
#[test]
fn a_service_takes_no_address_and_port_from_another_namespace() {
    let external = || json!({"spec": {"externalIPs": ["192.0.2.1"]}});
    let balanced = |port: u16| {
        let ingress = json!({"ip": "192.0.2.1", "ports": [{"port": port, "protocol": "TCP"}]});
        json!({"status": {"loadBalancer": {"ingress": [ingress]}}})
    };
    let made = |mut service: Value, year: u16| {
        service["metadata"] = json!({"creationTimestamp": format!("{year}-01-01T00:00:00Z")});
        service["spec"]["ports"] = json!([{"port": 443}]);
        Arc::new(serde_json::from_value::<Service>(service).expect("a service"))
    };
    for (owner, other, year) in [
        (json!({"spec": {"clusterIP": "192.0.2.1"}}), external(), 2020),
        (balanced(443), external(), 2020),
        (balanced(443), balanced(8080), 2020),
        (external(), external(), 2022),
    ] {
        let mut rules = ruleset(&made(owner, 2021), &slice(&[("10.244.1.2", "n1", true)]));
        rules.set_service("a/web", Some(made(other, year)));
        assert_eq!(rules.change(), None);
        let conflict = "port 443/TCP of 192.0.2.1 belongs to another Service";
        assert_eq!(rules.conflicts().collect::<Vec<_>>(), [("a/web", conflict)]);
        rules.set_service("ns/web", None);
        rules.change().expect("a change");
        assert_eq!(
            element(&rules, "rejected", "192.0.2.1 . tcp . 443").as_deref(),
            Some("")
        );
    }
}

#[test]
fn the_agents_port_is_reserved_while_a_node_has_the_address() {
    let spec = json!({"externalIPs": ["10.0.0.3"], "ports": [{"port": 10250}]});
    let mut rules = ruleset(&service(spec), &slice(&[("10.244.1.2", "n1", true)]));
    for (node, frontends) in [(2, 1), (3, 0), (4, 1)] {
        rules.set_reservations(&Reservations {
            nodes: Some([[10, 0, 0, node].into()].into()),
            ..Reservations::default()
        });
        rules.change().expect("a change");
        assert_eq!(rules.elements_of("services").count(), frontends);
    }
}

#[test]
fn a_load_balancer_at_the_external_address_is_served_at_the_internal_one() {
    let internal = [10, 0, 0, 1].into();
    let nat = Some(super::OneToOneNat {
        external: [203, 0, 113, 1].into(),
        internal,
    });
    let spec = json!({"type": "LoadBalancer", "clusterIP": "10.96.0.5",
        "loadBalancerSourceRanges": ["198.51.100.0/24"], "ports": [{"port": 80}, {"port": 10250}]});
    for (published, is_served) in [("203.0.113.1", true), ("203.0.113.2", false)] {
        let mut web = Service::clone(&service(spec.clone()));
        let status = json!({"loadBalancer": {"ingress": [{"ip": published, "ipMode": "VIP"}]}});
        web.status = serde_json::from_value(status).expect("a status");
        let pods = [slice(&[("10.244.1.2", "n1", true)])];
        let mut rules = ruleset_of(ProxySettings { nat, ..settings() }, &Arc::new(web), &pods);
        rules.set_reservations(&Reservations {
            address: Some(internal),
            nodes: Some(BTreeSet::new()),
            ..Reservations::default()
        });
        rules.full();
        assert!(element(&rules, "services", &format!("{published} . tcp . 80")).is_some());
        for map in ["services", "limited"] {
            assert_eq!(element(&rules, map, "10.0.0.1 . tcp . 80").is_some(), is_served);
            assert_eq!(element(&rules, map, "10.0.0.1 . tcp . 10250"), None);
        }
    }
}

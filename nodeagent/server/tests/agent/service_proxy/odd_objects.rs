//! `nft` and the kernel accept the rules for objects with boundary values, overlaps and duplicates.

use super::World;
use super::packets::input;
use nodeagent_core::{Family, ProxySettings, Ruleset, plan_policies};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

const NUMBERS: [i32; 8] = [i32::MIN, -1, 0, 1, 1, 65_535, 65_536, i32::MAX];
const PROTOCOLS: [&str; 4] = ["TCP", "UDP", "SCTP", ""];
const CIDRS: [&str; 15] = [
    "0.0.0.0/0",
    "0.0.0.0/32",
    "255.255.255.255/32",
    "128.0.0.0/1",
    "10.244.1.3/8",
    "10.244.1.2/31",
    "010.1.0.0/16",
    "::/0",
    "::/128",
    "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff/127",
    "::ffff:10.0.0.0/104",
    "::10.0.0.1/128",
    "FD00:244::3/64",
    "1:2:3:4:5:6:7::/128",
    "10.0.0.0/33",
];

fn addresses() -> [&'static str; 15] {
    CIDRS.map(|cidr| cidr.split_once('/').expect("a length").0)
}

fn object<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).expect("an object")
}

#[test]
fn no_policy_or_pod_status_makes_nft_reject_the_table() {
    let mut rules = Vec::new();
    for (one, other) in CIDRS.iter().flat_map(|one| CIDRS.map(|other| (one, other))) {
        rules.push(json!({"to": [{"ipBlock": {"cidr": one, "except": [other, other]}}]}));
        rules.push(json!({"to": [{"ipBlock": {"cidr": one}}, {"ipBlock": {"cidr": other}}]}));
    }
    for protocol in PROTOCOLS {
        rules.push(json!({"ports": [{"protocol": protocol}, {"protocol": protocol, "port": "web"}]}));
        for (first, last) in NUMBERS.iter().flat_map(|first| NUMBERS.map(|last| (first, last))) {
            let ports = json!([{"protocol": protocol, "port": first, "endPort": last}, {"port": 80}, {"port": "web"}]);
            rules.push(json!({"to": [{"podSelector": {}}], "ports": ports}));
        }
    }
    let mut all = input(json!({}));
    all.policies.extend(rules.iter().enumerate().map(|(index, rule)| {
        object(
            json!({"metadata": {"name": index.to_string(), "namespace": "ns"}, "spec": {"egress": [rule]}}),
        )
    }));
    all.local.push(all.local[1].clone());
    for node in ["n1", "n2", "n3"] {
        all.pods.extend(addresses().map(|address| {
            object(json!({"metadata": {"namespace": "ns"}, "status": {"podIP": address}, "spec": {"nodeName": node,
                "containers": [{"name": "c", "ports": NUMBERS.map(|port| json!({"name": "web", "containerPort": port}))}]}}))
        }));
    }
    let plan = plan_policies(&all);
    assert!(
        plan.rejected
            .values()
            .all(|reason| reason.to_string().contains("invalid"))
    );
    let world = World::new();
    world.apply(&plan.text);
    world.apply(&plan.text);
}

#[test]
fn no_service_or_slice_makes_nft_reject_the_table() {
    let world = World::new();
    for (family, kind) in [(Family::V4, "IPv4"), (Family::V6, "IPv6")] {
        let mut rules = Ruleset::new(ProxySettings {
            family,
            ..ProxySettings::default()
        });
        world.apply(&rules.full());
        // All Services claim the same addresses and ports.
        for (index, cidr) in CIDRS.iter().enumerate() {
            let name = format!("s{index:02}");
            let number = NUMBERS[index % NUMBERS.len()];
            let ports =
                NUMBERS.map(|port| json!({"port": port, "nodePort": port, "protocol": PROTOCOLS[index / 4]}));
            let affinity = ["ClientIP", "ClientIP", "None"][index % 3];
            let policy = ["Local", "Cluster"][index % 2];
            let service = json!({"metadata": {}, "spec": {"ports": ports, "externalIPs": addresses(),
                "sessionAffinity": affinity, "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": number}},
                "externalTrafficPolicy": policy, "loadBalancerSourceRanges": [cidr, cidr, "10.244.0.0/16", "fd00::/16"]},
                "status": {"loadBalancer": {"ingress": addresses().map(|ip| json!({"ip": ip}))}}});
            rules.set_service(&format!("ns/{name}"), object(service));
            for port in [number, 80] {
                let slice = json!({"metadata": {"namespace": "ns", "labels": {"kubernetes.io/service-name": name}},
                    "addressType": kind, "ports": [{"port": port}],
                    "endpoints": addresses().map(|address| json!({"addresses": [address]}))});
                rules.set_slice(&format!("ns/{name}-{port}"), None, object(slice));
            }
            world.change(rules.change().expect("a change"));
        }
        assert_eq!(rules.rejected().count(), 0);
        world.apply(&rules.full());
        world.apply(&rules.probe());
    }
}

#[test]
fn unused_chains_leave_the_kernel() {
    let world = World::new();
    let mut rules = Ruleset::new(ProxySettings::default());
    rules.set_slice("ns/web-1", None, Some(super::slice(&["10.244.1.2"])));
    for seconds in 1..=130 {
        if seconds == 130 {
            world.apply(&rules.full());
        }
        let mut service = json!(super::service("ClientIP"));
        service["spec"]["sessionAffinityConfig"] = json!({"clientIP": {"timeoutSeconds": seconds}});
        rules.set_service("ns/web", object(service));
        let change = rules.change().expect("a change");
        if seconds == 130 {
            world.change(change);
        }
    }
    let mut chains = world.rules("ip");
    chains.retain(|line| line.starts_with("chain tcp_"));
    assert_eq!(chains, ["chain tcp_addr1_a130", "chain tcp_port1_a130_m"]);
}

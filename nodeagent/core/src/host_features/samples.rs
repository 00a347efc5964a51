//! The rules that the agent would write for a small cluster.

use nodeagent_network_core::{Family, LocalPod, PodPort, PolicyInput, plan_policies};
use nodeagent_services_core::{DnsRedirect, ProxySettings, Ruleset};
use serde_json::{Value, json};
use std::net::IpAddr;
use std::sync::Arc;

const NODE: &str = "node";

/// The beginning of an address in the range of pods, and of one in that of Services, and their prefix length.
fn ranges(family: Family) -> (&'static str, &'static str, u8) {
    match family {
        Family::V4 => ("192.0.2.", "198.51.100.", 24),
        Family::V6 => ("2001:db8:1::", "2001:db8:2::", 112),
    }
}

fn addresses(families: &[Family], text: impl Fn(Family) -> String) -> Vec<IpAddr> {
    families.iter().flat_map(|family| text(*family).parse()).collect()
}

fn object<T: kubekinds::Decode>(value: Value) -> Arc<T> {
    Arc::new(kubekinds::from_value(&value).expect("the samples are valid"))
}

/// Returns the `nft` transaction for a NodePort Service with two endpoints and this `sessionAffinity`.
pub fn sample_service_rules(families: &[Family], dns_redirect: DnsRedirect, affinity: &str) -> String {
    let table = |&family: &Family| {
        let (pods, services, length) = ranges(family);
        let mut rules = Ruleset::new(ProxySettings {
            family,
            node_name: NODE.to_owned(),
            cluster_cidr: format!("{pods}0/{length}").parse().ok(),
            service_cidr: format!("{services}0/{length}").parse().ok(),
            served_locally: addresses(&[family], |_| format!("{services}10")),
            dns_redirect,
            ..ProxySettings::default()
        });
        let address = format!("{services}20");
        let service = json!({"metadata": {"name": "web", "namespace": "default"},
            "spec": {"type": "NodePort", "clusterIP": address, "clusterIPs": [address],
                "sessionAffinity": affinity, "ports": [{"port": 80, "nodePort": 30080, "protocol": "TCP"}]}});
        let endpoints = [2, 3].map(|last| {
            json!({"addresses": [format!("{pods}{last}")], "nodeName": NODE, "conditions": {"ready": true}})
        });
        let slice = json!({"metadata": {"name": "web", "namespace": "default",
                "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": family.name(), "endpoints": endpoints,
            "ports": [{"name": "", "port": 8080, "protocol": "TCP"}]});
        rules.set_service("default/web", Some(object(service)));
        rules.set_slice("default/web", None, Some(object(slice)));
        rules.full()
    };
    families.iter().map(table).collect()
}

/// Returns the `nft` transaction for a pod that a policy isolates in both directions.
pub fn sample_policy_rules(families: &[Family]) -> String {
    let metadata = json!({"name": "web", "namespace": "default"});
    let peers = json!([{"podSelector": {}}, {"ipBlock": {"cidr": "203.0.113.0/24"}}]);
    let ports = json!([{"protocol": "TCP", "port": 8080, "endPort": 8090}]);
    let policy = json!({"metadata": metadata, "spec": {"podSelector": {}, "policyTypes": ["Ingress", "Egress"],
        "ingress": [{"from": peers, "ports": ports}], "egress": [{"to": peers}]}});
    let subnets = families.iter().flat_map(|family| {
        let (pods, _, length) = ranges(*family);
        format!("{pods}2/{length}").parse()
    });
    let pod = LocalPod {
        namespace: "default".to_owned(),
        pod: Some(object(json!({"metadata": metadata}))),
        addresses: addresses(families, |family| format!("{}2", ranges(family).0)),
        port: PodPort::routed("veth1", subnets.collect()),
    };
    let input = PolicyInput {
        node_name: NODE.to_owned(),
        families: families.to_vec(),
        has_built_in_network: true,
        dns: addresses(families, |family| format!("{}10", ranges(family).1)),
        local: vec![pod],
        policies: vec![object(policy)],
        ..PolicyInput::default()
    };
    plan_policies(&input).text
}

#[cfg(test)]
mod tests {
    use super::{DnsRedirect, Family, sample_policy_rules, sample_service_rules};

    #[test]
    fn the_samples_reach_the_rules_of_endpoints_and_pods() {
        let services = |affinity| sample_service_rules(&Family::ALL, DnsRedirect::Stateless, affinity);
        let [plain, sticky] = ["None", "ClientIP"].map(services);
        for part in ["192.0.2.3", "2001:db8:1::3", "30080"] {
            assert!(plain.contains(part) && sticky.contains(part), "{part}");
        }
        assert!(sticky.contains("_clients_") && !plain.contains("_clients_"));
        let policies = sample_policy_rules(&Family::ALL);
        for part in [
            "192.0.2.2",
            "2001:db8:1::2",
            "203.0.113.",
            "8090",
            "\"veth1\"",
            "192.0.2.0/24",
        ] {
            assert!(policies.contains(part), "{part}");
        }
    }
}

//! The text of the rules. The agent's tests send real packets through them.

use super::{LocalPod, PolicyError, PolicyInput, plan};
use crate::{Family, PodPort};
use k8s_openapi::api::core::v1::Pod;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::sync::Arc;

pub(super) fn object<T: DeserializeOwned>(value: Value) -> Arc<T> {
    Arc::new(serde_json::from_value(value).expect("an object"))
}

fn pod(namespace: &str, app: &str, address: &str, node: &str) -> Arc<Pod> {
    object(
        json!({"metadata": {"name": app, "namespace": namespace, "labels": {"app": app}},
        "spec": {"nodeName": node, "containers": [{"name": "c", "ports": [{"name": "http", "containerPort": 8080}]}]},
        "status": {"podIP": address}}),
    )
}

fn local(namespace: &str, app: &str, address: &str) -> LocalPod {
    LocalPod {
        namespace: namespace.to_owned(),
        pod: Some(pod(namespace, app, "", "n1")),
        addresses: vec![address.parse().expect("an address")],
        port: None,
    }
}

/// Policies by namespace and spec. They are named `p0`, `p1` and so on.
pub(super) fn input(policies: &[(&str, Value)]) -> PolicyInput {
    let policies = policies.iter().enumerate().map(|(index, (namespace, spec))| {
        object(json!({"metadata": {"name": format!("p{index}"), "namespace": namespace}, "spec": spec}))
    });
    let namespace = |name| object(json!({"metadata": {"name": name, "labels": {"name": name}}}));
    PolicyInput {
        node_name: "n1".to_owned(),
        families: vec![Family::V4],
        local: vec![
            local("shop", "web", "10.244.1.2"),
            local("shop", "db", "10.244.1.3"),
            local("other", "web", "10.244.1.9"),
        ],
        policies: policies.collect(),
        pods: vec![pod("shop", "far", "10.244.2.2", "n2")],
        namespaces: ["shop", "other"].map(namespace).to_vec(),
        ..PolicyInput::default()
    }
}

/// The rules that a packet of `address` meets after the chain `direction`.
fn rules<'a>(text: &'a str, direction: &str, address: &str) -> Vec<&'a str> {
    fn chain<'a>(text: &'a str, name: &str) -> &'a str {
        let (_, rest) = text.split_once(&format!("chain {name} {{\n")).expect("the chain");
        rest.split_once("\n}\n").expect("its end").0
    }
    fn follow<'a>(text: &'a str, rule: &'a str) -> Vec<&'a str> {
        match rule.split_once(' ') {
            Some(("goto" | "jump", name)) => chain(text, name)
                .lines()
                .flat_map(|rule| follow(text, rule))
                .collect(),
            _ => vec![rule],
        }
    }
    let (_, rest) = chain(text, direction)
        .split_once(&format!(" {address} : "))
        .expect("the address");
    follow(text, rest.split([',', '}']).next().expect("a verdict").trim())
}

fn from_web() -> Value {
    json!({"ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "web"}}}]}]})
}

const ONLY_WEB: [&str; 2] = ["ip saddr 10.244.1.2 accept", "drop"];

/// A policy with this many rules, each of 222 entries.
fn large(rules: usize) -> Value {
    json!({"ingress": vec![json!({"ports": [{"port": 1}, {"port": 3}]}); rules]})
}

#[test]
fn a_pod_is_isolated_before_its_status_has_an_address() {
    let text = plan(&input(&[("shop", from_web())])).text;
    assert_eq!(rules(&text, "ingress", "10.244.1.3"), ONLY_WEB);
    assert_eq!(rules(&text, "egress", "10.244.1.3"), ["accept"]);
    assert_eq!(rules(&text, "ingress", "10.244.1.9"), ["accept"]);
}

#[test]
fn a_policy_without_a_spec_denies_all_ingress() {
    let text = plan(&input(&[("shop", Value::Null)])).text;
    assert_eq!(rules(&text, "ingress", "10.244.1.3"), ["drop"]);
}

#[test]
fn a_stored_block_with_leading_zeros_is_decimal() {
    let block = json!({"cidr": "192.000.002.008/030", "except": ["192.0.2.010/31"]});
    let text = plan(&input(&[(
        "shop",
        json!({"ingress": [{"from": [{"ipBlock": block}]}]}),
    )]))
    .text;
    assert_eq!(
        rules(&text, "ingress", "10.244.1.3"),
        ["ip saddr 192.0.2.8-192.0.2.9 accept", "drop"]
    );
}

#[test]
fn other_namespaces_and_outside_addresses_can_be_allowed() {
    let spec = json!({"ingress": [{"from": [{"namespaceSelector": {"matchLabels": {"name": "other"}}}]},
        {"from": [{"ipBlock": {"cidr": "192.0.2.0/30", "except": ["192.0.2.1/32"]}}],
            "ports": [{"protocol": "UDP", "port": 100, "endPort": 200}, {"protocol": "UDP", "port": 150}]},
        {"from": [{"ipBlock": {"cidr": "::/0"}}, {"podSelector": {"matchLabels": {"app": "none"}}}]}]});
    let text = plan(&input(&[("shop", spec)])).text;
    let block = "ip saddr { 192.0.2.0, 192.0.2.2-192.0.2.3 } meta l4proto udp th dport 100-200 accept";
    assert_eq!(
        rules(&text, "ingress", "10.244.1.3"),
        ["ip saddr 10.244.1.9 accept", block, "drop"]
    );
}

#[test]
fn a_named_port_is_that_of_the_destination() {
    let spec = json!({"podSelector": {"matchLabels": {"app": "db"}},
        "ingress": [{"ports": [{"port": "http"}]}, {"ports": [{"port": "http", "protocol": "UDP"}]}],
        "egress": [{"to": [{"podSelector": {"matchLabels": {"app": "far"}}}], "ports": [{"port": "http"}]}]});
    let text = plan(&input(&[("shop", spec)])).text;
    let own = "meta l4proto tcp ip daddr . th dport { 10.244.1.3 . 8080 } accept";
    assert_eq!(rules(&text, "ingress", "10.244.1.3"), [own, "drop"]);
    let far = "ip daddr 10.244.2.2 meta l4proto tcp ip daddr . th dport { 10.244.2.2 . 8080 } accept";
    assert_eq!(rules(&text, "egress", "10.244.1.3"), [far, "drop"]);
}

#[test]
fn a_reused_address_has_none_of_its_former_rights() {
    let mut input = input(&[("shop", from_web())]);
    input.local.push(local("shop", "web", "10.244.1.9"));
    input.local.push(local("other", "web", "10.244.1.3"));
    input.pods.push(pod("shop", "web", "10.244.1.9", "n2"));
    input.pods.push(pod("shop", "web", "10.244.1.77", "n1"));
    assert_eq!(rules(&plan(&input).text, "ingress", "10.244.1.3"), ONLY_WEB);
}

#[test]
fn a_sandbox_of_an_unknown_pod_is_allowed_nothing_where_there_are_policies() {
    let mut input = input(&[("shop", json!({"ingress": [{}]}))]);
    input.local[1].pod = None;
    input.local[2].pod = None;
    let text = plan(&input).text;
    assert_eq!(rules(&text, "ingress", "10.244.1.3"), ["drop"]);
    assert_eq!(rules(&text, "ingress", "10.244.1.9"), ["accept"]);
}

#[test]
fn an_invalid_or_oversized_policy_isolates_and_leaves_other_policies_alone() {
    use PolicyError::{Invalid, TooLarge, TooSlow};
    let port = |port: Value| json!({"ingress": [{}, {"ports": [port]}]});
    let peer = |peer: Value| json!({"ingress": [{}, {"from": [peer]}]});
    let except = |text: &str| peer(json!({"ipBlock": {"cidr": "10.0.0.0/8", "except": [text]}}));
    let slow = json!({"matchExpressions": [{"key": "app", "operator": "In", "values": vec!["x"; 10_000]}]});
    for (spec, error) in [
        (port(json!({"port": 0})), Invalid("port")),
        (port(json!({"port": i32::MIN})), Invalid("port")),
        (port(json!({"port": 1, "endPort": 65536})), Invalid("port")),
        (port(json!({"port": 2, "endPort": 1})), Invalid("port")),
        (port(json!({"endPort": 1})), Invalid("endPort")),
        (port(json!({"protocol": ""})), Invalid("protocol")),
        (except("10.1.0.0"), Invalid("ipBlock")),
        (except("::ffff:10.1.0.0/112"), Invalid("ipBlock")),
        (large(451), TooLarge(100_000)),
        (peer(json!({"podSelector": slow})), TooSlow(5_000_000)),
    ] {
        let mut input = input(&[("shop", spec), ("shop", from_web())]);
        input.pods = vec![Arc::clone(&input.pods[0]); 500];
        let both = plan(&input);
        assert_eq!(
            both.rejected.into_iter().collect::<Vec<_>>(),
            [("shop/p0".to_owned(), error)]
        );
        assert_eq!(rules(&both.text, "ingress", "10.244.1.3"), ONLY_WEB);
        input.policies.pop();
        assert_eq!(rules(&plan(&input).text, "ingress", "10.244.1.3"), ["drop"]);
    }
}

#[test]
fn namespaces_that_use_all_entries_leave_room_for_others() {
    let greedy = ["a", "a", "a", "b", "b", "c"];
    let mut policies = greedy.map(|namespace| (namespace, large(450))).to_vec();
    policies.extend([("c", large(69)), ("shop", large(20))]);
    let mut input = input(&policies);
    for (last, namespace) in (20..).zip(["a", "b", "c"]) {
        input.local.push(local(
            namespace,
            "x",
            &Ipv4Addr::new(10, 244, 1, last).to_string(),
        ));
    }
    assert_eq!(
        plan(&input).rejected.into_keys().collect::<Vec<_>>(),
        ["a/p2", "c/p5"]
    );
}

#[test]
fn only_pods_on_a_bridge_need_nftables_for_bridges() {
    let routed = PodPort::routed("veth1", vec!["10.244.1.2/24".parse().expect("an address")]);
    let bridged = PodPort::bridged("veth1", "02:00:00:00:00:0a");
    for (port, needs_bridges) in [(routed, false), (bridged, true)] {
        let mut input = input(&[("shop", from_web())]);
        input.has_built_in_network = !needs_bridges;
        input.local[0].port = port;
        let text = plan(&input).text;
        assert!(text.contains("\"veth1\" : goto from0"), "{text}");
        assert_eq!(text.contains("table bridge"), needs_bridges, "{text}");
    }
}

#[test]
fn the_routed_ports_of_another_plugin_are_left_alone() {
    let mut input = input(&[("shop", from_web())]);
    input.local[0].port = PodPort::routed("veth1", vec!["10.244.1.2/24".parse().expect("an address")]);
    assert!(!plan(&input).text.contains("veth"));
}

#[test]
fn only_known_pods_of_namespaces_without_policies_are_unisolated() {
    let local = |namespace: &str, uid: Option<&str>| super::LocalPod {
        namespace: namespace.to_owned(),
        pod: uid.map(|uid| {
            Arc::new(serde_json::from_value(serde_json::json!({"metadata": {"uid": uid}})).unwrap())
        }),
        addresses: Vec::new(),
        port: None,
    };
    let policy = serde_json::json!({"metadata": {"namespace": "closed"}});
    let input = super::PolicyInput {
        local: vec![
            local("open", Some("a")),
            local("open", None),
            local("closed", Some("b")),
        ],
        policies: vec![Arc::new(serde_json::from_value(policy).unwrap())],
        ..super::PolicyInput::default()
    };
    assert_eq!(input.unisolated_pods().into_iter().collect::<Vec<_>>(), ["a"]);
}

#[test]
fn dns_is_allowed_by_the_rules_that_allow_it_in_other_clusters() {
    let system = json!({"matchLabels": {"name": "kube-system"}});
    let labelled = |app: &str| json!({"matchLabels": {"k8s-app": app}});
    let both = ["tcp", "udp"].as_slice();
    for (rule, expected) in [
        (json!({}), both),
        (json!({"ports": [{"port": 53, "protocol": "UDP"}]}), &["udp"]),
        (json!({"ports": [{"port": "dns-tcp"}, {"port": "dns"}]}), &["tcp"]),
        (
            json!({"ports": [{"port": 443}, {"port": 54, "protocol": "UDP"}]}),
            &[],
        ),
        (json!({"to": [{"namespaceSelector": system}]}), both),
        (
            json!({"to": [{"namespaceSelector": {}, "podSelector": labelled("kube-dns")}]}),
            both,
        ),
        (
            json!({"to": [{"namespaceSelector": system, "podSelector": labelled("other")}]}),
            &[],
        ),
        (json!({"to": [{"podSelector": labelled("kube-dns")}]}), &[]),
        (json!({"to": [{"ipBlock": {"cidr": "10.96.0.10/32"}}]}), both),
        (
            json!({"to": [{"ipBlock": {"cidr": "0.0.0.0/0", "except": ["10.0.0.0/8"]}}]}),
            &[],
        ),
    ] {
        let mut input = input(&[("shop", json!({"policyTypes": ["Egress"], "egress": [rule]}))]);
        input.dns = vec!["10.96.0.10".parse().expect("an address")];
        let namespace = json!({"metadata": {"name": "kube-system", "labels": {"name": "kube-system"}}});
        input.namespaces.push(object(namespace));
        let text = plan(&input).text;
        let allowed: Vec<&str> = rules(&text, "egress", "10.244.1.3")
            .into_iter()
            .filter_map(|rule| {
                rule.strip_prefix("ip daddr 10.96.0.10 ")?
                    .split_once(" dport { 53,")
            })
            .map(|(protocol, _)| protocol)
            .collect();
        assert_eq!(allowed, expected, "{rule}");
    }
}

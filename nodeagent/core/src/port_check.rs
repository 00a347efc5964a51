//! Decides when to check that a pod listens where Services send it connections, and what to report.
//!
//! Time is counted in rounds, which are 10 s apart. The diagnosis parses the warning and knows its pace
//! (`apiserver/diagnosis/src/rules/refusals.rs`).
//!
//! A port without a listening socket is tried with a connection, because a sandboxed runtime or a service mesh may serve
//! it without a visible one. An open port isn't checked again while the pod stays ready with the same containers.
//! After a while, a port without any listener counts as optional if each of its Services works at another port.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kuberules::well_known::HEADLESS;
use nodeagent_network_core::container_ports;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// The reason of the warning.
pub const NOT_LISTENING: &str = "NotListening";
/// The rounds before the first check, and between the quick ones.
pub(crate) const PAUSE: u64 = 3;
/// After so many checks with the same result, the pause is long.
pub(crate) const QUICK_CHECKS: u64 = 20;
pub(crate) const LONG_PAUSE: u64 = 30;
/// So many addresses of a pod are checked.
const MAX_TARGETS: usize = 32;
/// So many listeners are named.
const MAX_NAMED: usize = 8;

/// Returns a slice's ready endpoints on a node. Headless Services forward nothing, and often have
/// a dummy port.
pub fn proxied_endpoints<'a>(slice: &'a EndpointSlice, node: &str) -> impl Iterator<Item = &'a Endpoint> {
    let labels = slice.metadata.labels.as_ref();
    let is_headless = labels.is_some_and(|labels| labels.contains_key(HEADLESS));
    slice.endpoints.iter().flatten().filter(move |endpoint| {
        let ready = endpoint.conditions.as_ref().and_then(|all| all.ready);
        !is_headless && endpoint.node_name.as_deref() == Some(node) && ready != Some(false)
    })
}

type PortSet = BTreeSet<u16>;

/// The TCP ports to which Services send connections on one node, by namespace and address.
/// Each slice has a set.
#[derive(Default)]
pub struct ServiceTargets(BTreeMap<(Option<String>, IpAddr), BTreeSet<PortSet>>);

impl ServiceTargets {
    pub fn add(&mut self, slice: &EndpointSlice, node: &str) {
        let ports = slice.ports.iter().flatten();
        let ports = ports
            .filter(|port| port.protocol.as_deref().unwrap_or("TCP") == "TCP")
            .filter_map(|port| u16::try_from(port.port?).ok())
            .take(MAX_TARGETS);
        for address in proxied_endpoints(slice, node).filter_map(|one| one.addresses.first()?.parse().ok()) {
            let key = (slice.metadata.namespace.clone(), address);
            self.0.entry(key).or_default().insert(ports.clone().collect());
        }
    }

    /// Returns the targets at a pod's addresses. Pods in the host's network share theirs, so each has only
    /// the ports that it declares.
    pub fn for_pod(&self, pod: &Pod, addresses: &[String]) -> Vec<SocketAddr> {
        let is_shared = pod.spec.as_ref().and_then(|spec| spec.host_network) == Some(true);
        let is_own =
            |port: u16| !is_shared || container_ports(pod).any(|one| one.container_port == i32::from(port));
        let mut targets = Vec::new();
        for address in addresses.iter().filter_map(|address| address.parse().ok()) {
            let ports: BTreeSet<&u16> = self.sets(pod, address).flatten().collect();
            let own = ports.into_iter().filter(|port| is_own(**port));
            targets.extend(own.map(|port| SocketAddr::new(address, *port)));
        }
        targets.truncate(MAX_TARGETS);
        targets
    }

    fn sets(&self, pod: &Pod, address: IpAddr) -> impl Iterator<Item = &PortSet> {
        self.0
            .get(&(pod.metadata.namespace.clone(), address))
            .into_iter()
            .flatten()
    }
}

/// Whether a listening socket gets the connections to `target`. One at `::` is taken to serve IPv4 too.
pub fn listens_at(listener: SocketAddr, target: SocketAddr) -> bool {
    let is_wildcard = listener.ip().is_unspecified() && (listener.is_ipv6() || target.is_ipv4());
    listener == target || (is_wildcard && listener.port() == target.port())
}

/// What is known about the ports of one pod, for as long as the same containers run in it.
#[derive(Default)]
pub struct PortCheck {
    open: Vec<SocketAddr>,
    doubtful: Vec<SocketAddr>,
    /// How often each target was refused while its port had no listener at any address.
    unserved: BTreeMap<SocketAddr, u64>,
    round: u64,
    next_round: u64,
    warning: Option<String>,
    repeats: u64,
}

impl PortCheck {
    /// Whether a port has been reported often enough, and each of its Services works at another port.
    /// Charts often list ports that are only served on demand.
    pub fn is_optional(&self, target: SocketAddr, pod: &Pod, all: &ServiceTargets) -> bool {
        let is_open = |port: &u16| self.open.contains(&SocketAddr::new(target.ip(), *port));
        let works = |ports: &PortSet| !ports.contains(&target.port()) || ports.iter().any(is_open);
        self.unserved.get(&target) >= Some(&QUICK_CHECKS) && all.sets(pod, target.ip()).all(works)
    }

    /// Begins a round. Returns the targets to check in it.
    pub fn due(&mut self, mut targets: Vec<SocketAddr>) -> Vec<SocketAddr> {
        self.round += 1;
        self.open.retain(|open| targets.contains(open));
        self.unserved.retain(|target, _| targets.contains(target));
        targets.retain(|target| !self.open.contains(target));
        let has_new = targets.iter().any(|target| !self.doubtful.contains(target));
        if self.round <= PAUSE || (self.round < self.next_round && !has_new) {
            return Vec::new();
        }
        self.doubtful.clone_from(&targets);
        targets
    }

    /// Notes that a target needs no further check.
    pub fn note_open(&mut self, target: SocketAddr) {
        self.open.push(target);
    }

    /// Ends a check. Returns the warning, if connections were refused.
    pub fn conclude(&mut self, refused: &[SocketAddr], listeners: &[SocketAddr]) -> Option<&str> {
        for target in refused {
            if listeners.iter().all(|listener| listener.port() != target.port()) {
                *self.unserved.entry(*target).or_default() += 1;
            }
        }
        let warning = (!refused.is_empty()).then(|| warning(refused, listeners));
        self.repeats = if warning == self.warning {
            self.repeats + 1
        } else {
            1
        };
        self.next_round = self.round
            + if self.repeats < QUICK_CHECKS {
                PAUSE
            } else {
                LONG_PAUSE
            };
        self.warning = warning;
        self.warning.as_deref()
    }
}

fn warning(refused: &[SocketAddr], listeners: &[SocketAddr]) -> String {
    let refused = refused
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ");
    let distinct: BTreeSet<_> = listeners.iter().map(ToString::to_string).collect();
    let more = if distinct.len() > MAX_NAMED {
        " and more"
    } else {
        ""
    };
    let seen = match distinct
        .into_iter()
        .take(MAX_NAMED)
        .collect::<Vec<_>>()
        .join(", ")
        .as_str()
    {
        "" => "no listener is visible".to_owned(),
        named => format!("it listens on {named}{more}"),
    };
    format!("The pod refuses a Service's connections to {refused}; {seen}")
}

#[cfg(test)]
mod tests {
    use super::{HEADLESS, Pod, PortCheck, QUICK_CHECKS, ServiceTargets, listens_at};
    use serde_json::{from_value, json};
    use std::net::SocketAddr;

    fn at(address: &str) -> SocketAddr {
        address.parse().unwrap()
    }

    #[test]
    fn only_proxied_tcp_ports_of_the_pod_itself_are_targets() {
        let both = json!({
            "slice": {"metadata": {"namespace": "a", "labels": {}}, "addressType": "IPv4",
                "ports": [{"port": 80}, {"port": 81, "protocol": "TCP"}, {"port": 53, "protocol": "UDP"}, {}],
                "endpoints": [{"addresses": ["10.0.0.5"], "nodeName": "n", "conditions": {}}]},
            "pod": {"metadata": {"namespace": "a"},
                "spec": {"hostNetwork": false, "containers": [{"name": "c", "ports": [{"containerPort": 81}]}]}}});
        for (field, value, ports) in [
            ("/pod/spec/hostNetwork", json!(false), &[80, 81][..]),
            ("/pod/spec/hostNetwork", json!(true), &[81]),
            ("/pod/metadata/namespace", json!("b"), &[]),
            ("/slice/metadata/labels", json!({HEADLESS: ""}), &[]),
            ("/slice/endpoints/0/nodeName", json!("m"), &[]),
            ("/slice/endpoints/0/conditions", json!({"ready": false}), &[]),
            ("/slice/endpoints/0/addresses/0", json!("10.0.0.6"), &[]),
            ("/slice/endpoints/0/addresses/0", json!("fd00::5"), &[80, 81]),
        ] {
            let mut both = both.clone();
            *both.pointer_mut(field).unwrap() = value;
            let mut targets = ServiceTargets::default();
            targets.add(&from_value(both["slice"].take()).unwrap(), "n");
            let addresses = ["10.0.0.5", "fd00::5"].map(str::to_owned);
            let found = targets.for_pod(&from_value(both["pod"].take()).unwrap(), &addresses);
            assert_eq!(
                found.iter().map(SocketAddr::port).collect::<Vec<_>>(),
                ports,
                "{field}"
            );
        }
    }

    #[test]
    fn an_unserved_port_becomes_optional_unless_a_service_has_no_other() {
        let slice = |ports: serde_json::Value| -> super::EndpointSlice {
            let endpoints = json!([{"addresses": ["10.0.0.5"], "nodeName": "n"}]);
            from_value(json!({"metadata": {}, "addressType": "IPv4", "ports": ports, "endpoints": endpoints}))
                .unwrap()
        };
        let [open, unserved, misbound] = ["10.0.0.5:80", "10.0.0.5:81", "10.0.0.5:82"].map(at);
        let pod = Pod::default();
        let mut check = PortCheck::default();
        let mut all = ServiceTargets::default();
        all.add(&slice(json!([{"port": 80}, {"port": 81}, {"port": 82}])), "n");
        check.note_open(open);
        for _ in 0..QUICK_CHECKS {
            assert!(!check.is_optional(unserved, &pod, &all));
            check.conclude(&[unserved, misbound], &[open, at("127.0.0.1:82")]);
        }
        assert!(check.is_optional(unserved, &pod, &all) && !check.is_optional(misbound, &pod, &all));
        all.add(&slice(json!([{"port": 81}])), "n");
        assert!(!check.is_optional(unserved, &pod, &all));
    }

    #[test]
    fn a_listener_must_have_the_port_and_the_address() {
        for (listener, serves) in [
            ("[::]:80", [true, true]),
            ("0.0.0.0:80", [true, false]),
            ("[fd00::5]:80", [false, true]),
            ("127.0.0.1:80", [false, false]),
            ("[::]:81", [false, false]),
        ] {
            let found = ["10.0.0.5:80", "[fd00::5]:80"].map(|target| listens_at(at(listener), at(target)));
            assert_eq!(found, serves, "{listener}");
        }
    }

    #[test]
    fn an_open_port_is_checked_once_and_a_closed_one_ever_less_often() {
        let [open, closed, new] = ["10.0.0.5:80", "10.0.0.5:8080", "10.0.0.5:9090"].map(at);
        let mut check = PortCheck::default();
        let mut rounds = Vec::new();
        for round in 0..125 {
            let due = check.due(vec![open, closed]);
            assert_eq!(due.contains(&open), round == 3);
            if due.contains(&open) {
                check.note_open(open);
            }
            if due.contains(&closed) {
                rounds.push(round);
                assert_eq!(
                    check.conclude(&[closed], &[at("[::]:80"); 2]),
                    Some("The pod refuses a Service's connections to 10.0.0.5:8080; it listens on [::]:80")
                );
            }
        }
        assert_eq!(rounds, (3..=60).step_by(3).chain([90, 120]).collect::<Vec<_>>());
        assert_eq!(check.due(vec![open, new]), [new]);
        assert_eq!(check.conclude(&[], &[]), None);
    }
}

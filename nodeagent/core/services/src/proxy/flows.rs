//! UDP flows that the kernel still sends to endpoints that are gone.
//!
//! A client that keeps its source port keeps its connection tracking entry, and with it the endpoint that was chosen
//! once. Follows `pkg/proxy/conntrack/cleanup.go` of Kubernetes 1.36, but entries are also deleted when the Service has
//! no endpoints or is gone, so that clients get an error instead of silence.

use netlink::{Flow, Protocol};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The conntrack entries from any client to one frontend that are translated to `backend`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StaleFlow {
    pub destination: IpAddr,
    pub port: u16,
    pub backend: IpAddr,
}

impl StaleFlow {
    /// Returns the group that a UDP flow belongs to.
    pub fn of(flow: &Flow) -> Option<Self> {
        (flow.protocol == Protocol::UDP).then_some(Self {
            destination: flow.destination.ip(),
            port: flow.destination.port(),
            backend: flow.reply_source.ip(),
        })
    }
}

/// The destination to which clients send. Without an address, it is a port on all addresses of the node.
type Frontend = (Option<IpAddr>, u16);

/// All serving endpoints of each UDP Service address. Traffic policies and topology hints are ignored here, because an
/// existing flow stays valid as long as its endpoint is serving.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UdpEndpoints(BTreeMap<Frontend, BTreeSet<(IpAddr, u16)>>);

impl UdpEndpoints {
    pub(super) fn insert(&mut self, frontend: Frontend, endpoints: BTreeSet<(IpAddr, u16)>) {
        self.0.entry(frontend).or_default().extend(endpoints);
    }

    pub(super) fn extend(&mut self, other: Self) {
        for (frontend, endpoints) in other.0 {
            self.insert(frontend, endpoints);
        }
    }

    /// Returns the same frontends without any endpoints.
    pub(super) fn without_endpoints(self) -> Self {
        let frontends = self.0.into_keys();
        Self(frontends.map(|frontend| (frontend, BTreeSet::new())).collect())
    }

    /// Returns the endpoints of `newer`. Frontends that it no longer has stay without endpoints, so that their flows end.
    #[must_use]
    pub fn followed_by(self, newer: Self) -> Self {
        let mut all = self.without_endpoints();
        all.extend(newer);
        all
    }

    /// Whether the conntrack entry should be deleted.
    fn is_stale(&self, flow: &Flow) -> bool {
        let (frontend, backend) = (flow.destination, flow.reply_source);
        let (address, port) = (frontend.ip(), frontend.port());
        let behind = self.0.get(&(Some(address), port));
        let Some(endpoints) = behind.or_else(|| self.0.get(&(None, port))) else {
            return false;
        };
        if endpoints.is_empty() {
            // Keep a flow that has no DNAT, because it goes to a server on the node itself.
            return frontend != backend;
        }
        !endpoints.contains(&(backend.ip(), backend.port()))
    }

    /// Returns those of the UDP flows in `listing` that go to endpoints that are gone.
    pub fn stale_flows(&self, listing: &[Flow]) -> BTreeSet<StaleFlow> {
        listing
            .iter()
            .filter(|flow| self.is_stale(flow))
            .filter_map(StaleFlow::of)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::proxy::{ProxySettings, Ruleset, StaleFlow};
    use k8s_openapi::api::discovery::v1::EndpointSlice;
    use netlink::{Flow, Protocol};
    use serde_json::json;
    use std::sync::Arc;

    fn slice(endpoint: &str) -> Arc<EndpointSlice> {
        let slice = json!({"metadata": {"name": "syslog-1", "namespace": "ns",
            "labels": {"kubernetes.io/service-name": "syslog"}}, "addressType": "IPv4",
            "ports": [{"name": "", "port": 514, "protocol": "UDP"}], "endpoints": [{"addresses": [endpoint]}]});
        Arc::new(serde_json::from_value(slice).expect("a slice"))
    }

    fn listing() -> [Flow; 5] {
        let flows = [
            ("10.96.0.5:514", "10.244.1.8:514"),
            ("10.96.0.5:514", "10.244.1.9:514"),
            ("10.0.0.1:30514", "10.244.1.8:514"),
            ("1.1.1.1:53", "1.1.1.1:53"),
            ("10.0.0.1:30514", "10.0.0.1:30514"),
        ];
        flows.map(|(frontend, backend)| Flow {
            protocol: Protocol::UDP,
            source: "10.0.0.7:5".parse().expect("a client"),
            destination: frontend.parse().expect("a frontend"),
            reply_source: backend.parse().expect("a backend"),
        })
    }

    /// A Service with one endpoint, as the kernel has it.
    fn syslog(endpoint: &Arc<EndpointSlice>) -> Ruleset {
        let service = json!({"metadata": {"name": "syslog", "namespace": "ns"}, "spec": {"type": "NodePort",
            "clusterIP": "10.96.0.5", "ports": [{"port": 514, "protocol": "UDP", "nodePort": 30514}]}});
        let mut rules = Ruleset::new(ProxySettings::default());
        rules.set_service("ns/syslog", serde_json::from_value(service).ok().map(Arc::new));
        rules.set_slice("ns/syslog-1", None, Some(Arc::clone(endpoint)));
        rules.full();
        rules
    }

    fn stale(rules: &mut Ruleset) -> Vec<String> {
        assert!(rules.change().is_some_and(|change| change.changes_udp_endpoints));
        let stale = rules.udp_endpoints().stale_flows(&listing());
        let text = |flow: &StaleFlow| format!("{}:{} {}", flow.destination, flow.port, flow.backend);
        stale.iter().map(text).collect()
    }

    #[test]
    fn a_tcp_connection_is_never_a_stale_flow() {
        let connection = Flow {
            protocol: Protocol::TCP,
            ..listing()[0]
        };
        assert_eq!(StaleFlow::of(&connection), None);
    }

    #[test]
    fn flows_to_an_endpoint_that_is_gone_are_found_and_others_left_alone() {
        let (old, new) = (slice("10.244.1.8"), slice("10.244.1.9"));
        let mut rules = syslog(&old);
        rules.set_slice("ns/syslog-1", Some(&old), Some(new));
        let expected = [
            "10.0.0.1:30514 10.0.0.1",
            "10.0.0.1:30514 10.244.1.8",
            "10.96.0.5:514 10.244.1.8",
        ];
        assert_eq!(stale(&mut rules), expected);
    }

    #[test]
    fn flows_end_with_the_last_endpoint_and_with_the_service() {
        let last = slice("10.244.1.9");
        let expected = [
            "10.0.0.1:30514 10.244.1.8",
            "10.96.0.5:514 10.244.1.8",
            "10.96.0.5:514 10.244.1.9",
        ];
        let mut rules = syslog(&last);
        rules.set_slice("ns/syslog-1", Some(&last), None);
        assert_eq!(stale(&mut rules), expected);
        let mut rules = syslog(&last);
        rules.set_service("ns/syslog", None);
        assert_eq!(stale(&mut rules), expected);
    }

    /// The rules send new flows elsewhere. Existing ones continue until the endpoint is gone.
    #[test]
    fn flows_to_an_endpoint_that_is_ending_go_on_while_it_serves() {
        let old = slice("10.244.1.8");
        let mut rules = syslog(&old);
        let mut both = slice("10.244.1.9").as_ref().clone();
        let mut ending = old.endpoints.clone().unwrap_or_default();
        let conditions = json!({"ready": false, "serving": true, "terminating": true});
        ending[0].conditions = serde_json::from_value(conditions).expect("conditions");
        both.endpoints.as_mut().expect("endpoints").extend(ending);
        let both = Arc::new(both);
        rules.set_slice("ns/syslog-1", Some(&old), Some(Arc::clone(&both)));
        assert_eq!(stale(&mut rules), ["10.0.0.1:30514 10.0.0.1"]);
        rules.set_slice("ns/syslog-1", Some(&both), Some(slice("10.244.1.9")));
        assert_eq!(stale(&mut rules).len(), 3);
    }
}

//! UDP flows that the kernel still sends to endpoints that are gone.
//!
//! A client that keeps its source port keeps its connection tracking entry, and with it the endpoint that was
//! chosen once. Follows `pkg/proxy/conntrack/cleanup.go` of Kubernetes 1.36, but entries are also deleted
//! when the Service has no endpoints or is gone, so that clients get an error instead of silence.

use netlink::{Flow, Protocol};
use nodeagent_network_core::DNS_LISTEN_PORT;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The conntrack entries from any client to one frontend that are translated to `backend`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StaleFlow {
    pub destination: IpAddr,
    pub port: u16,
    pub backend: IpAddr,
}

impl StaleFlow {
    /// Returns the group that a UDP flow belongs to.
    pub fn from_flow(flow: &Flow) -> Option<Self> {
        (flow.protocol == Protocol::UDP).then_some(Self {
            destination: flow.destination.ip(),
            port: flow.destination.port(),
            backend: flow.reply_source.ip(),
        })
    }
}

/// The destination to which clients send. Without an address, it is a port on all addresses of the node.
type Frontend = (Option<IpAddr>, u16);

type Endpoints = BTreeSet<(IpAddr, u16)>;

/// The serving endpoints of each UDP frontend of one Service. Traffic policies and topology hints are ignored
/// here, because an existing flow stays valid as long as its endpoint is serving.
pub(super) type UdpFrontends = BTreeMap<Frontend, Endpoints>;

/// A Service's key, and its endpoints behind one frontend. `None` if the Service has just left that frontend.
type Share = (Arc<str>, Option<Endpoints>);

/// The UDP frontends of all Services, or of those that have changed. Services can share a frontend.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UdpEndpoints(BTreeMap<Frontend, Vec<Share>>);

impl UdpEndpoints {
    /// Records the change of one Service. The frontends that it has left stay, so that their flows end.
    pub(super) fn record(&mut self, service: &Arc<str>, old: UdpFrontends, new: UdpFrontends) {
        for frontend in old.into_keys() {
            self.set(frontend, (Arc::clone(service), None));
        }
        for (frontend, endpoints) in new {
            self.set(frontend, (Arc::clone(service), Some(endpoints)));
        }
    }

    /// Takes over later changes.
    pub fn apply(&mut self, changes: &Self) {
        for (frontend, shares) in &changes.0 {
            for share in shares {
                self.set(*frontend, share.clone());
            }
        }
    }

    /// Forgets the frontends that `changes` have removed. Their flows are left alone from now on.
    pub fn forget_removed(&mut self, changes: &Self) {
        for frontend in changes.0.keys() {
            let shares = self.0.entry(*frontend).or_default();
            shares.retain(|(_, endpoints)| endpoints.is_some());
            if shares.is_empty() {
                self.0.remove(frontend);
            }
        }
    }

    fn set(&mut self, frontend: Frontend, share: Share) {
        let shares = self.0.entry(frontend).or_insert_with(|| Vec::with_capacity(1));
        match shares.binary_search_by(|(service, _)| service.cmp(&share.0)) {
            Ok(position) => shares[position] = share,
            Err(position) => shares.insert(position, share),
        }
    }

    /// Whether the conntrack entry should be deleted.
    fn is_stale(&self, flow: &Flow) -> bool {
        let frontend = flow.destination;
        let backend = flow.reply_source;
        let address = frontend.ip();
        let port = frontend.port();
        let behind = self.0.get(&(Some(address), port));
        let Some(shares) = behind.or_else(|| self.0.get(&(None, port))) else {
            return false;
        };
        let all = || shares.iter().filter_map(|(_, endpoints)| endpoints.as_ref());
        if all().all(BTreeSet::is_empty) {
            // Keep a flow that has no DNAT, because it goes to a server on the node itself.
            let is_own_dns = port == 53 && backend == (address, DNS_LISTEN_PORT).into();
            return frontend != backend && !is_own_dns;
        }
        !all().any(|endpoints| endpoints.contains(&(backend.ip(), backend.port())))
    }

    /// Returns those of the UDP flows in `listing` that go to endpoints that are gone.
    pub fn stale_flows(&self, listing: &[Flow]) -> BTreeSet<StaleFlow> {
        listing
            .iter()
            .filter(|flow| self.is_stale(flow))
            .filter_map(StaleFlow::from_flow)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::proxy::{ProxySettings, Ruleset, StaleFlow, UdpEndpoints};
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
            is_answered: true,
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
        let stale = rules.take_udp_changes().stale_flows(&listing());
        let text = |flow: &StaleFlow| format!("{}:{} {}", flow.destination, flow.port, flow.backend);
        stale.iter().map(text).collect()
    }

    #[test]
    fn a_tcp_connection_is_never_a_stale_flow() {
        let connection = Flow {
            protocol: Protocol::TCP,
            ..listing()[0]
        };
        assert_eq!(StaleFlow::from_flow(&connection), None);
    }

    #[test]
    fn flows_to_an_endpoint_that_is_gone_are_found_and_others_left_alone() {
        let old = slice("10.244.1.8");
        let new = slice("10.244.1.9");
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

    #[test]
    fn a_change_has_only_its_own_service_and_spares_another_one_at_the_same_frontend() {
        let mut rules = syslog(&slice("10.244.1.8"));
        let mut known = rules.take_udp_changes();
        let before = known.clone();
        let twin = json!({"metadata": {"name": "twin", "namespace": "ns"},
            "spec": {"clusterIP": "10.96.0.5", "ports": [{"port": 514, "protocol": "UDP"}]}});
        for service in [serde_json::from_value(twin).ok().map(Arc::new), None] {
            rules.set_service("ns/twin", service);
            rules.change();
            let changes = rules.take_udp_changes();
            let services = changes
                .0
                .values()
                .flatten()
                .map(|(service, _)| service.to_string());
            assert_eq!(services.into_iter().collect::<Vec<_>>(), ["ns/twin"]);
            known.apply(&changes);
            assert_eq!(known.stale_flows(&listing()), before.stale_flows(&listing()));
            known.forget_removed(&changes);
        }
        assert_eq!(known, before);
    }

    #[test]
    fn a_removal_outlasts_a_rewrite_and_is_forgotten_after_its_cleanup() {
        let mut rules = syslog(&slice("10.244.1.8"));
        let mut known = rules.take_udp_changes();
        rules.set_service("ns/syslog", None);
        rules.change();
        rules.full();
        let changes = rules.take_udp_changes();
        known.apply(&changes);
        assert_eq!(known.stale_flows(&listing()).len(), 3);
        known.forget_removed(&changes);
        assert_eq!(known, UdpEndpoints::default());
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

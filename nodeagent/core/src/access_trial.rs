//! Decides from the agent's own attempts whether pods reach their node's DNS server and the Service `kubernetes`.
//!
//! A failure counts only with proof that the server works, so a slow or restarting server has no verdict.
//!
//! The trial misses a rule that blocks only some API servers, or the node's own connections too.

use k8s_openapi::api::core::v1::{Container, Service};
use kuberules::built_in::DNS_MARK;
use nodeagent_pod_core::PodModel;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

/// How many attempts must be blocked in a row. An overloaded server loses queries of the node too.
const FAILURES: u8 = 8;
/// How many connections of a pod must fail in one attempt, and how many of the node must succeed.
pub const SERVICE_CONNECTIONS: usize = 2;
const INTERVAL: Duration = Duration::from_secs(10);
const INTERVAL_IN_DOUBT: Duration = Duration::from_secs(2);

/// The outcome of a query or connection from a pod's network namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessAttempt {
    Answered,
    /// The pod got no response from this address, although its server works.
    Blocked(Ipv4Addr),
    /// Nothing was sent, or the server may be at fault.
    Inconclusive,
}

#[derive(Debug, Default)]
pub struct AccessTrial {
    failures: u8,
}

impl AccessTrial {
    /// Returns the address that pods can't reach, once that is certain.
    pub fn record(&mut self, attempt: AccessAttempt) -> Option<Ipv4Addr> {
        let AccessAttempt::Blocked(address) = attempt else {
            self.failures = 0;
            return None;
        };
        self.failures = self.failures.saturating_add(1);
        (self.failures >= FAILURES).then_some(address)
    }

    /// Returns the time until the next attempt.
    pub fn pause(&self) -> Duration {
        if self.failures == 0 {
            INTERVAL
        } else {
            INTERVAL_IN_DOUBT
        }
    }
}

/// The kernel's view of a server's UDP socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UdpQueue {
    waiting_bytes: u64,
    drops: u64,
}

impl UdpQueue {
    /// Finds the socket in the text of `/proc/net/udp`.
    pub fn find(table: &str, socket: SocketAddrV4) -> Option<Self> {
        let address = u32::from_ne_bytes(socket.ip().octets());
        let local = format!("{address:08X}:{:04X}", socket.port());
        let row = table
            .lines()
            .find(|row| row.split_whitespace().nth(1) == Some(local.as_str()))?;
        let (_, waiting) = row.split_whitespace().nth(4)?.split_once(':')?;
        Some(Self {
            waiting_bytes: u64::from_str_radix(waiting, 16).ok()?,
            drops: row.split_whitespace().nth(12)?.parse().ok()?,
        })
    }

    /// Whether the server has read all that has reached its socket. A firewall's drops aren't counted here.
    pub fn has_kept_up_since(self, before: Self) -> bool {
        before.waiting_bytes == 0 && self == before
    }
}

/// Returns where pods connect to the Service `kubernetes`, unless they may stick to another endpoint than the node.
pub fn api_service_address(service: &Service) -> Option<SocketAddrV4> {
    let spec = service.spec.as_ref()?;
    let port = u16::try_from(spec.ports.as_ref()?.first()?.port).ok()?;
    let address = SocketAddrV4::new(spec.cluster_ip.as_ref()?.parse().ok()?, port);
    (spec.session_affinity.as_deref() != Some("ClientIP")).then_some(address)
}

/// Judges whether the connections of a pod and of its node to a Service were established.
///
/// Each one goes to a random endpoint, and without a quorum, dead endpoints stay. So all must agree.
pub fn judge_connections(address: Ipv4Addr, from_pod: &[bool], from_node: &[bool]) -> AccessAttempt {
    if from_pod.contains(&true) {
        AccessAttempt::Answered
    } else if from_pod.len().min(from_node.len()) < SERVICE_CONNECTIONS || from_node.contains(&false) {
        AccessAttempt::Inconclusive
    } else {
        AccessAttempt::Blocked(address)
    }
}

/// Returns the address of the Service `kube-dns`, unless service proxies may forward it to endpoints.
pub fn unproxied_dns_address(service: &Service) -> Option<Ipv4Addr> {
    let (label, value) = DNS_MARK;
    let mark = service.metadata.labels.as_ref()?.get(label)?;
    let address = service.spec.as_ref()?.cluster_ip.as_ref()?;
    address.parse().ok().filter(|_| mark == value)
}

/// Whether a pod uses cluster DNS, and can't be the cause of a lost query.
/// A pod may have its own firewall, its own network stack or a full queue.
pub fn is_access_witness(model: &PodModel) -> bool {
    let Some(spec) = &model.pod.spec else {
        return false;
    };
    let annotations = model.pod.metadata.annotations.as_ref();
    let is_shaped = annotations.is_some_and(|all| all.keys().any(|key| key.ends_with("gress-bandwidth")));
    !model.host_network()
        && !is_shaped
        && spec.runtime_class_name.is_none()
        && !matches!(spec.dns_policy.as_deref(), Some("Default" | "None"))
        && !model.containers.iter().any(|one| may_change_network(&one.spec))
}

fn may_change_network(container: &Container) -> bool {
    let Some(security) = &container.security_context else {
        return false;
    };
    let added = security.capabilities.as_ref().and_then(|all| all.add.as_ref());
    let mut names = added.into_iter().flatten().map(|name| name.to_ascii_uppercase());
    security.privileged == Some(true) || names.any(|name| name == "ALL" || name.ends_with("_ADMIN"))
}

/// Returns a query for the SOA record of the cluster's domain, which the server never forwards.
pub fn dns_trial_query(domain: &str) -> Vec<u8> {
    // The ID, "recursion desired", and one question.
    let mut query = vec![0x74, 0x72, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in domain.split('.').filter(|label| !label.is_empty()) {
        query.push(u8::try_from(label.len()).unwrap_or(u8::MAX));
        query.extend_from_slice(label.as_bytes());
    }
    // The root, the type SOA and the class IN.
    query.extend_from_slice(&[0, 0, 6, 0, 1]);
    query
}

#[cfg(test)]
mod tests {
    use super::{
        AccessAttempt, AccessTrial, FAILURES, Ipv4Addr, PodModel, Service, SocketAddrV4, UdpQueue,
        api_service_address, dns_trial_query, is_access_witness, judge_connections, unproxied_dns_address,
    };
    use serde_json::json;
    use std::sync::Arc;

    const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 10);

    #[test]
    fn only_an_unbroken_run_of_blocked_queries_is_a_fault() {
        let mut trial = AccessTrial::default();
        for interruption in [
            AccessAttempt::Inconclusive,
            AccessAttempt::Answered,
            AccessAttempt::Inconclusive,
        ] {
            for _ in 1..FAILURES {
                assert_eq!(trial.record(AccessAttempt::Blocked(ADDRESS)), None);
            }
            for _ in 0..300 {
                assert_eq!(trial.record(AccessAttempt::Blocked(ADDRESS)), Some(ADDRESS));
            }
            assert_eq!(trial.record(interruption), None);
        }
    }

    #[test]
    fn a_service_that_may_have_endpoints_is_not_tried() {
        for (labels, expected) in [
            (
                json!({"service.kubernetes.io/service-proxy-name": "trireme-dns"}),
                Some(ADDRESS),
            ),
            (json!({"service.kubernetes.io/service-proxy-name": "other"}), None),
            (json!({}), None),
        ] {
            let service = json!({"metadata": {"labels": labels}, "spec": {"clusterIP": "10.96.0.10"}});
            let mut service: Service = serde_json::from_value(service).unwrap();
            crate::trim_service(&mut service);
            assert_eq!(unproxied_dns_address(&service), expected, "{labels}");
        }
    }

    #[test]
    fn a_pod_that_may_lose_queries_itself_is_no_witness() {
        let vpn = json!([{"name": "b", "securityContext": {"capabilities": {"add": ["NET_ADMIN"]}}}]);
        let privileged = json!([{"name": "b", "securityContext": {"privileged": true}}]);
        for (field, value, expected) in [
            ("dnsPolicy", json!("ClusterFirst"), true),
            ("dnsPolicy", json!("Default"), false),
            ("hostNetwork", json!(true), false),
            ("runtimeClassName", json!("kata"), false),
            ("initContainers", vpn, false),
            ("containers", privileged, false),
        ] {
            let mut pod = json!({"metadata": {"name": "a"}, "spec": {"containers": [{"name": "a"}]}});
            pod["spec"][field] = value;
            let model = PodModel::new(Arc::new(serde_json::from_value(pod).unwrap()));
            assert_eq!(is_access_witness(&model), expected, "{field}");
        }
    }

    #[test]
    fn only_a_server_that_reads_all_queries_is_known_to_work() {
        let queue = |port: &str, waiting: &str, drops: u32| {
            let address = u32::from_ne_bytes(ADDRESS.octets());
            let table = format!(
                "sl local_address\n 2294: {address:08X}:{port} 00000000:0000 07 00000000:{waiting} 00:00000000 00000000  0  0 3125030 2 000000002811d9ae {drops}  \n"
            );
            UdpQueue::find(&table, SocketAddrV4::new(ADDRESS, 10253))
        };
        let idle = queue("280D", "00000000", 7).unwrap();
        let stuck = queue("280D", "00000340", 7).unwrap();
        let overflowed = queue("280D", "00000000", 1745).unwrap();
        assert!(idle.has_kept_up_since(idle));
        for (before, after) in [(idle, stuck), (stuck, stuck), (stuck, idle), (idle, overflowed)] {
            assert!(!after.has_kept_up_since(before), "{before:?} {after:?}");
        }
        assert_eq!(queue("0035", "00000000", 0), None);
    }

    #[test]
    fn dead_api_servers_are_no_firewall() {
        let judge = |from_pod: &[bool], from_node: &[bool]| judge_connections(ADDRESS, from_pod, from_node);
        assert_eq!(
            judge(&[false, false], &[true, true]),
            AccessAttempt::Blocked(ADDRESS)
        );
        assert_eq!(judge(&[true], &[]), AccessAttempt::Answered);
        assert_eq!(judge(&[false, true], &[]), AccessAttempt::Answered);
        assert_eq!(judge(&[false, false], &[false]), AccessAttempt::Inconclusive);
        assert_eq!(
            judge(&[false, false], &[true, false]),
            AccessAttempt::Inconclusive
        );
        assert_eq!(judge(&[false], &[true, true]), AccessAttempt::Inconclusive);
    }

    #[test]
    fn the_api_is_tried_at_its_cluster_ip() {
        for (address, affinity, expected) in [
            ("10.96.0.10", "None", Some(SocketAddrV4::new(ADDRESS, 443))),
            ("10.96.0.10", "ClientIP", None),
            ("fd00::1", "None", None),
        ] {
            let spec = json!({"clusterIP": address, "sessionAffinity": affinity, "ports": [{"port": 443}]});
            let service: Service = serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
            assert_eq!(api_service_address(&service), expected, "{address} {affinity}");
        }
    }

    #[test]
    fn the_query_asks_for_the_domain() {
        let query = dns_trial_query("cluster.local.");
        assert_eq!(crate::question_name(&query).unwrap(), ["cluster", "local"]);
        assert!(crate::server_failure(&query).is_some());
    }
}

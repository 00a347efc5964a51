use super::Table;
use crate::nftables::RulesetSink;
use futures::FutureExt as _;
use ipnet::IpNet;
use netlink::{Flow, Protocol};
use nodeagent_core::{AffinityTimeouts, ClientMap, Family, ProxySettings, StaleFlow};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

const CLIENT: &str = "10.244.1.2 . 10.96.0.5 . 514";

struct Kernel {
    rejects_clients: bool,
    timeouts: AffinityTimeouts,
    transactions: Mutex<Vec<String>>,
    /// Each listing of flows waits for one permit.
    listings: Semaphore,
    ended: Mutex<Vec<String>>,
}

impl Kernel {
    fn new() -> Self {
        Self {
            rejects_clients: false,
            timeouts: AffinityTimeouts::InRules,
            transactions: Mutex::default(),
            listings: Semaphore::new(0),
            ended: Mutex::default(),
        }
    }
}

#[async_trait::async_trait]
impl RulesetSink for Kernel {
    async fn apply(&self, transaction: &str) -> io::Result<()> {
        if self.rejects_clients && transaction.contains(CLIENT) {
            return Err(io::Error::other("syntax error"));
        }
        self.transactions.lock().push(transaction.to_owned());
        Ok(())
    }

    async fn clients(&self, _: &ClientMap) -> io::Result<String> {
        Ok(format!(
            "table ip t {{\nmap m {{\nelements = {{ {CLIENT} timeout 3h expires 2h : 7000:10 }}\n}}\n}}\n"
        ))
    }

    async fn affinity_timeouts(&self) -> io::Result<AffinityTimeouts> {
        Ok(self.timeouts)
    }

    /// Lists flows to the Service at 10.96.0.5, one for each of three pods.
    async fn udp_flows(&self, _: Family) -> io::Result<Vec<Flow>> {
        self.listings.acquire().await.expect("open").forget();
        let flow = |pod: u8| Flow {
            protocol: Protocol::UDP,
            source: ([10, 244, 1, 2], u16::from(pod)).into(),
            destination: ([10, 96, 0, 5], 514).into(),
            reply_source: ([10, 244, 1, pod], 514).into(),
            is_answered: true,
        };
        Ok([7, 8, 9].map(flow).to_vec())
    }

    async fn end_attempts(&self, ranges: Vec<IpNet>) -> io::Result<()> {
        self.ended.lock().extend(ranges.iter().map(ToString::to_string));
        Ok(())
    }

    async fn end_stale_flows(&self, stale: BTreeSet<StaleFlow>) -> io::Result<()> {
        self.ended
            .lock()
            .extend(stale.iter().map(|flow| flow.backend.to_string()));
        Ok(())
    }
}

/// A table with one Service, which has UDP and session affinity.
fn table() -> Table {
    let service = json!({"metadata": {"name": "syslog", "namespace": "ns"}, "spec": {"clusterIP": "10.96.0.5",
        "sessionAffinity": "ClientIP", "ports": [{"port": 514, "protocol": "UDP"}]}});
    let mut table = Table::new(ProxySettings::default());
    table
        .rules
        .set_service("ns/syslog", serde_json::from_value(service).ok());
    table
}

fn sync(table: &mut Table, kernel: &Kernel) {
    let synced = table.sync(kernel).now_or_never();
    synced.expect("the rules wait for nothing").expect("written");
}

fn move_to(table: &mut Table, kernel: &Kernel, pod: &str) {
    let slice = json!({"metadata": {"namespace": "ns", "labels": {"kubernetes.io/service-name": "syslog"}},
        "addressType": "IPv4", "ports": [{"name": "", "port": 514}], "endpoints": [{"addresses": [pod]}]});
    table
        .rules
        .set_slice("ns/syslog-1", None, serde_json::from_value(slice).ok());
    sync(table, kernel);
    assert!(
        kernel
            .transactions
            .lock()
            .last()
            .is_some_and(|last| last.contains(pod))
    );
}

#[tokio::test]
async fn a_slow_cleanup_delays_no_rule_and_spares_the_flows_to_newer_endpoints() {
    let mut table = table();
    let kernel = Kernel::new();
    let flows = Arc::clone(&table.flows);
    let mut cleanup = pin!(flows.run(&kernel));
    let mut ended_after = |listings| {
        kernel.listings.add_permits(listings);
        assert!(cleanup.as_mut().now_or_never().is_none());
        std::mem::take(&mut *kernel.ended.lock())
    };
    move_to(&mut table, &kernel, "10.244.1.7");
    assert!(ended_after(0).is_empty());
    move_to(&mut table, &kernel, "10.244.1.8");
    move_to(&mut table, &kernel, "10.244.1.9");
    assert_eq!(ended_after(1), ["10.244.1.7", "10.244.1.8"]);
    assert_eq!(ended_after(1).len(), 2, "both changes share one more round");

    table.table_state = crate::nftables::TableState::Lost;
    sync(&mut table, &kernel);
    assert_eq!(ended_after(1).len(), 2, "a round also covers unchanged Services");

    // The flows of a deleted Service end, even if the table changes again before the next round.
    table.rules.set_service("ns/syslog", None);
    sync(&mut table, &kernel);
    table.table_state = crate::nftables::TableState::Lost;
    sync(&mut table, &kernel);
    assert_eq!(ended_after(1).len(), 3);
    assert!(ended_after(1).is_empty());
}

#[tokio::test(start_paused = true)]
async fn unanswered_connections_end_soon_after_an_endpoint_is_left_and_at_once_for_a_lost_node() {
    let service = json!({"metadata": {"name": "web", "namespace": "ns"},
        "spec": {"clusterIP": "10.96.0.6", "ports": [{"port": 80}]}});
    let mut table = Table::new(ProxySettings::default());
    table
        .rules
        .set_service("ns/web", serde_json::from_value(service).ok());
    let kernel = Kernel::new();
    // Only the first write lists the UDP flows.
    kernel.listings.add_permits(1);
    let flows = Arc::clone(&table.flows);
    let mut cleanup = pin!(flows.run(&kernel));
    // Returns what has been ended within `wait` of a change.
    let mut ended_with = async |avoided: &[IpNet], pods: &[&str], wait: Duration| {
        let endpoints: Vec<_> = pods.iter().map(|pod| json!({"addresses": [pod]})).collect();
        let slice = json!({"metadata": {"namespace": "ns", "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4", "ports": [{"name": "", "port": 80}], "endpoints": endpoints});
        table
            .rules
            .set_slice("ns/web-1", None, serde_json::from_value(slice).ok());
        table.set_avoided(avoided);
        sync(&mut table, &kernel);
        assert!(tokio::time::timeout(wait, cleanup.as_mut()).await.is_err());
        let ended = std::mem::take(&mut *kernel.ended.lock());
        ended.join(" ")
    };
    let lost = ["10.244.2.0/24".parse::<IpNet>().expect("a range")];
    let (moment, rest) = (Duration::from_millis(1), Duration::from_secs(60));
    let steps: [(&[IpNet], &[&str], Duration, &str); 8] = [
        (&[], &["10.244.3.5"], moment, ""),
        (&[], &["10.244.3.6"], moment, "10.244.3.5/32"),
        // Changes during the rest share a search, unless a node is lost.
        (&[], &["10.244.2.7"], moment, ""),
        (&lost, &["10.244.2.7"], moment, "10.244.2.0/24 10.244.3.6/32"),
        // No other endpoint is left, so attempts go on until there is one.
        (&lost, &["10.244.2.7"], rest, ""),
        (&lost, &["10.244.2.7", "10.244.3.7"], moment, "10.244.2.7/32"),
        // Session affinity can use the avoided endpoint until it is removed.
        (&lost, &["10.244.3.7"], rest, "10.244.2.7/32"),
        (&lost, &["10.244.3.7", "10.244.3.8"], rest, ""),
    ];
    for (avoided, pods, wait, ended) in steps {
        assert_eq!(ended_with(avoided, pods, wait).await, ended, "{pods:?}");
    }
}

#[tokio::test]
async fn only_an_nft_that_drops_the_timeouts_of_rules_gets_a_map_for_each() {
    for (timeouts, map, timeout) in [
        (AffinityTimeouts::InRules, "udp_clients_addr", "timeout 10800s;"),
        (AffinityTimeouts::InMaps, "udp_clients_addr_10", "timeout 10s;"),
    ] {
        let kernel = Kernel {
            timeouts,
            ..Kernel::new()
        };
        let service = json!({"metadata": {"name": "syslog", "namespace": "ns"}, "spec": {"clusterIP": "10.96.0.5",
            "sessionAffinity": "ClientIP", "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 10}},
            "ports": [{"port": 514, "protocol": "UDP"}]}});
        let mut table = table();
        table
            .rules
            .set_service("ns/syslog", serde_json::from_value(service).ok());
        move_to(&mut table, &kernel, "10.244.1.7");
        let text = kernel.transactions.lock().concat();
        let declaration = format!("add map ip trireme-proxy {map} ");
        let declares = |line: &str| line.starts_with(&declaration) && line.contains(timeout);
        assert!(text.lines().any(declares), "{text}");
        assert!(text.contains(&format!("update @{map} ")), "{text}");
        assert!(text.contains(&format!("{map} {{ {CLIENT} timeout 2h")), "{text}");
    }
}

#[tokio::test]
async fn a_rewrite_keeps_the_clients_with_affinity_unless_the_kernel_rejects_them() {
    for rejects_clients in [false, true] {
        let kernel = Kernel {
            rejects_clients,
            ..Kernel::new()
        };
        move_to(&mut table(), &kernel, "10.244.1.7");
        let transactions = kernel.transactions.lock();
        assert_eq!(transactions.len(), 1);
        let restored =
            format!("add element ip trireme-proxy udp_clients_addr {{ {CLIENT} timeout 2h : 7000:10 }}\n");
        assert_eq!(transactions[0].ends_with(&restored), !rejects_clients);
    }
}

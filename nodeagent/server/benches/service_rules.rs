//! Measures the time to write the kernel rules for 5,000 Services with 5 endpoints each, and to
//! apply one change.
//!
//! Run `cargo bench -p nodeagent-server` as root. The benchmark creates its own network namespace
//! for the rules.

// The benchmark measures real processes on the real clock.
#![allow(clippy::disallowed_methods)]

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use nodeagent_core::{ProxySettings, Ruleset};
use nodeagent_server::{Nft, RulesetSink as _};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::{Value, json};
use std::fs::File;
use std::os::fd::AsFd as _;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

const SERVICES: usize = 5000;
const ENDPOINTS: usize = 5;
/// The number of nodes that the pods are spread over. One of them is this node.
const NODES: usize = 250;
const LOADS: usize = 7;
const CHANGES: usize = 50;

struct Namespace(String);

impl Namespace {
    fn new() -> Self {
        let name = format!("service-rules-{}", std::process::id());
        let made = Command::new("ip").args(["netns", "add", &name]).status();
        assert!(made.is_ok_and(|s| s.success()), "needs root and iproute2");
        Self(name)
    }

    /// Moves this thread, and the threads that it starts, into the namespace.
    fn enter(&self) {
        let namespace = File::open(format!("/run/netns/{}", self.0)).expect("a namespace");
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).expect("entered");
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = Command::new("ip").args(["netns", "del", &self.0]).status();
    }
}

fn service(index: usize) -> Arc<Service> {
    let address = format!("10.96.{}.{}", index / 250, index % 250 + 1);
    let service = json!({"metadata": {"name": format!("s{index}"), "namespace": "ns"},
        "spec": {"type": "ClusterIP", "clusterIP": address, "clusterIPs": [address],
            "ports": [{"port": 80, "protocol": "TCP"}]}});
    Arc::new(serde_json::from_value(service).expect("a service"))
}

/// Builds the EndpointSlice of Service number `index`.
/// The address of its first endpoint changes with `round`.
fn slice(index: usize, round: usize) -> Arc<EndpointSlice> {
    let endpoints: Vec<Value> = (0..ENDPOINTS)
        .map(|endpoint| {
            let pod = index * ENDPOINTS + endpoint;
            let first = if endpoint == 0 { round % 100 } else { 0 };
            let address = format!(
                "10.{}.{}.{}",
                128 + first,
                pod / 250,
                pod % 250 + 1
            );
            json!({"addresses": [address], "nodeName": format!("n{}", pod % NODES), "conditions": {"ready": true}})
        })
        .collect();
    let slice = json!({"metadata": {"name": format!("s{index}"), "namespace": "ns",
            "labels": {"kubernetes.io/service-name": format!("s{index}")}},
        "addressType": "IPv4", "ports": [{"name": "", "port": 8080, "protocol": "TCP"}], "endpoints": endpoints});
    Arc::new(serde_json::from_value(slice).expect("a slice"))
}

/// Formats the median and the maximum.
fn summary(mut times: Vec<Duration>) -> String {
    times.sort();
    let milliseconds = |time: Duration| time.as_secs_f64() * 1000.0;
    let median = times[times.len() / 2];
    let longest = times[times.len() - 1];
    format!(
        "{:7.1} ms, at most {:.1} ms",
        milliseconds(median),
        milliseconds(longest)
    )
}

fn main() {
    let namespace = Namespace::new();
    namespace.enter();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    let kernel = Nft::default();
    let objects: Vec<_> = (0..SERVICES)
        .map(|index| (service(index), slice(index, 0)))
        .collect();
    let settings = ProxySettings {
        node_name: "n1".to_owned(),
        cluster_cidr: "10.128.0.0/9".parse().ok(),
        service_cidr: "10.96.0.0/16".parse().ok(),
        ..ProxySettings::default()
    };
    let mut plans = Vec::new();
    let mut loads = Vec::new();
    let mut rules = Ruleset::default();
    for _ in 0..LOADS {
        let start = Instant::now();
        rules = Ruleset::new(settings.clone());
        for (index, (service, slice)) in objects.iter().enumerate() {
            let key = format!("ns/s{index}");
            rules.set_service(&key, Some(Arc::clone(service)));
            rules.set_slice(&key, None, Some(Arc::clone(slice)));
        }
        let text = rules.full();
        plans.push(start.elapsed());
        runtime
            .block_on(kernel.apply(&text))
            .expect("nft takes the rules");
        loads.push(start.elapsed());
    }
    println!("{SERVICES} Services with {ENDPOINTS} endpoints each");
    println!("all rules             {}", summary(loads));
    println!("  without the kernel  {}", summary(plans));

    let mut plans = Vec::new();
    let mut changes = Vec::new();
    for round in 1..=CHANGES {
        let index = 77;
        let key = "ns/s77";
        let old = slice(index, round - 1);
        let new = slice(index, round);
        let start = Instant::now();
        rules.set_slice(key, Some(&old), Some(new));
        let change = rules.change().expect("a change");
        plans.push(start.elapsed());
        runtime
            .block_on(kernel.change(change))
            .expect("the kernel takes the change");
        changes.push(start.elapsed());
    }
    println!("one changed endpoint  {}", summary(changes));
    println!("  without the kernel  {}", summary(plans));
}

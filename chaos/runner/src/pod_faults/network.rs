//! The nftables rules in a pod's network namespace.
//! Each fault has a table, which counts the packets that it meets.

use super::{Sandbox, name};
use crate::forwarder::{self, PORT};
use anyhow::Context as _;
use chaos_engine::PodEffect;
use std::net::IpAddr;
use trireme_host::command::run_with_input;

pub(super) const DELAY: &str = "delay";
/// Marks a packet that has been delayed.
const DELAYED: u32 = 0x7472;
/// The ID of the DNS query that a node's agent sends from its pods. It is no query of the application.
const AGENT_QUERY: u16 = 0x7472;

/// The address ranges of the cluster, in CIDR notation.
#[derive(Clone, Default)]
pub struct Ranges {
    /// Those of each node's pods.
    pub pods: Vec<String>,
    pub services: Vec<String>,
    /// The addresses of the pod on the other side of a partition between groups.
    pub peer: Vec<IpAddr>,
}

pub(super) fn begin(sandbox: &Sandbox, effect: PodEffect, ranges: &Ranges) -> anyhow::Result<()> {
    if let PodEffect::Delay(delay) = effect {
        // Only what the pod sends is held, for both directions of a round trip.
        forwarder::echo(&sandbox.network().context("the pod has ended")?, 2 * delay)?;
        inside(
            sandbox,
            &["ip", "link", "set", "dev", PORT, "txqueuelen", "10000", "up"],
            "",
        )?;
    }
    let rules = format!(
        "table {} {{\ncounter met {{}}\n{}}}\n",
        table(&name(effect)),
        chains(effect, ranges)
    );
    inside(sandbox, &["nft", "-f", "-"], &rules).map(drop)
}

pub(super) fn end(sandbox: &Sandbox, fault: &str) -> anyhow::Result<()> {
    let table = table(fault);
    inside(
        sandbox,
        &["nft", "-f", "-"],
        &format!("add table {table}\ndelete table {table}\n"),
    )?;
    if fault == DELAY {
        // The device is gone already if the process that created it has exited.
        let _gone = inside(sandbox, &["ip", "link", "delete", PORT], "");
    }
    Ok(())
}

/// Returns how many packets the fault has met, or `None` if that is unknown.
pub(super) fn packets(sandbox: &Sandbox, fault: &str) -> Option<u64> {
    let listed = inside(
        sandbox,
        &["nft", "-f", "-"],
        &format!("list counter {} met\n", table(fault)),
    )
    .ok()?;
    listed.split_once("packets ")?.1.split(' ').next()?.parse().ok()
}

fn table(fault: &str) -> String {
    format!(
        "{} trireme_{fault}",
        if fault == DELAY { "netdev" } else { "inet" }
    )
}

fn chains(effect: PodEffect, ranges: &Ranges) -> String {
    let chain = |name: &str, hook: &str, rules: &str| {
        format!("chain {name} {{ type filter hook {hook} priority 0;\n{rules}\n}}\n")
    };
    let both = |rules: &dyn Fn(&str) -> String| {
        chain(
            "incoming",
            "input",
            &format!("iifname lo accept\n{}", rules("saddr")),
        ) + &chain(
            "outgoing",
            "output",
            &format!("oifname lo accept\n{}", rules("daddr")),
        )
    };
    match effect {
        PodEffect::Cut => both(&|_| "counter name met drop".to_owned()),
        PodEffect::Loss(percent) => {
            both(&|_| format!("numgen random mod 100 < {percent} counter name met drop"))
        }
        PodEffect::Partition => both(&|peer| partition(peer, ranges)),
        // A dropped query would fail at once. Without its response, the resolver waits as for a dead server.
        PodEffect::Dns => chain(
            "incoming",
            "input",
            &format!(
                "udp sport 53 @th,64,16 {AGENT_QUERY} accept\n\
                 iifname != lo meta l4proto {{ tcp, udp }} th sport 53 counter name met drop"
            ),
        ),
        PodEffect::Delay(_) => {
            let divert = format!("meta mark != {DELAYED} counter name met fwd to \"{PORT}\"");
            let resume = format!("meta mark set {DELAYED} fwd to \"eth0\"");
            chain("outgoing", "egress device \"eth0\"", &divert)
                + &chain("delayed", &format!("ingress device \"{PORT}\""), &resume)
        }
        // A Service keeps the sender's address, so this also drops what comes through one.
        PodEffect::Apart(_) => {
            let family = |address: &IpAddr| if address.is_ipv4() { "ip" } else { "ip6" };
            let rule = |address| format!("{} saddr {address} counter name met drop\n", family(address));
            chain(
                "incoming",
                "input",
                &ranges.peer.iter().map(rule).collect::<String>(),
            )
        }
        PodEffect::Kill
        | PodEffect::Delete
        | PodEffect::Pause
        | PodEffect::Rollout
        | PodEffect::Cpu
        | PodEffect::Memory => String::new(),
    }
}

/// `peer` is the field with the address of the other side.
fn partition(peer: &str, ranges: &Ranges) -> String {
    let family = |range: &str| if range.contains(':') { "ip6" } else { "ip" };
    // The first two addresses of a range are the node's own, from which probes and masqueraded clients come.
    let node_rules = ranges.pods.iter().filter_map(|range| {
        let first: IpAddr = range.split_once('/')?.0.parse().ok()?;
        let bits = if first.is_ipv4() { 31 } else { 127 };
        Some(format!("{} {peer} {first}/{bits} accept\n", family(range)))
    });
    let all = ranges.pods.iter().chain(&ranges.services);
    node_rules
        .chain(all.map(|range| format!("{} {peer} {range} counter name met drop\n", family(range))))
        .collect()
}

fn inside(sandbox: &Sandbox, command: &[&str], input: &str) -> anyhow::Result<String> {
    let entrance = format!(
        "--net={}",
        sandbox.network().context("the pod has ended")?.display()
    );
    run_with_input("nsenter", &[&[&*entrance], command].concat(), input.as_bytes())
}

//! Generates the policy table of one address family.
//! Each hook jumps to a chain per pod, which jumps to a chain per policy.

use super::allow_rules::AllowRules;
use super::budget::{Budget, JUMP};
use super::peers::{Peers, member};
use super::selection::{Direction, Selection};
use super::{PolicyInput, PolicyPlan, TABLE, dispatch, replacement, routed};
use crate::family::Family;
use crate::owners::OVERLAY_PORT;
use crate::pod_port::PORT_PREFIX;
use crate::pod_routes::OVERLAY_ID;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::IpAddr;

/// Returns an `nft` transaction that checks whether the policy table exists: it changes nothing, or fails.
pub fn policy_rules_probe() -> String {
    format!("add chain ip {TABLE} egress\n")
}

/// Returns an `nft` transaction that exempts `addresses` from all policies until the rules are
/// next rewritten.
pub fn exemption_rules(addresses: &[IpAddr]) -> String {
    let mut text = String::new();
    for address in addresses {
        let ip = if address.is_ipv4() { Family::V4 } else { Family::V6 }.header();
        let _ = writeln!(text, "add table {ip} {TABLE}");
        for (chain, field) in [("egress", "saddr"), ("ingress", "daddr")] {
            let _ = writeln!(text, "add chain {ip} {TABLE} {chain}");
            let _ = writeln!(
                text,
                "insert rule {ip} {TABLE} {chain} {ip} {field} {address} accept"
            );
        }
    }
    text
}

/// Deduplicates chains: those with identical rules share a number and are written once.
#[derive(Default)]
struct Chains {
    numbers: BTreeMap<String, usize>,
    text: String,
}

impl Chains {
    fn name(&mut self, rules: String) -> String {
        let next = self.numbers.len();
        let number = self.numbers.entry(rules).or_insert_with_key(|rules| {
            let _ = writeln!(self.text, "chain rules{next} {{\n{rules}}}");
            next
        });
        format!("rules{number}")
    }
}

/// Adds the table to `plan`.
pub(super) fn write(plan: &mut PolicyPlan, input: &PolicyInput, selection: &Selection<'_>, family: Family) {
    let mut chains = Chains::default();
    let peers = Peers::new(input, selection.local, family);
    let mut jumps = policy_chains(plan, &mut chains, selection, &peers);
    let [egress, ingress] = [Direction::Egress, Direction::Ingress].map(|direction| {
        let mut verdicts = BTreeMap::new();
        for (index, pod) in selection.local.iter().enumerate() {
            let verdict = if selection.isolated.contains(&(index, direction)) {
                let jumps = jumps.remove(&(index, direction)).unwrap_or_default();
                format!("goto {}", chains.name(jumps + "drop\n"))
            } else {
                "accept".to_owned()
            };
            let addresses = pod.addresses.iter().filter(|address| family.has(**address));
            verdicts.extend(addresses.map(|address| (address.to_string(), verdict.clone())));
        }
        verdicts
    });
    let ip = family.header();
    let mut from_pods = dispatch(&format!("{ip} saddr"), &egress);
    let mut to_pods = dispatch(&format!("{ip} daddr"), &ingress);
    // Each of these matches packets that come from the built-in network's pods.
    let mut entrances = Vec::new();
    let mut sources = String::new();
    if input.has_built_in_network {
        for range in routed::ranges(selection.local, family) {
            entrances.push(format!("iifname \"{PORT_PREFIX}*\" {ip} saddr {range}"));
            let _ = writeln!(to_pods, "oifname \"{PORT_PREFIX}*\" {ip} daddr {range} drop");
        }
        from_pods.extend(entrances.iter().map(|entrance| format!("{entrance} drop\n")));
        if !egress.is_empty() {
            sources = source_check(ip, &egress.into_keys().collect::<Vec<_>>());
        }
    }
    let chains = chains.text;
    let hooks = hooks(input, family, &entrances) + &sources;
    let all = format!("{chains}chain egress {{\n{from_pods}}}\nchain ingress {{\n{to_pods}}}\n{hooks}");
    plan.text.push_str(&replacement(ip, &all));
}

/// Writes the chain of each policy that is within the size limits.
/// Returns the jump rules by pod and direction.
fn policy_chains(
    plan: &mut PolicyPlan,
    chains: &mut Chains,
    selection: &Selection<'_>,
    peers: &Peers<'_>,
) -> BTreeMap<(usize, Direction), String> {
    let mut jumps: BTreeMap<(usize, Direction), String> = BTreeMap::new();
    let mut budget = Budget::new();
    for (namespace, policies) in &selection.policies {
        budget.next_namespace();
        for (policy, pods) in policies {
            let selected = pods
                .iter()
                .filter_map(|pod| member(selection.local.get(*pod)?, peers.family));
            let selected: &[_] = &selected.into_iter().collect::<Vec<_>>();
            let expanded = budget.spend(|meter| {
                let mut expanded = Vec::new();
                for direction in Direction::for_policy(policy) {
                    let rules = AllowRules {
                        policy,
                        direction,
                        selected,
                        peers,
                    }
                    .rules(meter)?;
                    if !rules.is_empty() {
                        meter.add_entries(pods.len().saturating_mul(JUMP))?;
                        expanded.push((direction, rules));
                    }
                }
                Ok(expanded)
            });
            if let Err(error) = expanded {
                let name = policy.metadata.name.as_deref().unwrap_or_default();
                plan.rejected.insert(format!("{namespace}/{name}"), error);
            }
            for (direction, rules) in expanded.unwrap_or_default() {
                let chain = chains.name(rules);
                for pod in pods {
                    let _ = writeln!(jumps.entry((*pod, direction)).or_default(), "jump {chain}");
                }
            }
        }
    }
    jumps
}

/// Generates a base chain that lets the addresses of this node's pods enter only where they are routed to.
/// Older kernels allow that lookup only in this hook.
fn source_check(ip: &str, own: &[String]) -> String {
    format!(
        "chain sources {{\ntype filter hook prerouting priority -150; policy accept;\n\
         ct state established,related accept\n\
         {ip} saddr {{ {} }} fib saddr . iif oif missing drop\n}}\n",
        own.join(", ")
    )
}

/// Generates the base chains. Egress and ingress each have their own, so a packet between two pods of this
/// node must be accepted by both chains.
fn hooks(input: &PolicyInput, family: Family, entrances: &[String]) -> String {
    let mut always = "ct state established,related accept\n".to_owned();
    if family == Family::V6 {
        always.push_str("icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } ip6 hoplimit 255 accept\n");
    }
    // Block forged overlay packets, because a node would decapsulate them and trust the inner source address.
    let mut overlay = String::new();
    let translated = input.has_built_in_network.then_some("ct status dnat");
    for origin in entrances.iter().map(String::as_str).chain(translated) {
        let _ = writeln!(
            overlay,
            "udp dport {OVERLAY_PORT} @th,96,24 {OVERLAY_ID} {origin} drop"
        );
    }
    format!(
        "chain forward {{\ntype filter hook forward priority 5; policy accept;\n{overlay}{always}goto egress\n}}\n\
         chain deliver {{\ntype filter hook forward priority 6; policy accept;\n{always}goto ingress\n}}\n\
         chain input {{\ntype filter hook input priority 5; policy accept;\n{overlay}{always}goto egress\n}}\n"
    )
}

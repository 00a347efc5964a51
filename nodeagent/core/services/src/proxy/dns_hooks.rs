//! The rules that lead queries for the cluster's DNS address to the node's own server. It doesn't listen on
//! port 53, because no other name server could then listen on all addresses of the machine.

use super::settings::{DnsRedirect, ProxySettings};
use nodeagent_network_core::DNS_LISTEN_PORT as PORT;
use std::net::IpAddr;

pub(super) struct Chain {
    pub name: &'static str,
    pub hook: &'static str,
    pub rules: String,
}

/// Returns the base chains. The chain `dispatch` gives precedence to a Service at the DNS address.
///
/// The NAT chains run before the rules for host ports, which would take a local address too. Even a
/// translation of a connection to its own destination ends that search.
pub(super) fn chains(settings: &ProxySettings) -> Vec<Chain> {
    let ip = settings.family.header();
    let mut own = settings.served_locally.clone();
    own.retain(|address| settings.family.has(*address));
    if own.is_empty() {
        return Vec::new();
    }
    let chain = |name, hook, rules: &dyn Fn(IpAddr) -> String| Chain {
        name,
        hook,
        rules: own.iter().copied().map(rules).collect(),
    };
    let translate = |address: IpAddr| {
        let query = format!("{ip} daddr {address} meta l4proto {{ tcp, udp }} th dport 53");
        let target = match settings.dns_redirect {
            DnsRedirect::Stateless => address.to_string(),
            DnsRedirect::Nat => std::net::SocketAddr::new(address, PORT).to_string(),
        };
        format!("{query} jump dispatch\n{query} dnat to {target}\n")
    };
    // A checksum of 0 means that there is none, but `nft` would adjust it.
    let queries = |address: IpAddr| {
        format!(
            "{ip} daddr {address} udp dport 53 udp checksum 0 udp dport set {PORT} udp checksum set 0\n\
             {ip} daddr {address} udp dport 53 udp dport set {PORT}\n\
             {ip} daddr {address} tcp dport 53 tcp dport set {PORT}\n"
        )
    };
    let responses = |address: IpAddr| {
        format!(
            "{ip} saddr {address} udp sport {PORT} udp sport set 53\n\
             {ip} saddr {address} tcp sport {PORT} tcp sport set 53\n"
        )
    };
    let mut chains = vec![
        chain("prerouting_dns", "nat hook prerouting priority -101", &translate),
        chain("output_dns", "nat hook output priority -101", &translate),
    ];
    if settings.dns_redirect == DnsRedirect::Stateless {
        chains.extend([
            chain("dns_queries", "filter hook input priority 100000", &queries),
            chain("dns_responses", "filter hook output priority -100000", &responses),
        ]);
    }
    chains
}

impl Chain {
    pub fn definition(&self) -> String {
        let Self { name, hook, rules } = self;
        format!("chain {name} {{\ntype {hook}; policy accept;\n{rules}}}\n")
    }
}

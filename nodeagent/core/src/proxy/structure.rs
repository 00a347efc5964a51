//! The fixed shapes: one map and one chain for each number of endpoints and way of choosing among them.

use crate::family::Family;
use std::fmt::Write as _;

/// Marks connections whose source must become the node's: their clients are outside of the cluster.
pub(crate) const MASQUERADE_MARK: u32 = 0x4000;
/// Clients that one affinity map remembers; the oldest are forgotten first.
const AFFINITY_CLIENTS: usize = 65_535;

/// The same on all nodes, and whenever rules are written.
const CLIENT_SEED: u32 = 0x7472_6972;

/// The fields by which the packet's destination is matched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Match {
    /// Address, protocol and port of a Service.
    Address,
    /// Protocol and port on any address of the node.
    NodePort,
}

/// How an endpoint is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Choice {
    /// One for each connection.
    Random,
    /// The client keeps its endpoint for this number of seconds.
    ClientAffinity(u32),
}

/// How one endpoint is chosen among `endpoints`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Structure {
    pub(super) by: Match,
    /// In the notation of nftables. Without it, keys are shorter, and nft needs most of its time to read them.
    pub(super) protocol: &'static str,
    pub(super) endpoints: usize,
    pub(super) choice: Choice,
    pub(super) masquerade: bool,
}

impl Structure {
    pub(super) fn chain(self) -> String {
        let by = match self.by {
            Match::Address => "addr",
            Match::NodePort => "port",
        };
        let affinity = match self.choice {
            Choice::Random => String::new(),
            Choice::ClientAffinity(seconds) => format!("_a{seconds}"),
        };
        let masquerade = if self.masquerade { "_m" } else { "" };
        format!("{}_{by}{}{affinity}{masquerade}", self.protocol, self.endpoints)
    }

    /// The map from a frontend and an index to an endpoint.
    pub(super) fn endpoint_map(self) -> String {
        let (protocol, endpoints) = (self.protocol, self.endpoints);
        let by = match self.by {
            Match::Address => "ep",
            Match::NodePort => "npep",
        };
        match self.choice {
            Choice::Random => format!("{protocol}_{by}{endpoints}"),
            // Keyed by the endpoint's mark, which doesn't depend on the number of endpoints.
            Choice::ClientAffinity(_) => format!("{protocol}_{by}mark"),
        }
    }

    /// With session affinity, the map from a frontend and an index to the mark of an endpoint.
    pub(super) fn choice_map(self) -> Option<String> {
        let by = match self.by {
            Match::Address => "choose",
            Match::NodePort => "npchoose",
        };
        let remembers = matches!(self.choice, Choice::ClientAffinity(_));
        remembers.then(|| format!("{}_{by}{}", self.protocol, self.endpoints))
    }

    fn destination(self, ip: &str) -> String {
        match self.by {
            Match::Address => format!("{ip} daddr . {} dport", self.protocol),
            Match::NodePort => format!("{} dport", self.protocol),
        }
    }

    /// Statements that add the structure to `table`; sent once for each.
    pub(super) fn definition(self, table: &str, family: Family) -> String {
        let ip = family.header();
        let mut out = String::new();
        let (chain, map, destination, count) = (
            self.chain(),
            self.endpoint_map(),
            self.destination(ip),
            self.endpoints,
        );
        // nft wants to read here what the way to the chain has matched already. It must be the protocol of the maps, or nft
        // refuses more rules with them.
        let protocol = self.protocol;
        let to = format!("meta l4proto {protocol} dnat {ip} to");
        // Writing to a String can't fail.
        let choices = self.choice_map();
        // The key of an endpoint in addition to the frontend.
        let index = match self.choice {
            Choice::Random => format!("numgen random mod {count}"),
            Choice::ClientAffinity(_) => "meta mark".to_owned(),
        };
        let _ = writeln!(
            out,
            "add map {ip} {table} {map} {{ typeof {destination} . {index} : {ip} daddr . {protocol} dport; }}"
        );
        if let Some(choices) = &choices {
            let _ = writeln!(
                out,
                "add map {ip} {table} {choices} {{ typeof {destination} . numgen random mod {count} : meta mark; }}"
            );
        }
        let _ = writeln!(out, "add chain {ip} {table} {chain}");
        let mut rule = |text: String| {
            let _ = writeln!(out, "add rule {ip} {table} {chain} {text}");
        };
        if self.masquerade {
            rule(format!("ct mark set {MASQUERADE_MARK:#x}"));
        }
        let (Choice::ClientAffinity(seconds), Some(choices)) = (self.choice, choices) else {
            rule(format!("{to} {destination} . {index} map @{map}"));
            return out;
        };
        // All timeouts share a map, because the kernel allocates memory for its full size.
        let clients = format!(
            "{}_clients_{}",
            self.protocol,
            match self.by {
                Match::Address => "addr",
                Match::NodePort => "port",
            }
        );
        let client = match self.by {
            Match::Address => format!("{ip} saddr . {ip} daddr . {protocol} dport"),
            Match::NodePort => format!("{ip} saddr . {protocol} dport"),
        };
        // nft 1.0.6 can't update a map with two IPv6 addresses in its key: there, clients are known by 32 bits of a hash.
        let (client, kind) = match family {
            Family::V4 => (client.clone(), client),
            Family::V6 => (
                format!("jhash {client} mod {} seed {CLIENT_SEED:#x}", u32::MAX),
                "meta mark".to_owned(),
            ),
        };
        if family == Family::V6 {
            rule(format!("meta mark set {client}"));
        }
        let remember = format!("update @{clients} {{ {client} timeout {seconds}s : meta mark }}");
        // Its time begins again with each connection.
        rule(format!("meta mark set {kind} map @{clients} {remember}"));
        rule(format!("{to} {destination} . meta mark map @{map}"));
        // The endpoint is gone, or the client is new.
        rule(format!(
            "meta mark set {destination} . numgen random mod {count} map @{choices}"
        ));
        // `update` alone would leave the old endpoint with the client.
        rule(format!("delete @{clients} {{ {client} : meta mark }}"));
        rule(remember);
        rule(format!("{to} {destination} . meta mark map @{map}"));
        format!(
            "add map {ip} {table} {clients} {{ typeof {kind} : meta mark; flags dynamic,timeout; \
             size {AFFINITY_CLIENTS}; }}\n{out}"
        )
    }
}

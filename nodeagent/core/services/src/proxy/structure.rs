//! The chains and maps that Services share: one for each combination of protocol, endpoint count and
//! selection method.

use super::detours::DETOUR;
use nodeagent_network_core::{Family, OVERLAY, TUNNEL};
use std::fmt::Write as _;

/// The bit of the connection mark for connections that must be masqueraded, because their clients are outside the
/// cluster. The other bits belong to other programs, such as those that route replies to a second uplink.
pub const MASQUERADE_MARK: u32 = 0x4000;
/// The capacity of a session affinity map. Entries leave it when they time out.
const AFFINITY_CLIENTS: usize = 65_535;
/// The timeout of the map that Services share, which is Kubernetes' default.
const SHARED_TIMEOUT_SECONDS: u32 = 10_800;

/// The field in which a connection's first packet carries an endpoint's index or ID from one rule to the
/// next. The packet mark can't be used: other programs route by it, and CNI's `portmap` masquerades packets
/// that have one of its bits.
const SCRATCH: &str = "meta priority";

/// The seed for hashing IPv6 clients. It is fixed, so that hashes are the same on all nodes and
/// after rules are rewritten.
const CLIENT_SEED: u32 = 0x7472_6972;

/// Where the timeout of a Service's session affinity is written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AffinityTimeouts {
    /// One map serves all timeouts, so a client keeps its endpoint when its Service's timeout changes.
    #[default]
    InRules,
    /// Each timeout has a map. This is for nft before 1.0.6, which drops the timeout of a rule that updates a map.
    InMaps,
}

impl AffinityTimeouts {
    /// Returns the timeout of a Service's map, or `None` if that is the shared one.
    /// It is rounded up, so that Services can't cause more than about 300 different ones.
    fn own_map_timeout(self, seconds: u32) -> Option<u32> {
        let step = match seconds {
            0..=60 => 1,
            61..=600 => 10,
            601..=3600 => 60,
            _ => 600,
        };
        let rounded = seconds.next_multiple_of(step);
        (self == Self::InMaps && rounded != SHARED_TIMEOUT_SECONDS).then_some(rounded)
    }
}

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
pub(super) enum Balancing {
    /// Each connection goes to a random endpoint.
    Random,
    /// The client keeps its endpoint for this number of seconds.
    ClientAffinity(u32),
}

/// Which clients get the node's address as their source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Masquerade {
    Nobody,
    /// The node itself, whose source may be the load balancer's address. Also clients behind a
    /// tunnel, because replies to them would bypass this node. The node's pods keep their
    /// addresses, as with kube-proxy.
    Nodes,
    Everybody,
}

/// Identifies a shared chain that selects one of `endpoints` endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Structure {
    pub(super) by: Match,
    /// The protocol in nftables syntax. With a chain per protocol, map keys needn't contain it.
    /// That matters because nft spends most of its time parsing keys.
    pub(super) protocol: &'static str,
    pub(super) endpoints: usize,
    pub(super) choice: Balancing,
    pub(super) masquerade: Masquerade,
    pub(super) is_detour: bool,
}

impl Structure {
    /// Returns the name that a map or chain has for this structure.
    pub(super) fn own(self, name: String) -> String {
        if self.is_detour {
            format!("{DETOUR}{name}")
        } else {
            name
        }
    }

    pub(super) fn chain(self) -> String {
        let by = match self.by {
            Match::Address => "addr",
            Match::NodePort => "port",
        };
        let affinity = match self.choice {
            Balancing::Random => String::new(),
            Balancing::ClientAffinity(seconds) => format!("_a{seconds}"),
        };
        let masquerade = match self.masquerade {
            Masquerade::Nobody => "",
            Masquerade::Nodes => "_n",
            Masquerade::Everybody => "_m",
        };
        self.own(format!(
            "{}_{by}{}{affinity}{masquerade}",
            self.protocol, self.endpoints
        ))
    }

    /// The map from a frontend and an index to an endpoint.
    pub(super) fn endpoint_map(self) -> String {
        let protocol = self.protocol;
        let endpoints = self.endpoints;
        let by = match self.by {
            Match::Address => "ep",
            Match::NodePort => "npep",
        };
        match self.choice {
            Balancing::Random => self.own(format!("{protocol}_{by}{endpoints}")),
            // This map is keyed by the endpoint's ID, which doesn't depend on the number of endpoints.
            Balancing::ClientAffinity(_) => self.own(format!("{protocol}_{by}id")),
        }
    }

    /// The maps with the endpoints that a client may have. A detour moves no client with session affinity,
    /// because its session wouldn't return with the path.
    fn known_endpoint_maps(self) -> Vec<String> {
        let mut maps = vec![self.endpoint_map()];
        if self.is_detour && self.choice != Balancing::Random {
            maps.push(
                Self {
                    is_detour: false,
                    ..self
                }
                .endpoint_map(),
            );
        }
        maps
    }

    /// With session affinity, the map from a frontend and an index to the ID of an endpoint.
    pub(super) fn choice_map(self) -> Option<String> {
        let by = match self.by {
            Match::Address => "choose",
            Match::NodePort => "npchoose",
        };
        let remembers = matches!(self.choice, Balancing::ClientAffinity(_));
        remembers.then(|| self.own(format!("{}_{by}{}", self.protocol, self.endpoints)))
    }

    /// With session affinity, the map from a client and a frontend to the ID of an endpoint. Packets fill it.
    pub(super) fn client_map(self, timeouts: AffinityTimeouts) -> Option<String> {
        let by = match self.by {
            Match::Address => "addr",
            Match::NodePort => "port",
        };
        let Balancing::ClientAffinity(seconds) = self.choice else {
            return None;
        };
        let own = timeouts.own_map_timeout(seconds);
        let suffix = own.map_or_else(String::new, |seconds| format!("_{seconds}"));
        Some(format!("{}_clients_{by}{suffix}", self.protocol))
    }

    fn destination(self, ip: &str) -> String {
        match self.by {
            Match::Address => format!("{ip} daddr . {} dport", self.protocol),
            Match::NodePort => format!("{} dport", self.protocol),
        }
    }

    /// Returns the statements that add this chain and its maps to `table`.
    /// They are sent once for each structure.
    pub(super) fn definition(self, table: &str, family: Family, timeouts: AffinityTimeouts) -> String {
        let ip = family.header();
        let mut out = String::new();
        let chain = self.chain();
        let map = self.endpoint_map();
        let destination = self.destination(ip);
        let count = self.endpoints;
        // nft requires a protocol match here, although the dispatch has already matched it.
        // It must be the protocol of the maps, or nft rejects further rules that use them.
        let protocol = self.protocol;
        let to = format!("meta l4proto {protocol} dnat {ip} to");
        let choices = self.choice_map();
        // Before 1.0.3, nft refuses `numgen` as a part of a key.
        let draw = format!("{SCRATCH} set numgen random mod {count}");
        let known_maps = self.known_endpoint_maps();
        for map in &known_maps {
            let _ = writeln!(
                out,
                "add map {ip} {table} {map} {{ typeof {destination} . {SCRATCH} : {ip} daddr . {protocol} dport; }}"
            );
        }
        if let Some(choices) = &choices {
            let _ = writeln!(
                out,
                "add map {ip} {table} {choices} {{ typeof {destination} . {SCRATCH} : {SCRATCH}; }}"
            );
        }
        let _ = writeln!(out, "add chain {ip} {table} {chain}");
        let mut rule = |text: String| {
            let _ = writeln!(out, "add rule {ip} {table} {chain} {text}");
        };
        let mark = format!("ct mark set ct mark | {MASQUERADE_MARK:#x}");
        match self.masquerade {
            Masquerade::Nobody => {}
            Masquerade::Nodes => {
                rule(format!("fib saddr type local {mark}"));
                for device in [OVERLAY, TUNNEL] {
                    rule(format!("iifname \"{device}\" {mark}"));
                }
            }
            Masquerade::Everybody => rule(mark),
        }
        let (Balancing::ClientAffinity(seconds), Some(choices), Some(clients)) =
            (self.choice, choices, self.client_map(timeouts))
        else {
            rule(format!("{draw} {to} {destination} . {SCRATCH} map @{map}"));
            return out;
        };
        let client = match self.by {
            Match::Address => format!("{ip} saddr . {ip} daddr . {protocol} dport"),
            Match::NodePort => format!("{ip} saddr . {protocol} dport"),
        };
        // nft 1.0.6 can't update a map with two IPv6 addresses in its key, so IPv6 clients are
        // identified by a 32-bit hash.
        let (client, kind) = match family {
            Family::V4 => (client.clone(), client),
            Family::V6 => (
                format!("jhash {client} mod {} seed {CLIENT_SEED:#x}", u32::MAX),
                SCRATCH.to_owned(),
            ),
        };
        if family == Family::V6 {
            rule(format!("{SCRATCH} set {client}"));
        }
        let remember = format!("update @{clients} {{ {client} timeout {seconds}s : {SCRATCH} }}");
        // Each new connection refreshes the client's affinity timeout.
        rule(format!("{SCRATCH} set {kind} map @{clients} {remember}"));
        for map in &known_maps {
            rule(format!("{to} {destination} . {SCRATCH} map @{map}"));
        }
        // The remaining rules apply if the client is new or its endpoint is gone.
        rule(format!(
            "{draw} {SCRATCH} set {destination} . {SCRATCH} map @{choices}"
        ));
        // `update` alone would keep the client mapped to the old endpoint.
        rule(format!("delete @{clients} {{ {client} : {SCRATCH} }}"));
        rule(remember);
        rule(format!("{to} {destination} . {SCRATCH} map @{map}"));
        // The kernel allocates memory for a stated size at once. Without one, it has the same limit.
        let limits = match timeouts.own_map_timeout(seconds) {
            Some(own) => format!("timeout {own}s;"),
            None => format!("timeout {SHARED_TIMEOUT_SECONDS}s; size {AFFINITY_CLIENTS};"),
        };
        format!(
            "add map {ip} {table} {clients} {{ typeof {kind} : {SCRATCH}; flags dynamic,timeout; {limits} }}\n{out}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::{AffinityTimeouts, Balancing, Family, Masquerade, Match, Structure};
    use std::collections::BTreeSet;

    #[test]
    fn the_timeouts_of_maps_are_few_and_never_too_short() {
        let for_timeout = |seconds| {
            AffinityTimeouts::InMaps
                .own_map_timeout(seconds)
                .unwrap_or(10_800)
        };
        for usual in [1, 10, 45, 90, 300, 900, 3600, 10_800, 86_400] {
            assert_eq!(for_timeout(usual), usual);
        }
        assert!(
            (1..=86_400).all(|seconds| (seconds..=seconds + seconds / 6).contains(&for_timeout(seconds)))
        );
        assert_eq!((1..=86_400).map(for_timeout).collect::<BTreeSet<_>>().len(), 302);
    }

    /// nft 1.0.2 refuses a number of no fixed size there.
    #[test]
    fn no_concatenation_has_a_random_number() {
        for choice in [Balancing::Random, Balancing::ClientAffinity(60)] {
            let structure = Structure {
                by: Match::Address,
                protocol: "tcp",
                endpoints: 2,
                choice,
                masquerade: Masquerade::Nobody,
                is_detour: false,
            };
            let text = structure.definition("t", Family::V4, AffinityTimeouts::InRules);
            assert!(text.contains("numgen random mod 2 "), "{text}");
            assert!(!text.contains(". numgen") && !text.contains("mod 2 ."), "{text}");
        }
    }
}

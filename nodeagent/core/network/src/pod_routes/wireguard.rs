//! Sends everything from and to pods through WireGuard.
//!
//! - A node without a usable key isn't reached at all. There is no fallback to plain text.
//! - A peer's allowed IPs are its pod CIDRs and its machine's address. The machine's address lets pods reach
//!   that machine's ports through the tunnel, and lets an API server that isn't a node reach pods.

use super::{Carrier, PodRoutes};
use crate::owners::{Grant, Held, PublicKey, WIREGUARD_PORT};
use ipnet::{IpNet, Ipv4Net};
use k8s_openapi::api::core::v1::Node;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

/// A WireGuard peer: another machine of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub address: Ipv4Addr,
    /// Whether packets for `address` itself go to this peer.
    /// Several Nodes may report an address, but one owns it.
    pub owns_address: bool,
    pub pods: Vec<IpNet>,
}

impl Peer {
    fn allowed(&self) -> BTreeSet<IpNet> {
        let own = IpNet::V4(Ipv4Net::from(self.address));
        self.pods
            .iter()
            .copied()
            .chain(self.owns_address.then_some(own))
            .collect()
    }
}

impl PodRoutes {
    /// Returns what [`Held::recall`] needs. Without WireGuard, there is nothing: a pod CIDR never changes,
    /// and Nodes can share an address.
    pub fn grants(&self) -> Vec<Grant> {
        let mut grants = Vec::new();
        for (key, peer) in self.peers.iter().flatten() {
            grants.extend(peer.pods.first().map(|range| Grant {
                pods: range.to_string(),
                key: key.to_string(),
                address: peer.owns_address.then_some(peer.address.into()),
            }));
        }
        grants
    }
}

/// Moves all routes into the tunnel. `servers` has the keys of the running API servers on other machines.
pub fn encrypt(
    mut plan: PodRoutes,
    nodes: &[Arc<Node>],
    servers: &BTreeMap<Ipv4Addr, PublicKey>,
    held: &Held,
) -> PodRoutes {
    let nodes = nodes
        .iter()
        .filter_map(|node| Some((node.metadata.name.as_deref()?, node)));
    let nodes: BTreeMap<&str, &Arc<Node>> = nodes.collect();
    let peer = |address, owns_address| Peer {
        address,
        owns_address,
        pods: Vec::new(),
    };
    let mut peers = BTreeMap::new();
    for (address, key) in servers {
        peers.entry(*key).or_insert(peer(*address, true));
    }
    let published = |name: &str| PublicKey::for_node(nodes.get(name)?);
    let mut routes: Vec<_> = std::mem::take(&mut plan.others).into_iter().collect();
    // A key stays with the Node that has it. Otherwise the older Node gets it.
    routes.sort_by_cached_key(|(range, route)| {
        let is_held = published(&route.node).is_some_and(|key| held.keys.contains(&((*range).into(), key)));
        (
            !is_held,
            nodes
                .get(route.node.as_str())
                .map(|node| &node.metadata.creation_timestamp),
        )
    });
    for (range, mut route) in routes {
        let owns_address = !plan.shared_addresses.contains_key(&route.node);
        // A machine has only one key, so a server's node uses that of the server.
        let server_key = servers.get(&route.node_address).copied();
        let Some(key) = server_key
            .filter(|_| owns_address)
            .or_else(|| published(&route.node))
        else {
            plan.unreachable
                .insert(route.node, "it has published no WireGuard key".to_owned());
            continue;
        };
        if let Some(other) = peers.get(&key).filter(|_| server_key != Some(key)) {
            let reason = format!("its WireGuard key is also used by {}", other.address);
            plan.unreachable.insert(route.node, reason);
            continue;
        }
        let pods = &mut peers
            .entry(key)
            .or_insert(peer(route.node_address, owns_address))
            .pods;
        pods.extend(
            [IpNet::V4(range)]
                .into_iter()
                .chain(route.range_v6.map(IpNet::V6)),
        );
        pods.sort();
        route.carrier = Carrier::WireGuard;
        plan.others.insert(range, route);
    }
    plan.peers = Some(peers);
    plan
}

/// The settings of the device, without its private key.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TunnelState {
    pub key: Option<PublicKey>,
    port: Option<u16>,
    pub(super) peers: BTreeMap<PublicKey, BTreeSet<IpNet>>,
}

impl TunnelState {
    /// Reads the output of `wg show DEVICE dump`.
    pub fn parse(dump: &str) -> Self {
        let mut lines = dump.lines().map(|line| line.split('\t').collect::<Vec<_>>());
        let device = lines.next().unwrap_or_default();
        let peer = |fields: Vec<&str>| {
            let allowed = fields.get(3)?.split(',').filter_map(|range| range.parse().ok());
            Some((PublicKey::parse(fields.first()?)?, allowed.collect()))
        };
        Self {
            key: device.get(1).and_then(|key| PublicKey::parse(key)),
            port: device.get(2).and_then(|port| port.parse().ok()),
            peers: lines.filter_map(peer).collect(),
        }
    }

    /// Returns groups of arguments for `wg set DEVICE`.
    /// Unchanged peers are left alone and keep their sessions.
    pub fn changes(&self, wanted: &BTreeMap<PublicKey, Peer>) -> Vec<String> {
        let mut changes = Vec::new();
        if self.port != Some(WIREGUARD_PORT) {
            changes.push(format!("listen-port {WIREGUARD_PORT}"));
        }
        let stale = self.peers.keys().filter(|key| !wanted.contains_key(key));
        changes.extend(stale.map(|key| format!("peer {key} remove")));
        // The kernel ignores a peer with the device's own key, so it would be added again on every pass.
        for (key, peer) in wanted.iter().filter(|(key, _)| Some(**key) != self.key) {
            let allowed = peer.allowed();
            if self.peers.get(key) != Some(&allowed) {
                let allowed = allowed
                    .iter()
                    .map(ToString::to_string)
                    .collect::<Vec<_>>()
                    .join(",");
                let address = peer.address;
                changes.push(format!(
                    "peer {key} endpoint {address}:{WIREGUARD_PORT} allowed-ips {allowed}"
                ));
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{by_age, node, origin};
    use super::super::{Carrier, Links, PodRoutes, held, plan};
    use super::{TunnelState, encrypt};
    use crate::owners::{Held, KEY_ANNOTATION, PublicKey};
    use std::collections::BTreeMap;
    use std::sync::Arc;

    fn key(byte: u8) -> PublicKey {
        PublicKey([byte; 32])
    }

    /// Nodes `n2`, `n3` and so on with these annotations, and a server at 10.0.0.9.
    fn encrypted(annotations: &[&str]) -> PodRoutes {
        let nodes = (2..).zip(annotations).map(|(n, text)| {
            let node = node(
                &format!("n{n}"),
                &format!("10.244.{n}.0/24"),
                &format!("10.0.0.{n}"),
            );
            let mut node = Arc::unwrap_or_clone(node);
            node.metadata.annotations = Some([(KEY_ANNOTATION.to_owned(), (*text).to_owned())].into());
            Arc::new(node)
        });
        let nodes: Vec<_> = nodes.collect();
        let servers = BTreeMap::from([([10, 0, 0, 9].into(), key(9))]);
        encrypt(
            plan(&nodes, &origin(Some("a"))),
            &nodes,
            &servers,
            &Held::default(),
        )
    }

    #[test]
    fn a_node_without_a_key_of_its_own_gets_no_route() {
        let good = key(2).to_string();
        let plan = encrypted(&[
            &good,
            "",
            "AAAA",
            &format!("{} allowed-ips 0.0.0.0/0", key(5)),
            &good,
        ]);
        let routes: Vec<_> = plan
            .others
            .values()
            .map(|r| (r.node.as_str(), r.carrier))
            .collect();
        assert_eq!(routes, [("n2", Carrier::WireGuard)]);
        assert_eq!(
            plan.unreachable.keys().collect::<Vec<_>>(),
            ["n3", "n4", "n5", "n6"]
        );
        assert_eq!(plan.pod_mtu(&origin(None)), 1440);
    }

    #[test]
    fn only_peers_that_differ_are_set() {
        let peers = encrypted(&[&key(2).to_string()]).peers.expect("peers");
        let peer =
            |byte, allowed| format!("{}\t(none)\t10.0.0.2:51871\t{allowed}\t0\t0\t0\toff\n", key(byte));
        let dump = format!("{}\t{}\t51871\toff\n", key(0), key(1))
            + &peer(2, "10.244.2.0/24,10.0.0.2/32")
            + &peer(3, "(none)");
        let state = TunnelState::parse(&dump);
        assert_eq!(state.key, Some(key(1)));
        assert_eq!(
            state.changes(&peers),
            [
                format!("peer {} remove", key(3)),
                format!("peer {} endpoint 10.0.0.9:51871 allowed-ips 10.0.0.9/32", key(9)),
            ]
        );
        let new = TunnelState::parse("(none)\t(none)\t0\toff\n");
        assert_eq!((new.key, new.changes(&peers).len()), (None, 3));
    }

    #[test]
    fn a_node_takes_neither_the_address_nor_the_key_of_another() {
        let keyed = |name, range, address, byte| {
            let mut node = Arc::unwrap_or_clone(node(name, range, address));
            node.metadata.annotations = Some([(KEY_ANNOTATION.to_owned(), key(byte).to_string())].into());
            Arc::new(node)
        };
        let present = format!(
            "\n{}\t(none)\t10.0.0.3:51871\t10.244.3.0/24,10.0.0.3/32\n",
            key(3)
        );
        let wanted = TunnelState::parse(&present).peers;
        for (address, byte) in [("10.0.0.3", 2), ("10.0.0.2", 3), ("10.0.0.3", 3)] {
            let owner = || keyed("owner", "10.244.3.0/24", "10.0.0.3", 3);
            let other = || keyed("other", "10.244.2.0/24", address, byte);
            for (nodes, dump) in [([owner(), other()], ""), ([other(), owner()], present.as_str())] {
                let nodes = by_age(nodes);
                let mut origin = origin(Some("a"));
                origin.held = held(&[], &TunnelState::parse(dump), &Links::default());
                let plan = encrypt(plan(&nodes, &origin), &nodes, &BTreeMap::new(), &origin.held);
                assert_eq!(plan.problems().into_keys().collect::<Vec<_>>(), ["other"]);
                origin.held = Held::default();
                origin.held.recall(&plan.grants());
                let rebooted = super::super::plan(&nodes, &origin);
                assert_eq!(encrypt(rebooted, &nodes, &BTreeMap::new(), &origin.held), plan);
                let mut peers = plan.peers.expect("peers");
                assert_eq!(peers.remove(&key(3)).expect("a peer").allowed(), wanted[&key(3)]);
                assert!(
                    peers
                        .values()
                        .all(|peer| peer.allowed().is_disjoint(&wanted[&key(3)]))
                );
            }
        }
    }
}

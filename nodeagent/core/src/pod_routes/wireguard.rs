//! Sends everything from and to pods through WireGuard.
//!
//! - A node without a usable key isn't reached at all. There is no fallback to plain text.
//! - A peer's allowed IPs are its pod CIDRs and its machine's address. The machine's address lets pods reach that
//!   machine's ports through the tunnel, and lets an API server that isn't a node reach pods.

use super::{Carrier, PodRoutes};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ipnet::{IpNet, Ipv4Net};
use k8s_openapi::api::core::v1::Node;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::Ipv4Addr;
use std::sync::Arc;

/// The annotation in which a node publishes its key.
pub const KEY_ANNOTATION: &str = "trireme.io/wireguard-public-key";
/// The UDP port for WireGuard, the same as Cilium's. The usual port, 51820, is often taken by a VPN on the machine.
pub const WIREGUARD_PORT: u16 = 51871;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PublicKey([u8; 32]);

impl PublicKey {
    pub fn parse(text: &str) -> Option<Self> {
        STANDARD.decode(text).ok()?.try_into().ok().map(Self)
    }

    pub fn of_node(node: &Node) -> Option<Self> {
        Self::parse(node.metadata.annotations.as_ref()?.get(KEY_ANNOTATION)?)
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&STANDARD.encode(self.0))
    }
}

/// A WireGuard peer: another machine of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub address: Ipv4Addr,
    pub pods: Vec<IpNet>,
}

impl Peer {
    fn allowed(&self) -> BTreeSet<IpNet> {
        let own = IpNet::V4(Ipv4Net::from(self.address));
        self.pods.iter().copied().chain([own]).collect()
    }
}

/// Moves all routes into the tunnel. `servers` has the keys of the running API servers on other machines.
pub fn encrypt(
    mut plan: PodRoutes,
    nodes: &[Arc<Node>],
    servers: &BTreeMap<Ipv4Addr, PublicKey>,
) -> PodRoutes {
    let nodes = nodes
        .iter()
        .filter_map(|node| Some((node.metadata.name.as_deref()?, node)));
    let nodes: BTreeMap<&str, &Arc<Node>> = nodes.collect();
    // A machine has only one key. If two Nodes have its address, the older one is stale.
    let mut routes: Vec<_> = plan.others.values().collect();
    routes.sort_by_key(|route| Some(&nodes.get(route.node.as_str())?.metadata.creation_timestamp));
    let published = routes.iter().filter_map(|route| {
        let key = PublicKey::of_node(nodes.get(route.node.as_str())?)?;
        Some((route.node_address, key))
    });
    let mut keys: BTreeMap<Ipv4Addr, PublicKey> = published.collect();
    keys.extend(servers);

    let mut peers = BTreeMap::new();
    for (address, key) in &keys {
        let (address, pods) = (*address, Vec::new());
        peers.entry(*key).or_insert(Peer { address, pods });
    }
    plan.others.retain(|range, route| {
        let peer = keys.get(&route.node_address).and_then(|key| peers.get_mut(key));
        let reason = match peer {
            Some(peer) if peer.address == route.node_address => {
                peer.pods.push(IpNet::V4(*range));
                peer.pods
                    .extend(route.range_v6.map(|range| IpNet::V6(range.trunc())));
                route.carrier = Carrier::WireGuard;
                return true;
            }
            Some(peer) => format!("its WireGuard key is also used by {}", peer.address),
            None => "it has published no WireGuard key".to_owned(),
        };
        plan.unreachable.insert(route.node.clone(), reason);
        false
    });
    plan.peers = Some(peers);
    plan
}

/// The settings of the device, without its private key.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TunnelState {
    pub key: Option<PublicKey>,
    port: Option<u16>,
    peers: BTreeMap<PublicKey, BTreeSet<IpNet>>,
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

    /// Returns groups of arguments for `wg set DEVICE`. Unchanged peers are left alone and keep their sessions.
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
                let allowed = Vec::from_iter(allowed.iter().map(ToString::to_string)).join(",");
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
    use super::super::tests::{node, origin};
    use super::super::{Carrier, PodRoutes, plan};
    use super::{KEY_ANNOTATION, PublicKey, TunnelState, encrypt};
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
        encrypt(plan(&nodes, &origin(Some("a"))), &nodes, &servers)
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
        assert_eq!(Vec::from_iter(plan.unreachable.keys()), ["n3", "n4", "n5", "n6"]);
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
}

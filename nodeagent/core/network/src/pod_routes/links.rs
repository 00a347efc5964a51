//! The machine's network devices.

use super::{OVERLAY, POD_BRIDGE, TUNNEL};
use crate::pod_port::PORT_PREFIX;
use ipnet::IpNet;
use netlink::Link;
use std::net::Ipv4Addr;

const ETHERNET_MTU: u32 = 1500;
/// Devices that never lead directly to other nodes.
const INNER: [&str; 4] = ["lo", POD_BRIDGE, OVERLAY, TUNNEL];

#[derive(Debug, Clone, Default)]
pub struct Links(pub Vec<Link>);

/// How a machine is connected to the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Uplink {
    /// The device that has the machine's address.
    pub device: Option<String>,
    pub mtu: u32,
    /// The addresses and subnets of all devices, except the loopback and those of the pod network.
    pub subnets: Vec<IpNet>,
}

impl Default for Uplink {
    fn default() -> Self {
        Self {
            device: None,
            mtu: ETHERNET_MTU,
            subnets: Vec::new(),
        }
    }
}

impl Links {
    pub fn get(&self, name: &str) -> Option<&Link> {
        self.0.iter().find(|link| link.name == name)
    }

    pub fn has_ports(&self, bridge: &str) -> bool {
        self.get(bridge)
            .is_some_and(|bridge| self.0.iter().any(|link| link.master == Some(bridge.index)))
    }

    /// Returns the devices that may lead to other machines.
    pub(super) fn outer(&self) -> impl Iterator<Item = &Link> {
        // A pod's port has only its gateways. The uplink of a container may have such a name too.
        let is_port = |link: &Link| {
            link.name.starts_with(PORT_PREFIX)
                && link.subnets().all(|net| net.prefix_len() == net.max_prefix_len())
        };
        self.0
            .iter()
            .filter(move |link| !INNER.contains(&link.name.as_str()) && !is_port(link))
    }

    /// Describes the uplink that has `address`. If no external device has it, as with NAT or a loopback
    /// address, packets may use any device, so the smallest MTU applies.
    pub fn uplink(&self, address: Ipv4Addr) -> Uplink {
        let own = self
            .outer()
            .find(|link| link.subnets().any(|subnet| subnet.addr() == address));
        let in_use = self
            .outer()
            .filter(|link| link.is_up && link.subnets().any(|subnet| subnet.addr().is_ipv4()));
        let mtu = own.or_else(|| in_use.min_by_key(|link| link.mtu));
        Uplink {
            device: own.map(|link| link.name.clone()),
            mtu: mtu.map_or(ETHERNET_MTU, |link| link.mtu),
            subnets: self.outer().flat_map(Link::subnets).collect(),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::Links;
    use ipnet::IpNet;
    use netlink::{Address, Link, Scope};

    pub fn link(name: &str, mtu: u32, addresses: &[&str]) -> Link {
        let address = |text: &&str| Address {
            scope: if text.starts_with("fe80") {
                Scope::LINK
            } else {
                Scope::GLOBAL
            },
            ..Address::from(text.parse::<IpNet>().expect("a subnet"))
        };
        Link {
            name: name.to_owned(),
            mtu,
            is_up: true,
            addresses: addresses.iter().map(address).collect(),
            ..Link::default()
        }
    }

    pub fn links(all: impl IntoIterator<Item = Link>) -> Links {
        Links(all.into_iter().collect::<Vec<_>>())
    }

    #[test]
    fn the_device_with_the_machines_address_decides_the_mtu() {
        let links = links([
            link("lo", 65_536, &["127.0.0.1/8", "10.9.9.9/32"]),
            link("eth0", 9000, &["10.0.0.1/24", "fe80::1/64"]),
            link("wg0", 1420, &["10.8.0.1/24"]),
            link("cni0", 1200, &["10.244.1.1/24"]),
            link("veth1", 1100, &["10.244.1.1/32"]),
        ]);
        let uplink = |address: &str| links.uplink(address.parse().expect("an address"));
        assert_eq!(uplink("10.0.0.1").device.as_deref(), Some("eth0"));
        assert_eq!(uplink("10.0.0.1").mtu, 9000);
        assert_eq!(uplink("10.8.0.1").mtu, 1420);
        assert_eq!((uplink("10.9.9.9").device, uplink("10.9.9.9").mtu), (None, 1420));
        let subnets = ["10.0.0.1/24", "10.8.0.1/24"].map(|text| text.parse().expect("a subnet"));
        assert_eq!(uplink("10.0.0.1").subnets, subnets);
    }
}

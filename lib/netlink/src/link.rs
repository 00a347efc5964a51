//! Network devices. Their messages start with a `struct ifinfomsg`.

use crate::address::Address;
use crate::message::{Attribute, Attributes, Request};
use ipnet::IpNet;
use linux_raw_sys::netlink::{
    IFLA_ADDRESS, IFLA_EXT_MASK, IFLA_IFNAME, IFLA_INFO_DATA, IFLA_INFO_KIND, IFLA_LINKINFO, IFLA_MASTER,
    IFLA_MTU, IFLA_VXLAN_ID, IFLA_VXLAN_LEARNING, IFLA_VXLAN_LOCAL, IFLA_VXLAN_PORT, RTEXT_FILTER_SKIP_STATS,
    RTM_DELLINK, RTM_GETLINK, RTM_NEWLINK,
};
use std::net::Ipv4Addr;
use std::{fmt, io};

const IFF_UP: u32 = 1;

/// Looks up the index of a device by its name.
pub(crate) type IndexOf<'a> = &'a dyn Fn(&str) -> io::Result<u32>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mac(pub [u8; 6]);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Link {
    pub index: u32,
    pub name: String,
    pub mtu: u32,
    pub mac: Option<Mac>,
    /// The index of the bridge or bond that this device is attached to.
    pub master: Option<u32>,
    /// Whether the device is enabled. It may have no carrier.
    pub is_up: bool,
    pub addresses: Vec<Address>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkKind {
    Bridge,
    /// A VXLAN device that learns no addresses from packets.
    Vxlan {
        mac: Mac,
        id: u32,
        port: u16,
        local: Ipv4Addr,
    },
    WireGuard,
    /// A veth pair. The kernel names the peer.
    Veth,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkSetting {
    Up,
    Mtu(u32),
    Master(String),
}

impl Link {
    /// Returns the device's addresses with their prefix lengths, except IPv6 link-local ones.
    pub fn subnets(&self) -> impl Iterator<Item = IpNet> {
        let set = self
            .addresses
            .iter()
            .filter(|address| !address.is_ipv6_link_local());
        set.map(|address| address.net)
    }

    pub(crate) fn listing() -> Request {
        let filter = Attribute::number(IFLA_EXT_MASK as u16, RTEXT_FILTER_SKIP_STATS);
        request(RTM_GETLINK as u16, 0, 0, vec![filter])
    }

    pub(crate) fn removal(index: u32) -> Request {
        request(RTM_DELLINK as u16, index, 0, Vec::new())
    }

    pub(crate) fn decode([_, index, flags, _]: [[u8; 4]; 4], attributes: Attributes<'_>) -> Self {
        Self {
            index: u32::from_ne_bytes(index),
            name: attributes.text(IFLA_IFNAME as u16).unwrap_or_default(),
            mtu: attributes.number(IFLA_MTU as u16).unwrap_or_default(),
            mac: attributes.bytes(IFLA_ADDRESS as u16).and_then(Mac::decode),
            master: attributes.number(IFLA_MASTER as u16),
            is_up: u32::from_ne_bytes(flags) & IFF_UP != 0,
            addresses: Vec::new(),
        }
    }
}

impl LinkKind {
    fn name(self) -> &'static str {
        match self {
            Self::Bridge => "bridge",
            Self::Vxlan { .. } => "vxlan",
            Self::WireGuard => "wireguard",
            Self::Veth => "veth",
        }
    }

    pub(crate) fn request(self, name: &str) -> Request {
        let mut attributes = vec![Attribute::text(IFLA_IFNAME as u16, name)];
        let mut info = vec![Attribute::text(IFLA_INFO_KIND as u16, self.name())];
        if let Self::Vxlan { mac, id, port, local } = self {
            attributes.push(Attribute::Bytes(IFLA_ADDRESS as u16, mac.0.to_vec()));
            let data = vec![
                Attribute::number(IFLA_VXLAN_ID as u16, id),
                Attribute::Bytes(IFLA_VXLAN_PORT as u16, port.to_be_bytes().to_vec()),
                Attribute::address(IFLA_VXLAN_LOCAL as u16, local.into()),
                Attribute::Bytes(IFLA_VXLAN_LEARNING as u16, vec![0]),
            ];
            info.push(Attribute::Nested(IFLA_INFO_DATA as u16, data));
        }
        attributes.push(Attribute::Nested(IFLA_LINKINFO as u16, info));
        request(RTM_NEWLINK as u16, 0, 0, attributes)
    }
}

impl LinkSetting {
    pub(crate) fn request(&self, name: &str, index_of: IndexOf<'_>) -> io::Result<Request> {
        let (flags, attributes) = match self {
            Self::Up => (IFF_UP, Vec::new()),
            Self::Mtu(mtu) => (0, vec![Attribute::number(IFLA_MTU as u16, *mtu)]),
            Self::Master(bridge) => (0, vec![Attribute::number(IFLA_MASTER as u16, index_of(bridge)?)]),
        };
        Ok(request(RTM_NEWLINK as u16, index_of(name)?, flags, attributes))
    }
}

/// The request sets `flags`, and leaves the device's other flags alone.
fn request(kind: u16, index: u32, flags: u32, attributes: Vec<Attribute>) -> Request {
    let header = [0, index, flags, flags].map(u32::to_ne_bytes);
    Request::new(kind, header.as_flattened(), attributes)
}

impl Mac {
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

impl fmt::Display for LinkKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Vxlan { mac, id, port, local } => {
                write!(
                    f,
                    "address {mac} type vxlan id {id} dstport {port} local {local} nolearning"
                )
            }
            _ => write!(f, "type {}", self.name()),
        }
    }
}

impl fmt::Display for LinkSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Up => f.write_str("up"),
            Self::Mtu(mtu) => write!(f, "mtu {mtu}"),
            Self::Master(bridge) => write!(f, "master {bridge}"),
        }
    }
}

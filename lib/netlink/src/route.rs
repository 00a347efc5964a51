//! Routes and routing rules. Their messages start with a `struct rtmsg` and a `struct fib_rule_hdr`.

use crate::link::IndexOf;
use crate::message::{AF_INET, AF_INET6, Attribute, Attributes, Request, family};
use ipnet::IpNet;
use linux_raw_sys::netlink::rt_class_t::RT_TABLE_MAIN;
use linux_raw_sys::netlink::rt_scope_t::{RT_SCOPE_LINK, RT_SCOPE_NOWHERE, RT_SCOPE_UNIVERSE};
use linux_raw_sys::netlink::rtattr_type_t::{
    RTA_DST, RTA_GATEWAY, RTA_OIF, RTA_PREFSRC, RTA_PRIORITY, RTA_TABLE,
};
use linux_raw_sys::netlink::{
    FR_ACT_TO_TBL, FRA_PRIORITY, FRA_SRC, FRA_TABLE, RTM_DELROUTE, RTM_F_CLONED, RTM_GETROUTE, RTM_GETRULE,
    RTN_UNICAST, RTN_UNREACHABLE, RTNH_F_ONLINK, RTPROT_KERNEL,
};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::{fmt, io};

pub const MAIN_TABLE: u32 = RT_TABLE_MAIN as u32;
/// The protocol of the route that the kernel adds for the subnet of an address.
pub const KERNEL_PROTOCOL: u8 = RTPROT_KERNEL as u8;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RouteKind(u8);

impl RouteKind {
    pub const UNICAST: Self = Self(RTN_UNICAST as u8);
    pub const UNREACHABLE: Self = Self(RTN_UNREACHABLE as u8);
}

/// A route with several next hops is listed without a gateway and a device.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    pub destination: IpNet,
    pub kind: RouteKind,
    pub table: u32,
    /// The number that tells who has made the route. A removal matches only routes with this number.
    pub protocol: u8,
    pub gateway: Option<IpAddr>,
    pub device: Option<String>,
    /// Whether the gateway is on the device's link, although it is in none of its subnets.
    pub is_on_link: bool,
    /// The preferred source address.
    pub source: Option<IpAddr>,
    pub metric: Option<u32>,
}

/// Selects a routing table by the source of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rule {
    pub source: IpNet,
    pub table: u32,
    pub priority: u32,
}

impl Route {
    /// A unicast route in the main table, which still needs a gateway or a device.
    pub fn new(destination: IpNet, protocol: u8) -> Self {
        Self {
            destination,
            kind: RouteKind::UNICAST,
            table: MAIN_TABLE,
            protocol,
            gateway: None,
            device: None,
            is_on_link: false,
            source: None,
            metric: None,
        }
    }

    pub(crate) fn listing(family: u8, protocol: Option<u8>) -> Request {
        let header = [[family, 0, 0, 0], [0, protocol.unwrap_or(0), 0, 0], [0; 4]];
        Request::new(RTM_GETROUTE as u16, header.as_flattened(), Vec::new())
    }

    pub(crate) fn request(&self, kind: u16, index_of: IndexOf<'_>) -> io::Result<Request> {
        let destination = self.destination.addr();
        let scope = match (self.kind, self.gateway) {
            // This scope matches all others.
            _ if kind == RTM_DELROUTE as u16 => RT_SCOPE_NOWHERE,
            (RouteKind::UNICAST, None) if destination.is_ipv4() => RT_SCOPE_LINK,
            _ => RT_SCOPE_UNIVERSE,
        };
        let flags = if self.is_on_link { RTNH_F_ONLINK } else { 0 };
        let header = [
            [family(destination), self.destination.prefix_len(), 0, 0],
            [0, self.protocol, scope as u8, self.kind.0],
            flags.to_ne_bytes(),
        ];
        let device = self.device.as_deref().map(index_of).transpose()?;
        let mut attributes = Vec::new();
        for (kind, address) in [
            (RTA_DST, Some(destination)),
            (RTA_GATEWAY, self.gateway),
            (RTA_PREFSRC, self.source),
        ] {
            attributes.extend(address.map(|address| Attribute::address(kind as u16, address)));
        }
        for (kind, number) in [
            (RTA_TABLE, Some(self.table)),
            (RTA_OIF, device),
            (RTA_PRIORITY, self.metric),
        ] {
            attributes.extend(number.map(|number| Attribute::number(kind as u16, number)));
        }
        Ok(Request::new(kind, header.as_flattened(), attributes))
    }

    /// Returns `None` for other families than IP, and for cached copies of routes.
    pub(crate) fn decode(
        header: [[u8; 4]; 3],
        attributes: Attributes<'_>,
        name_of: &dyn Fn(u32) -> Option<String>,
    ) -> Option<Self> {
        let [[family, length, ..], [table, protocol, _, kind], flags] = header;
        let flags = u32::from_ne_bytes(flags);
        let default = match family {
            _ if flags & RTM_F_CLONED != 0 => return None,
            AF_INET => Ipv4Addr::UNSPECIFIED.into(),
            AF_INET6 => Ipv6Addr::UNSPECIFIED.into(),
            _ => return None,
        };
        Some(Self {
            destination: IpNet::new(attributes.address(RTA_DST as u16).unwrap_or(default), length).ok()?,
            kind: RouteKind(kind),
            table: attributes.number(RTA_TABLE as u16).unwrap_or(table.into()),
            protocol,
            gateway: attributes.address(RTA_GATEWAY as u16),
            device: attributes.number(RTA_OIF as u16).and_then(name_of),
            is_on_link: flags & RTNH_F_ONLINK != 0,
            source: attributes.address(RTA_PREFSRC as u16),
            metric: attributes.number(RTA_PRIORITY as u16),
        })
    }
}

impl Rule {
    pub(crate) fn listing() -> Request {
        let header = [[AF_INET, 0, 0, 0], [0; 4], [0; 4]];
        Request::new(RTM_GETRULE as u16, header.as_flattened(), Vec::new())
    }

    pub(crate) fn request(self, kind: u16) -> Request {
        let source = self.source.addr();
        let header = [
            [family(source), 0, self.source.prefix_len(), 0],
            [0, 0, 0, FR_ACT_TO_TBL as u8],
            [0; 4],
        ];
        let attributes = vec![
            Attribute::address(FRA_SRC as u16, source),
            Attribute::number(FRA_TABLE as u16, self.table),
            Attribute::number(FRA_PRIORITY as u16, self.priority),
        ];
        Request::new(kind, header.as_flattened(), attributes)
    }

    /// Returns `None` for a rule that applies to all sources.
    pub(crate) fn decode(header: [[u8; 4]; 3], attributes: Attributes<'_>) -> Option<Self> {
        let [[_, _, length, _], [table, ..], _] = header;
        Some(Self {
            source: IpNet::new(attributes.address(FRA_SRC as u16)?, length).ok()?,
            table: attributes.number(FRA_TABLE as u16).unwrap_or(table.into()),
            priority: attributes.number(FRA_PRIORITY as u16).unwrap_or(0),
        })
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            RouteKind::UNICAST => {}
            RouteKind::UNREACHABLE => f.write_str("unreachable ")?,
            RouteKind(number) => write!(f, "{number} ")?,
        }
        let options = [
            self.gateway.map(|gateway| format!(" via {gateway}")),
            self.device.as_ref().map(|device| format!(" dev {device}")),
            self.is_on_link.then(|| " onlink".to_owned()),
            self.source.map(|source| format!(" src {source}")),
            self.metric.map(|metric| format!(" metric {metric}")),
            (self.table != MAIN_TABLE).then(|| format!(" table {}", self.table)),
        ];
        let options: String = options.into_iter().flatten().collect();
        write!(f, "{}{options} proto {}", self.destination, self.protocol)
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "from {} table {} priority {}",
            self.source, self.table, self.priority
        )
    }
}

//! The IP addresses of devices. Their messages start with a `struct ifaddrmsg`.

use crate::message::{AF_INET, AF_INET6, Attribute, Attributes, Request, family};
use ipnet::IpNet;
use linux_raw_sys::netlink::rt_scope_t::{RT_SCOPE_HOST, RT_SCOPE_LINK, RT_SCOPE_UNIVERSE};
use linux_raw_sys::netlink::{
    IFA_ADDRESS, IFA_CACHEINFO, IFA_F_NODAD, IFA_F_PERMANENT, IFA_LABEL, IFA_LOCAL, RTM_GETADDR,
};
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope(u8);

impl Scope {
    pub const GLOBAL: Self = Self(RT_SCOPE_UNIVERSE as u8);
    pub const LINK: Self = Self(RT_SCOPE_LINK as u8);
    pub const HOST: Self = Self(RT_SCOPE_HOST as u8);
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// The address itself, with the prefix length of its subnet.
    pub net: IpNet,
    pub scope: Scope,
    /// Only IPv4 addresses have labels.
    pub label: Option<String>,
    /// The number of seconds after which the kernel removes the address.
    pub lifetime: Option<u32>,
    /// Whether an IPv6 address is usable at once, without duplicate address detection.
    pub skips_dad: bool,
}

impl From<IpNet> for Address {
    fn from(net: IpNet) -> Self {
        Self {
            net,
            scope: Scope::GLOBAL,
            label: None,
            lifetime: None,
            skips_dad: false,
        }
    }
}

impl Address {
    pub(crate) fn is_ipv6_link_local(&self) -> bool {
        self.scope == Scope::LINK && self.net.addr().is_ipv6()
    }

    pub(crate) fn listing() -> Request {
        Request::new(RTM_GETADDR as u16, &[0; 8], Vec::new())
    }

    pub(crate) fn request(&self, kind: u16, device: u32) -> Request {
        let address = self.net.addr();
        let flags = if self.skips_dad { IFA_F_NODAD as u8 } else { 0 };
        let header = [
            [family(address), self.net.prefix_len(), flags, self.scope.0],
            device.to_ne_bytes(),
        ];
        // Without `IFA_ADDRESS`, a removal would ignore the prefix length.
        let mut attributes = vec![
            Attribute::address(IFA_LOCAL as u16, address),
            Attribute::address(IFA_ADDRESS as u16, address),
        ];
        if let Some(label) = &self.label {
            attributes.push(Attribute::text(IFA_LABEL as u16, label));
        }
        if let Some(seconds) = self.lifetime {
            let times = [seconds, seconds, 0, 0].map(u32::to_ne_bytes);
            attributes.push(Attribute::Bytes(IFA_CACHEINFO as u16, times.concat()));
        }
        Request::new(kind, header.as_flattened(), attributes)
    }

    /// Returns the index of the device with the address, or `None` if it isn't an IP address.
    pub(crate) fn decode(header: [[u8; 4]; 2], attributes: Attributes<'_>) -> Option<(u32, Self)> {
        let [[AF_INET | AF_INET6, length, flags, scope], device] = header else {
            return None;
        };
        // If there are both, `IFA_ADDRESS` may be the other end of a point-to-point link.
        let local = attributes.address(IFA_LOCAL as u16);
        let local = local.or_else(|| attributes.address(IFA_ADDRESS as u16))?;
        let times = attributes.bytes(IFA_CACHEINFO as u16).unwrap_or_default();
        let valid = times.as_chunks().0.get(1).copied().map(u32::from_ne_bytes);
        let address = Self {
            net: IpNet::new(local, length).ok()?,
            scope: Scope(scope),
            label: attributes.text(IFA_LABEL as u16),
            lifetime: valid.filter(|_| u32::from(flags) & IFA_F_PERMANENT == 0),
            skips_dad: u32::from(flags) & IFA_F_NODAD != 0,
        };
        Some((u32::from_ne_bytes(device), address))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.net)?;
        if self.scope != Scope::GLOBAL {
            write!(f, " scope {}", self.scope.0)?;
        }
        if let Some(label) = &self.label {
            write!(f, " label {label}")?;
        }
        if let Some(seconds) = self.lifetime {
            write!(f, " valid_lft {seconds} preferred_lft {seconds}")?;
        }
        f.write_str(if self.skips_dad { " nodad" } else { "" })
    }
}

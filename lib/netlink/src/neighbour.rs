//! The entries of a device's neighbour and forwarding tables. Their messages start with a `struct ndmsg`.

use crate::link::Mac;
use crate::message::{AF_BRIDGE, Attribute, Attributes, Request, family};
use linux_raw_sys::netlink::{
    NDA_DST, NDA_IFINDEX, NDA_LLADDR, NTF_SELF, NUD_NOARP, NUD_PERMANENT, RTM_GETNEIGH,
};
use std::net::IpAddr;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NeighbourTable {
    /// The permanent entries of ARP and NDP, which give an IP address its MAC address.
    Resolution,
    /// The forwarding database of a VXLAN device, which gives a MAC address the IP address of its machine.
    Forwarding,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Neighbour {
    pub table: NeighbourTable,
    pub address: IpAddr,
    pub mac: Mac,
}

impl Neighbour {
    pub(crate) fn listings(device: u32) -> [Request; 2] {
        [0, AF_BRIDGE].map(|family| {
            let filter = Attribute::number(NDA_IFINDEX as u16, device);
            let header = [[family, 0, 0, 0], [0; 4], [0; 4]];
            Request::new(RTM_GETNEIGH as u16, header.as_flattened(), vec![filter])
        })
    }

    pub(crate) fn request(self, kind: u16, device: u32) -> Request {
        let (family, state, flags) = match self.table {
            NeighbourTable::Resolution => (family(self.address), NUD_PERMANENT, 0),
            NeighbourTable::Forwarding => (AF_BRIDGE, NUD_PERMANENT | NUD_NOARP, NTF_SELF as u8),
        };
        let state = (state as u16).to_ne_bytes();
        let header = [
            [family, 0, 0, 0],
            device.to_ne_bytes(),
            [state[0], state[1], flags, 0],
        ];
        let attributes = vec![
            Attribute::address(NDA_DST as u16, self.address),
            Attribute::Bytes(NDA_LLADDR as u16, self.mac.0.to_vec()),
        ];
        Request::new(kind, header.as_flattened(), attributes)
    }

    /// Returns `None` unless the entry is in a [`NeighbourTable`] of `device`.
    pub(crate) fn decode(header: [[u8; 4]; 3], attributes: Attributes<'_>, device: u32) -> Option<Self> {
        let [[family, ..], index, [state @ .., _, _]] = header;
        let table = match family {
            _ if u32::from_ne_bytes(index) != device => return None,
            AF_BRIDGE => NeighbourTable::Forwarding,
            _ if u16::from_ne_bytes(state) & NUD_PERMANENT as u16 != 0 => NeighbourTable::Resolution,
            _ => return None,
        };
        Some(Self {
            table,
            address: attributes.address(NDA_DST as u16)?,
            mac: Mac::decode(attributes.bytes(NDA_LLADDR as u16)?)?,
        })
    }
}

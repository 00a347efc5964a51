//! A change of the kernel's network configuration.

use crate::address::Address;
use crate::link::{IndexOf, Link, LinkKind, LinkSetting};
use crate::neighbour::{Neighbour, NeighbourTable};
use crate::route::{Route, Rule};
use linux_raw_sys::netlink::{
    RTM_DELADDR, RTM_DELNEIGH, RTM_DELROUTE, RTM_DELRULE, RTM_NEWADDR, RTM_NEWNEIGH, RTM_NEWROUTE,
    RTM_NEWRULE,
};
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use std::{fmt, io};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verb {
    /// Fails if the object exists.
    Add,
    /// Adds a route, and keeps those that have the same destination.
    Prepend,
    /// Adds the object, or overwrites the existing one.
    Replace,
    Delete,
}

/// Each `String` is the name of a device. A change is displayed as the equivalent arguments of
/// `ip` or `bridge`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    AddLink(String, LinkKind),
    SetLink(String, LinkSetting),
    DeleteLink(String),
    Address(Verb, String, Address),
    Neighbour(Verb, String, Neighbour),
    Route(Verb, Route),
    Rule(Verb, Rule),
}

impl Verb {
    fn flags(self) -> u16 {
        match self {
            Self::Add => NLM_F_CREATE | NLM_F_EXCL,
            Self::Prepend => NLM_F_CREATE,
            Self::Replace => NLM_F_CREATE | NLM_F_REPLACE,
            Self::Delete => 0,
        }
    }
}

impl Change {
    pub(crate) fn encode(&self, index_of: IndexOf<'_>) -> io::Result<Vec<u8>> {
        let verb = match self {
            Self::AddLink(..) => Some(Verb::Add),
            Self::SetLink(..) | Self::DeleteLink(_) => None,
            Self::Address(verb, ..)
            | Self::Neighbour(verb, ..)
            | Self::Route(verb, _)
            | Self::Rule(verb, _) => Some(*verb),
        };
        let kind = |new, delete| if verb == Some(Verb::Delete) { delete } else { new };
        let request = match self {
            Self::AddLink(name, link) => link.request(name),
            Self::SetLink(name, setting) => setting.request(name, index_of)?,
            Self::DeleteLink(name) => Link::removal(index_of(name)?),
            Self::Address(_, name, address) => {
                address.request(kind(RTM_NEWADDR, RTM_DELADDR) as u16, index_of(name)?)
            }
            Self::Neighbour(_, name, entry) => {
                entry.request(kind(RTM_NEWNEIGH, RTM_DELNEIGH) as u16, index_of(name)?)
            }
            Self::Route(_, route) => route.request(kind(RTM_NEWROUTE, RTM_DELROUTE) as u16, index_of)?,
            Self::Rule(_, rule) => rule.request(kind(RTM_NEWRULE, RTM_DELRULE) as u16),
        };
        request.encode(NLM_F_ACK | verb.map_or(0, Verb::flags))
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Add => "add",
            Self::Prepend => "prepend",
            Self::Replace => "replace",
            Self::Delete => "del",
        })
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddLink(name, kind) => write!(f, "link add {name} {kind}"),
            Self::SetLink(name, setting) => write!(f, "link set {name} {setting}"),
            Self::DeleteLink(name) => write!(f, "link del {name}"),
            Self::Address(verb, name, address) => write!(f, "address {verb} {address} dev {name}"),
            Self::Neighbour(verb, name, Neighbour { table, address, mac }) => match table {
                NeighbourTable::Resolution => write!(f, "neighbour {verb} {address} dev {name} lladdr {mac}"),
                NeighbourTable::Forwarding => write!(f, "fdb {verb} {mac} dev {name} dst {address}"),
            },
            Self::Route(verb, route) => write!(f, "route {verb} {route}"),
            Self::Rule(verb, rule) => write!(f, "rule {verb} {rule}"),
        }
    }
}

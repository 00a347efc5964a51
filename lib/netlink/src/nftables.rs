//! The elements of nftables' maps and sets. They are displayed in the syntax of `nft`.
//!
//! The numbers are those of Linux's `include/uapi/linux/netfilter/nf_tables.h` and `nfnetlink.h`.

use crate::conntrack::Protocol;
use crate::message::{AF_INET, AF_INET6, Attribute, Request, octets};
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE};
use std::fmt;
use std::net::IpAddr;

/// The high byte of the type of all messages of nftables.
pub(crate) const NFNL_SUBSYS_NFTABLES: u8 = 10;
const NFNL_MSG_BATCH_BEGIN: u16 = 0x10;
const NFNL_MSG_BATCH_END: u16 = 0x11;
const NFT_MSG_GETTABLE: u16 = 0xa01;
pub(crate) const NFT_MSG_DELTABLE: u16 = 0xa02;
pub(crate) const NFT_MSG_DELRULE: u16 = 0xa08;
pub(crate) const NFT_MSG_NEWSETELEM: u16 = 0xa0c;
pub(crate) const NFT_MSG_DELSETELEM: u16 = 0xa0e;
pub(crate) const NFT_MSG_NEWGEN: u16 = 0xa0f;
/// All messages except `NFT_MSG_NEWGEN` name their table in this attribute.
pub(crate) const NFTA_TABLE_NAME: u16 = 1;
pub(crate) const NFTA_RULE_CHAIN: u16 = 2;
const NFTA_SET_ELEM_LIST_SET: u16 = 2;
const NFTA_SET_ELEM_LIST_ELEMENTS: u16 = 3;
const NFTA_LIST_ELEM: u16 = 1;
const NFTA_SET_ELEM_KEY: u16 = 1;
const NFTA_SET_ELEM_DATA: u16 = 2;
const NFTA_DATA_VALUE: u16 = 1;
const NFTA_DATA_VERDICT: u16 = 2;
const NFTA_VERDICT_CODE: u16 = 1;
const NFTA_VERDICT_CHAIN: u16 = 2;
const NFT_GOTO: i32 = -4;

/// A larger batch doesn't fit into the usual socket buffer.
const MAX_BYTES: usize = 60_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Field {
    Address(IpAddr),
    Protocol(Protocol),
    Port(u16),
    /// A result of `numgen`.
    Index(u32),
    /// A value of `meta priority`.
    Priority(u32),
}

/// A concatenation of fields.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tuple(Box<[Field]>);

/// What a map has for a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Data {
    Tuple(Tuple),
    /// The verdict that continues in this chain.
    Goto(String),
}

/// What a notification says about a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TableChange {
    Deleted,
    RuleDeleted { chain: String },
    Elements,
    Other,
}

/// Changes of one table's elements, which the kernel applies atomically.
pub struct Batch {
    family: u8,
    table: &'static str,
    /// The messages with their flags.
    requests: Vec<(Request, u16)>,
}

impl Tuple {
    pub fn new(fields: &[Field]) -> Self {
        Self(fields.into())
    }

    pub fn fields(&self) -> &[Field] {
        &self.0
    }

    #[must_use]
    pub fn followed_by(&self, field: Field) -> Self {
        Self([self.fields(), &[field]].concat().into())
    }

    fn encode(&self) -> Attribute {
        let mut bytes = Vec::new();
        for field in self.fields() {
            match *field {
                Field::Address(address) => bytes.extend(octets(address)),
                Field::Protocol(Protocol(number)) => bytes.push(number),
                Field::Port(port) => bytes.extend(port.to_be_bytes()),
                Field::Index(number) | Field::Priority(number) => bytes.extend(number.to_ne_bytes()),
            }
            // In a concatenation, each field fills whole registers.
            if self.0.len() > 1 {
                bytes.resize(bytes.len().next_multiple_of(4), 0);
            }
        }
        Attribute::Bytes(NFTA_DATA_VALUE, bytes)
    }
}

impl Data {
    fn encode(&self) -> Attribute {
        match self {
            Self::Tuple(tuple) => tuple.encode(),
            Self::Goto(chain) => {
                let code = Attribute::Bytes(NFTA_VERDICT_CODE, NFT_GOTO.to_be_bytes().to_vec());
                Attribute::Nested(
                    NFTA_DATA_VERDICT,
                    vec![code, Attribute::text(NFTA_VERDICT_CHAIN, chain)],
                )
            }
        }
    }
}

impl Batch {
    pub fn ipv4(table: &'static str) -> Self {
        Self {
            family: AF_INET,
            table,
            requests: Vec::new(),
        }
    }

    pub fn ipv6(table: &'static str) -> Self {
        Self {
            family: AF_INET6,
            ..Self::ipv4(table)
        }
    }

    /// Adds elements to a map or, without data, to a set.
    pub fn add<'a>(&mut self, map: &str, elements: impl IntoIterator<Item = (&'a Tuple, Option<&'a Data>)>) {
        let elements = elements.into_iter().map(|(key, data)| element(key, data));
        self.push(NFT_MSG_NEWSETELEM, NLM_F_CREATE, map, elements.collect());
    }

    pub fn delete<'a>(&mut self, map: &str, keys: impl IntoIterator<Item = &'a Tuple>) {
        let elements = keys.into_iter().map(|key| element(key, None));
        self.push(NFT_MSG_DELSETELEM, 0, map, elements.collect());
    }

    fn push(&mut self, kind: u16, flags: u16, map: &str, elements: Vec<Attribute>) {
        if !elements.is_empty() {
            let attributes = vec![
                Attribute::text(NFTA_TABLE_NAME, self.table),
                Attribute::text(NFTA_SET_ELEM_LIST_SET, map),
                Attribute::Nested(NFTA_SET_ELEM_LIST_ELEMENTS, elements),
            ];
            self.requests
                .push((Request::new(kind, &[self.family, 0, 0, 0], attributes), flags));
        }
    }

    /// Returns the datagram, which is empty if there are no changes. Returns `None` if it would be too large.
    pub fn encode(mut self) -> Option<Vec<u8>> {
        let Some((_, last_flags)) = self.requests.last_mut() else {
            return Some(Vec::new());
        };
        // The kernel reports all errors before this acknowledgement, so its first response is the
        // batch's result.
        *last_flags |= NLM_F_ACK;
        let frame = |kind| {
            [(
                Request::new(kind, &[0, 0, 0, NFNL_SUBSYS_NFTABLES], Vec::new()),
                0,
            )]
            .into_iter()
        };
        let mut bytes = Vec::new();
        for (request, flags) in frame(NFNL_MSG_BATCH_BEGIN)
            .chain(self.requests)
            .chain(frame(NFNL_MSG_BATCH_END))
        {
            bytes.extend(request.encode(flags).ok()?);
        }
        (bytes.len() <= MAX_BYTES).then_some(bytes)
    }
}

fn element(key: &Tuple, data: Option<&Data>) -> Attribute {
    let mut parts = vec![Attribute::Nested(NFTA_SET_ELEM_KEY, vec![key.encode()])];
    parts.extend(data.map(|data| Attribute::Nested(NFTA_SET_ELEM_DATA, vec![data.encode()])));
    Attribute::Nested(NFTA_LIST_ELEM, parts)
}

/// Asks for an IPv4 table.
pub(crate) fn table_request(name: &str) -> Request {
    Request::new(
        NFT_MSG_GETTABLE,
        &[AF_INET, 0, 0, 0],
        vec![Attribute::text(NFTA_TABLE_NAME, name)],
    )
}

impl fmt::Display for Tuple {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, field) in self.0.iter().enumerate() {
            f.write_str(if position == 0 { "" } else { " . " })?;
            match *field {
                Field::Address(address) => write!(f, "{address}"),
                Field::Protocol(Protocol::TCP) => f.write_str("tcp"),
                Field::Protocol(Protocol::UDP) => f.write_str("udp"),
                Field::Protocol(Protocol::SCTP) => f.write_str("sctp"),
                Field::Protocol(Protocol(number)) => write!(f, "{number}"),
                Field::Port(port) => write!(f, "{port}"),
                Field::Index(index) => write!(f, "{index}"),
                Field::Priority(priority) => write!(f, "{priority:#x}"),
            }?;
        }
        Ok(())
    }
}

impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tuple(tuple) => tuple.fmt(f),
            Self::Goto(chain) => write!(f, "goto {chain}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Batch, Field, Tuple};

    #[test]
    fn a_batch_that_is_too_large_for_a_datagram_is_not_encoded() {
        let key = Tuple::new(&[Field::Port(80), Field::Index(3)]);
        for (count, fits) in [(2900, true), (3100, false), (5000, false)] {
            let mut batch = Batch::ipv4("table");
            batch.delete("map", vec![&key; count]);
            assert_eq!(batch.encode().is_some(), fits, "{count}");
        }
    }
}

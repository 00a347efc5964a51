//! The parts that all messages have: a type, a fixed header and attributes.

use netlink_packet_core::{
    DefaultMessage, EmitWriter, Emitable, EncodeError, NLA_F_NESTED, NLM_F_REQUEST, NetlinkHeader,
    NetlinkMessage, NetlinkMessagePayload, NetlinkPayload, Nla, NlasIterator, parse_ip, parse_u32,
};
use std::io;
use std::net::IpAddr;

pub(crate) const AF_INET: u8 = 2;
pub(crate) const AF_BRIDGE: u8 = 7;
pub(crate) const AF_INET6: u8 = 10;

pub(crate) fn family(address: IpAddr) -> u8 {
    if address.is_ipv4() { AF_INET } else { AF_INET6 }
}

pub(crate) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

pub(crate) struct Request {
    pub kind: u16,
    pub header: Vec<u8>,
    pub attributes: Vec<Attribute>,
}

impl Request {
    pub fn new(kind: u16, header: &[u8], attributes: Vec<Attribute>) -> Self {
        Self {
            kind,
            header: header.to_vec(),
            attributes,
        }
    }

    pub fn encode(self, flags: u16) -> io::Result<Vec<u8>> {
        let mut header = NetlinkHeader::default();
        let mut bytes = Vec::new();
        header.flags = NLM_F_REQUEST | flags;
        let message = NetlinkMessage::new(header, NetlinkPayload::InnerMessage(self));
        message.emit(&mut bytes).map_err(io::Error::other)?;
        Ok(bytes)
    }
}

impl Emitable for Request {
    fn emit_value(&self, out: &mut EmitWriter<'_>) -> Result<(), EncodeError> {
        out.append(&self.header);
        self.attributes.emit_value(out)
    }
}

impl NetlinkMessagePayload for Request {
    fn message_type(&self) -> u16 {
        self.kind
    }
}

pub(crate) enum Attribute {
    Bytes(u16, Vec<u8>),
    Nested(u16, Vec<Self>),
}

impl Attribute {
    pub fn number(kind: u16, number: u32) -> Self {
        Self::Bytes(kind, number.to_ne_bytes().to_vec())
    }

    pub fn text(kind: u16, text: &str) -> Self {
        Self::Bytes(kind, [text.as_bytes(), &[0]].concat())
    }

    pub fn address(kind: u16, address: IpAddr) -> Self {
        Self::Bytes(kind, octets(address))
    }
}

impl Nla for Attribute {
    fn kind(&self) -> u16 {
        match self {
            Self::Bytes(kind, _) => *kind,
            Self::Nested(kind, _) => kind | NLA_F_NESTED,
        }
    }

    fn emit_value(&self, out: &mut EmitWriter<'_>) -> Result<(), EncodeError> {
        match self {
            Self::Bytes(_, bytes) => out.append(bytes),
            Self::Nested(_, attributes) => attributes.emit_value(out)?,
        }
        Ok(())
    }
}

/// The attributes of a received message.
#[derive(Clone, Copy)]
pub(crate) struct Attributes<'a>(NlasIterator<'a>);

impl<'a> Attributes<'a> {
    pub fn bytes(mut self, kind: u16) -> Option<&'a [u8]> {
        Some(self.0.find(|attribute| attribute.kind_bare() == kind)?.value())
    }

    pub fn nested(self, kind: u16) -> Option<Self> {
        NlasIterator::new(self.bytes(kind)?).ok().map(Self)
    }

    pub fn number(self, kind: u16) -> Option<u32> {
        parse_u32(self.bytes(kind)?).ok()
    }

    /// The kernel doesn't require names to be UTF-8.
    pub fn text(self, kind: u16) -> Option<String> {
        let text = self.bytes(kind)?.split(|byte| *byte == 0).next()?;
        Some(String::from_utf8_lossy(text).into_owned())
    }

    pub fn address(self, kind: u16) -> Option<IpAddr> {
        parse_ip(self.bytes(kind)?).ok()
    }
}

/// Splits a message's payload into its fixed header of `N` words, and its attributes.
pub(crate) fn split<const N: usize>(payload: &[u8]) -> io::Result<([[u8; 4]; N], Attributes<'_>)> {
    let header = payload
        .as_chunks()
        .0
        .first_chunk()
        .ok_or(io::ErrorKind::InvalidData)?;
    let attributes = NlasIterator::new(&payload[4 * N..]).map_err(io::Error::other)?;
    Ok((*header, Attributes(attributes)))
}

/// Yields the messages of a datagram. It ends after the first error.
pub(crate) fn messages(mut rest: &[u8]) -> impl Iterator<Item = io::Result<NetlinkMessage<DefaultMessage>>> {
    std::iter::from_fn(move || {
        let bytes = Some(std::mem::take(&mut rest)).filter(|bytes| !bytes.is_empty())?;
        let message = NetlinkMessage::deserialize(bytes).map_err(io::Error::other);
        if let Ok(NetlinkMessage { header, .. }) = &message {
            rest = bytes
                .get((header.length as usize).next_multiple_of(4)..)
                .unwrap_or_default();
        }
        Some(message)
    })
}

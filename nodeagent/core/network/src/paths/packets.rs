//! Encodes probes and decodes their answers. See RFC 791 (IPv4), 792 (ICMP) and 9293 (TCP).

use super::probe::{Answer, Echo};
use std::net::{Ipv4Addr, SocketAddrV4};

const ICMP: u8 = 1;
const TCP: u8 = 6;
const IP_HEADER: usize = 20;
const DONT_FRAGMENT: u8 = 0x40;
const ECHO_REPLY: u8 = 0;
const UNREACHABLE: u8 = 3;
const NO_HOST: u8 = 1;
const FRAGMENTATION_NEEDED: u8 = 4;
const ECHO_REQUEST: u8 = 8;
const TIME_EXCEEDED: u8 = 11;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const KINDS: [Echo; 5] = [
    Echo::Routed,
    Echo::FullSize,
    Echo::Expiring,
    Echo::Direct,
    Echo::Machine,
];

/// What the probes of one round have in common.
#[derive(Debug, Clone, Copy)]
pub struct Sender {
    /// The node's address in the pod network.
    pub source: Ipv4Addr,
    /// Tells our echoes from those of other programs.
    pub cookie: [u8; 2],
    /// Echoes with a new value are a new connection for a firewall.
    pub flow: u8,
}

impl Sender {
    /// Returns an IP packet. The kernel fills in its length, its header's checksum and a missing source.
    pub fn echo(self, kind: Echo, to: Ipv4Addr, size: u16) -> Vec<u8> {
        let hops = if kind == Echo::Expiring { 1 } else { 64 };
        let source = if kind == Echo::Machine {
            Ipv4Addr::UNSPECIFIED
        } else {
            self.source
        };
        let mut packet = vec![0x45, 0, 0, 0, 0, 0, DONT_FRAGMENT, 0, hops, ICMP, 0, 0];
        packet.extend(source.octets());
        packet.extend(to.octets());
        let mut message = [
            ECHO_REQUEST,
            0,
            0,
            0,
            self.flow,
            self.cookie[0],
            self.cookie[1],
            kind as u8,
        ];
        [message[2], message[3]] = checksum(&message);
        packet.extend(message);
        packet.resize(packet.len().max(size.into()), 0);
        packet
    }

    /// Reads an IP packet with an ICMP message.
    pub fn echo_answer(self, packet: &[u8]) -> Option<Answer> {
        let kind_of = |message: &[u8]| {
            let kind = KINDS
                .into_iter()
                .find(|kind| message.get(7) == Some(&(*kind as u8)))?;
            (message[5..7] == self.cookie).then_some(kind)
        };
        let (from, _, message) = split(packet, ICMP)?;
        if message.first() == Some(&ECHO_REPLY) {
            return Some(Answer::Echo(kind_of(message)?, from));
        }
        let (_, to, quoted) = split(message.get(8..)?, ICMP)?;
        match (message[0], message[1], kind_of(quoted)?) {
            // A path that reports its MTU works.
            (UNREACHABLE, FRAGMENTATION_NEEDED, Echo::FullSize) => Some(Answer::Echo(Echo::FullSize, to)),
            (UNREACHABLE, NO_HOST, Echo::Routed) => Some(Answer::Absent { to, from }),
            (UNREACHABLE | TIME_EXCEEDED, _, Echo::Expiring) => Some(Answer::Error { to, from }),
            _ => None,
        }
    }

    /// Returns a TCP segment from `port`.
    pub fn syn(self, port: u16, to: SocketAddrV4) -> Vec<u8> {
        let mut segment = [port.to_be_bytes(), to.port().to_be_bytes(), self.cookie].concat();
        segment.extend([0, 0, 0, 0, 0, 0, 0x50, SYN, 0xff, 0xff, 0, 0, 0, 0]);
        let mut covered = [self.source.octets(), to.ip().octets(), [0, TCP, 0, 20]].concat();
        covered.extend(&segment);
        segment[16..18].copy_from_slice(&checksum(&covered));
        segment
    }

    /// Reads an IP packet with a TCP segment to `port`.
    pub fn syn_answer(port: u16, packet: &[u8]) -> Option<Answer> {
        let (from, _, segment) = split(packet, TCP)?;
        let answer = match segment.get(13)? & (SYN | RST) {
            SYN => Answer::Accepted(from),
            RST => Answer::Refused(from),
            _ => return None,
        };
        (segment[2..4] == port.to_be_bytes()).then_some(answer)
    }
}

/// Returns the source, the destination and the payload of a packet of this protocol.
fn split(packet: &[u8], protocol: u8) -> Option<(Ipv4Addr, Ipv4Addr, &[u8])> {
    let header = packet.get(..IP_HEADER).filter(|header| header[9] == protocol)?;
    let address = |at: usize| Ipv4Addr::new(header[at], header[at + 1], header[at + 2], header[at + 3]);
    Some((
        address(12),
        address(16),
        packet.get(usize::from(header[0] & 0xf) * 4..)?,
    ))
}

fn checksum(bytes: &[u8]) -> [u8; 2] {
    let sum = bytes.as_chunks::<2>().0.iter().fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    });
    (!sum).to_be_bytes()
}

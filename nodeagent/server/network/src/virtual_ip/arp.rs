//! ARP frames for IPv4 on Ethernet, as RFC 5227 uses them.

use std::net::Ipv4Addr;

pub type Mac = [u8; 6];

pub const ETHER_TYPE: u16 = 0x0806;
/// The EtherType for ARP, followed by the hardware and protocol types and their address lengths.
const ARP: [u8; 8] = [8, 6, 0, 1, 8, 0, 6, 4];
const REQUEST: [u8; 2] = [0, 1];

/// Builds a gratuitous ARP frame, which makes neighbours send packets for `address` to `mac`.
pub fn announcement(mac: Mac, address: Ipv4Addr) -> Vec<u8> {
    request(mac, address, address)
}

/// Builds an ARP probe, which asks who has `address` without changing any ARP cache.
pub fn probe(mac: Mac, address: Ipv4Addr) -> Vec<u8> {
    request(mac, Ipv4Addr::UNSPECIFIED, address)
}

/// Returns the sender's addresses if `frame` is an ARP frame.
pub fn sender(frame: &[u8]) -> Option<(Mac, Ipv4Addr)> {
    let mac = frame.get(22..28)?.try_into().ok()?;
    let address: [u8; 4] = frame.get(28..32)?.try_into().ok()?;
    (frame.get(12..20)? == ARP).then(|| (mac, address.into()))
}

fn request(mac: Mac, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let sender = sender.octets();
    let target = target.octets();
    [
        &[0xff; 6][..],
        &mac,
        &ARP,
        &REQUEST,
        &mac,
        &sender,
        &[0; 6],
        &target,
    ]
    .concat()
}

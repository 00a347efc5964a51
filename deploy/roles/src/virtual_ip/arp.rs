//! ARP frames for IPv4 on Ethernet, as RFC 5227 uses them.

use std::net::Ipv4Addr;

pub type Mac = [u8; 6];

/// The Ethernet type, then the kinds and lengths of both addresses.
const ARP: [u8; 8] = [8, 6, 0, 1, 8, 0, 6, 4];
const REQUEST: [u8; 2] = [0, 1];

/// Makes all neighbours send packets for `address` to `mac`.
pub fn announcement(mac: Mac, address: Ipv4Addr) -> Vec<u8> {
    request(mac, address, address)
}

/// Asks who has `address`, and changes nobody's table.
pub fn probe(mac: Mac, address: Ipv4Addr) -> Vec<u8> {
    request(mac, Ipv4Addr::UNSPECIFIED, address)
}

/// The machine that a frame shows to have `address`.
pub fn owner(frame: &[u8], address: Ipv4Addr) -> Option<Mac> {
    let is_owner = frame.get(12..20)? == ARP && frame.get(28..32)? == address.octets();
    frame.get(22..28).filter(|_| is_owner)?.try_into().ok()
}

fn request(mac: Mac, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let (sender, target) = (sender.octets(), target.octets());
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

//! ARP frames for IPv4 on Ethernet, as RFC 5227 uses them.

use std::net::Ipv4Addr;

pub type Mac = [u8; 6];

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

/// Returns the sender's MAC address if `frame` is an ARP frame from `address`.
pub fn owner(frame: &[u8], address: Ipv4Addr) -> Option<Mac> {
    let is_owner = frame.get(12..20)? == ARP && frame.get(28..32)? == address.octets();
    frame.get(22..28).filter(|_| is_owner)?.try_into().ok()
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

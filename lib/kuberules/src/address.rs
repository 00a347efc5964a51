//! Addresses and CIDRs as objects may hold them. Validation refuses leading zeros in new values, but stored ones stay.

use ipnet::IpNet;
use std::net::IpAddr;

/// Parses an address. An IPv4 address may have leading zeros, and counts as decimal (`ParseIPSloppy`).
pub fn sloppy_ip(text: &str) -> Option<IpAddr> {
    text.parse().ok().or_else(|| {
        let mut parts = text.split('.');
        let mut octets = [0; 4];
        for octet in &mut octets {
            *octet = decimal(parts.next()?)?;
        }
        parts.next().is_none().then(|| octets.into())
    })
}

/// Parses a CIDR, which may have leading zeros and host bits (`ParseCIDRSloppy`).
pub fn sloppy_cidr(text: &str) -> Option<IpNet> {
    let (address, length) = text.split_once('/')?;
    IpNet::new(sloppy_ip(address)?, decimal(length)?).ok()
}

fn decimal(text: &str) -> Option<u8> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

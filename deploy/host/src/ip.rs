//! This machine's IP addresses.

use anyhow::Context as _;
use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};

/// An address outside of this machine, to find out which local address is used for it. Nothing is sent.
pub const ELSEWHERE: &str = "192.0.2.1:9";

/// The address from which this machine reaches `other` (`host:port`); nothing is sent.
///
/// # Errors
/// When it has no way there.
pub fn towards(other: &str) -> anyhow::Result<IpAddr> {
    let find = || -> std::io::Result<IpAddr> {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.connect(other)?;
        Ok(socket.local_addr()?.ip())
    };
    find().with_context(|| format!("this machine has no route to {other}; choose its address with --address"))
}

/// Whether this machine has the address.
pub fn is_local(address: IpAddr) -> bool {
    !UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

//! This machine's IP addresses.

use anyhow::Context as _;
use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};

/// A remote address that is only used to look up the local source address. Nothing is sent to it.
pub const ELSEWHERE: &str = "192.0.2.1:9";

/// Returns the source address that this machine uses to reach `other` (`host:port`). Nothing is sent.
///
/// # Errors
/// Fails if there is no route to `other`.
pub fn towards(other: &str) -> anyhow::Result<IpAddr> {
    let find = || -> std::io::Result<IpAddr> {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.connect(other)?;
        Ok(socket.local_addr()?.ip())
    };
    find().with_context(|| format!("this machine has no route to {other}; choose its address with --address"))
}

/// Whether the address is assigned to this machine.
pub fn is_local(address: IpAddr) -> bool {
    !UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

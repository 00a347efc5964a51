//! Checks whether an IP address belongs to this machine. The answer comes from the real kernel, also in a
//! simulation.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv6Addr, UdpSocket};

/// Whether the address is assigned to this machine. No packet is sent.
///
/// Returns true if the check itself fails, for example because the process has too many open files.
pub fn is_local(address: IpAddr) -> bool {
    let address = address.to_canonical();
    match source_towards(address) {
        Ok(source) => source == address || address.is_unspecified(),
        Err(error) => match error.kind() {
            ErrorKind::AddrNotAvailable | ErrorKind::InvalidInput | ErrorKind::NetworkUnreachable => false,
            // An `unreachable` or `prohibit` route has matched. IPv4 rejects a foreign source before that.
            ErrorKind::HostUnreachable | ErrorKind::PermissionDenied => address.is_ipv4(),
            _ => true,
        },
    }
}

/// Connects a UDP socket to `address`, and returns the socket's source address. Binding alone proves nothing,
/// because `ip_nonlocal_bind` allows any address.
fn source_towards(address: IpAddr) -> io::Result<IpAddr> {
    let socket = match address {
        // Linux refuses to connect from a foreign IPv4 address.
        IpAddr::V4(_) => UdpSocket::bind((address, 0))?,
        // IPv6 has no such check, so the kernel chooses the source. It prefers the destination itself if that
        // is local (RFC 6724, section 5, rule 1).
        IpAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
    };
    socket.connect((address, socket.local_addr()?.port()))?;
    Ok(socket.local_addr()?.ip())
}

//! Listening TCP sockets. The layouts are those of Linux's `include/uapi/linux/inet_diag.h`.

use crate::conntrack::Protocol;
use crate::message::{AF_INET, Request};
use std::net::{IpAddr, SocketAddr};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const TCP_LISTEN: u32 = 10;

/// Returns a `struct inet_diag_req_v2`.
pub(crate) fn listing(family: u8) -> Request {
    let mut header = [[0; 4]; 14];
    header[0] = [family, Protocol::TCP.0, 0, 0];
    header[1] = (1_u32 << TCP_LISTEN).to_ne_bytes();
    Request::new(SOCK_DIAG_BY_FAMILY, header.as_flattened(), Vec::new())
}

/// Reads the local address from a `struct inet_diag_msg`.
pub(crate) fn decode(header: [[u8; 4]; 18]) -> Option<SocketAddr> {
    let [[family, ..], [port @ .., _, _], rest @ ..] = header;
    let address = match family {
        AF_INET => IpAddr::from(rest[0]),
        _ => IpAddr::from(*rest.as_flattened().first_chunk::<16>()?).to_canonical(),
    };
    Some(SocketAddr::new(address, u16::from_be_bytes(port)))
}

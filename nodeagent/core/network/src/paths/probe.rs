//! The kinds of probes and of answers.

use std::net::{Ipv4Addr, SocketAddrV4};

/// What an ICMP echo request tries. Its sequence number carries this.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Echo {
    /// The route to a pod, or to the peer's own address in the pod network.
    Routed,
    /// The same with the route's MTU.
    FullSize,
    /// It expires when the peer forwards it. That happens before firewalls and policies usually see it.
    Expiring,
    /// It is handed to the peer's machine, whatever the route says.
    Direct,
    /// It goes from this machine's address to the peer's.
    Machine,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// The packet has `size` bytes, and takes the route to `via`.
    Echo {
        kind: Echo,
        to: Ipv4Addr,
        via: Ipv4Addr,
        size: u16,
    },
    /// The first packet of a TCP connection in the pod network. No program gets a connection from it.
    Syn(SocketAddrV4),
    /// A connection to the port of the peer's agent, at the machine's address.
    Agent(SocketAddrV4),
}

/// Each answer has the address that was probed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    Echo(Echo, Ipv4Addr),
    /// An ICMP error.
    Error {
        to: Ipv4Addr,
        from: Ipv4Addr,
    },
    /// The sender has tried to deliver the probe, but nobody has the address.
    Absent {
        to: Ipv4Addr,
        from: Ipv4Addr,
    },
    Accepted(Ipv4Addr),
    Refused(Ipv4Addr),
}

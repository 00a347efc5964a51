//! Finds the ports on which the machine itself listens, from the kernel's socket tables such as
//! `/proc/net/tcp`.
//!
//! LoadBalancer Services don't get these ports on the node's address, so that a Service can't
//! take over the SSH port.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// The port of the DNS address on which the node's server listens. Rules lead port 53 there.
pub const DNS_LISTEN_PORT: u16 = 10253;
/// The start of the kernel's default range of ephemeral ports (`ip_local_port_range`).
const FIRST_EPHEMERAL_PORT: u16 = 32_768;
/// The maximum number of ports that are reported. It keeps the node annotation that lists them below 100 KB.
const MAX_RESERVED: usize = 10_000;
/// The states of a listening socket in `/proc/net`: `TCP_LISTEN` for TCP, and `TCP_CLOSE` for
/// unconnected UDP.
const TCP_LISTENS: &str = "0A";
const UDP_LISTENS: &str = "07";

/// The protocol of a socket table in `/proc/net`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SocketTable {
    Tcp,
    Udp,
}

pub type HostPort = (SocketTable, u16);

/// Formats the host ports that LoadBalancer Services must not use, such as `tcp/22,udp/8472`.
///
/// A listening TCP socket always belongs to a server. A UDP socket at an ephemeral port may belong to a
/// client, so it is included only if it is also in `before`, the previous scan.
pub fn reserved_ports(open: &BTreeSet<HostPort>, before: &BTreeSet<HostPort>) -> String {
    let names = open.iter().filter_map(|socket| match socket {
        (SocketTable::Tcp, port) => Some(format!("tcp/{port}")),
        (SocketTable::Udp, port) => {
            (*port < FIRST_EPHEMERAL_PORT || before.contains(socket)).then(|| format!("udp/{port}"))
        }
    });
    names.take(MAX_RESERVED).collect::<Vec<_>>().join(",")
}

/// Returns the ports of those listening sockets that are bound to `node` or to the wildcard address.
pub fn host_ports(
    kind: SocketTable,
    sockets: impl IntoIterator<Item = SocketAddr>,
    node: IpAddr,
) -> BTreeSet<HostPort> {
    sockets
        .into_iter()
        .filter(|socket| socket.ip().is_unspecified() || socket.ip() == node)
        .map(|socket| (kind, socket.port()))
        .collect()
}

/// Returns the addresses of the listening sockets in the socket table `table`.
pub fn listeners(kind: SocketTable, table: &str) -> impl Iterator<Item = SocketAddr> {
    let listens = match kind {
        SocketTable::Tcp => TCP_LISTENS,
        SocketTable::Udp => UDP_LISTENS,
    };
    table.lines().filter_map(move |line| {
        // The columns are: number, local address, remote address, state.
        let mut words = line.split_whitespace().skip(1);
        let (address, port) = words.next()?.split_once(':')?;
        let state = words.nth(1)?;
        let address = parse_address(address)?;
        let port = u16::from_str_radix(port, 16).ok()?;
        (state == listens).then_some(SocketAddr::new(address, port))
    })
}

/// Parses an address from `/proc/net`. It consists of 32-bit words in host byte order, which is little-endian
/// on all supported platforms.
fn parse_address(hex: &str) -> Option<IpAddr> {
    let words: Option<Vec<[u8; 4]>> = (0..hex.len())
        .step_by(8)
        .map(|at| {
            let word = u32::from_str_radix(hex.get(at..at + 8)?, 16).ok()?;
            Some(word.to_le_bytes())
        })
        .collect();
    match words?.as_slice() {
        [word] => Some(IpAddr::from(*word)),
        words @ [_, _, _, _] => {
            let bytes: [u8; 16] = words.concat().try_into().ok()?;
            Some(Ipv6Addr::from(bytes).to_canonical())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{SocketTable, host_ports, reserved_ports};

    const HEADER: &str =
        "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n";

    fn ports(kind: SocketTable, lines: &[&str]) -> Vec<String> {
        let node = "10.0.0.1".parse().expect("an address");
        let table = format!("{HEADER}{}", lines.join("\n"));
        let open = host_ports(kind, super::listeners(kind, &table), node);
        reserved_ports(&open, &open)
            .split(',')
            .map(str::to_owned)
            .collect()
    }

    #[test]
    fn servers_keep_their_high_ports_and_brief_udp_clients_do_not() {
        use SocketTable::{Tcp, Udp};
        let wireguard = "   0: 00000000:CA6C 00000000:0000 07 0";
        assert_eq!(ports(Udp, &[wireguard]), ["udp/51820"]);
        let open = [(Tcp, 40022), (Udp, 53), (Udp, 41000), (Udp, 51820)].into();
        let before = [(Udp, 42000), (Udp, 51820)].into();
        assert_eq!(reserved_ports(&open, &before), "tcp/40022,udp/53,udp/51820");
    }

    #[test]
    fn only_ports_that_answer_at_the_nodes_address_count() {
        let tcp = [
            "   0: 00000000:0016 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 1 1",
            "   1: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 2 1",
            "   2: 0100000A:280A 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 3 1",
            "   3: 0100000A:0050 0200000A:C000 01 00000000:00000000 00:00000000 00000000     0        0 4 1",
            "   4: 00000000:C001 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 5 1",
        ];
        assert_eq!(
            ports(SocketTable::Tcp, &tcp),
            ["tcp/22", "tcp/10250", "tcp/49153"]
        );
        let six = "   0: 00000000000000000000000000000000:192B 00000000000000000000000000000000:0000 0A 0";
        assert_eq!(ports(SocketTable::Tcp, &[six]), ["tcp/6443"]);
        let udp =
            "   0: 00000000:2118 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 1 1";
        assert_eq!(ports(SocketTable::Udp, &[udp]), ["udp/8472"]);
    }
}

//! Finds the user of a TCP socket on this machine in the kernel's tables.
//! `SO_PEERCRED` works only for Unix sockets.

use std::net::{IpAddr, SocketAddr};

/// An IPv6 socket can connect to an IPv4 address too.
const TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];
/// In later states, the kernel may list any user's socket as root's.
const ESTABLISHED: &str = "01";

/// Returns the user ID of the socket at `client` that is connected to `server`, if it is known.
pub fn uid(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let mut tables = TABLES
        .iter()
        .filter_map(|path| std::fs::read_to_string(path).ok());
    tables.find_map(|table| find(&table, client, server))
}

fn find(table: &str, client: SocketAddr, server: SocketAddr) -> Option<u32> {
    table.lines().find_map(|line| {
        let columns: Vec<_> = line.split_whitespace().collect();
        let [_, local, remote, ESTABLISHED, _, _, _, user, _, inode, ..] = columns[..] else {
            return None;
        };
        let is_wanted = inode != "0" && address(local)? == client && address(remote)? == server;
        user.parse().ok().filter(|_| is_wanted)
    })
}

/// Parses `ADDRESS:PORT` in hexadecimal. The address consists of 32-bit words in the machine's byte order.
fn address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for word in hex::decode(words).ok()?.chunks(4) {
        bytes.extend(u32::from_be_bytes(word.try_into().ok()?).to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(bytes) => IpAddr::from(bytes),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(SocketAddr::new(
        ip.to_canonical(),
        u16::from_str_radix(port, 16).ok()?,
    ))
}

#[cfg(test)]
mod tests {
    use super::find;

    #[test]
    fn only_the_open_socket_of_the_client_names_its_user() {
        let owner = |line: &str| {
            find(
                line,
                ([127, 0, 0, 1], 0xA000).into(),
                ([127, 0, 0, 1], 0x50).into(),
            )
        };
        for ip in ["0100007F", "0000000000000000FFFF00000100007F"] {
            assert_eq!(
                owner(&format!("1: {ip}:A000 {ip}:0050 01 0:0 0:0 0 1000 0 77 1")),
                Some(1000)
            );
            assert_eq!(
                owner(&format!("1: {ip}:0050 {ip}:A000 01 0:0 0:0 0 0 0 78 1")),
                None,
                "the server's end"
            );
            assert_eq!(
                owner(&format!("1: {ip}:A000 {ip}:0050 05 0:0 0:0 0 0 0 0 1")),
                None,
                "a closed socket"
            );
        }
    }
}

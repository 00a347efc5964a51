//! This machine's IP addresses.

use anyhow::Context as _;
use std::io::ErrorKind::{AddrNotAvailable, InvalidInput, NetworkUnreachable};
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
    // With `ip_nonlocal_bind`, any address can be bound. Connecting needs a local one, and sends nothing.
    // Linux checks that only for IPv4.
    let connected = UdpSocket::bind((address, 0)).and_then(|socket| socket.connect(socket.local_addr()?));
    !connected
        .is_err_and(|error| matches!(error.kind(), AddrNotAvailable | InvalidInput | NetworkUnreachable))
}

#[cfg(test)]
mod tests {
    use super::is_local;
    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
    use std::fs::File;
    use std::io::Read as _;
    use std::os::fd::AsFd as _;
    use std::process::{Command, Stdio};

    const NETWORK: &str = "ip link add eth0 type veth peer name port
        ip address add 192.0.2.1/24 dev eth0
        for link in lo eth0 port; do ip link set $link up; done
        echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind
        echo; read end";

    #[test]
    fn as_root_an_address_that_can_only_be_bound_is_not_local() {
        let mut holder = Command::new("unshare")
            .args(["--net", "sh", "-ec", NETWORK])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut output = holder.stdout.take().unwrap();
        output.read_exact(&mut [0]).expect("this test needs root");
        let namespace = File::open(format!("/proc/{}/ns/net", holder.id())).unwrap();
        holder.wait().unwrap();
        let inside = std::thread::spawn(move || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            ["192.0.2.1", "192.0.2.2"].map(|address| is_local(address.parse().unwrap()))
        });
        assert_eq!(inside.join().unwrap(), [true, false]);
    }
}

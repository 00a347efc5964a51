//! This machine's IP addresses.

pub use support::ip::is_local;

use anyhow::Context as _;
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
    find().with_context(|| match other {
        ELSEWHERE => "this machine has no default route; choose its address with --address".to_owned(),
        _ => format!("this machine has no route to {other}; choose its address with --address"),
    })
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
        ip address add 192.0.2.53/32 dev lo scope host
        ip address add 2001:db8::1/64 dev eth0 nodad
        for link in lo eth0 port; do ip link set $link up; done
        echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind
        echo 1 >/proc/sys/net/ipv6/ip_nonlocal_bind
        ip route add unreachable 2001:db8:1::/64
        ip route add prohibit 2001:db8:2::/64
        until ip -6 route show table local | grep -q 2001:db8::1; do sleep 0.1; done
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
            for own in ["192.0.2.1", "192.0.2.53", "2001:db8::1", "::1"] {
                assert!(is_local(own.parse().unwrap()), "{own}");
            }
            for foreign in [
                "192.0.2.2",
                "2001:db8::2",
                "2001:db8:1::1",
                "2001:db8:2::1",
                "2001:db8:3::1",
            ] {
                assert!(!is_local(foreign.parse().unwrap()), "{foreign}");
            }
            crate::command::run("ip", &["address", "flush", "dev", "eth0"]).unwrap();
            let error = super::towards(super::ELSEWHERE).unwrap_err();
            assert!(error.to_string().contains("no default route"), "{error}");
        });
        inside.join().unwrap();
    }
}

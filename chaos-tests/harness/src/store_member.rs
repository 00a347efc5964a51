//! The flags that etcd and `trireme kvstore` have in common.

use std::net::SocketAddr;

pub struct StoreMember {
    pub name: String,
    /// The address for clients.
    pub address: SocketAddr,
    pub peer_port: u16,
    pub data: String,
}

impl StoreMember {
    /// Returns its flags as one of `all`. The scheme is `http` or `https`.
    pub fn flags(&self, scheme: &str, all: &[Self]) -> Vec<String> {
        let peer = |member: &Self| format!("{scheme}://{}:{}", member.address.ip(), member.peer_port);
        let cluster = all
            .iter()
            .map(|member| format!("{}={}", member.name, peer(member)));
        vec![
            format!("--name={}", self.name),
            format!("--data-dir={}", self.data),
            format!("--listen-client-urls={scheme}://{}", self.address),
            format!("--advertise-client-urls={scheme}://{}", self.address),
            format!("--listen-peer-urls={}", peer(self)),
            format!("--initial-advertise-peer-urls={}", peer(self)),
            format!(
                "--initial-cluster={}",
                cluster.into_iter().collect::<Vec<_>>().join(",")
            ),
        ]
    }
}

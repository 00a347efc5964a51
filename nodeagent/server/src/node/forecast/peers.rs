//! Tries the name servers and the mirrors that new settings name.

use crate::node::name_servers;
use nodeagent_server_host::config::NodeAgentConfig;
use nodeagent_server_host::host::NodeHost;
use nodeagent_server_network::dns_server::DNS_PORT;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use support::Env;
use tokio::net::UdpSocket;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(2);
const ATTEMPTS: u32 = 2;
const PROXIES: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"];

#[derive(Debug, thiserror::Error)]
pub(super) enum PeerError {
    #[error("pods would resolve no Service, because no server of cluster-dns resolves {0}")]
    ClusterDns(String),
    #[error("pods would resolve no external name, because resolv-conf has no name server that responds")]
    Upstream,
    #[error("it can't connect to the mirror {0}")]
    Mirror(String),
}

pub(super) async fn check(
    env: &Env,
    host: &dyn NodeHost,
    present: &NodeAgentConfig,
    next: &NodeAgentConfig,
) -> Result<(), PeerError> {
    let name = format!("kubernetes.default.svc.{}", next.cluster_domain);
    if next.cluster_dns != present.cluster_dns
        && next.cluster_dns != next.own_dns
        && count_answers(&next.cluster_dns, &name).await.unwrap_or(0) == 0
    {
        return Err(PeerError::ClusterDns(name));
    }
    if next.resolv_conf != present.resolv_conf && next.resolv_conf.is_some() {
        let mut servers = name_servers(next, host).await.unwrap_or_default().servers;
        servers.retain(|server| !next.own_dns.contains(server));
        count_answers(&servers, "localhost")
            .await
            .ok_or(PeerError::Upstream)?;
    }
    for address in new_mirrors(present, next) {
        if !matches!(
            timeout(TIMEOUT * ATTEMPTS, env.net.connect(&address)).await,
            Ok(Ok(_))
        ) {
            return Err(PeerError::Mirror(address));
        }
    }
    Ok(())
}

/// Returns `host:port` of each mirror that is added, unless the runtime may reach it through a proxy.
fn new_mirrors(present: &NodeAgentConfig, next: &NodeAgentConfig) -> Vec<String> {
    let [present, next] = [present, next].map(|config| config.registries.load(false).unwrap_or_default());
    let has_proxy =
        PROXIES.iter().any(|name| std::env::var_os(name).is_some()) || !next.proxy_variables().is_empty();
    let added = next
        .mirror_urls()
        .filter(|url| !has_proxy && present.mirror_urls().all(|known| known != *url));
    let addresses = added.filter_map(|url| {
        let url: http::Uri = url.parse().ok()?;
        let default = if url.scheme_str() == Some("http") { 80 } else { 443 };
        Some(format!("{}:{}", url.host()?, url.port_u16().unwrap_or(default)))
    });
    addresses.collect()
}

/// Returns the number of records that the first responding server has for `name`.
async fn count_answers(servers: &[String], name: &str) -> Option<u16> {
    for _ in 0..ATTEMPTS {
        for server in servers {
            if let Ok(address) = server.parse()
                && let Ok(Ok(count)) = timeout(TIMEOUT, ask(SocketAddr::new(address, DNS_PORT), name)).await
            {
                return Some(count);
            }
        }
    }
    None
}

/// Sends a recursive query for A records (RFC 1035, 4.1), and returns the response's `ANCOUNT`.
async fn ask(server: SocketAddr, name: &str) -> io::Result<u16> {
    let mut query = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split_terminator('.') {
        query.push(u8::try_from(label.len()).map_err(io::Error::other)?);
        query.extend(label.bytes());
    }
    query.extend([0, 0, 1, 0, 1]);
    let socket = UdpSocket::bind(if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
    socket.connect(server).await?;
    socket.send(&query).await?;
    let mut header = [0; 12];
    socket.recv(&mut header).await?;
    Ok(u16::from_be_bytes([header[6], header[7]]))
}

#[cfg(test)]
mod tests {
    use super::{UdpSocket, ask};

    #[tokio::test]
    async fn a_response_without_records_is_told_from_one_with_them() {
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        for count in [0, 2] {
            let responding = async {
                let mut message = [0; 512];
                let (size, client) = server.recv_from(&mut message).await.unwrap();
                let name = nodeagent_core::question_name(&message[..size]).unwrap();
                assert_eq!(name, ["a", "test"]);
                message[7] = count;
                server.send_to(&message[..size], client).await.unwrap();
            };
            let (found, ()) = tokio::join!(ask(server.local_addr().unwrap(), "a.test"), responding);
            assert_eq!(found.unwrap(), u16::from(count));
        }
    }
}

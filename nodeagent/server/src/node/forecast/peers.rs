//! Tries the name servers and the mirrors that new settings name.

use crate::node::name_servers;
use futures::FutureExt as _;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Uri};
use http_client::{Dial, HttpError, Url};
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
    #[error("the mirror {0} doesn't respond to /v2/ like a registry")]
    NoRegistry(String),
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
    let dial = |address: String| async move { env.net.connect(&address).await }.boxed();
    for mirror in new_mirrors(present, next) {
        let pinged = timeout(TIMEOUT * ATTEMPTS, ping(&dial, &mirror)).await;
        pinged.map_err(|_| PeerError::Mirror(mirror.to_string()))??;
    }
    Ok(())
}

/// Requests the root of a registry's API, as the OCI distribution specification defines it.
async fn ping(dial: &Dial<'_>, mirror: &Uri) -> Result<(), PeerError> {
    let name = mirror.to_string();
    let root = format!("{}/v2/", name.trim_end_matches('/').trim_end_matches("/v2"));
    let mut url = Url::parse(&root).map_err(|_| PeerError::Mirror(name.clone()))?;
    let is_registry = match http_client::get(dial, &mut url, HeaderMap::new()).await {
        Err(HttpError::Dial(..) | HttpError::NotTls) => return Err(PeerError::Mirror(name)),
        // It may want a client certificate, which only the runtime sends.
        Err(_) => url.is_https,
        // Below a path, registries serve only repositories.
        Ok(_) if !matches!(mirror.path(), "/" | "/v2" | "/v2/") => true,
        Ok(response) => match response.status().as_u16() {
            200 => {
                let kind = response.headers().get(CONTENT_TYPE);
                kind.is_none_or(|kind| !kind.as_bytes().starts_with(b"text/html"))
            }
            400 => url.is_https,
            status => status != 404 && status < 500,
        },
    };
    is_registry.then_some(()).ok_or(PeerError::NoRegistry(name))
}

/// Returns each mirror that is added, unless the runtime may reach it through a proxy.
fn new_mirrors(present: &NodeAgentConfig, next: &NodeAgentConfig) -> Vec<Uri> {
    let [present, next] = [present, next].map(|config| config.registries.load(false).unwrap_or_default());
    let has_proxy =
        PROXIES.iter().any(|name| std::env::var_os(name).is_some()) || !next.proxy_variables().is_empty();
    let added = next
        .mirror_urls()
        .filter(|url| !has_proxy && present.mirror_urls().all(|known| known != *url));
    added.filter_map(|url| url.parse().ok()).collect()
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
    use super::{UdpSocket, ask, ping};
    use futures::FutureExt as _;
    use support::BoxedIo;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test]
    async fn another_web_server_is_told_from_a_registry() {
        for (path, head, passes) in [
            ("", "200 OK", true),
            ("", "401 Unauthorized", true),
            ("/v2/project", "404 Not Found", true),
            ("", "404 Not Found", false),
            ("", "502 Bad Gateway", false),
            ("/v2", "200 OK\r\nContent-Type: text/html", false),
        ] {
            let dial = |_| {
                let (near, mut far) = tokio::io::duplex(4096);
                tokio::spawn(async move {
                    assert_ne!(far.read(&mut [0; 4096]).await.unwrap(), 0);
                    let response = format!("HTTP/1.1 {head}\r\nContent-Length: 0\r\n\r\n");
                    far.write_all(response.as_bytes()).await.unwrap();
                });
                async { Ok(Box::new(near) as BoxedIo) }.boxed()
            };
            let mirror = format!("http://mirror.test{path}").parse().unwrap();
            assert_eq!(ping(&dial, &mirror).await.is_ok(), passes, "{path} {head}");
        }
    }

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

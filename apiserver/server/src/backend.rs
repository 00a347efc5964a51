//! Connections to node agents, pods and services.

mod service;
mod unverified;
mod webhook;

pub(crate) use service::{connect_to_service, pod_backend};
pub(crate) use webhook::call_webhook;

use crate::state::State;
use apiserver_core::ApiError;
use kubeview::View;
use kubeview::core_v1::Node;
use serde_json::Value;
use std::net::IpAddr;
use std::time::Duration;
use support::BoxedIo;
use support::tls::ClientTls;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const AGENT_PORT: i64 = 10250;

/// The transport for connections to a backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// Mutual TLS with this server's client certificate, for a node agent.
    Agent,
    Plain,
    /// TLS without certificate verification, for a pod or a Service.
    Tls,
}

/// An address to connect to.
#[derive(Debug)]
pub(crate) struct Backend {
    /// The backend's `host:port`.
    pub address: String,
    pub protocol: Protocol,
}

impl Backend {
    /// Returns the backend for the agent of a Node.
    pub(crate) fn for_node(node: &Value) -> Result<Self, ApiError> {
        let status = Node::new(node).status();
        let addresses = status.addresses().as_slice();
        let of_type = |wanted: &str| {
            let found = status
                .addresses()
                .iter()
                .find(|address| address.type_() == wanted);
            found.map(|address| address.address().to_owned())
        };
        let host = ["InternalIP", "InternalDNS", "Hostname", "ExternalIP"]
            .into_iter()
            .find_map(of_type);
        let host = host.ok_or_else(|| {
            ApiError::internal(format!(
                "no preferred addresses found; known addresses: {addresses:?}"
            ))
        })?;
        let port = Some(status.daemon_endpoints().kubelet_endpoint().port())
            .filter(|port| *port > 0)
            .unwrap_or(AGENT_PORT);
        Ok(Self {
            address: join(&host, port),
            protocol: Protocol::Agent,
        })
    }

    /// Returns the backend for the IP of a pod or an endpoint.
    ///
    /// # Errors
    /// 400 for loopback, link-local and similar addresses. Otherwise a user who can write a status could reach services
    /// on this machine (upstream: apimachinery/pkg/util/proxy, IsProxyableIP).
    pub(crate) fn plain(host: &str, port: i64) -> Result<Self, ApiError> {
        let reachable = host.parse::<IpAddr>().is_ok_and(|ip| {
            let ip = ip.to_canonical();
            let link_local = match ip {
                IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
                IpAddr::V6(ip) => ip.is_unicast_link_local(),
            };
            !(ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() || link_local)
        });
        if !reachable {
            return Err(ApiError::bad_request(format!("address not allowed: {host:?}")));
        }
        Ok(Self {
            address: join(host, port),
            protocol: Protocol::Plain,
        })
    }

    pub(crate) async fn connect(&self, state: &State) -> Result<BoxedIo, ApiError> {
        let connecting = async {
            let stream = state.env.net.connect(&self.address).await?;
            match self.protocol {
                Protocol::Agent => {}
                Protocol::Plain => return Ok(stream),
                Protocol::Tls => return unverified::connect(&self.address, stream).await,
            }
            match &state.config.kubelet {
                // Only HTTP/1.1 is offered, because HTTP/2 has no upgrades.
                Some(agent) => {
                    let tls = ClientTls::with_alpn(&agent.ca_pem, Some(&agent.identity()?), &[b"http/1.1"])
                        .map_err(std::io::Error::other)?;
                    tls.connect(&self.address, stream).await
                }
                None => Err(std::io::Error::other(
                    "this server has no client certificate for node agents",
                )),
            }
        };
        let why = match tokio::time::timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "timed out waiting for a response".to_owned(),
        };
        Err(match self.protocol {
            Protocol::Agent => ApiError::internal(format!("error dialing backend: {}: {why}", self.address)),
            _ => ApiError::service_unavailable(format!(
                "error trying to reach service: {}: {why}",
                self.address
            )),
        })
    }
}

fn join(host: &str, port: i64) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use super::Backend;

    #[test]
    fn a_pod_that_claims_our_own_address_is_not_connected_to() {
        assert_eq!(
            Backend::plain("10.244.0.5", 80).expect("a pod").address,
            "10.244.0.5:80"
        );
        for host in [
            "127.0.0.1",
            "0.0.0.0",
            "169.254.169.254",
            "::1",
            "fe80::1",
            "::ffff:127.0.0.1",
            "::ffff:a9fe:1",
            "::ffff:0.0.0.0",
            "localhost",
        ] {
            assert!(Backend::plain(host, 80).is_err(), "{host}");
        }
    }
}

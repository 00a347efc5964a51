//! Connections to node agents, pods and services.

mod path;
mod service;
mod staggered;
mod webhook;

pub(crate) use path::{backend_path, query_escape};
pub(crate) use service::{connect_to_service, pod_backend};
pub(crate) use webhook::{CallOptions, WebhookError, call_webhook};

use crate::config::KubeletConfig;
use crate::state::State;
use apiserver_core::ApiError;
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::Node;
use std::net::IpAddr;
use std::time::Duration;
use support::BoxedIo;
use trireme_tls::{ClientTls, is_from_another_ca};

/// Marks a user's request that is sent on with this server's certificate. API servers refuse it. A node
/// reports its own address, and with that of an API server it would turn `nodes/proxy` into an
/// administrator's access.
pub(crate) const FOR_AGENT: &str = "trireme-for-agent";
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const AGENT_PORT: i64 = 10250;
/// Only HTTP/1.1 is offered to agents, because HTTP/2 has no upgrades.
const AGENT_ALPN: &[&[u8]] = &[b"http/1.1"];
const UNTRUSTED_NODE: &str = "the node's serving certificate isn't signed by the cluster's CA. Set \
    `serverTLSBootstrap: true` in a kubelet's configuration and see that the node's CertificateSigningRequest is \
    approved, or start the API servers with --kubelet-insecure-tls";

/// The transport for connections to a backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// Mutual TLS with this server's client certificate, for a node agent.
    Agent,
    /// Like `Agent`, but any serving certificate is accepted.
    UnverifiedAgent,
    Plain,
    /// TLS without certificate verification and without credentials, for a pod or a Service,
    /// whose CA is unknown.
    Tls,
}

/// A failure to connect to a [`Backend`].
#[derive(Debug, thiserror::Error)]
#[error("{address}: {cause}")]
pub(crate) struct DialError {
    address: String,
    cause: DialFailure,
}

/// Why a connection or its TLS handshake failed.
#[derive(Debug, thiserror::Error)]
enum DialFailure {
    #[error("timed out waiting for a response")]
    Timeout,
    #[error("{0}; {advice}", advice = UNTRUSTED_NODE)]
    Untrusted(std::io::Error),
    #[error(transparent)]
    Io(std::io::Error),
}

/// An address to connect to.
#[derive(Debug)]
pub(crate) struct Backend {
    /// The backend's `host:port`.
    pub address: String,
    pub protocol: Protocol,
    /// The Node whose agent this is.
    node: Option<String>,
}

impl Backend {
    /// Returns the backend for the agent of a Node.
    pub(crate) fn for_node(node: &Value) -> Result<Self, ApiError> {
        Self::for_node_port(node, agent_port(node))
    }

    /// Returns the backend for a port of a Node, which may be that of its agent.
    pub(crate) fn for_node_port(node: &Value, port: i64) -> Result<Self, ApiError> {
        let status = Node::new(node).status();
        let addresses = status.addresses().as_slice();
        let address_with_type = |wanted: &str| {
            let found = status
                .addresses()
                .iter()
                .find(|address| address.type_() == wanted);
            found.map(|address| address.address().to_owned())
        };
        let host = ["InternalIP", "InternalDNS", "Hostname", "ExternalIP"]
            .into_iter()
            .find_map(address_with_type);
        let host = host.ok_or_else(|| {
            ApiError::internal(format!(
                "no preferred addresses found; known addresses: {addresses:?}"
            ))
        })?;
        if port != agent_port(node) {
            return Self::plain(&host, port);
        }
        Ok(Self {
            address: join(&host, port),
            protocol: Protocol::Agent,
            node: Some(Node::new(node).metadata().name().to_owned()),
        })
    }

    /// Returns the backend for the IP of a pod or an endpoint.
    ///
    /// # Errors
    /// 400 for loopback, link-local and similar addresses. Otherwise a user who can write a status could
    /// reach services on this machine (upstream: apimachinery/pkg/util/proxy, IsProxyableIP).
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
            node: None,
        })
    }

    pub(crate) async fn connect(&self, state: &State) -> Result<BoxedIo, ApiError> {
        let dialed = self.dial(state, CONNECT_TIMEOUT).await;
        dialed.map_err(|evidence| match self.protocol {
            Protocol::Agent | Protocol::UnverifiedAgent => {
                ApiError::internal(format!("error dialing backend: {evidence}"))
            }
            Protocol::Plain | Protocol::Tls => {
                ApiError::service_unavailable(format!("error trying to reach service: {evidence}"))
            }
        })
    }

    /// Connects, and notes whether a node was reached. The error is the evidence for users.
    pub(crate) async fn dial(&self, state: &State, timeout: Duration) -> Result<BoxedIo, DialError> {
        let config = &state.config;
        let connecting = async {
            let stream = state.env.net.connect(&self.address).await?;
            // A simulated cluster has no certificates.
            if self.protocol == Protocol::Agent && config.serving.is_none() && config.kubelet.is_none() {
                return Ok(stream);
            }
            match self.tls(config.kubelet.as_ref())? {
                Some(tls) => tls.connect(&self.address, stream).await,
                None => Ok(stream),
            }
        };
        let dialed = match tokio::time::timeout(timeout, connecting).await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) if is_from_another_ca(&error) => Err(DialFailure::Untrusted(error)),
            Ok(Err(error)) => Err(DialFailure::Io(error)),
            Err(_) => Err(DialFailure::Timeout),
        };
        let dialed = dialed.map_err(|cause| DialError {
            address: self.address.clone(),
            cause,
        });
        if let Some(node) = &self.node
            && self.protocol == Protocol::Agent
            && config.kubelet.is_some()
        {
            match &dialed {
                Ok(_) => state.reachability.forget(node),
                Err(evidence) => state.reachability.failed(node, evidence.to_string()),
            }
        }
        dialed
    }

    fn tls(&self, agent: Option<&KubeletConfig>) -> std::io::Result<Option<ClientTls>> {
        let tls = match (self.protocol, agent) {
            (Protocol::Plain, _) => return Ok(None),
            (Protocol::Tls, _) => ClientTls::without_verification(None, &[]),
            (Protocol::Agent, Some(agent)) if !agent.insecure_tls => {
                ClientTls::with_alpn(&agent.ca_pem, Some(&agent.identity()?), AGENT_ALPN)
            }
            (Protocol::Agent | Protocol::UnverifiedAgent, Some(agent)) => {
                ClientTls::without_verification(Some(&agent.identity()?), AGENT_ALPN)
            }
            (Protocol::Agent | Protocol::UnverifiedAgent, None) => {
                return Err(std::io::Error::other(
                    "this server has no client certificate for node agents",
                ));
            }
        };
        tls.map(Some).map_err(std::io::Error::other)
    }
}

fn agent_port(node: &Value) -> i64 {
    let port = Node::new(node)
        .status()
        .daemon_endpoints()
        .kubelet_endpoint()
        .port();
    if port > 0 { port } else { AGENT_PORT }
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
    use super::{Backend, KubeletConfig, Protocol};
    use trireme_tls::{CertificateAuthority, CertificateRequest, ServerTls, Usage};

    #[tokio::test]
    async fn a_self_signed_node_is_accepted_only_if_the_server_or_the_request_says_so() {
        let now = jiff::Timestamp::now();
        let [cluster, own] =
            ["cluster", "node"].map(|name| CertificateAuthority::generate(name, now).expect("a CA"));
        let request = |usage| CertificateRequest {
            common_name: "test".to_owned(),
            organizations: Vec::new(),
            subject_alt_names: vec!["127.0.0.1".to_owned()],
            usage,
            validity: std::time::Duration::from_secs(3600),
        };
        let serving = own.issue(&request(Usage::Server), now).expect("a certificate");
        let node = ServerTls::new(&serving, Some(cluster.cert_pem()), false).expect("TLS");
        // The result is `None` if the handshake fails, and otherwise whether the node has got our
        // certificate.
        for (protocol, insecure_tls, expected) in [
            (Protocol::Agent, false, None),
            (Protocol::Agent, true, Some(true)),
            (Protocol::UnverifiedAgent, false, Some(true)),
            (Protocol::Tls, false, Some(false)),
        ] {
            let config = KubeletConfig {
                client: cluster
                    .issue(&request(Usage::Client), now)
                    .expect("a certificate"),
                client_files: None,
                ca_pem: cluster.cert_pem().to_owned(),
                insecure_tls,
            };
            let address = "127.0.0.1:10250".to_owned();
            let backend = Backend {
                address,
                protocol,
                node: None,
            };
            let tls = backend.tls(Some(&config)).expect("valid").expect("TLS");
            let (near, far) = tokio::io::duplex(64 << 10);
            let (_connected, accepted) = tokio::join!(
                tls.connect(&backend.address, Box::new(near)),
                node.accept(Box::new(far))
            );
            let result = accepted.ok().map(|(_, client)| client.is_some());
            assert_eq!(result, expected, "{protocol:?} {insecure_tls}");
        }
    }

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

//! The configuration of an API server.

use std::collections::BTreeMap;
use std::time::Duration;
use trireme_tls::{ClientTls, Identity, IdentityFiles};

/// The settings of an API server. The replicas of one cluster share all of them except the addresses and the
/// serving certificate.
#[derive(Clone)]
pub struct ApiServerConfig {
    /// `host:port` pairs to listen on; port 0 picks a free one.
    pub listen: Vec<String>,
    /// The address at which clients and pods reach this replica.
    pub advertise_address: String,
    /// The advertised port. The default is the port of the first listener.
    pub advertise_port: Option<u16>,
    /// The serving certificate. `None` serves plain TCP, which is only for simulations, where the traffic
    /// must be deterministic.
    pub serving: Option<Identity>,
    /// The CA bundle that verifies client certificates. If it is empty, none is asked for.
    pub client_ca_pem: String,
    pub store: StoreConfig,
    pub service_account: ServiceAccountConfig,
    /// Static bearer tokens and their users (upstream's `--token-auth-file`).
    pub static_tokens: BTreeMap<String, StaticUser>,
    /// The range of cluster IPs in the primary IP family. Its first address belongs to the Service
    /// `default/kubernetes`.
    pub service_cidr: ipnet::IpNet,
    /// The range of the other IP family in a dual-stack cluster.
    pub second_service_cidr: Option<ipnet::IpNet>,
    pub node_ports: std::ops::RangeInclusive<u16>,
    /// The client certificate and the CA for connections to node agents.
    pub kubelet: Option<KubeletConfig>,
    pub limits: ServingLimits,
}

/// How a replica shows itself in the API.
#[derive(Debug, Clone)]
pub struct Presence {
    /// Whether it maintains the endpoints of the Service `kubernetes`.
    pub has_endpoint: bool,
    /// The name from which that of its identity Lease is derived, as upstream. Without one, the advertised
    /// address is used, which also tells apart the replicas on one machine.
    pub hostname: Option<String>,
}

impl Default for Presence {
    fn default() -> Self {
        Self {
            has_endpoint: true,
            hostname: None,
        }
    }
}

/// The user that a static token authenticates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StaticUser {
    pub name: String,
    pub uid: String,
    pub groups: Vec<String>,
}

impl ApiServerConfig {
    /// The names and addresses of this machine that the configuration mentions.
    pub(crate) fn own_hosts(&self) -> Vec<String> {
        let listening = self.listen.iter().map(|address| host(address));
        let hosts = listening.chain([self.advertise_address.as_str()]);
        hosts.map(str::to_owned).collect()
    }
}

/// The address of the etcd v3 store, and the encryption of its values.
#[derive(Clone)]
pub struct StoreConfig {
    /// `host:port` of every member.
    pub endpoints: Vec<String>,
    pub tls: Option<ClientTls>,
    /// The AES-256 key that encrypts Secrets at rest. With `None`, they are stored in plain text.
    pub encryption_key: Option<[u8; 32]>,
}

/// The signing key and the issuer of service account tokens.
#[derive(Clone)]
pub struct ServiceAccountConfig {
    /// The private key in PEM that signs and verifies tokens: RSA, P-256 or P-384.
    pub signing_key_pem: String,
    pub issuer: String,
}

/// Which service account tokens are accepted, and where their keys are published.
#[derive(Debug, Clone, Default)]
pub struct TokenSettings {
    /// Issuers whose tokens are accepted in addition to those of the server's own issuer.
    pub more_issuers: Vec<String>,
    /// The audiences of the API. If this is empty, they are the issuers.
    pub audiences: Vec<String>,
    /// The address of the public keys in the discovery document. The default is the one on this server.
    pub jwks_uri: Option<String>,
}

/// The TLS settings for connections to node agents.
#[derive(Clone)]
pub struct KubeletConfig {
    pub client: Identity,
    /// The client certificate in files, which takes precedence over `client`.
    /// The files are read for each connection, so that a renewed certificate is used.
    pub client_files: Option<IdentityFiles>,
    pub ca_pem: String,
    /// Whether any serving certificate of a node is accepted, as upstream does without
    /// `--kubelet-certificate-authority`.
    pub insecure_tls: bool,
}

impl ApiServerConfig {
    /// Returns the ranges of cluster IPs, the primary IP family first.
    pub(crate) fn service_networks(&self) -> Vec<ipnet::IpNet> {
        std::iter::once(self.service_cidr)
            .chain(self.second_service_cidr)
            .collect()
    }
}

impl KubeletConfig {
    /// Returns the current client certificate and key.
    pub(crate) fn identity(&self) -> std::io::Result<Identity> {
        let Some(files) = &self.client_files else {
            return Ok(self.client.clone());
        };
        Ok(Identity {
            cert_pem: std::fs::read_to_string(&files.cert)?,
            key_pem: std::fs::read_to_string(&files.key)?,
        })
    }
}

/// The limits for incoming requests. Requests beyond them get 413, 429 or 504.
#[derive(Debug, Clone)]
pub struct ServingLimits {
    /// The maximum size of a request body in bytes.
    pub body_bytes: usize,
    /// The timeout of all requests except long-running ones, such as watches, logs and exec.
    pub request_timeout: Duration,
    /// A watch without `timeoutSeconds` ends after a random time between this duration and twice this duration.
    pub min_watch_timeout: Duration,
    /// Upstream's `--max-requests-inflight`. The sum of this and `max_writes` is the number of seats that API
    /// Priority and Fairness divides among the priority levels.
    pub max_reads: usize,
    /// Upstream's `--max-mutating-requests-inflight`. See `max_reads`.
    pub max_writes: usize,
}

/// What the server's process may use. The server divides it among namespaces and among clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budgets {
    pub memory_bytes: u64,
    /// The store's quota. It applies if the store reports none, or a higher one.
    pub store_quota_bytes: Option<u64>,
}

impl Default for ServingLimits {
    fn default() -> Self {
        // Upstream's defaults: --max-requests-inflight 400, --max-mutating-requests-inflight 200.
        Self {
            body_bytes: 3 << 20,
            request_timeout: Duration::from_secs(60),
            min_watch_timeout: Duration::from_secs(1800),
            max_reads: 400,
            max_writes: 200,
        }
    }
}

impl std::fmt::Debug for ApiServerConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The other fields are omitted, so that keys never reach a log.
        f.debug_struct("ApiServerConfig")
            .field("listen", &self.listen)
            .field("advertise_address", &self.advertise_address)
            .field("store", &self.store.endpoints)
            .finish_non_exhaustive()
    }
}

/// The host of a URL or of `host:port`, without the brackets of an IPv6 address.
pub fn host(address: &str) -> &str {
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

//! The configuration of an API client.

use crate::credentials::Credentials;

/// The addresses of the API servers and the client's credentials.
#[derive(Debug, Clone)]
pub struct ClientConfig {
    /// The initial `host:port` addresses of the API servers. Any of them serves any request.
    pub servers: Vec<String>,
    /// The CA bundle for the servers' certificates.
    /// `None` means plain HTTP, which is only used in simulations.
    pub ca_pem: Option<String>,
    pub credentials: Credentials,
    pub user_agent: String,
}

//! Creates the API client that components use.

use crate::credentials::{ClientError, ClientHandle, Credentials};
use crate::transport::Transport;
use support::Env;

/// The addresses of the API servers and the client's credentials.
#[derive(Debug, Clone)]
pub struct ClientConfig {
    /// The initial `host:port` addresses of the API servers. Any of them serves any request.
    pub servers: Vec<String>,
    /// The CA bundle for the servers' certificates. `None` means plain HTTP, which is only used in simulations.
    pub ca_pem: Option<String>,
    pub credentials: Credentials,
    pub user_agent: String,
}

/// Creates a client of the API servers. It connects at the first request.
///
/// # Errors
/// When no server is given, or a PEM text or token can't be used.
pub fn client(env: &Env, config: &ClientConfig) -> Result<kube::Client, ClientError> {
    Ok(replaceable_client(env, config)?.0)
}

/// Like [`client`], but also returns a handle that replaces credentials and servers while the client is in use.
///
/// # Errors
/// When no server is given, or a PEM text or token can't be used.
pub fn replaceable_client(
    env: &Env,
    config: &ClientConfig,
) -> Result<(kube::Client, ClientHandle), ClientError> {
    let transport = Transport::new(env, config)?;
    let handle = transport.handle();
    let service = tower::service_fn(move |request| {
        let transport = transport.clone();
        async move { crate::adapter::send(&transport, request).await }
    });
    Ok((kube::Client::new(service, "default"), handle))
}

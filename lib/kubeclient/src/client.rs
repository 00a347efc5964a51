//! Creates the API client that components use.

use crate::adapter::StatusFallback;
use crate::config::ClientConfig;
use crate::credentials::{ClientError, ClientHandle};
use crate::transport::Transport;
use std::sync::Arc;
use support::Env;

/// Creates a client of the API servers. It connects at the first request.
///
/// # Errors
/// When no server is given, or a PEM text or token can't be used.
pub fn client(env: &Env, config: &ClientConfig) -> Result<kube::Client, ClientError> {
    Ok(replaceable_client(env, config)?.0)
}

/// Like [`client`], but also returns a handle that replaces credentials and servers while the
/// client is in use.
///
/// # Errors
/// When no server is given, or a PEM text or token can't be used.
pub fn replaceable_client(
    env: &Env,
    config: &ClientConfig,
) -> Result<(kube::Client, ClientHandle), ClientError> {
    let transport = Transport::new(env, config)?;
    let handle = transport.handle();
    let fallback = Arc::new(StatusFallback::default());
    let service = tower::service_fn(move |request| {
        let transport = transport.clone();
        let fallback = Arc::clone(&fallback);
        async move { crate::adapter::send(&transport, &fallback, request).await }
    });
    Ok((kube::Client::new(service, "default"), handle))
}

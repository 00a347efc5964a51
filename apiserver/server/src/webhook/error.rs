//! The errors of sending a request to a webhook.

use apiserver_core::ApiError;
use std::io;
use trireme_tls::TlsError;

/// Why a request to a webhook got no complete response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransportError {
    #[error(transparent)]
    TlsConfig(#[from] TlsError),
    /// A file that a kubeconfig names is unreadable or invalid.
    #[error("{0:#}")]
    Credentials(anyhow::Error),
    #[error("dial tcp {host}: {error}")]
    Dial { host: String, error: io::Error },
    #[error(transparent)]
    Service(ApiError),
    #[error("tls: {0}")]
    Handshake(io::Error),
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    /// The connection closed before any response arrived.
    #[error("EOF")]
    Closed,
    #[error("failed to read the response: {0}")]
    Body(Box<dyn std::error::Error + Send + Sync>),
    #[error("context deadline exceeded")]
    Deadline,
}

//! Calls authentication and authorization webhooks, whose addresses and credentials are in kubeconfig files.
//!
//! Follows `client-go/tools/clientcmd` and `apiserver/pkg/util/webhook` (Kubernetes 1.36).

use super::client::{Message, post};
use super::connection::{Connection, open};
use super::credentials::{Authorization, ClientCertificate, text};
use super::error::TransportError;
use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use http::{StatusCode, Uri};
use jsontree::Value;
use kubeconfig::{Kubeconfig, Pem};
use parking_lot::Mutex;
use std::path::Path;
use std::time::Duration;
use support::{Backoff, Env};
use trireme_tls::{ClientTls, Trust};

/// The maximum number of idle connections.
const IDLE: usize = 32;
/// The retry policy, after upstream's `DefaultRetryBackoff`.
const ATTEMPTS: usize = 5;
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// The TLS settings for a webhook.
struct Security {
    /// The CA bundle. With `None`, the system's CAs are trusted.
    ca: Option<Pem>,
    skips_verification: bool,
    identity: Option<ClientCertificate>,
}

impl Security {
    fn tls(&self) -> anyhow::Result<ClientTls> {
        let identity = self.identity.as_ref().map(ClientCertificate::load).transpose()?;
        let alpn: &[&[u8]] = &[b"http/1.1"];
        if self.skips_verification {
            return Ok(ClientTls::without_verification(identity.as_ref(), alpn)?);
        }
        let ca_pem = match &self.ca {
            Some(source) => text(source)?,
            None => Trust::System.read()?.unwrap_or_default(),
        };
        Ok(ClientTls::with_alpn(&ca_pem, identity.as_ref(), alpn)?)
    }
}

/// A failed call to a [`ReviewServer`].
#[derive(Debug, thiserror::Error)]
#[error("webhook {host}: {cause}")]
pub(crate) struct ReviewError {
    host: String,
    cause: ReviewFailure,
}

impl ReviewError {
    /// Some webhooks reject a token with an HTTP status instead of a review.
    pub(crate) fn is_rejection(&self) -> bool {
        matches!(&self.cause, ReviewFailure::Status { status, .. } if matches!(status.as_u16(), 400 | 401 | 403))
    }
}

/// Why a review got no usable response.
#[derive(Debug, thiserror::Error)]
enum ReviewFailure {
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error("failed to decode the response: {0}")]
    Decode(jsontree::Error),
    #[error("status {status}: {text}")]
    Status { status: StatusCode, text: String },
    #[error("no response within {0:?}")]
    Timeout(Duration),
}

/// A webhook that handles `TokenReview`s or `SubjectAccessReview`s.
pub(crate) struct ReviewServer {
    env: Env,
    /// The `host:port` to connect to.
    host: String,
    /// A `host:port`. The server's certificate must be valid for this host.
    certified: String,
    path: String,
    /// The TLS settings, or `None` for plain HTTP.
    security: Option<Security>,
    authorization: Authorization,
    idle: Mutex<Vec<Connection>>,
}

impl ReviewServer {
    /// Reads a kubeconfig file, and the files that it names.
    ///
    /// # Errors
    /// When the file is unreadable or invalid, or uses an unsupported feature.
    pub(crate) fn read(file: &Path, env: &Env) -> anyhow::Result<Self> {
        let read = || {
            let config = Kubeconfig::parse(&std::fs::read(file)?)?;
            let directory = file.parent().unwrap_or(Path::new("."));
            Self::from_config(config, directory, env)
        };
        read().with_context(|| format!("failed to load the kubeconfig {}", file.display()))
    }

    fn from_config(config: Kubeconfig, directory: &Path, env: &Env) -> anyhow::Result<Self> {
        let (cluster, user) = config.into_current()?;
        ensure!(cluster.proxy_url.is_empty(), "proxy-url isn't supported");
        let server = &cluster.server;
        let uri: Uri = server
            .parse()
            .with_context(|| format!("invalid server {server:?}"))?;
        let authority = uri
            .authority()
            .with_context(|| format!("server {server:?} has no host"))?;
        let (encrypted, port) = match uri.scheme_str() {
            Some("https") => (true, 443),
            Some("http") => (false, 80),
            _ => bail!("server {server:?} is neither an https:// nor an http:// address"),
        };
        let host = match authority.port() {
            Some(_) => authority.to_string(),
            None => format!("{authority}:{port}"),
        };
        let certified = match cluster.tls_server_name.as_str() {
            "" => host.clone(),
            name => format!("{name}:{port}"),
        };
        let security = Security {
            ca: cluster.ca(directory)?,
            skips_verification: cluster.insecure_skip_tls_verify,
            identity: ClientCertificate::read(&user, directory)?,
        };
        let authorization = Authorization::read(&user, directory)?;
        // The credentials are loaded once here, so that errors are reported at start-up and not
        // at the first request.
        if encrypted {
            security.tls()?;
        }
        authorization.header()?;
        Ok(Self {
            env: env.clone(),
            host,
            certified,
            path: uri.path().to_owned(),
            security: encrypted.then_some(security),
            authorization,
            idle: Mutex::default(),
        })
    }

    /// Posts a review and returns the response. Temporary failures are retried.
    ///
    /// # Errors
    /// When no successful response arrives within `timeout`.
    pub(crate) async fn post(&self, review: &Value, timeout: Duration) -> Result<Value, ReviewError> {
        let body = Bytes::from(review.to_string());
        let attempts = async {
            let mut pauses = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF, self.env.random.fork());
            let mut left = ATTEMPTS;
            loop {
                left -= 1;
                let (status, response) = self.exchange(&body).await?;
                if status.is_success() {
                    return jsontree::parse(&response).map_err(ReviewFailure::Decode);
                }
                // These statuses are retried, as in upstream's `DefaultShouldRetry`.
                let later = matches!(status.as_u16(), 429 | 500 | 504);
                if !later || left == 0 {
                    let text: String = String::from_utf8_lossy(&response).chars().take(1024).collect();
                    return Err(ReviewFailure::Status { status, text });
                }
                tokio::time::sleep(pauses.delay()).await;
            }
        };
        let cause = match tokio::time::timeout(timeout, attempts).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(cause)) => cause,
            Err(_) => ReviewFailure::Timeout(timeout),
        };
        Err(ReviewError {
            host: self.host.clone(),
            cause,
        })
    }

    async fn exchange(&self, body: &Bytes) -> Result<(StatusCode, Bytes), TransportError> {
        let (target, proxy_authorization) = match self.security {
            Some(_) => (self.path.clone(), None),
            None => http_client::http_target(&*self.env.net, &self.host, &self.path),
        };
        let message = Message {
            host: &self.host,
            path: &target,
            proxy_authorization,
            body,
            authorization: self.authorization.header().map_err(TransportError::Credentials)?,
        };
        let idle = {
            let mut idle = self.idle.lock();
            idle.retain(|connection| !connection.is_closed());
            idle.pop()
        };
        let (response, connection) = post(&message, idle, self.connect()).await?;
        let mut idle = self.idle.lock();
        if idle.len() < IDLE {
            idle.push(connection);
        }
        Ok(response)
    }

    async fn connect(&self) -> Result<Connection, TransportError> {
        let stream = match self.security {
            Some(_) => http_client::dial_https(&*self.env.net, &self.host).await,
            None => http_client::dial_http(&*self.env.net, &self.host).await,
        };
        let stream = stream.map_err(|error| TransportError::Dial {
            host: self.host.clone(),
            error,
        })?;
        let tls = self.security.as_ref().map(Security::tls).transpose();
        let tls = tls.map_err(TransportError::Credentials)?;
        open(stream, tls.as_ref(), &self.certified).await
    }
}

impl std::fmt::Debug for ReviewServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ReviewServer({})", self.host)
    }
}

#[cfg(test)]
mod tests {
    use super::{Kubeconfig, ReviewServer};
    use jsontree::{Value, json};
    use std::path::Path;
    use support::Env;

    fn config(cluster: Value, user: Value) -> Value {
        json!({"current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "s", "user": "u"}}],
            "clusters": [{"name": "s", "cluster": cluster}], "users": [{"name": "u", "user": user}]})
    }

    fn read(config: &Value) -> Result<ReviewServer, String> {
        let config = Kubeconfig::parse(config.to_string().as_bytes()).expect("a kubeconfig");
        ReviewServer::from_config(config, Path::new("/nowhere"), &Env::production())
            .map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn a_server_with_a_path_and_a_token_is_read() {
        let good = config(
            json!({"server": "http://127.0.0.1/authorize"}),
            json!({"token": "t"}),
        );
        let server = read(&good).expect("good");
        assert_eq!(
            (server.host.as_str(), server.path.as_str()),
            ("127.0.0.1:80", "/authorize")
        );
        let header = server.authorization.header().expect("good").expect("a header");
        assert_eq!(header, "Bearer t");
        assert!(header.is_sensitive());
    }

    #[test]
    fn what_is_missing_or_not_supported_is_named() {
        let server = || json!({"server": "http://h"});
        for (config, why) in [
            (json!({}), "current-context"),
            (
                json!({"current-context": "c", "contexts": []}),
                "it has no context \"c\"",
            ),
            (config(json!({"server": "h:1"}), json!({})), "server \"h:1\""),
            (
                config(server(), json!({"exec": {"command": "x"}})),
                "exec isn't supported",
            ),
            (
                config(server(), json!({"client-certificate": "c"})),
                "must be set together",
            ),
            (
                config(server(), json!({"tokenFile": "t"})),
                "failed to read /nowhere/t",
            ),
        ] {
            let error = read(&config).expect_err("refused");
            assert!(error.contains(why), "{error}");
        }
    }
}

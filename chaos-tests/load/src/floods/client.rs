//! A client with one HTTP/1.1 connection. Unlike a client library, it doesn't retry or back off.

use anyhow::ensure;
use bytes::Bytes;
use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use support::BoxedIo;
use support::tls::ClientTls;

/// The server's address in the flood's own network namespace.
pub const ADDRESS: &str = "192.0.2.2";
pub const ENDPOINT: &str = "192.0.2.2:6443";
const TIMEOUT: Duration = Duration::from_secs(70);
/// The rest of a longer response is read and dropped.
const KEPT_BYTES: usize = 1 << 20;

pub struct Client {
    tls: Arc<ClientTls>,
    pub token: Option<String>,
    connection: Option<SendRequest<Full<Bytes>>>,
}

impl Client {
    pub fn new(tls: ClientTls, token: Option<String>) -> Self {
        Self {
            tls: Arc::new(tls),
            token,
            connection: None,
        }
    }

    /// Returns a client of the same user with a connection of its own.
    pub fn another(&self) -> Self {
        Self {
            tls: self.tls.clone(),
            token: self.token.clone(),
            connection: None,
        }
    }

    pub async fn connect(&self) -> anyhow::Result<BoxedIo> {
        let stream = tokio::net::TcpStream::connect(ENDPOINT).await?;
        stream.set_nodelay(true)?;
        Ok(self.tls.connect(ENDPOINT, Box::new(stream)).await?)
    }

    #[allow(clippy::disallowed_methods, reason = "the test controls the connection")]
    pub async fn send(
        &mut self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> anyhow::Result<(StatusCode, Vec<u8>)> {
        let kind = if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let mut request = http::Request::builder()
            .method(method)
            .uri(path)
            .header("host", ENDPOINT)
            .header("content-type", kind);
        if let Some(token) = &self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let exchange = async {
            let mut sender = match self.connection.take() {
                Some(sender) if sender.is_ready() => sender,
                _ => {
                    let (sender, connection) =
                        handshake(hyper_util::rt::TokioIo::new(self.connect().await?)).await?;
                    tokio::spawn(connection);
                    sender
                }
            };
            let mut response = sender.send_request(request.body(Full::new(body))?).await?;
            let mut kept = Vec::new();
            while let Some(frame) = response.frame().await {
                if let Some(data) = frame?.data_ref().filter(|_| kept.len() < KEPT_BYTES) {
                    kept.extend_from_slice(data);
                }
            }
            self.connection = Some(sender);
            Ok((response.status(), kept))
        };
        tokio::time::timeout(TIMEOUT, exchange).await?
    }

    /// Sends a request that must succeed.
    pub async fn require(&mut self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Vec<u8>> {
        let (status, body) = self.send(method.clone(), path, body).await?;
        ensure!(
            status.is_success(),
            "{method} {path}: {}",
            String::from_utf8_lossy(&body)
        );
        Ok(body)
    }

    pub async fn create(&mut self, path: &str, object: Value) -> anyhow::Result<Value> {
        Ok(serde_json::from_slice(
            &self
                .require(Method::POST, path, object.to_string().into())
                .await?,
        )?)
    }

    pub async fn get(&mut self, path: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_slice(
            &self.require(Method::GET, path, Bytes::new()).await?,
        )?)
    }
}

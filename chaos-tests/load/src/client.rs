//! HTTP/2 to an API server on loopback. Responses are uncompressed JSON, and nothing is retried.

use anyhow::{Context as _, ensure};
use bytes::{Bytes, BytesMut};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// kube-apiserver closes a connection after 90 s without a request (`pkg/server/secure_serving.go` in
/// `k8s.io/apiserver`).
const LONGEST_IDLE: Duration = Duration::from_secs(30);
const JSON: &str = "application/json";
pub const MERGE: &str = "application/merge-patch+json";
pub const STRATEGIC: &str = "application/strategic-merge-patch+json";

/// A server and a user.
#[derive(Clone)]
pub struct Client {
    pub(crate) port: u16,
    tls: TlsConnector,
    authorization: Option<HeaderValue>,
}

/// Clones share the connection.
#[derive(Clone)]
pub struct Connection {
    client: Client,
    sender: SendRequest<Full<Bytes>>,
}

pub struct Watch {
    /// A connection shuts down when its last sender is dropped.
    _connection: Connection,
    body: Incoming,
    pending: BytesMut,
}

impl Client {
    /// Returns a client of the token's user, or else of the administrator.
    pub(crate) fn new(port: u16, pki: &Path, token: Option<&str>) -> anyhow::Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(pki.join("ca.crt"))?)?;
        let builder = ClientConfig::builder().with_root_certificates(roots);
        let mut config = match token {
            Some(_) => builder.with_no_client_auth(),
            None => builder.with_client_auth_cert(
                vec![CertificateDer::from_pem_file(pki.join("admin.crt"))?],
                PrivateKeyDer::from_pem_file(pki.join("admin.key"))?,
            )?,
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self {
            port,
            tls: Arc::new(config).into(),
            authorization: token
                .map(|token| HeaderValue::try_from(format!("Bearer {token}")))
                .transpose()?,
        })
    }

    pub async fn connect(&self) -> anyhow::Result<Connection> {
        let tcp = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).await?;
        tcp.set_nodelay(true)?;
        let stream = self.tls.connect(Ipv4Addr::LOCALHOST.into(), tcp).await?;
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(4 << 20)
            .initial_connection_window_size(16 << 20)
            .max_frame_size(1 << 20)
            .handshake(TokioIo::new(stream))
            .await?;
        tokio::spawn(connection);
        Ok(Connection {
            client: self.clone(),
            sender,
        })
    }

    /// Returns a connection for each of `users`. Up to `sharing` of them have the same one.
    pub(crate) async fn connections(&self, users: usize, sharing: usize) -> anyhow::Result<Vec<Connection>> {
        let mut opened = Vec::new();
        for _ in 0..users.div_ceil(sharing) {
            opened.push(self.connect().await?);
        }
        Ok(opened.iter().cycle().take(users).cloned().collect())
    }
}

impl Connection {
    /// Returns the response, whatever its status.
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: String,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        let response = self.send(method, path, content_type, body).await?;
        Ok((
            response.status(),
            response.into_body().collect().await?.to_bytes(),
        ))
    }

    pub async fn get(&self, path: &str) -> anyhow::Result<Bytes> {
        let (status, response) = self.call(Method::GET, path, JSON, String::new()).await?;
        success(path, status, response)
    }

    pub async fn post(&self, path: &str, body: String) -> anyhow::Result<Bytes> {
        let (status, response) = self.call(Method::POST, path, JSON, body).await?;
        success(path, status, response)
    }

    pub async fn patch(&self, path: &str, content_type: &str, body: String) -> anyhow::Result<()> {
        let (status, response) = self.call(Method::PATCH, path, content_type, body).await?;
        success(path, status, response).map(drop)
    }

    /// Creates an object unless it exists.
    pub async fn ensure(&self, path: &str, object: &Value) -> anyhow::Result<()> {
        match self.call(Method::POST, path, JSON, object.to_string()).await? {
            (StatusCode::CONFLICT, _) => Ok(()),
            (status, response) => success(path, status, response).map(drop),
        }
    }

    /// Sends a small request now and then, so that the server doesn't close the connection as idle.
    pub(crate) async fn keep_open(self) -> anyhow::Result<Infallible> {
        loop {
            tokio::time::sleep(LONGEST_IDLE).await;
            self.get("/api/v1/namespaces/kube-system").await?;
        }
    }

    pub(crate) async fn watch(&self, path: &str) -> anyhow::Result<Watch> {
        let response = self.send(Method::GET, path, JSON, String::new()).await?;
        ensure!(response.status().is_success(), "{path}: {}", response.status());
        Ok(Watch {
            _connection: self.clone(),
            body: response.into_body(),
            pending: BytesMut::new(),
        })
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: String,
    ) -> anyhow::Result<Response<Incoming>> {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("https://127.0.0.1:{}{path}", self.client.port))
            .header(header::ACCEPT, JSON)
            .header(header::CONTENT_TYPE, content_type)
            .header(header::USER_AGENT, "bench");
        if let Some(authorization) = &self.client.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request.body(Full::from(body))?;
        let response = self.sender.clone().send_request(request).await;
        response.with_context(|| format!("failed to request {path}"))
    }
}

impl Watch {
    /// Returns one or more whole events, or `None` when the server has ended the watch.
    pub async fn next(&mut self) -> anyhow::Result<Option<BytesMut>> {
        while let Some(frame) = self.body.frame().await {
            let data = frame?.into_data().unwrap_or_default();
            let before = self.pending.len();
            self.pending.extend_from_slice(&data);
            if let Some(end) = data.iter().rposition(|byte| *byte == b'\n') {
                return Ok(Some(self.pending.split_to(before + end + 1)));
            }
        }
        Ok(None)
    }
}

fn success(path: &str, status: StatusCode, body: Bytes) -> anyhow::Result<Bytes> {
    ensure!(
        status.is_success(),
        "{path}: {status}: {}",
        String::from_utf8_lossy(&body)
    );
    Ok(body)
}

//! An HTTP client with one connection. Unlike a client library, it doesn't retry, back off or compress.

use anyhow::Context as _;
use bytes::{Buf as _, Bytes, BytesMut};
use futures::future::Either;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

pub const JSON: &str = "application/json";
pub const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
pub const APPLY: &str = "application/apply-patch+yaml";
pub const MERGE: &str = "application/merge-patch+json";
pub const STRATEGIC: &str = "application/strategic-merge-patch+json";
pub const TIMEOUT: Duration = Duration::from_secs(120);
/// Pings end a connection to a dead server, as in client-go.
const PING_AFTER: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Http1,
    Http2,
}

#[derive(Clone, Copy)]
pub enum User<'a> {
    Admin,
    Token(&'a str),
    /// An API server, as the store knows it.
    StoreClient,
}

/// The encodings of a request and of its response.
#[derive(Clone, Copy)]
pub struct Media<'a> {
    pub content_type: &'a str,
    pub accept: &'a str,
    /// The response isn't decompressed.
    pub accepts_gzip: bool,
}

impl<'a> Media<'a> {
    pub fn accepting(accept: &'a str) -> Self {
        Self {
            content_type: JSON,
            accept,
            accepts_gzip: false,
        }
    }

    /// `media_type` is that of the body, or what a GET accepts.
    fn for_request(method: &Method, media_type: &'a str) -> Self {
        match *method {
            Method::GET => Self::accepting(media_type),
            _ => Self {
                content_type: media_type,
                ..Self::accepting(JSON)
            },
        }
    }
}

/// A server and a user. Clones share the connection. If that has ended, the next request opens another.
#[derive(Clone)]
pub struct Client {
    pub(crate) address: SocketAddr,
    pub(crate) authorization: Option<HeaderValue>,
    protocol: Protocol,
    tls: Option<TlsConnector>,
    sender: Arc<Mutex<Option<Sender>>>,
}

enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A response that isn't a success.
#[derive(Debug, thiserror::Error)]
#[error("{status}: {body}")]
pub struct StatusError {
    pub status: u16,
    pub retry_after: Option<Duration>,
    pub body: String,
}

pub fn has_status(error: &anyhow::Error, status: StatusCode) -> bool {
    error
        .downcast_ref::<StatusError>()
        .is_some_and(|error| error.status == status)
}

pub struct Watch {
    /// A connection shuts down when its last sender is dropped.
    _client: Client,
    body: Incoming,
    pending: BytesMut,
}

impl Client {
    /// `pki` is the directory of a server's keys.
    pub(crate) fn new(address: &str, protocol: Protocol, pki: &Path, user: User<'_>) -> anyhow::Result<Self> {
        let (authority, holder) = match user {
            User::Admin | User::Token(_) => ("ca.crt", "admin"),
            User::StoreClient => ("store-ca.crt", "apiserver-store-client"),
        };
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(pki.join(authority))?)?;
        let builder = ClientConfig::builder_with_provider(trireme_tls::crypto_provider().into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        let mut client = Self::plain(address)?;
        let mut config = if let User::Token(token) = user {
            client.authorization = Some(format!("Bearer {token}").try_into()?);
            builder.with_no_client_auth()
        } else {
            builder.with_client_auth_cert(
                vec![CertificateDer::from_pem_file(pki.join(format!("{holder}.crt")))?],
                PrivateKeyDer::from_pem_file(pki.join(format!("{holder}.key")))?,
            )?
        };
        config.alpn_protocols.push(match protocol {
            Protocol::Http1 => "http/1.1".into(),
            Protocol::Http2 => "h2".into(),
        });
        client.protocol = protocol;
        client.tls = Some(Arc::new(config).into());
        Ok(client)
    }

    /// Returns a client of HTTP/1.1 without TLS.
    pub(crate) fn plain(address: &str) -> anyhow::Result<Self> {
        Ok(Self {
            address: address
                .parse()
                .with_context(|| format!("failed to parse {address}"))?,
            authorization: None,
            protocol: Protocol::Http1,
            tls: None,
            sender: Arc::default(),
        })
    }

    /// Returns a client of the same user with a connection of its own.
    pub(crate) fn another(&self) -> Self {
        Self {
            sender: Arc::default(),
            ..self.clone()
        }
    }

    /// Like [`Self::another`], but connects now, so that the handshake isn't measured.
    pub(crate) async fn connect(&self) -> anyhow::Result<Self> {
        let client = self.another();
        *client.sender.lock().await = Some(self.handshake().await?);
        Ok(client)
    }

    /// Returns a client for each of `users`. Up to `sharing` of them have the same connection.
    pub(crate) async fn connections(&self, users: usize, sharing: usize) -> anyhow::Result<Vec<Self>> {
        let mut opened = Vec::new();
        for _ in 0..users.div_ceil(sharing) {
            opened.push(self.connect().await?);
        }
        Ok(opened.iter().cycle().take(users).cloned().collect())
    }

    pub async fn get(&self, path: &str) -> anyhow::Result<Bytes> {
        self.call(Method::GET, path, JSON, String::new()).await
    }

    pub async fn get_json<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        Ok(serde_json::from_slice(&self.get(path).await?)?)
    }

    pub async fn post(&self, path: &str, body: String) -> anyhow::Result<Bytes> {
        self.call(Method::POST, path, JSON, body).await
    }

    pub async fn patch(&self, path: &str, content_type: &str, body: String) -> anyhow::Result<()> {
        self.call(Method::PATCH, path, content_type, body).await.map(drop)
    }

    pub async fn delete(&self, path: &str) -> anyhow::Result<()> {
        self.call(Method::DELETE, path, JSON, String::new())
            .await
            .map(drop)
    }

    pub async fn create(&self, path: &str, object: Value) -> anyhow::Result<Value> {
        Ok(serde_json::from_slice(
            &self.post(path, object.to_string()).await?,
        )?)
    }

    /// Creates an object unless it exists.
    pub async fn ensure(&self, path: &str, object: &Value) -> anyhow::Result<()> {
        match self.post(path, object.to_string()).await {
            Err(error) if has_status(&error, StatusCode::CONFLICT) => Ok(()),
            created => created.map(drop),
        }
    }

    /// Creates a service account, and returns a token of it.
    pub async fn create_account(&self, namespace: &str, name: &str) -> anyhow::Result<String> {
        let accounts = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
        self.ensure(&accounts, &json!({"metadata": {"name": name}}))
            .await?;
        let request = json!({"spec": {"expirationSeconds": 86_400}});
        let issued = self.create(&format!("{accounts}/{name}/token"), request).await?;
        let token = issued["status"]["token"].as_str();
        Ok(token.context("no token was issued")?.to_owned())
    }

    pub(crate) async fn watch(&self, path: &str) -> anyhow::Result<Watch> {
        self.watch_as(path, JSON).await
    }

    pub(crate) async fn watch_as(&self, path: &str, accept: &str) -> anyhow::Result<Watch> {
        let response = timeout(TIMEOUT, self.send(Method::GET, path, accept, Bytes::new())).await??;
        Ok(Watch {
            _client: self.clone(),
            body: success(response).await.with_context(|| path.to_owned())?,
            pending: BytesMut::new(),
        })
    }

    /// Lists `count` objects as an informer does: with a watch that begins with all objects and a bookmark.
    pub(crate) async fn stream_list(&self, collection: &str, count: usize) -> anyhow::Result<()> {
        let query =
            "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
        let mut watch = self.watch_as(&format!("{collection}?{query}"), PROTOBUF).await?;
        let mut frames = 0;
        while frames <= count {
            frames += watch.next_frames().await?.context("the watch has ended")?;
        }
        Ok(())
    }

    /// Sends a request that must succeed, and returns the whole response.
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        media_type: &str,
        body: String,
    ) -> anyhow::Result<Bytes> {
        let media = Media::for_request(&method, media_type);
        self.exchange(method, path, media, body.into()).await
    }

    /// Like [`Self::call`], with any encodings.
    pub async fn exchange(
        &self,
        method: Method,
        path: &str,
        media: Media<'_>,
        body: Bytes,
    ) -> anyhow::Result<Bytes> {
        let exchange = async {
            let response = self.send_as(method.clone(), path, media, body).await?;
            Ok(success(response).await?.collect().await?.to_bytes())
        };
        let outcome = timeout(TIMEOUT, exchange).await.context("no response").flatten();
        outcome.with_context(|| format!("failed to {method} {path}"))
    }

    /// Returns the response, whatever its status. `media_type` is that of the body, or what a GET accepts.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        media_type: &str,
        body: Bytes,
    ) -> anyhow::Result<Response<Incoming>> {
        let media = Media::for_request(&method, media_type);
        self.send_as(method, path, media, body).await
    }

    async fn send_as(
        &self,
        method: Method,
        path: &str,
        media: Media<'_>,
        body: Bytes,
    ) -> anyhow::Result<Response<Incoming>> {
        let mut request = Request::builder()
            .method(method)
            .header(header::ACCEPT, media.accept)
            .header(header::CONTENT_TYPE, media.content_type)
            .header(header::USER_AGENT, "bench");
        request = match self.protocol {
            Protocol::Http1 => request.uri(path).header(header::HOST, self.address.to_string()),
            Protocol::Http2 => request.uri(format!("https://{}{path}", self.address)),
        };
        if media.accepts_gzip {
            request = request.header(header::ACCEPT_ENCODING, "gzip");
        }
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request.body(Full::new(body))?;
        let mut slot = self.sender.lock().await;
        let sender = match slot.take() {
            Some(Sender::Http1(sender)) if sender.is_ready() => Sender::Http1(sender),
            Some(Sender::Http2(sender)) if !sender.is_closed() => Sender::Http2(sender),
            _ => Box::pin(self.handshake()).await?,
        };
        let response = match slot.insert(sender) {
            Sender::Http1(sender) => Either::Left(sender.send_request(request)),
            Sender::Http2(sender) => Either::Right(sender.send_request(request)),
        };
        drop(slot);
        Ok(response.await?)
    }

    /// Opens a further connection, on which the caller speaks HTTP itself.
    pub(crate) async fn dial(&self) -> anyhow::Result<Box<dyn Stream>> {
        let tcp = TcpStream::connect(self.address).await?;
        tcp.set_nodelay(true)?;
        Ok(match &self.tls {
            Some(tls) => Box::new(tls.connect(self.address.ip().into(), tcp).await?),
            None => Box::new(tcp),
        })
    }

    async fn handshake(&self) -> anyhow::Result<Sender> {
        let stream = TokioIo::new(self.dial().await?);
        if self.protocol == Protocol::Http1 {
            let (sender, connection) = http1::handshake(stream).await?;
            tokio::spawn(connection);
            return Ok(Sender::Http1(sender));
        }
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(4 << 20)
            .initial_connection_window_size(16 << 20)
            .max_frame_size(1 << 20)
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_AFTER)
            .keep_alive_timeout(PING_TIMEOUT)
            .handshake(stream)
            .await?;
        tokio::spawn(connection);
        Ok(Sender::Http2(sender))
    }
}

impl Watch {
    /// Returns one or more events, or `None` when the server has ended the watch.
    pub async fn next<T: DeserializeOwned>(&mut self) -> anyhow::Result<Option<Vec<T>>> {
        while let Some(frame) = self.body.frame().await {
            let data = frame?.into_data().unwrap_or_default();
            let before = self.pending.len();
            self.pending.extend_from_slice(&data);
            if let Some(end) = data.iter().rposition(|byte| *byte == b'\n') {
                let lines = self.pending.split_to(before + end + 1);
                let events = serde_json::Deserializer::from_slice(&lines).into_iter();
                return Ok(Some(events.collect::<Result<_, _>>()?));
            }
        }
        Ok(None)
    }

    /// Returns the number of further events of a protobuf watch, or `None` when the server has ended it.
    pub async fn next_frames(&mut self) -> anyhow::Result<Option<usize>> {
        let Some(frame) = self.body.frame().await else {
            return Ok(None);
        };
        self.pending
            .extend_from_slice(&frame?.into_data().unwrap_or_default());
        let mut count = 0;
        while let Some((length, rest)) = self.pending.split_first_chunk()
            && let length = u32::from_be_bytes(*length) as usize
            && rest.len() >= length
        {
            self.pending.advance(4 + length);
            count += 1;
        }
        Ok(Some(count))
    }
}

async fn success(response: Response<Incoming>) -> anyhow::Result<Incoming> {
    let (head, body) = response.into_parts();
    if head.status.is_success() {
        return Ok(body);
    }
    let seconds = || head.headers.get(header::RETRY_AFTER)?.to_str().ok()?.parse().ok();
    let body = body.collect().await?.to_bytes();
    anyhow::bail!(StatusError {
        status: head.status.as_u16(),
        retry_after: seconds().map(Duration::from_secs),
        body: String::from_utf8_lossy(&body).trim().to_owned(),
    })
}

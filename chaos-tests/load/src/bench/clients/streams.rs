//! Logs and exec through an API server, to a node that this client plays.

use crate::bench::objects::{self, NODES};
use crate::bench::workers::Worker;
use crate::client::Client;
use crate::plane::Plane;
use anyhow::{Context as _, ensure};
use bytes::Bytes;
use http::header::{CONNECTION, UPGRADE};
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use serde_json::json;
use std::sync::Arc;
use test_harness::isolation::ADDRESS;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The pods, each with the bytes of its log and of a command's output.
pub const PODS: [(&str, usize); 2] = [("short", 8 << 10), ("long", 8 << 20)];
/// A container runtime reads a command's output in pieces of this size.
const FRAME_BYTES: usize = 32 << 10;
const PROTOCOL: &str = "v5.channel.k8s.io";
/// The example of RFC 6455.
const KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
const ACCEPT: &str = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";
const CLOSE: [u8; 2] = [0x88, 0];
/// The same from a client, with a mask of zeros.
const MASKED_CLOSE: [u8; 6] = [0x88, 0x80, 0, 0, 0, 0];

/// Registers the node and its pods. Returns the task that serves its port.
pub async fn start_node(
    plane: &Plane,
    client: &Client,
    namespace: &str,
) -> anyhow::Result<impl Future<Output = anyhow::Result<!>> + use<>> {
    let mut config = ServerConfig::builder_with_provider(trireme_tls::crypto_provider().into())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(
            vec![CertificateDer::from_pem_file(plane.path("pki/apiserver.crt"))?],
            PrivateKeyDer::from_pem_file(plane.path("pki/apiserver.key"))?,
        )?;
    config.alpn_protocols = vec!["h2".into(), "http/1.1".into()];
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind((ADDRESS, 0)).await?;
    let mut node = objects::node(0, 1);
    node["status"]["addresses"] = json!([{"type": "InternalIP", "address": ADDRESS}]);
    node["status"]["daemonEndpoints"] = json!({"kubeletEndpoint": {"Port": listener.local_addr()?.port()}});
    node["status"]["declaredFeatures"] = json!(["ExtendWebSocketsToKubelet"]);
    client.ensure(NODES, &node).await?;
    for (name, _) in PODS {
        let pod = objects::pod(name, namespace, &objects::node_name(0));
        client
            .ensure(&format!("/api/v1/namespaces/{namespace}/pods"), &pod)
            .await?;
    }
    Ok(async move {
        loop {
            let (stream, _) = listener.accept().await?;
            stream.set_nodelay(true)?;
            let handshake = acceptor.accept(stream);
            // A failure here reaches the worker that has sent the request.
            tokio::spawn(async move {
                let stream = TokioIo::new(handshake.await?);
                auto::Builder::new(TokioExecutor::new())
                    .serve_connection_with_upgrades(stream, service_fn(respond))
                    .await
            });
        }
    })
}

async fn respond(request: Request<Incoming>) -> anyhow::Result<Response<Full<Bytes>>> {
    let name = request.uri().path().split('/').nth(3);
    let (_, bytes) = PODS
        .into_iter()
        .find(|(pod, _)| name == Some(pod))
        .context("no such pod")?;
    if !request.headers().contains_key(UPGRADE) {
        return Ok(Response::new(vec![b'x'; bytes].into()));
    }
    tokio::spawn(async move {
        let mut stream = TokioIo::new(hyper::upgrade::on(request).await?);
        let length = bytes.min(FRAME_BYTES);
        // A binary frame of the channel stdout.
        let head = [
            [0x82, 126].as_slice(),
            &u16::try_from(length + 1)?.to_be_bytes(),
            &[1],
        ]
        .concat();
        let frame = [head, vec![b'x'; length]].concat();
        for _ in 0..bytes / length {
            stream.write_all(&frame).await?;
        }
        stream.write_all(&CLOSE).await?;
        stream.flush().await?;
        stream.read_exact(&mut [0; MASKED_CLOSE.len()]).await?;
        anyhow::Ok(stream.shutdown().await?)
    });
    let response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "websocket")
        .header("sec-websocket-accept", ACCEPT)
        .header("sec-websocket-protocol", PROTOCOL);
    Ok(response.body(Full::default())?)
}

/// Runs a command as kubectl does: over a WebSocket on a new connection.
pub struct Executor {
    /// It must speak HTTP/1.1.
    pub client: Client,
    pub pod: String,
    pub bytes: usize,
}

impl Worker for Executor {
    async fn operate(&mut self, _: usize) -> anyhow::Result<()> {
        let token = self.client.authorization.as_ref().context("no token")?.to_str()?;
        let request = format!(
            "GET {}/exec?command=cat&container=web&stdout=true HTTP/1.1\r\nHost: {}\r\nAuthorization: {token}\r\n\
             Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {KEY}\r\n\
             Sec-WebSocket-Protocol: {PROTOCOL}\r\n\r\n",
            self.pod, self.client.address
        );
        let mut stream = self.client.dial().await?;
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let mut received = Vec::with_capacity(self.bytes * 2);
        while !received.ends_with(&CLOSE) {
            ensure!(stream.read_buf(&mut received).await? > 0, "the stream has ended");
            ensure!(
                received.starts_with(b"HTTP/1.1 101"),
                "unexpected response: {}",
                String::from_utf8_lossy(&received)
            );
        }
        ensure!(received.len() > self.bytes, "the output is incomplete");
        stream.write_all(&MASKED_CLOSE).await?;
        Ok(stream.flush().await?)
    }
}

//! Clients that don't keep to TLS or HTTP/2. They connect through small pipes, so no kernel
//! buffers what they send.

use crate::cluster::{Cluster, DEADLINE};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use support::{BoxedIo, Listener, Network, TokioNetwork};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::time::timeout;
use trireme_tls::{CertificateAuthority, ClientTls, ServerTls};

const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const END_OF_STREAM_AND_HEADERS: u8 = 5;

/// A network whose listener accepts a fixed number of pipes.
#[derive(Clone)]
struct Pipes(Arc<std::sync::Mutex<Vec<DuplexStream>>>);

impl Pipes {
    /// Also returns the clients' ends.
    fn new<const N: usize>() -> (Self, [DuplexStream; N]) {
        let mut servers = Vec::new();
        let clients = std::array::from_fn(|_| {
            let (client, server) = tokio::io::duplex(8192);
            servers.push(server);
            client
        });
        (Self(Arc::new(servers.into())), clients)
    }
}

#[async_trait::async_trait]
impl Network for Pipes {
    async fn connect(&self, address: &str) -> io::Result<BoxedIo> {
        TokioNetwork.connect(address).await
    }

    async fn listen(&self, _: &str) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl Listener for Pipes {
    async fn accept(&self) -> io::Result<(BoxedIo, SocketAddr)> {
        let next = self.0.lock().expect("no panic").pop();
        match next {
            Some(pipe) => Ok((Box::new(pipe), self.local_addr()?)),
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 1], 1).into())
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u8::try_from(payload.len()).expect("a short payload");
    [&[0, 0, length, kind, flags], &stream.to_be_bytes()[..], payload].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_no_replies_to_its_frames_is_not_read_either() {
    let pings = frame(PING, 0, 0, &[0; 8]).repeat(50_000);
    // A request with only a method is answered with a reset.
    let requests = (0..50_000).flat_map(|n| frame(HEADERS, END_OF_STREAM_AND_HEADERS, 2 * n + 1, &[0x82]));
    let floods = [pings, requests.collect()];
    let mut cluster = Cluster::without_server().await;
    let (network, pipes) = Pipes::new::<2>();
    cluster.network = Arc::new(network);
    cluster.launch("127.0.0.1", |server| server).await;
    let tls = ClientTls::with_alpn(cluster.ca.cert_pem(), None, &[b"h2"]).expect("TLS");
    let send = async |(pipe, frames): (DuplexStream, Vec<u8>)| {
        let mut stream = tls
            .connect("127.0.0.1:1", Box::new(pipe))
            .await
            .expect("a handshake");
        let preface = [
            &b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..],
            &frame(SETTINGS, 0, 0, &[]),
        ]
        .concat();
        stream.write_all(&preface).await.expect("sent");
        stream.flush().await.expect("sent");
        assert_eq!(
            stream.read_u32().await.expect("a frame").to_be_bytes()[3],
            SETTINGS
        );
        for part in frames.chunks(1024) {
            let Ok(Ok(())) = timeout(Duration::from_secs(1), stream.write_all(part)).await else {
                return;
            };
        }
        panic!(
            "the server has queued replies to all frames of type {}",
            frames[3]
        );
    };
    futures::future::join_all(pipes.into_iter().zip(floods).map(send)).await;
}

fn server_tls() -> ServerTls {
    let now = jiff::Timestamp::now();
    let ca = CertificateAuthority::generate("ca", now).expect("a CA");
    let identity = crate::cluster::serving(&ca, "localhost");
    ServerTls::new(&identity, None, false).expect("TLS")
}

/// The store, the API server and the agent all accept their connections with this function.
#[tokio::test(start_paused = true)]
async fn a_client_that_never_begins_its_handshake_is_disconnected() {
    let (listener, [mut client]) = Pipes::new();
    let _incoming = trireme_grpc::incoming(
        &support::Env::production(),
        Box::new(listener),
        Some(server_tls()),
    );
    let end = timeout(DEADLINE, client.read_to_end(&mut Vec::new())).await;
    std::assert_matches!(end, Ok(Ok(0)));
}

#[tokio::test(start_paused = true)]
async fn a_handshake_beyond_the_limit_displaces_the_oldest() {
    let (listener, mut clients) = Pipes::new::<3>();
    let options = trireme_grpc::AcceptOptions {
        max_handshakes: 2,
        ..Default::default()
    };
    let env = support::Env::production();
    let _incoming = trireme_grpc::incoming_with(&env, Box::new(listener), Some(server_tls()).into(), options);
    for (client, is_closed) in clients.iter_mut().rev().zip([true, false, false]) {
        let end = timeout(Duration::from_secs(1), client.read_u8()).await;
        assert_eq!(end.is_ok(), is_closed);
    }
}

//! Sends and receives single DNS messages.

use nodeagent_core::answers_question;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use support::{BoxedIo, Env};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UdpSocket;

/// How long a name server has for one response, as in CoreDNS.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The largest datagram that clients and name servers send.
pub(super) const MAX_DATAGRAM: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

/// Builds a query for the IPv4 addresses of a valid name.
pub(super) fn query_for(name: &str) -> Vec<u8> {
    let mut bytes = vec![0, 0, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split_terminator('.') {
        bytes.push(u8::try_from(label.len()).unwrap_or(u8::MAX));
        bytes.extend_from_slice(label.as_bytes());
    }
    bytes.extend([0, 0, 1, 0, 1]);
    bytes
}

/// Asks a server once. The response's ID may differ from the query's.
pub(super) async fn exchange(
    server: SocketAddr,
    query: &[u8],
    transport: Transport,
    env: &Env,
) -> io::Result<Vec<u8>> {
    let exchange = async {
        match transport {
            Transport::Udp => over_udp(server, query, env).await,
            Transport::Tcp => over_tcp(server, query, env).await,
        }
    };
    tokio::time::timeout(TIMEOUT, exchange).await?
}

/// Each query has a new port and ID, so that responses can't be forged by guessing.
async fn over_udp(server: SocketAddr, query: &[u8], env: &Env) -> io::Result<Vec<u8>> {
    let mut sent = query.to_vec();
    env.random
        .fill(sent.get_mut(..2).ok_or(io::ErrorKind::InvalidInput)?);
    let local: SocketAddr = match server {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(local).await?;
    socket.connect(server).await?;
    socket.send(&sent).await?;
    let mut buffer = vec![0; MAX_DATAGRAM];
    loop {
        let length = socket.recv(&mut buffer).await?;
        if answers_question(&sent, &buffer[..length]) {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
}

async fn over_tcp(server: SocketAddr, query: &[u8], env: &Env) -> io::Result<Vec<u8>> {
    let mut stream = env.net.connect(&server.to_string()).await?;
    write_message(&mut stream, query).await?;
    let response = read_message(&mut stream).await?;
    if !answers_question(query, &response) {
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok(response)
}

pub(super) async fn read_message(stream: &mut BoxedIo) -> io::Result<Vec<u8>> {
    let length = stream.read_u16().await?;
    let mut message = vec![0; usize::from(length)];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

pub(super) async fn write_message(stream: &mut BoxedIo, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(|_| io::ErrorKind::InvalidData)?;
    let mut framed = Vec::with_capacity(message.len() + 2);
    framed.extend_from_slice(&length.to_be_bytes());
    framed.extend_from_slice(message);
    stream.write_all(&framed).await?;
    stream.flush().await
}

//! Serves DNS over UDP.

use super::resolver::{Answer, Resolver};
use super::wire::{MAX_DATAGRAM, Transport};
use rustix::net::{SendFlags, sendto};
use std::net::SocketAddr;
use std::sync::Arc;
use support::panics;
use tokio::net::UdpSocket;

/// Dropping this future loses no query, because it waits only for the next one.
pub(super) async fn serve(socket: &Arc<UdpSocket>, resolver: &Arc<Resolver>) {
    let mut buffer = vec![0; MAX_DATAGRAM];
    loop {
        let Ok((length, client)) = socket.recv_from(&mut buffer).await else {
            tokio::task::yield_now().await;
            continue;
        };
        match panics::contain("DNS query", || resolver.answer(&buffer[..length], Transport::Udp)) {
            Ok(Answer::Now(response)) => reply(socket, client, response),
            Ok(Answer::Later(response)) => {
                let socket = Arc::clone(socket);
                let replying = async move { reply(&socket, client, response.await) };
                panics::spawn("DNS query", resolver.pending.track_future(replying));
            }
            Err(_) => {}
        }
    }
}

fn reply(socket: &UdpSocket, client: SocketAddr, response: Option<Vec<u8>>) {
    if let Some(response) = response {
        // The client retries if the response is lost.
        let _ = sendto(socket, &response, SendFlags::empty(), &client);
    }
}

//! DNS over UDP.

use super::Shared;
use super::upstream::Transport;
use std::sync::Arc;
use tokio::net::UdpSocket;
use tokio::sync::Semaphore;

/// The maximum number of concurrent queries. Only forwarded queries stay pending for long.
/// Queries beyond the limit are dropped, and clients retry them.
const MAX_QUERIES: usize = 512;
/// The size of the receive buffer, which is larger than any query.
const BUFFER: usize = 4096;

pub(super) async fn serve(socket: UdpSocket, shared: Arc<Shared>) {
    let socket = Arc::new(socket);
    let permits = Arc::new(Semaphore::new(MAX_QUERIES));
    let mut buffer = vec![0; BUFFER];
    loop {
        let (length, client) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) => {
                // A response to a client that has closed its socket can make the next receive fail.
                tracing::debug!(%error, "failed to receive a DNS query");
                tokio::task::yield_now().await;
                continue;
            }
        };
        let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
            continue;
        };
        let query = buffer[..length].to_vec();
        let socket = Arc::clone(&socket);
        let shared = Arc::clone(&shared);
        support::panics::spawn("DNS query", async move {
            if let Some(response) = shared.handle(&query, Transport::Udp).await {
                // The client retries if the response is lost.
                let _ = socket.send_to(&response, client).await;
            }
            drop(permit);
        });
    }
}

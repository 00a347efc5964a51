//! WebSocket clients for tests.

use crate::WebSocket;
use futures::{SinkExt as _, StreamExt as _};
use tokio::io::DuplexStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

pub(crate) type Client = WebSocketStream<DuplexStream>;

/// Returns both ends of a WebSocket that buffers 1 MiB in each direction.
pub(crate) async fn sockets() -> (Client, WebSocket) {
    let (near, far) = tokio::io::duplex(1 << 20);
    let client = WebSocketStream::from_raw_socket(near, Role::Client, None).await;
    (client, WebSocket::new(Box::new(far)).await)
}

pub(crate) async fn send(client: &mut Client, channel: u8, data: &[u8]) {
    let message = Message::binary([&[channel], data].concat());
    client.send(message).await.expect("sent");
}

/// Returns the channel and the data of each message until the server closes the socket.
pub(crate) async fn received(client: &mut Client) -> Vec<(u8, Vec<u8>)> {
    let mut messages = Vec::new();
    loop {
        match client.next().await.expect("a close message").expect("a message") {
            Message::Binary(data) => messages.push((data[0], data[1..].to_vec())),
            Message::Close(_) => return messages,
            other => panic!("unexpected message {other:?}"),
        }
    }
}

//! The server's side of a WebSocket, with directions that end separately.

use crate::linger::linger;
use futures::future::join3;
use futures::{SinkExt as _, StreamExt as _};
use support::{BoxedIo, panics};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_util::sync::CancellationToken;

/// The size of the buffer between a WebSocket and the protocol that it tunnels.
const TUNNEL_BUFFER: usize = 64 << 10;
/// The largest message, as in `golang.org/x/net/websocket`. Some clients send a whole file in one frame.
const MAX_MESSAGE_BYTES: usize = 32 << 20;
/// The limit for unsent data. Without it, pongs would pile up for a client that sends pings but never reads.
const MAX_UNSENT_BYTES: usize = 1 << 20;
/// The number of messages that are buffered for a slow client.
const BACKLOG: usize = 16;

/// An accepted WebSocket.
pub struct WebSocket(WebSocketStream<BoxedIo>);

/// The client's messages. They end when the client closes the socket or disconnects.
pub(crate) type Incoming = mpsc::Receiver<Message>;

/// The queue of messages for the client.
#[derive(Clone)]
pub(crate) struct Outgoing(mpsc::Sender<Message>);

impl Outgoing {
    /// Queues a message. It is dropped if the client is gone.
    pub async fn send(&self, message: Message) {
        let _ = self.0.send(message).await;
    }
}

impl WebSocket {
    /// Takes over a connection on which the handshake is complete.
    pub(crate) async fn new(io: BoxedIo) -> Self {
        let config = WebSocketConfig::default()
            .max_message_size(Some(MAX_MESSAGE_BYTES))
            .max_frame_size(Some(MAX_MESSAGE_BYTES))
            .max_write_buffer_size(MAX_UNSENT_BYTES);
        Self(WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await)
    }

    /// Runs `work`, and then closes the socket. If the client leaves first, `work` goes on for a limited time.
    pub(crate) async fn serve<F: Future<Output = ()>>(self, work: impl FnOnce(Incoming, Outgoing) -> F) {
        let (mut sink, mut source) = self.0.split();
        let (received, incoming) = mpsc::channel(1);
        let (outgoing, mut queued) = mpsc::channel(BACKLOG);
        let ending = CancellationToken::new();
        let read = async {
            // Reading goes on after `work` has ended. Closing a socket with unread bytes would reset the connection,
            // and the client would lose the end of its output.
            while let Some(Ok(message)) = source.next().await
                && !message.is_close()
            {
                let _ = received.send(message).await;
            }
            drop(received);
            ending.cancel();
            // A further read sends the response to the client's close message.
            source.next().await;
        };
        let write = async {
            while let Some(message) = queued.recv().await
                && sink.send(message).await.is_ok()
            {}
            drop(queued);
            // Without the code for success, kubectl reports an error. Sending only fails if the client is gone.
            let (code, reason) = (CloseCode::Normal, "".into());
            let _ = sink.send(Message::Close(Some(CloseFrame { code, reason }))).await;
            ending.cancel();
        };
        linger(&ending, join3(read, write, work(incoming, Outgoing(outgoing)))).await;
    }
}

/// Exposes the payload of a WebSocket's binary messages as a byte stream.
pub fn tunnel(socket: WebSocket) -> BoxedIo {
    let (near, far) = tokio::io::duplex(TUNNEL_BUFFER);
    let (mut read, mut write) = tokio::io::split(far);
    let pump = |mut incoming: Incoming, outgoing: Outgoing| async move {
        let inbound = async {
            while let Some(message) = incoming.recv().await {
                if let Message::Binary(data) = message {
                    // This only fails if the byte stream is dropped, which also ends the other direction.
                    let _ = write.write_all(&data).await;
                }
            }
            let _ = write.shutdown().await;
            std::future::pending().await
        };
        let outbound = async {
            let mut buffer = vec![0; TUNNEL_BUFFER];
            while let Ok(length @ 1..) = read.read(&mut buffer).await {
                outgoing.send(Message::binary(buffer[..length].to_vec())).await;
            }
        };
        tokio::select! {
            biased;
            () = outbound => {}
            () = inbound => {}
        }
    };
    panics::spawn("stream", socket.serve(pump));
    Box::new(near)
}

#[cfg(test)]
mod tests {
    use super::tunnel;
    use crate::testing::{received, sockets};
    use futures::SinkExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio_tungstenite::tungstenite::Message;

    #[tokio::test(start_paused = true)]
    async fn a_tunnel_delivers_the_input_of_a_client_that_is_gone() {
        let (mut client, server) = sockets().await;
        for _ in 0..3 {
            client
                .send(Message::binary(vec![7; 100_000]))
                .await
                .expect("sent");
        }
        drop(client);
        let mut io = tunnel(server);
        io.write_all(&[1; 200_000]).await.expect("dropped");
        let mut input = Vec::new();
        io.read_to_end(&mut input).await.expect("the input");
        assert_eq!(input.len(), 300_000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_can_send_until_it_has_read_the_close_message() {
        let (mut client, server) = sockets().await;
        tunnel(server).write_all(b"\x00bye").await.expect("sent");
        for _ in 0..3 {
            client
                .send(Message::binary(vec![7; 2 << 20]))
                .await
                .expect("sent");
        }
        assert_eq!(received(&mut client).await, [(0, b"bye".to_vec())]);
    }
}

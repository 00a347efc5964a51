//! Copies bytes between two connections.

use crate::linger::linger;
use futures::future::join;
use std::io;
use support::BoxedIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio_util::sync::CancellationToken;

/// The buffer size for each direction.
const BUFFER: usize = 64 << 10;

/// Copies bytes in both directions until both have ended.
/// An error in one direction doesn't end the other at once.
pub async fn relay(first: BoxedIo, second: BoxedIo) {
    let (first_read, first_write) = tokio::io::split(first);
    let (second_read, second_write) = tokio::io::split(second);
    let broken = CancellationToken::new();
    let both = join(
        copy(first_read, second_write, &broken),
        copy(second_read, first_write, &broken),
    );
    linger(&broken, both).await;
}

async fn copy(mut from: ReadHalf<BoxedIo>, mut to: WriteHalf<BoxedIo>, broken: &CancellationToken) {
    let failed = |error: io::Error| {
        tracing::debug!(%error, "failed to relay a stream");
        broken.cancel();
    };
    let mut buffer = vec![0; BUFFER];
    let mut writable = true;
    while let Ok(length @ 1..) = from.read(&mut buffer).await.map_err(failed) {
        // Bytes for a peer that is gone are read and dropped. Closing a socket with unread bytes would reset
        // the connection, and the sender would lose what it hasn't read yet.
        if writable {
            let written = async {
                to.write_all(&buffer[..length]).await?;
                to.flush().await
            };
            writable = written.await.map_err(failed).is_ok();
        }
    }
    if let Err(error) = to.shutdown().await {
        failed(error);
    }
}

#[cfg(test)]
mod tests {
    use super::relay;
    use crate::LINGER_TIMEOUT;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn input_arrives_whole_although_output_for_its_sender_fails() {
        let (mut client, front) = duplex(1 << 20);
        let (back, mut backend) = duplex(16);
        client.write_all(&[7; 200_000]).await.expect("sent");
        drop(client);
        let started = Instant::now();
        let relayed = tokio::spawn(relay(Box::new(front), Box::new(back)));
        backend.write_all(&[1; 1000]).await.expect("sent");
        let mut input = Vec::new();
        backend.read_to_end(&mut input).await.expect("the input");
        assert_eq!(input.len(), 200_000);
        relayed.await.expect("no panic");
        assert_eq!(
            started.elapsed(),
            LINGER_TIMEOUT,
            "the backend never closed its side"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_is_closed_in_one_direction_has_no_deadline() {
        let (mut client, front) = duplex(16);
        let (back, mut backend) = duplex(16);
        tokio::spawn(relay(Box::new(front), Box::new(back)));
        client.shutdown().await.expect("closed");
        tokio::time::sleep(2 * LINGER_TIMEOUT).await;
        backend.write_u8(7).await.expect("sent");
        assert_eq!(client.read_u8().await.expect("a byte"), 7);
    }
}

//! A simulated node's view of the network, which it shares with the other nodes of its process.

use async_trait::async_trait;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use support::{BoxedIo, Listener, Network};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Counts what a node receives on the connections that it opens, and gives it only one port.
pub(super) struct NodeNetwork {
    pub inner: Arc<dyn Network>,
    /// The address of the node's HTTPS endpoints.
    pub listen: String,
    pub received: Arc<AtomicU64>,
}

#[async_trait]
impl Network for NodeNetwork {
    async fn connect(&self, address: &str) -> io::Result<BoxedIo> {
        Ok(Box::new(Counted {
            stream: self.inner.connect(address).await?,
            received: Arc::clone(&self.received),
        }))
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        // The service proxy's health checks have the same ports on every node, so no node serves them.
        if address != self.listen {
            return std::future::pending().await;
        }
        self.inner.listen(address).await
    }

    async fn source_ip(&self, address: &str) -> io::Result<IpAddr> {
        self.inner.source_ip(address).await
    }
}

struct Counted {
    stream: BoxedIo,
    received: Arc<AtomicU64>,
}

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, buffer);
        let count = buffer.filled().len() - before;
        self.received.fetch_add(count as u64, Ordering::Relaxed);
        polled
    }
}

impl AsyncWrite for Counted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

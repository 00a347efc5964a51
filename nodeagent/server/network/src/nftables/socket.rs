//! Sends nftables messages to the kernel directly, without running `nft`.

use super::interference::Observer;
use netlink::{Kernel, Socket};
use nodeagent_server_host::host::network::tools::TIMEOUT;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;

/// A netlink socket that is kept open, because closing it blocks until the kernel has cleaned up
/// after the last change.
#[derive(Debug, Clone, Default)]
pub(super) struct Netlink {
    socket: Arc<Mutex<Option<Socket>>>,
}

impl Netlink {
    /// Sends a batch, which the kernel executes completely or not at all.
    pub async fn send(&self, batch: Vec<u8>, observer: Arc<Observer>) -> io::Result<()> {
        self.with_socket(move |kernel, socket| {
            observer.note_own_socket(socket.port());
            kernel.commit(socket, &batch)
        })
        .await
    }

    /// Whether the kernel has the IPv4 table of this name.
    pub async fn has_table(&self, name: &str) -> io::Result<bool> {
        let name = name.to_owned();
        self.with_socket(move |kernel, socket| kernel.has_table(socket, &name))
            .await
    }

    async fn with_socket<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Kernel, &Socket) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let socket = Arc::clone(&self.socket);
        let work = move |kernel: &Kernel| {
            let mut socket = socket.lock();
            // The socket is put back only on success, because a failure may leave unread responses in it.
            let open = socket.take().map_or_else(Socket::netfilter, Ok)?;
            let result = work(kernel, &open)?;
            *socket = Some(open);
            Ok(result)
        };
        netlink::call(TIMEOUT, work).await
    }
}

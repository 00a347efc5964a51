//! Messages to the kernel's nftables, without `nft`.

use nodeagent_core::netlink_outcome;
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with,
};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, PoisonError};

/// Stays open, because closing a socket blocks until the kernel has cleaned up after the last change.
#[derive(Debug, Clone, Default)]
pub(super) struct Netlink {
    socket: Arc<Mutex<Option<OwnedFd>>>,
}

impl Netlink {
    /// Sends a batch, which the kernel executes completely or not at all.
    ///
    /// # Errors
    /// What the kernel had against it.
    pub async fn send(&self, batch: Vec<u8>) -> Result<(), String> {
        let socket = Arc::clone(&self.socket);
        let send = move || {
            let mut socket = socket.lock().unwrap_or_else(PoisonError::into_inner);
            // After a failure, answers may be left in it.
            let open = match socket.take() {
                Some(open) => open,
                None => open()?,
            };
            exchange(&open, &batch)?;
            *socket = Some(open);
            Ok(())
        };
        let sent = tokio::task::spawn_blocking(|| support::panics::contain("netlink request", send));
        let sent = sent.await.map_err(|error| error.to_string())?;
        let sent = sent.map_err(|error| error.to_string())?;
        sent.map_err(|error: Errno| format!("the kernel refused a change of service rules: {error}"))
    }
}

fn open() -> Result<OwnedFd, Errno> {
    let flags = SocketFlags::CLOEXEC;
    socket_with(
        AddressFamily::NETLINK,
        SocketType::RAW,
        flags,
        Some(netlink::NETFILTER),
    )
}

/// The answers are there when the message was taken.
fn exchange(socket: &OwnedFd, batch: &[u8]) -> Result<(), Errno> {
    send(socket, batch, SendFlags::empty())?;
    loop {
        // The beginning of a longer response contains everything relevant.
        let mut answer = [0; 256];
        let (length, _) = recv(socket, &mut answer, RecvFlags::DONTWAIT)?;
        match netlink_outcome(&answer[..length]) {
            Some(0) => return Ok(()),
            Some(code) => return Err(Errno::from_raw_os_error(code)),
            None => {}
        }
    }
}

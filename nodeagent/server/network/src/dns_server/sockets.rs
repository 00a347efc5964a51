//! The DNS server's sockets. The agent and its servers share them, so queries wait in the kernel while a
//! server is replaced, and none is refused.
//!
//! Other releases rely on the hand-over: whoever connects gets one byte, together with the descriptors of a
//! UDP and a TCP socket for each address.

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg, sockopt,
};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{sleep, timeout};

/// Room for the descriptors in a message.
const CONTROL_BYTES: usize = 256;
/// Room for the datagrams that wait. The kernel may grant less.
const BUFFER_BYTES: usize = 4 << 20;
/// A server that doesn't hand its sockets over in this time hangs.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub struct Sockets(Vec<(UdpSocket, TcpListener)>);

impl Sockets {
    pub fn bind(addresses: &[SocketAddr]) -> io::Result<Self> {
        let bind = |address: &SocketAddr| {
            let explain = |error: io::Error| {
                let port = address.port();
                let advice = format!("`ss -lntup sport {port}` shows who has the port");
                io::Error::new(
                    error.kind(),
                    format!("failed to listen on {address}: {error}; {advice}"),
                )
            };
            let datagrams = UdpSocket::bind(address).map_err(explain)?;
            let connections = TcpListener::bind(address).map_err(explain)?;
            sockopt::set_socket_recv_buffer_size(&datagrams, BUFFER_BYTES)?;
            sockopt::set_socket_send_buffer_size(&datagrams, BUFFER_BYTES)?;
            datagrams.set_nonblocking(true)?;
            connections.set_nonblocking(true)?;
            io::Result::Ok((datagrams, connections))
        };
        addresses.iter().map(bind).collect::<io::Result<_>>().map(Self)
    }

    /// Returns the addresses of the UDP sockets.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.0
            .iter()
            .filter_map(|(socket, _)| socket.local_addr().ok())
            .collect()
    }

    pub(super) fn listen(&self) -> io::Result<Vec<(Arc<tokio::net::UdpSocket>, tokio::net::TcpListener)>> {
        let mut all = Vec::new();
        for (datagrams, connections) in &self.0 {
            all.push((
                Arc::new(tokio::net::UdpSocket::from_std(datagrams.try_clone()?)?),
                tokio::net::TcpListener::from_std(connections.try_clone()?)?,
            ));
        }
        Ok(all)
    }

    /// Sends the sockets as the first message of a connection, for which there is always room.
    pub fn send(&self, peer: &UnixStream) -> io::Result<()> {
        if peer.peer_cred()?.uid() != rustix::process::geteuid().as_raw() {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let all: Vec<_> = self
            .0
            .iter()
            .flat_map(|(udp, tcp)| [udp.as_fd(), tcp.as_fd()])
            .collect();
        let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !control.push(SendAncillaryMessage::ScmRights(&all)) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        sendmsg(peer, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL)?;
        Ok(())
    }

    pub(super) async fn receive(peer: &UnixStream) -> io::Result<Self> {
        let receive = || -> io::Result<Self> {
            let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            recvmsg(
                peer,
                &mut [IoSliceMut::new(&mut [0])],
                &mut control,
                RecvFlags::CMSG_CLOEXEC,
            )?;
            let Some(RecvAncillaryMessage::ScmRights(mut all)) = control.drain().next() else {
                return Err(io::ErrorKind::UnexpectedEof.into());
            };
            let pair = || Some((UdpSocket::from(all.next()?), TcpListener::from(all.next()?)));
            Ok(Self(std::iter::from_fn(pair).collect()))
        };
        peer.async_io(Interest::READABLE, receive).await
    }

    /// Gets the sockets of the server that offers them at `path`. Only a server that answers queries does.
    pub async fn fetch(path: &Path) -> io::Result<Self> {
        let fetch = async { Self::receive(&UnixStream::connect(path).await?).await };
        timeout(HANDOVER_TIMEOUT, fetch).await?
    }

    /// Offers the sockets at `path`. Returns when a successor has replaced that file, or it is removed.
    /// Anything but a socket stays at `path`, and the offer waits until it is gone.
    pub(super) async fn offer(&self, path: &Path) {
        let inode = || path.metadata().map(|file| file.ino());
        // A full disk must not end the server.
        let (listener, own) = loop {
            if is_socket(path) == Some(true) {
                let _may_be_gone = std::fs::remove_file(path);
            }
            if let (Ok(listener), Ok(own)) = (UnixListener::bind(path), inode()) {
                break (listener, own);
            }
            sleep(CHECK_INTERVAL).await;
        };
        while inode().map_or_else(
            |error| error.kind() != io::ErrorKind::NotFound,
            |found| found == own,
        ) {
            match timeout(CHECK_INTERVAL, listener.accept()).await {
                Ok(Ok((agent, _))) => drop(self.send(&agent)),
                Ok(Err(_)) => sleep(CHECK_INTERVAL).await,
                Err(_) => {}
            }
        }
    }
}

/// Follows no link. Returns `None` if nothing is seen at `path`.
pub fn is_socket(path: &Path) -> Option<bool> {
    Some(path.symlink_metadata().ok()?.file_type().is_socket())
}

//! A netlink socket that receives the kernel's notifications.

use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, Protocol, RecvFlags, SocketFlags, SocketType, sockopt};
use std::io;
use tokio::net::UdpSocket;

/// The size of the socket's receive buffer, which holds notifications while the reader is behind.
const QUEUE_BYTES: usize = 4 << 20;
/// The maximum size of a notification from the kernel.
const DATAGRAM_BYTES: usize = 8192;

pub struct Subscription {
    /// The netlink socket. tokio's `UdpSocket` works for any datagram socket, and the
    /// alternatives need unsafe code.
    socket: UdpSocket,
    port: u32,
    groups: u32,
}

pub enum Received {
    Datagram(Vec<u8>),
    /// The receive buffer overflowed, and the kernel has dropped notifications.
    Overflow,
}

impl Subscription {
    /// Subscribes to netlink multicast `groups`, which are numbered from 1 to 32.
    pub fn new(protocol: Option<Protocol>, groups: &[u32]) -> io::Result<Self> {
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let socket = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, protocol)?;
        rustix::net::bind(&socket, &SocketAddrNetlink::new(0, 0))?;
        let port = SocketAddrNetlink::try_from(rustix::net::getsockname(&socket)?)?.pid();
        // Forcing the buffer size fails in a user namespace.
        // In that case, request a size within the system's limit.
        sockopt::set_socket_recv_buffer_size_force(&socket, QUEUE_BYTES)
            .or_else(|_| sockopt::set_socket_recv_buffer_size(&socket, QUEUE_BYTES))?;
        let subscription = Self {
            socket: UdpSocket::from_std(socket.into())?,
            port,
            groups: groups.iter().map(|group| 1 << (group - 1)).sum(),
        };
        subscription.listen(true)?;
        Ok(subscription)
    }

    /// Joins the multicast groups, or leaves them if `listens` is false.
    pub fn listen(&self, listens: bool) -> io::Result<()> {
        let address = SocketAddrNetlink::new(self.port, if listens { self.groups } else { 0 });
        Ok(rustix::net::bind(&self.socket, &address)?)
    }

    /// Waits for the next notification. This method is cancel safe.
    pub async fn receive(&self) -> io::Result<Received> {
        let interest = tokio::io::Interest::READABLE | tokio::io::Interest::ERROR;
        self.socket.async_io(interest, || self.try_receive()).await
    }

    /// Returns a pending notification, or fails with `WouldBlock`.
    pub(crate) fn try_receive(&self) -> io::Result<Received> {
        let mut datagram = vec![0; DATAGRAM_BYTES];
        match rustix::net::recv(&self.socket, &mut datagram[..], RecvFlags::empty()) {
            Ok((length, _)) => {
                datagram.truncate(length);
                Ok(Received::Datagram(datagram))
            }
            Err(Errno::NOBUFS) => Ok(Received::Overflow),
            Err(error) => Err(error.into()),
        }
    }
}

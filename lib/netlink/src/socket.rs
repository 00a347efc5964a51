//! Sends requests to the kernel, and reads its responses.

use crate::message::messages;
use linux_raw_sys::netlink::{NETLINK_NETFILTER, NETLINK_ROUTE, NETLINK_SOCK_DIAG};
use netlink_packet_core::{NLM_F_DUMP_INTR, NetlinkPayload};
use rustix::io::{Errno, retry_on_intr};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{RecvFlags, SendFlags, netdevice, recv, send};
use std::time::Duration;
use std::{fmt, io};

/// The kernel fills the datagrams of a dump up to this size, unless a single message is larger.
const DATAGRAM_BYTES: usize = 32 << 10;
/// The kernel queues each response before we ask for it, so this limit only ends the wait for one
/// that was lost.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A netlink socket in the network namespace of the thread that has opened it.
#[derive(Debug)]
pub struct Socket {
    socket: netlink_sys::Socket,
    port: u32,
}

/// The kernel's last response to a request.
pub(crate) enum Outcome {
    Done,
    /// The objects changed during the dump, so it may lack some.
    Interrupted,
    Rejected(Rejection),
}

#[derive(Debug)]
pub(crate) struct Rejection {
    pub errno: Errno,
    explanation: Option<String>,
}

impl Socket {
    pub fn netfilter() -> io::Result<Self> {
        Self::open(NETLINK_NETFILTER)
    }

    pub(crate) fn route() -> io::Result<Self> {
        Self::open(NETLINK_ROUTE)
    }

    pub(crate) fn diagnostics() -> io::Result<Self> {
        Self::open(NETLINK_SOCK_DIAG)
    }

    fn open(protocol: u32) -> io::Result<Self> {
        let socket = netlink_sys::Socket::new(protocol.cast_signed())?;
        let port = socket.bind_auto()?.port_number();
        set_socket_timeout(&socket, Timeout::Recv, Some(RESPONSE_TIMEOUT))?;
        // These options shorten errors, explain them, and let the kernel filter dumps.
        // Everything works without them.
        let _ = socket.set_cap_ack(true);
        let _ = socket.set_ext_ack(true);
        let _ = socket.set_netlink_strict_chk(true);
        Ok(Self { socket, port })
    }

    /// The number by which notifications name this socket as the sender of a change.
    pub fn port(&self) -> u32 {
        self.port
    }

    pub(crate) fn index_of(&self, device: &str) -> io::Result<u32> {
        Ok(netdevice::name_to_index(&self.socket, device)?)
    }

    pub(crate) fn name_of(&self, device: u32) -> Option<String> {
        netdevice::index_to_name(&self.socket, device).ok()
    }

    /// Sends a request for a dump or an acknowledgement, and passes the payload of each object to `receive`.
    /// After an error, the socket may hold unread responses, and must not be used again.
    pub(crate) fn exchange(
        &self,
        request: &[u8],
        receive: &mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<Outcome> {
        retry_on_intr(|| send(&self.socket, request, SendFlags::empty()))?;
        let mut buffer = vec![0; DATAGRAM_BYTES];
        let mut outcome = Outcome::Done;
        loop {
            for message in messages(self.receive(&mut buffer)?) {
                let (header, payload) = message?.into_parts();
                if header.flags & NLM_F_DUMP_INTR != 0 {
                    outcome = Outcome::Interrupted;
                }
                let (code, explanation) = match &payload {
                    NetlinkPayload::InnerMessage(object) => {
                        receive(object.payload())?;
                        continue;
                    }
                    NetlinkPayload::Error(end) => (end.code, end.extended_ack_message()),
                    NetlinkPayload::Done(end) => (end.code.unwrap_or(0), end.extended_ack_message()),
                    _ => continue,
                };
                if code < 0 {
                    outcome = Outcome::Rejected(Rejection {
                        errno: Errno::from_raw_os_error(-code),
                        explanation: explanation.map(str::to_owned),
                    });
                }
                return Ok(outcome);
            }
        }
    }

    fn receive<'a>(&self, buffer: &'a mut Vec<u8>) -> io::Result<&'a [u8]> {
        let (_, length) =
            retry_on_intr(|| recv(&self.socket, &mut [0; 0], RecvFlags::PEEK | RecvFlags::TRUNC))?;
        buffer.resize(length.max(buffer.len()), 0);
        let (length, _) = retry_on_intr(|| recv(&self.socket, &mut buffer[..], RecvFlags::empty()))?;
        Ok(&buffer[..length])
    }
}

impl Outcome {
    pub fn checked(self) -> io::Result<()> {
        match self {
            Self::Done => Ok(()),
            Self::Interrupted => Err(io::ErrorKind::Interrupted.into()),
            Self::Rejected(rejection) => Err(io::Error::new(rejection.errno.kind(), rejection)),
        }
    }
}

impl Rejection {
    pub fn errno_of(error: &io::Error) -> Option<Errno> {
        Some(error.get_ref()?.downcast_ref::<Self>()?.errno)
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.explanation {
            Some(explanation) => write!(f, "{explanation}: {}", self.errno),
            None => self.errno.fmt(f),
        }
    }
}

impl std::error::Error for Rejection {}

//! Sends probes through raw sockets. Answers wait in the kernel until the round ends, so they wake no task.

use nodeagent_core::paths::{Answer, Probe, Sender};
use rustix::io::Errno;
use rustix::net::{
    self, AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, ipproto, sockopt,
};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;

/// For so many rounds, a TCP probe can still be answered.
const PATIENCE: u32 = 3;
/// For so many rounds, the echoes to an address share an entry of the connection tracking.
const FLOW_ROUNDS: u32 = 25;
const QUEUE_BYTES: usize = 1 << 20;
/// So many packets are read from a socket in one round. It also gets those of other programs.
const MAX_PACKETS: usize = 4096;
/// Enough for the headers of an ICMP error and of the packet that it quotes.
const HEADER_BYTES: usize = 160;

pub(super) struct Sockets {
    sender: Sender,
    icmp: OwnedFd,
    /// The open TCP probes, each with its round.
    pending: Vec<(u32, Pending)>,
    round: u32,
}

enum Pending {
    /// The holder keeps other programs from the port. It doesn't listen, so the kernel resets the answer.
    Syn {
        raw: OwnedFd,
        port: u16,
        _holder: OwnedFd,
    },
    Agent(OwnedFd, Ipv4Addr),
}

impl Sockets {
    pub fn open(source: Ipv4Addr, random: u64) -> io::Result<Self> {
        bound(source, SocketType::STREAM)?;
        let icmp = socket(SocketType::RAW, Some(ipproto::ICMP))?;
        // Forcing the size fails in a user namespace.
        sockopt::set_socket_recv_buffer_size_force(&icmp, QUEUE_BYTES)
            .or_else(|_| sockopt::set_socket_recv_buffer_size(&icmp, QUEUE_BYTES))?;
        let [first, second, flow, ..] = random.to_le_bytes();
        Ok(Self {
            sender: Sender {
                source,
                cookie: [first, second],
                flow,
            },
            icmp,
            pending: Vec::new(),
            round: 0,
        })
    }

    /// Fails if this machine can't probe. A packet that its routes or its firewall refuse is a lost probe.
    pub fn send(&mut self, probes: &[Probe]) -> io::Result<()> {
        self.round = self.round.wrapping_add(1);
        if self.round.is_multiple_of(FLOW_ROUNDS) {
            self.sender.flow = self.sender.flow.wrapping_add(1);
        }
        // Packets to a dead neighbour stay in their socket's buffer, so each round has a new one.
        let out = socket(SocketType::RAW, Some(ipproto::RAW))?;
        for probe in probes {
            let pending = match *probe {
                Probe::Echo { kind, to, via, size } => {
                    let packet = self.sender.echo(kind, to, size);
                    let _lost = net::sendto(&out, &packet, SendFlags::empty(), &SocketAddrV4::new(via, 0));
                    continue;
                }
                Probe::Syn(to) => {
                    let holder = bound(self.sender.source, SocketType::STREAM)?;
                    let port = SocketAddrV4::try_from(net::getsockname(&holder)?)?.port();
                    let raw = bound(self.sender.source, SocketType::RAW)?;
                    let _lost = net::connect(&raw, &to)
                        .and_then(|()| net::send(&raw, &self.sender.syn(port, to), SendFlags::empty()));
                    Pending::Syn {
                        raw,
                        port,
                        _holder: holder,
                    }
                }
                Probe::Agent(to) => {
                    let stream = socket(SocketType::STREAM, None)?;
                    let _in_progress = net::connect(&stream, &to);
                    Pending::Agent(stream, *to.ip())
                }
            };
            self.pending.push((self.round, pending));
        }
        Ok(())
    }

    pub fn answers(&mut self) -> Vec<Answer> {
        let mut answers = receive(&self.icmp, |packet| self.sender.echo_answer(packet));
        self.pending.retain(|(round, pending)| {
            let answer = pending.answer();
            answers.extend(answer);
            answer.is_none() && self.round.wrapping_sub(*round) + 1 < PATIENCE
        });
        answers
    }
}

impl Pending {
    fn answer(&self) -> Option<Answer> {
        match self {
            Self::Syn { raw, port, .. } => receive(raw, |packet| Sender::syn_answer(*port, packet)).pop(),
            Self::Agent(stream, to) if net::getpeername(stream).is_ok() => Some(Answer::Accepted(*to)),
            Self::Agent(stream, to) => {
                (sockopt::socket_error(stream) == Ok(Err(Errno::CONNREFUSED))).then_some(Answer::Refused(*to))
            }
        }
    }
}

fn socket(kind: SocketType, protocol: Option<Protocol>) -> io::Result<OwnedFd> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    Ok(net::socket_with(AddressFamily::INET, kind, flags, protocol)?)
}

/// Returns a socket for TCP. Fails if the machine doesn't have the address.
fn bound(address: Ipv4Addr, kind: SocketType) -> io::Result<OwnedFd> {
    let socket = socket(kind, Some(ipproto::TCP))?;
    net::bind(&socket, &SocketAddrV4::new(address, 0))?;
    Ok(socket)
}

fn receive(socket: &OwnedFd, decode: impl Fn(&[u8]) -> Option<Answer>) -> Vec<Answer> {
    let mut packet = [0_u8; HEADER_BYTES];
    let packets = std::iter::from_fn(|| {
        let (length, _) = net::recv(socket, &mut packet[..], RecvFlags::empty()).ok()?;
        Some(decode(&packet[..length]))
    });
    packets.take(MAX_PACKETS).flatten().collect()
}

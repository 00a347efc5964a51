//! Finds free ports on the loopback address, and keeps them free until their server listens.

use anyhow::Context as _;
use std::net::{Ipv4Addr, SocketAddr};
use tokio::net::TcpSocket;

/// A socket that is bound but doesn't listen. The kernel assigns its port to nobody else, but a server that
/// asks for it with `SO_REUSEADDR` gets it (socket(7)).
pub struct Reservation {
    _socket: TcpSocket,
    pub address: SocketAddr,
}

impl Reservation {
    /// Reserves `port` if it is free, and otherwise any port.
    pub fn preferring(port: u16) -> anyhow::Result<Self> {
        Self::new(port).or_else(|_| Self::any())
    }

    pub fn any() -> anyhow::Result<Self> {
        Self::new(0).context("failed to find a free port on 127.0.0.1")
    }

    fn new(port: u16) -> std::io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
        Ok(Self {
            address: socket.local_addr()?,
            _socket: socket,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Reservation;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_server_gets_its_reserved_port_and_the_next_one_another() {
        let first = Reservation::any().unwrap();
        let port = first.address.port();
        let server = TcpListener::bind(first.address).await.unwrap();
        assert_ne!(Reservation::preferring(port).unwrap().address, first.address);
        drop(server);
        assert_eq!(Reservation::preferring(port).unwrap().address, first.address);
    }
}

//! Connects to machines by name over real sockets, as the simulation's clients do.

use crate::places::address;
use async_trait::async_trait;
use std::io;
use std::net::IpAddr;
use support::tls::ClientTls;
use support::{BoxedIo, Listener, Network, TokioNetwork};

/// The port on which the store listens for clients.
const STORE: &str = "2379";

/// Resolves `store-2:2379` to the address of the namespace. Addresses stay unchanged.
pub struct Named {
    /// The names of the machines, by number.
    pub names: Vec<&'static str>,
    /// The certificates for a store that requires TLS.
    /// The recorders use plain connections and know nothing about it.
    pub store_tls: Option<ClientTls>,
}

#[async_trait]
impl Network for Named {
    async fn connect(&self, target: &str) -> io::Result<BoxedIo> {
        let unknown = || io::Error::new(io::ErrorKind::NotFound, format!("no machine for {target}"));
        let (name, port) = target.rsplit_once(':').ok_or_else(unknown)?;
        if name.parse::<IpAddr>().is_ok() {
            return TokioNetwork.connect(target).await;
        }
        let place = self.names.iter().position(|known| *known == name);
        let found = format!("{}:{port}", address(place.ok_or_else(unknown)?));
        let stream = TokioNetwork.connect(&found).await?;
        match &self.store_tls {
            Some(tls) if port == STORE => tls.connect(&found, stream).await,
            _ => Ok(stream),
        }
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        TokioNetwork.listen(address).await
    }
}

//! Connects to machines by name over real sockets, as the simulation's clients do.

use crate::places::address;
use async_trait::async_trait;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use support::{BoxedIo, Env, Listener, Network, Random, TokioNetwork};

/// Returns a source of environments for clients.
pub fn environments(seed: u64, names: &[&'static str]) -> impl Fn() -> Env {
    let names = names.to_vec();
    let net = Arc::new(Named { names });
    let random = Random::seeded(seed);
    move || Env {
        net: net.clone(),
        random: random.fork(),
        ..Env::production()
    }
}

/// Resolves `store-2:2379` to the address of the namespace. Addresses stay unchanged.
struct Named {
    /// The names of the machines, by number.
    names: Vec<&'static str>,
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
        TokioNetwork.connect(&found).await
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        TokioNetwork.listen(address).await
    }
}

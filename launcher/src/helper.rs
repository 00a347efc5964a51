//! The processes that the launcher starts, as `trireme enclosure container ARGUMENT...`.
//! All but `forward` run in the container.

use crate::{attendant, forwarder, relay};
use anyhow::{Context as _, bail};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::Duration;

/// A node responds within milliseconds, unless a fault was injected.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// # Errors
/// When the arguments are of another release, or the process fails.
pub fn run(arguments: &[String]) -> anyhow::Result<()> {
    // A relay has two sockets for each connection, and a cluster's processes inherit the limit.
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = maximum;
    let _stays_lower = setrlimit(Resource::Nofile, Rlimit { current, maximum });
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve", port] => {
            // The engine delivers the connections of a published port to the container's own address.
            let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port.parse()?));
            relay::directly(listener.context("failed to listen for the API")?, relay::API)
        }
        ["attend", id] => attendant::attend(id),
        ["run", id] => attendant::run(id),
        ["probe", target] => Ok(TcpStream::connect_timeout(&target.parse()?, PROBE_TIMEOUT).map(drop)?),
        ["connect", target] => relay::connect(target.parse()?),
        ["forward", name, target] => forwarder::forward(name, target.parse()?),
        _ => bail!("the image and the client are of different releases"),
    }
}

//! Turns the `host:port` of servers and store members into addresses.

use futures::future::join_all;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// Bounds the time for which a silent name server delays a start.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the servers that are given by address.
pub fn literal_addresses(servers: &[String]) -> BTreeSet<SocketAddr> {
    servers.iter().filter_map(|server| server.parse().ok()).collect()
}

/// Also asks the machine's resolver for names, and leaves out those that it doesn't know.
/// Simulations can't use this.
pub async fn resolve(servers: &[String]) -> BTreeSet<SocketAddr> {
    let lookup = |server: String| timeout(LOOKUP_TIMEOUT, lookup_host(server));
    let answers = join_all(servers.iter().cloned().map(lookup)).await;
    answers
        .into_iter()
        .filter_map(|answer| answer.ok()?.ok())
        .flatten()
        .collect()
}

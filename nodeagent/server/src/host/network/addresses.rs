//! The addresses that the agent gives the machine, for cluster DNS.

use super::tools::{batch, links};
use ipnet::IpNet;
use std::io;
use std::net::{IpAddr, UdpSocket};
use tokio::sync::Mutex;

/// Marks them, so that they can be removed without the agent's configuration.
pub(super) const LABEL: &str = "lo:trireme";

/// Makes `wanted` the machine's own, and removes those that the agent needs no more. Returns whether it added any.
pub(crate) async fn claim(wanted: &[IpAddr]) -> io::Result<bool> {
    // The DNS server and the upkeep both call this when the agent starts.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());
    let _guard = ONE_AT_A_TIME.lock().await;
    let links = links().await?;
    let loopback = links.get("lo").cloned().unwrap_or_default();
    let (present, labelled) = (Vec::from_iter(loopback.addresses()), loopback.labelled(LABEL));
    let wanted: Vec<IpNet> = wanted.iter().copied().map(IpNet::from).collect();
    let stale = labelled.iter().filter(|address| !wanted.contains(address));
    let mut commands: Vec<String> = stale
        .map(|address| format!("address del {address} dev lo"))
        .collect();
    for address in &wanted {
        match (address, present.contains(address)) {
            (IpNet::V6(_), false) => commands.push(format!("address add {address} dev lo")),
            // A label can't be added later.
            (IpNet::V4(_), is_present) if !labelled.contains(address) => {
                commands.extend(is_present.then(|| format!("address del {address} dev lo")));
                commands.push(format!("address add {address} dev lo label {LABEL}"));
            }
            _ => {}
        }
    }
    batch("ip", &commands).await?;
    Ok(wanted.iter().any(|address| !present.contains(address)))
}

/// A quick check without a process. It notices nothing on a machine that allows sockets on foreign addresses.
pub(crate) fn is_lost(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

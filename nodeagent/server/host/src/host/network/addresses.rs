//! Assigns the cluster DNS addresses to the machine's loopback device.

use super::kernel::{apply, links};
use ipnet::IpNet;
use netlink::{Address, Change, Scope, Verb};
use std::io;
use std::net::IpAddr;
use tokio::sync::Mutex;

/// The label on the addresses that the agent adds.
/// Cleanup finds them by this label, without needing the configuration.
pub(super) const LABEL: &str = "lo:trireme";

/// Assigns `wanted` to the loopback device, and removes the agent's other addresses.
/// Returns whether it added any.
pub async fn claim(wanted: &[IpAddr]) -> io::Result<bool> {
    // The DNS server and the network reconciler both call this when the agent starts.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());
    let _guard = ONE_AT_A_TIME.lock().await;
    let links = links().await?;
    let loopback = links.get("lo").cloned().unwrap_or_default();
    let present: Vec<_> = loopback.subnets().collect();
    let labelled = loopback
        .addresses
        .iter()
        .filter(|address| address.label.as_deref() == Some(LABEL));
    let labelled: Vec<_> = labelled.map(|address| address.net).collect();
    let change = |verb, address: Address| Change::Address(verb, "lo".to_owned(), address);
    let wanted: Vec<IpNet> = wanted.iter().copied().map(IpNet::from).collect();
    let stale = labelled.iter().filter(|address| !wanted.contains(address));
    let mut changes: Vec<Change> = stale
        .map(|address| change(Verb::Delete, Address::from(*address)))
        .collect();
    for address in &wanted {
        match (address, present.contains(address)) {
            (IpNet::V6(_), false) => changes.push(change(Verb::Add, Address::from(*address))),
            // An existing address can't be labelled, so it is removed and added again.
            (IpNet::V4(_), is_present) if !labelled.contains(address) => {
                changes.extend(is_present.then(|| change(Verb::Delete, Address::from(*address))));
                // Use host scope. Otherwise the kernel would pick this address as the source of packets on
                // devices that have no address, such as Calico's.
                let address = Address {
                    scope: Scope::HOST,
                    label: Some(LABEL.to_owned()),
                    ..Address::from(*address)
                };
                changes.push(change(Verb::Add, address));
            }
            _ => {}
        }
    }
    apply(changes).await?;
    Ok(wanted.iter().any(|address| !present.contains(address)))
}

/// Checks cheaply, without listing the devices, whether the machine has lost `address`.
pub fn is_lost(address: IpAddr) -> bool {
    !support::ip::is_local(address)
}

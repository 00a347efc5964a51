//! Decides whether a ready pod has lost its network, from the tables in `/proc/PID/net`.
//!
//! The tables only raise a suspicion, because a sandbox with its own kernel takes the address for itself.
//! The port check confirms it with a connection. The rounds and the pace of warnings are the same.
//!
//! Nothing is restarted. Pods with the devices of a VM or a VPN aren't judged.

use crate::port_check::{LONG_PAUSE, PAUSE, QUICK_CHECKS};
use std::net::IpAddr;

/// The reason of the warning.
pub const NETWORK_LOST: &str = "NetworkLost";
/// Runtimes give this name to the interface of the pod network.
const INTERFACE: &str = "eth0";
/// The loopback, and the devices that loaded tunnel modules put into every namespace.
const UNUSED: &str = "lo tunl0 sit0 ip6tnl0 gre0 gretap0 erspan0 ip6gre0 ip_vti0 ip6_vti0";

/// What a pod's network namespace lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LinkFault {
    #[error("The pod's interface eth0 is gone")]
    NoInterface,
    #[error("The pod no longer has its address {0}")]
    NoAddress(IpAddr),
    #[error("The pod's interface eth0 is down or has no route")]
    NoRoute,
}

impl LinkFault {
    /// Returns the tables that [`Self::find`] needs: devices, addresses and routes.
    pub fn tables(address: IpAddr) -> [&'static str; 3] {
        match address {
            IpAddr::V4(_) => ["dev", "fib_trie", "route"],
            IpAddr::V6(_) => ["dev", "if_inet6", "ipv6_route"],
        }
    }

    /// A namespace with further devices isn't judged: a VM or a VPN may have taken over, or it is the node's.
    pub fn find(address: IpAddr, [devices, addresses, routes]: [&str; 3]) -> Option<Self> {
        let names: Vec<_> = devices
            .lines()
            .filter_map(|line| Some(line.split_once(':')?.0.trim()))
            .collect();
        let is_plain = |name: &&str| {
            let is_of_multus = name
                .strip_prefix("net")
                .is_some_and(|rest| rest.parse::<u8>().is_ok());
            *name == INTERFACE || is_of_multus || UNUSED.split(' ').any(|unused| unused == *name)
        };
        if names.is_empty() || !names.iter().all(is_plain) {
            return None;
        }
        let has = |table: &str, word: &str| table.split_whitespace().any(|one| one == word);
        let written = match address {
            IpAddr::V4(address) => address.to_string(),
            IpAddr::V6(address) => format!("{:032x}", address.to_bits()),
        };
        match (names.contains(&INTERFACE), has(addresses, &written)) {
            (false, false) => Some(Self::NoInterface),
            (true, false) => Some(Self::NoAddress(address)),
            (true, true) if !has(routes, INTERFACE) => Some(Self::NoRoute),
            _ => None,
        }
    }
}

/// What is known about the network of one pod, for as long as the same containers run in it.
#[derive(Default)]
pub struct LinkCheck {
    /// A process in the pod's network, if the last check found nothing. It saves a call of the runtime.
    pub pid: Option<u32>,
    round: u64,
    /// The checks in a row that have confirmed a fault.
    failures: u64,
}

impl LinkCheck {
    /// Begins a round. Returns whether to check in it.
    pub fn is_due(&mut self) -> bool {
        self.round += 1;
        let pause = if self.failures > QUICK_CHECKS {
            LONG_PAUSE
        } else {
            PAUSE
        };
        let is_due = self.round >= pause;
        if is_due {
            self.round = 0;
        }
        is_due
    }

    /// Ends a check. Returns the fault, if the check before it failed too.
    pub fn conclude(&mut self, fault: Option<LinkFault>) -> Option<LinkFault> {
        self.failures = if fault.is_some() { self.failures + 1 } else { 0 };
        fault.filter(|_| self.failures > 1)
    }
}

#[cfg(test)]
mod tests {
    use super::LinkCheck;
    use super::LinkFault::{self, NoAddress, NoInterface, NoRoute};

    #[test]
    fn only_a_plain_namespace_that_lacks_something_is_suspected() {
        let [v4, v6] = ["10.244.0.3", "fd00::3"].map(|text| text.parse().unwrap());
        let own = "  |-- 10.244.0.3\n     /32 host LOCAL";
        let own_v6 = "fd000000000000000000000000000003 02 40 00 82     eth0";
        let route = "Iface\tDestination\neth0\t00000000";
        for (address, devices, addresses, routes, expected) in [
            (v4, "lo eth0", own, route, None),
            (v6, "lo eth0", own_v6, "00000001 eth0", None),
            (v4, "lo eth0 net1 tunl0", own, route, None),
            (v4, "lo", "", "", Some(NoInterface)),
            (v4, "lo net1 tunl0", "", "net1", Some(NoInterface)),
            (v4, "lo net1", own, "net1", None),
            (v4, "lo eth0", "|-- 10.244.0.30", route, Some(NoAddress(v4))),
            (v6, "lo eth0", "", "", Some(NoAddress(v6))),
            (v4, "lo eth0", own, "Iface", Some(NoRoute)),
            (v4, "lo eth0 tun0", own, "tun0", None),
            (v4, "lo eth0 eth0-nic k6t-eth0 tap0", "", "", None),
            (v4, "lo ens3 cni0", "", "ens3", None),
            (v4, "", "", "", None),
        ] {
            let lines: Vec<_> = devices
                .split_whitespace()
                .map(|name| format!("  {name}: 0 0"))
                .collect();
            let table = format!("Inter-|   Receive\n{}", lines.join("\n"));
            let found = LinkFault::find(address, [table.as_str(), addresses, routes]);
            assert_eq!(found, expected, "{devices}, {addresses}");
        }
    }

    #[test]
    fn only_a_lasting_fault_is_reported_and_ever_less_often() {
        let mut check = LinkCheck::default();
        for fault in [Some(NoRoute), None, Some(NoRoute), None] {
            assert_eq!(check.conclude(fault), None);
        }
        let rounds = (1..=125).filter(|_| check.is_due() && check.conclude(Some(NoRoute)).is_some());
        assert_eq!(
            rounds.into_iter().collect::<Vec<_>>(),
            (6..=63).step_by(3).chain([93, 123]).collect::<Vec<_>>()
        );
    }
}

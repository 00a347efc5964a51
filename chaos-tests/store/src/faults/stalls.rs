//! Faults that hold up work without an error: hung or filled disks, dropped large packets and stopped clocks.
//! Also the faults of nodes. They can overlap, so an effect ends only with the last fault that has it.

use super::Faults;
use crate::fault_kind::FaultKind;
use crate::monotonic_clocks::Rate;

/// The room on a disk that nothing has filled.
pub(super) const AMPLE_ROOM: u64 = 50 << 30;
/// A member's whole reserve, with which it still stores entries.
const RESERVE: u64 = 64 << 20;

/// An effect of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stall {
    Syncs(&'static str),
    Applies(&'static str),
    /// The room that is left on the host's disk.
    Room(&'static str, u64),
    /// From the first host to the second.
    LargePackets(&'static str, &'static str),
    Clock(&'static str, Rate),
    Node(&'static str, FaultKind),
}

impl Faults {
    pub(super) fn begin_stalls(&mut self, number: u64, kind: FaultKind, hosts: &[&'static str]) {
        let stalls: Vec<Stall> = hosts.iter().flat_map(|host| self.stalls_of(kind, host)).collect();
        self.stalls.insert(number, stalls.clone());
        for stall in stalls {
            self.switch(stall);
        }
    }

    pub(super) fn end_stalls(&mut self, number: u64) {
        for stall in self.stalls.remove(&number).unwrap_or_default() {
            self.switch(stall);
        }
    }

    fn stalls_of(&self, kind: FaultKind, host: &'static str) -> Vec<Stall> {
        match kind {
            FaultKind::HungSyncs | FaultKind::HungDisks => vec![Stall::Syncs(host)],
            FaultKind::HungApplies => vec![Stall::Applies(host)],
            FaultKind::HungDisk => vec![Stall::Syncs(host), Stall::Applies(host)],
            FaultKind::FilledDisk => {
                let is_reserve_used_up = self.random.below(0..3) == 0;
                vec![Stall::Room(host, if is_reserve_used_up { 0 } else { RESERVE })]
            }
            FaultKind::BlackHole => {
                let is_mutual = self.random.below(0..2) == 0;
                let mut stalls = Vec::new();
                for other in self.members().into_iter().filter(|other| *other != host) {
                    stalls.push(Stall::LargePackets(host, other));
                    stalls.extend(is_mutual.then_some(Stall::LargePackets(other, host)));
                }
                stalls
            }
            FaultKind::Suspend | FaultKind::SuspendLeader => vec![Stall::Clock(host, Rate::Suspended)],
            FaultKind::Freeze => vec![Stall::Clock(host, Rate::Frozen)],
            // No clock is too fast: that would end leases early, in etcd as well.
            FaultKind::SlowClock => {
                let percent = self.random.below(50..100).cast_signed();
                vec![Stall::Clock(host, Rate::Percent(percent))]
            }
            _ => vec![Stall::Node(host, kind)],
        }
    }

    /// Turns the effect on or off, as the active faults require.
    fn switch(&self, stall: Stall) {
        let active = || self.stalls.values().flatten().copied();
        let is_active = active().any(|other| other == stall);
        match stall {
            Stall::Syncs(host) => self.targets.disks[host].hang_syncs(is_active),
            Stall::Applies(host) => self.targets.disks[host].hang_applies(is_active),
            Stall::Room(host, _) => {
                let rooms = active().filter_map(|other| match other {
                    Stall::Room(of, room) if of == host => Some(room),
                    _ => None,
                });
                self.targets.disks[host].report_room(rooms.min().unwrap_or(AMPLE_ROOM));
            }
            Stall::LargePackets(from, to) => self
                .targets
                .network_model
                .drop_large_packets((from, to), is_active),
            Stall::Clock(host, _) => {
                let rates = active().filter_map(|other| match other {
                    Stall::Clock(of, rate) if of == host => Some(rate),
                    _ => None,
                });
                self.clocks.set(host, rates.min().unwrap_or(Rate::Normal));
            }
            Stall::Node(host, kind) => (self.on_node_fault)(host, kind, is_active),
        }
    }
}

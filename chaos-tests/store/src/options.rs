//! The options of a world. The seed determines all of them, and each can be set by hand.

use crate::environment::Environment;
use crate::fault_kind::FaultKind;
use crate::members::SHORT_LOG;
use crate::numbers::{one_of, parse_numbers};
use crate::trouble::{Trouble, draw};
use anyhow::bail;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use support::Random;

/// The bandwidths in kbit/s that a seed may draw. They are low, so that little data is enough to fill a link.
const NARROW: [u64; 2] = [2_000, 6_000];

/// How many clients of each kind there are, and how busy they are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Workload {
    pub etcd_users: usize,
    pub kubernetes_users: usize,
    pub lease_holders: usize,
    /// Whether a client abandons a long lease, as API servers do with those of Events.
    pub events: bool,
    pub watchers: usize,
    /// The mean pause between two requests of a client.
    pub pace: Duration,
    pub transfers: bool,
    pub compactions: bool,
    /// Number of operators who remove members and add new ones in their places.
    pub replacements: bool,
    /// The number of clients that write to each member without a pause, to measure failovers.
    /// No seed has any.
    pub probers: usize,
    /// How many KiB a client with large values writes in a second.
    pub bulk_kib: usize,
}

/// The description of a world.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    pub seed: u64,
    /// Number of store members: 1, 3 or 5.
    pub members: usize,
    pub trouble: Trouble,
    pub workload: Workload,
    /// A member truncates its log after this many entries. Few, so that lagging members need snapshots.
    pub snapshot_entries: u64,
    /// The longest election timeout. No seed changes the default.
    pub election: Option<Duration>,
    /// Whether the leader serves reads under a lease, which needs correct clocks.
    pub lease_reads: bool,
}

impl Options {
    /// What `seed` determines for a store of this size. Some worlds leave out whole kinds of faults, because
    /// a frequent fault can hide the effects of another one (swarm testing).
    pub fn from_seed(seed: u64, members: usize) -> Self {
        // Use a separate generator, so that options don't change what the world draws later.
        let random = Random::seeded(seed ^ 0x9e37_79b9_7f4a_7c15);
        let one_of = |choices: &[u64]| one_of(&random, choices);
        let concerned = |(kind, _): &(FaultKind, u64)| members > 1 || kind.concerns_one_member();
        let few = |range: std::ops::Range<u64>| usize::try_from(random.below(range)).unwrap_or(0);
        let lasts = Duration::from_secs(random.below(8..20));
        let pace = Duration::from_millis(one_of(&[300, 800, 2_000]));
        let mut faults = BTreeMap::new();
        faults.extend(draw(&random, FaultKind::ALL, &[0, 0, 1, 2, 4]).filter(concerned));
        let mut workload = Workload {
            etcd_users: few(1..4),
            kubernetes_users: few(1..4),
            lease_holders: few(0..3),
            events: false,
            watchers: few(0..3),
            pace: Duration::from_millis(one_of(&[10, 30, 100])),
            transfers: random.below(0..2) == 0 && members > 1,
            compactions: random.below(0..3) > 0,
            replacements: false,
            probers: 0,
            bulk_kib: 0,
        };
        let mut snapshot_entries = one_of(&[SHORT_LOG, 200, 5_000]);
        faults.extend(draw(&random, FaultKind::LATER, &[0, 0, 0, 1, 2]).filter(concerned));
        workload.replacements = random.below(0..3) == 0 && members > 1;
        faults.extend(draw(&random, FaultKind::LATEST, &[0, 0, 0, 1, 2]).filter(concerned));
        faults.extend(draw(&random, FaultKind::PARTIAL, &[0, 0, 0, 0, 1, 2]).filter(concerned));
        faults.extend(draw(&random, FaultKind::DISK_LOSSES, &[0, 0, 0, 0, 1]).filter(concerned));
        let environment = Environment::from_seed(seed, &NARROW);
        // The bulk writer uses an eighth of a link's bandwidth.
        workload.bulk_kib = environment.kbit_per_second.map_or(0, |kbit| kbit as usize / 64);
        faults.extend(draw(&random, FaultKind::STALLS, &[0, 0, 0, 0, 0, 2]).filter(concerned));
        faults.extend(draw(&random, FaultKind::CLOCKS, &[0, 0, 0, 1, 2]).filter(concerned));
        let long = FaultKind::TRIALS.into_iter().chain([FaultKind::LoseQuorum]);
        faults.extend(draw(&random, long, &[0, 0, 0, 0, 0, 0, 0, 2]).filter(concerned));
        let lease_reads = random.below(0..4) == 0;
        workload.events = random.below(0..3) == 0;
        faults.retain(|kind, _| !(lease_reads && kind.is_about_clocks()));
        // Only on a LAN do clients write fast enough to outrun a snapshot.
        faults.retain(|kind, _| *kind != FaultKind::SlowSnapshot || environment.is_lan());
        if faults.contains_key(&FaultKind::SlowSnapshot) {
            snapshot_entries = SHORT_LOG;
        }
        if faults.contains_key(&FaultKind::BlackHole) {
            workload.bulk_kib = workload.bulk_kib.max(4);
        }
        let mut trouble = Trouble {
            environment,
            lasts,
            pace,
            faults,
            injected_bug: None,
        };
        trouble.make_room(stall_limit(&environment));
        Self {
            seed,
            members,
            trouble,
            workload,
            snapshot_entries,
            election: None,
            lease_reads,
        }
    }
}

/// How long a healthy majority may acknowledge no write. On a LAN, this is the time in which a
/// connection that a fault has broken is given up, and several elections. On a narrow link, a
/// member may have to catch up first.
pub(crate) fn stall_limit(environment: &Environment) -> Duration {
    let catching_up = Duration::from_secs(8) * u32::from(environment.kbit_per_second.is_some());
    Duration::from_secs(8) + environment.slack() * 4 + catching_up
}

impl fmt::Display for Workload {
    /// In the format of `--workload`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "etcd={},kubernetes={},leases={},events={},watchers={},pace-ms={},transfers={},compactions={},replacements={},probers={},bulk-kib={}",
            self.etcd_users,
            self.kubernetes_users,
            self.lease_holders,
            u8::from(self.events),
            self.watchers,
            self.pace.as_millis(),
            u8::from(self.transfers),
            u8::from(self.compactions),
            u8::from(self.replacements),
            self.probers,
            self.bulk_kib
        )
    }
}

impl Workload {
    /// Changes the numbers in `text` (`etcd=2,pace-ms=30`) and keeps the others.
    ///
    /// # Errors
    /// When a name is unknown or a number is invalid.
    pub fn change(&mut self, text: &str) -> anyhow::Result<()> {
        for (name, count) in parse_numbers(text)? {
            match name {
                "etcd" => self.etcd_users = count,
                "kubernetes" => self.kubernetes_users = count,
                "leases" => self.lease_holders = count,
                "events" => self.events = count > 0,
                "watchers" => self.watchers = count,
                "pace-ms" => self.pace = Duration::from_millis(count.max(1) as u64),
                "transfers" => self.transfers = count > 0,
                "compactions" => self.compactions = count > 0,
                "probers" => self.probers = count,
                "bulk-kib" => self.bulk_kib = count,
                "replacements" => self.replacements = count > 0,
                _ => bail!("a workload has no `{name}`"),
            }
        }
        Ok(())
    }
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "seed {}: {} members, {}, log cut at {}, workload [{}]",
            self.seed, self.members, self.trouble, self.snapshot_entries, self.workload
        )?;
        f.write_str(if self.lease_reads { ", lease reads" } else { "" })
    }
}

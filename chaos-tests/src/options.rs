//! The options of a simulation run. The seed determines all of them, and each can be overridden.

use crate::tenants::TenantKind;
use crate::topology::{Machine, Topology};
use chaos_store::{Environment, FaultKind, Trouble, draw, one_of, parse_numbers};
use clap::ValueEnum;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;
use support::Random;

/// The bandwidths in kbit/s that a seed may draw.
const NARROW: [u64; 2] = [10_000, 50_000];

/// How many users of each kind there are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Workload {
    pub deployments: usize,
    pub stateful_sets: usize,
    pub counters: usize,
    /// Users who share one object by server-side apply.
    pub appliers: usize,
    /// Deployments that nobody changes.
    pub steady: usize,
    /// Users of a custom resource with a quota and webhooks.
    pub boats: usize,
}

/// How the store is recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Recovery {
    /// From a backup, and in some worlds again from the same one
    Restore,
    /// From a member that had stopped before the others
    ResetQuorum,
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Restore => "restore",
            Self::ResetQuorum => "reset-quorum",
        })
    }
}

/// A fault of the leaders of the scheduler and the controllers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LeaderFault {
    /// A user keeps deleting their Leases
    Deposed,
    /// The first scheduler renews its Lease, but reaches nothing else
    Blind,
}

/// The description of a world.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    pub seed: u64,
    pub topology: Topology,
    pub nodes: usize,
    /// Faults hit only machines whose names begin with one of these. Empty: all machines.
    pub victims: Vec<String>,
    pub trouble: Trouble,
    pub workload: Workload,
    pub tenants: BTreeSet<TenantKind>,
    /// Users whose calls are all compared with what was stored.
    pub editors: usize,
    /// A disaster recovery scenario that replaces faults and users. It is never chosen by a seed.
    pub recovery: Option<Recovery>,
    /// It is never chosen by a seed.
    pub leaders: Option<LeaderFault>,
    /// Whether the API servers have budgets. It is never chosen by a seed.
    pub has_budgets: bool,
}

impl Options {
    /// Derives the options for a topology from `seed`. Some worlds leave out whole kinds of faults, because a
    /// frequent fault can hide the effects of another one (swarm testing).
    pub fn from_seed(seed: u64, topology: Topology, nodes: usize) -> Self {
        let random = Random::seeded(seed ^ 0x517c_c1b7_2722_0a95);
        let one_of = |choices: &[u64]| one_of(&random, choices);
        let few = |range: std::ops::Range<u64>| usize::try_from(random.below(range)).unwrap_or(0);
        let mut faults = BTreeMap::new();
        faults.extend(draw(&random, FaultKind::for_clusters(), &[0, 0, 1, 2, 4]));
        let lasts = Duration::from_secs(random.below(20..40));
        let pace = Duration::from_millis(one_of(&[2_000, 4_000, 8_000]));
        let mut workload = Workload {
            deployments: few(1..4),
            stateful_sets: few(0..3),
            counters: few(1..4),
            appliers: 0,
            steady: 0,
            boats: 0,
        };
        faults.extend(draw(&random, FaultKind::later_of_clusters(), &[0, 0, 0, 1, 2]));
        workload.appliers = few(0..4);
        faults.extend(draw(&random, FaultKind::latest_of_clusters(), &[0, 0, 0, 1, 2]));
        workload.boats = usize::try_from(one_of(&[0, 0, 3, 5])).unwrap_or(0);
        faults.extend(draw(&random, FaultKind::PARTIAL, &[0, 0, 0, 0, 1, 2]));
        let editors = usize::try_from(one_of(&[0, 2, 4])).unwrap_or(0);
        faults.extend(draw(&random, FaultKind::STALLS, &[0, 0, 0, 0, 0, 1]));
        faults.extend(draw(&random, FaultKind::CLOCKS, &[0, 0, 0, 0, 1, 2]));
        faults.extend(draw(&random, FaultKind::NODE_FAULTS, &[0, 0, 0, 1, 2]));
        let mut kinds = TenantKind::value_variants().to_vec();
        kinds.retain(|kind| *kind != TenantKind::Applications);
        kinds.sort_by_cached_key(|_| random.u64());
        let mut tenants: BTreeSet<_> = kinds.into_iter().take(few(0..4)).collect();
        // Tenants take the place of other users, so that all worlds cost about the same.
        workload.deployments = workload.deployments.saturating_sub(tenants.len()).max(1);
        if tenants.len() > 1 {
            workload.stateful_sets = workload.stateful_sets.min(1);
            workload.boats = 0;
        }
        // This tenant is idle after its start, so it takes no place.
        tenants.extend((few(0..3) == 0).then_some(TenantKind::Applications));
        let mut trouble = Trouble {
            environment: Environment::from_seed(seed, &NARROW),
            lasts,
            pace,
            faults,
            injected_bug: None,
        };
        trouble.make_room(stall_limit(&trouble.environment));
        Self {
            seed,
            topology,
            nodes,
            victims: Vec::new(),
            trouble,
            editors,
            recovery: None,
            leaders: None,
            has_budgets: false,
            workload,
            tenants,
        }
    }

    /// The tenants in the format of `--tenants`.
    pub(crate) fn tenant_names(&self) -> String {
        self.tenants
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(",")
    }

    /// The machines that faults may hit.
    pub fn victims<'a>(&self, machines: &'a [Machine]) -> impl Iterator<Item = &'a Machine> {
        let is_selected = |machine: &&Machine| {
            let mut beginnings = self.victims.iter();
            self.victims.is_empty() || beginnings.any(|begins| machine.name.starts_with(begins))
        };
        machines.iter().filter(is_selected)
    }
}

/// How long a healthy majority may acknowledge no write, and a watch may be silent. On a LAN, this is the
/// time in which an API server gives up a broken connection, and then a store that it can't reach.
pub(crate) fn stall_limit(environment: &Environment) -> Duration {
    Duration::from_secs(18) + environment.slack() * 6
}

impl fmt::Display for Workload {
    /// In the format of `--workload`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "deployments={},stateful-sets={},counters={},appliers={},steady={},boats={}",
            self.deployments, self.stateful_sets, self.counters, self.appliers, self.steady, self.boats
        )
    }
}

impl Workload {
    /// Changes the numbers in `text` (`deployments=2,counters=0`) and keeps the others.
    ///
    /// # Errors
    /// When a name is unknown or a number is invalid.
    pub fn change(&mut self, text: &str) -> anyhow::Result<()> {
        for (name, count) in parse_numbers(text)? {
            match name {
                "deployments" => self.deployments = count,
                "stateful-sets" => self.stateful_sets = count,
                "counters" => self.counters = count,
                "appliers" => self.appliers = count,
                "steady" => self.steady = count,
                "boats" => self.boats = count,
                _ => anyhow::bail!("a workload has no `{name}`"),
            }
        }
        Ok(())
    }
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(recovery) = self.recovery {
            let Self {
                seed,
                topology,
                nodes,
                trouble,
                ..
            } = self;
            let environment = trouble.environment;
            let injected_bug = trouble.injected_bug.unwrap_or("none");
            return write!(
                f,
                "seed {seed}: {topology} with {nodes} nodes, environment [{environment}], {recovery}, injected bug {injected_bug}"
            );
        }
        write!(
            f,
            "seed {}: {} with {} nodes, {}, workload [{}], tenants [{}], {} editors",
            self.seed,
            self.topology,
            self.nodes,
            self.trouble,
            self.workload,
            self.tenant_names(),
            self.editors
        )?;
        f.write_str(if self.has_budgets { ", budgets" } else { "" })
    }
}

//! Runs simulated clusters; see `chaos_store::program`.

use chaos_store::injected_bug::{Bug, CLUSTER_BUGS};
use chaos_store::{Common, Program, program};
use chaos_tests::{LeaderFault, Options, Recovery, Role, TenantKind, Topology, with_role};
use clap::Parser;
use std::process::ExitCode;

// The C library's allocator took a fifth of the time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Run a whole cluster in a deterministic simulation
#[derive(Debug, Clone, Parser)]
struct Arguments {
    #[command(flatten)]
    common: Common,
    /// all-in-one, single, single-external, ha-stacked-3, ha-stacked-5, ha-external-3, ha-external-5 or
    /// apart; `any` lets the seed choose
    #[arg(long, default_value = "any")]
    topology: String,
    /// Number of nodes beside the control plane
    #[arg(long, default_value_t = 2)]
    nodes: usize,
    /// Inject faults only into machines whose names begin with one of these words: `plane,store`, or `node`
    #[arg(long, value_delimiter = ',')]
    victims: Vec<String>,
    /// Number of users whose calls are all compared with what was stored. By default, the seed decides
    #[arg(long)]
    editors: Option<usize>,
    /// Users of one feature each. By default, the seed draws up to three, and with `--workload`
    /// there are none
    #[arg(long, value_delimiter = ',', conflicts_with = "recovery")]
    tenants: Vec<TenantKind>,
    /// Instead of faults and users: lose the whole store, and recover it in this way while the
    /// nodes keep running
    #[arg(long, conflicts_with_all = ["faults", "workload", "editors", "victims", "trouble_ms", "fault_pace_ms"])]
    recovery: Option<Recovery>,
    /// A fault of the leaders of the scheduler and the controllers
    #[arg(long, conflicts_with = "recovery")]
    leaders: Option<LeaderFault>,
    /// Give the API servers budgets for memory, connections and the store
    #[arg(long)]
    budgets: bool,
}

impl Program for Arguments {
    const PACKAGE: &'static str = "chaos-tests";
    const BUGS: &'static [Bug] = CLUSTER_BUGS;
    type World = Options;

    fn common(&self) -> &Common {
        &self.common
    }

    fn world(&self, seed: u64) -> anyhow::Result<Options> {
        let topology = if self.topology == "any" {
            let number = usize::try_from(seed % Topology::ALL.len() as u64).unwrap_or(0);
            match Topology::ALL[number] {
                Topology::AllInOne if self.recovery.is_some() => Topology::Single,
                topology => topology,
            }
        } else {
            Topology::parse(self.topology.as_str())?
        };
        let mut options = Options::from_seed(seed, topology, self.nodes);
        options.victims.clone_from(&self.victims);
        if options.victims(&topology.machines(self.nodes)).next().is_none() {
            anyhow::bail!(
                "{topology} has no machine whose name begins with {}",
                self.victims.join(" or ")
            );
        }
        options.editors = self.editors.unwrap_or(options.editors);
        options.recovery = self.recovery;
        options.leaders = self.leaders;
        if self.leaders == Some(LeaderFault::Blind)
            && with_role(&topology.machines(self.nodes), Role::Scheduler).len() < 2
        {
            anyhow::bail!("a blind scheduler needs a standby; choose another --topology");
        }
        options.has_budgets = self.budgets;
        if self.recovery.is_some() && topology == Topology::AllInOne {
            anyhow::bail!("a recovery needs nodes beside the control plane; choose another --topology");
        }
        self.common.change(&mut options.trouble)?;
        if let Some(text) = &self.common.workload {
            options.workload.change(text)?;
        }
        if self.common.workload.is_some() || !self.tenants.is_empty() {
            options.tenants = self.tenants.iter().copied().collect();
        }
        Ok(options)
    }
}

fn main() -> ExitCode {
    program::main::<Arguments>()
}

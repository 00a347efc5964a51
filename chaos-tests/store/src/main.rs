//! Runs simulated worlds of the store; see `chaos_store::program`.

use chaos_store::injected_bug::{BUGS, Bug};
use chaos_store::{Common, Options, Program, Recheck, program, runner};
use clap::Parser;
use std::process::ExitCode;
use std::time::Duration;

// The C library's allocator took a tenth of the time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Run the store in a deterministic simulation
#[derive(Debug, Clone, Parser)]
struct Arguments {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    recheck: Recheck,
    /// Number of store members
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=5))]
    members: u64,
    #[arg(long)]
    snapshot_entries: Option<u64>,
    /// The longest election timeout
    #[arg(long)]
    election_ms: Option<u64>,
    /// Whether the leader serves reads under a lease. A seed chooses that only if no fault concerns clocks
    #[arg(long)]
    lease_reads: Option<bool>,
}

impl Program for Arguments {
    const PACKAGE: &'static str = "chaos-store";
    const BUGS: &'static [Bug] = BUGS;
    type World = Options;

    fn common(&self) -> &Common {
        &self.common
    }

    fn world(&self, seed: u64) -> anyhow::Result<Options> {
        let mut options = Options::from_seed(seed, usize::try_from(self.members).unwrap_or(3));
        self.common.change(&mut options.trouble)?;
        if let Some(text) = &self.common.workload {
            options.workload.change(text)?;
        }
        options.snapshot_entries = self.snapshot_entries.unwrap_or(options.snapshot_entries);
        options.election = self.election_ms.map(Duration::from_millis);
        let has_wrong_clocks = options.trouble.faults.keys().any(|kind| kind.is_about_clocks());
        options.lease_reads = self
            .lease_reads
            .unwrap_or(options.lease_reads && !has_wrong_clocks);
        Ok(options)
    }
}

fn main() -> ExitCode {
    runner::answer(|arguments: &Arguments| {
        arguments
            .recheck
            .run()
            .unwrap_or_else(|| program::dispatch(arguments))
    })
}

//! Runs simulations that check when members may bootstrap a store; see `chaos_store::bootstrap`.

use anyhow::bail;
use chaos_store::bootstrap::BootstrapWorld;
use chaos_store::injected_bug::{BOOTSTRAP_BUGS, Bug};
use chaos_store::{Common, Options, Program, program};
use clap::Parser;
use std::process::ExitCode;

// The C library's allocator is slower.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Simulate store members that lose most of their disks
#[derive(Debug, Clone, Parser)]
struct Arguments {
    #[command(flatten)]
    common: Common,
    /// Number of store members, 3 or 5. By default, every third world has 5
    #[arg(long)]
    members: Option<usize>,
}

impl Program for Arguments {
    const PACKAGE: &'static str = "chaos-store --bin chaos-founding";
    const BUGS: &'static [Bug] = BOOTSTRAP_BUGS;
    type World = BootstrapWorld;

    fn common(&self) -> &Common {
        &self.common
    }

    fn world(&self, seed: u64) -> anyhow::Result<BootstrapWorld> {
        let members = self.members.unwrap_or(if seed.is_multiple_of(3) { 5 } else { 3 });
        if members != 3 && members != 5 {
            bail!("a store has 3 or 5 members here, not {members}");
        }
        let usual = Options::from_seed(seed, members).trouble;
        let mut changed = usual.clone();
        self.common.change(&mut changed)?;
        let injected_bug = changed.injected_bug.take();
        // These worlds are always on a LAN.
        if changed.environment.is_lan() {
            changed.environment = usual.environment;
        }
        if changed != usual || self.common.workload.is_some() {
            bail!("in these worlds, the seed alone determines what happens");
        }
        Ok(BootstrapWorld {
            seed,
            members,
            injected_bug,
        })
    }
}

fn main() -> ExitCode {
    program::main::<Arguments>()
}

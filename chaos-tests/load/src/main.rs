//! `cargo xtask bench`, `scale` and `floods`.

use chaos_load::{bench, floods, scale};
use clap::Parser;
use test_harness::isolation::Isolation;
use test_harness::nonblocking::interruptible;
use tokio::runtime::{Builder, Runtime};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    Bench(bench::Options),
    Scale(scale::Options),
    Floods(floods::Options),
}

fn main() -> anyhow::Result<()> {
    match Task::parse() {
        Task::Bench(options) => {
            Isolation::Network.enter()?;
            Runtime::new()?.block_on(interruptible(options.run()))
        }
        Task::Scale(options) => Runtime::new()?.block_on(interruptible(scale::run(&options))),
        // The tenant gets one core, so that it starves the server only through its requests.
        Task::Floods(options) => {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(interruptible(floods::run(&options)))
        }
    }
}

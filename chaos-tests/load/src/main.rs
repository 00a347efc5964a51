//! `cargo xtask bench`.

use clap::Parser as _;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> anyhow::Result<()> {
    let options = chaos_load::Options::parse();
    chaos_load::isolate()?;
    tokio::runtime::Runtime::new()?.block_on(options.run())
}

//! `cargo xtask bench`.

use clap::Parser as _;

fn main() -> anyhow::Result<()> {
    let options = chaos_bench::Options::parse();
    chaos_bench::isolate()?;
    tokio::runtime::Runtime::new()?.block_on(options.run())
}

//! Performs administrative tasks on a highly available cluster under load and prints how long each one took
//! and which writes failed. Needs root and the packages that `cargo xtask setup` installs.
//!
//! The exit status is 0 if no acknowledged write is lost and planned work has failed no write, otherwise 1.

use anyhow::Context as _;
use clap::Parser;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use test_harness::operations;

/// Administrative tasks on a cluster under load
#[derive(Debug, Parser)]
struct Arguments {
    /// The `trireme` to test [default: the one beside this program]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Instead, start a cluster from the data folder of a local cluster of release 77c4e30 and
    /// make it highly available
    #[arg(long, value_name = "FOLDER")]
    released: Option<PathBuf>,
    /// Instead, start three servers with the program of the previous release and upgrade one after the other
    #[arg(long, value_name = "FILE", conflicts_with = "released")]
    from: Option<PathBuf>,
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    let program = match arguments.program {
        Some(program) => std::path::absolute(program)?,
        None => std::env::current_exe()?.with_file_name("trireme"),
    };
    program.metadata().with_context(|| {
        format!(
            "{}: build it with `cargo build --workspace --bins`",
            program.display()
        )
    })?;
    let report = match (arguments.released, arguments.from) {
        (Some(directory), _) => operations::grow_released(&directory, &program, Duration::ZERO),
        (_, Some(old)) => operations::upgrade_from(&std::path::absolute(old)?, &program),
        _ => operations::day_two(&program, Duration::ZERO),
    };
    println!("{report}");
    Ok(ExitCode::from(u8::from(!report.is_good())))
}

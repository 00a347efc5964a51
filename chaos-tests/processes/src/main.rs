//! Runs a store once, as real processes under faults. Needs root, iproute2, nftables and util-linux.
//!
//! Exits with 0 if every guarantee held, 1 after a safety violation, 2 after a liveness violation, 3 after a
//! crash and 4 if the run wasn't possible.

use chaos_processes::faults::Trouble;
use chaos_processes::{Plan, run};
use chaos_store::{Options, Recheck, runner};
use clap::Parser;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use test_harness::isolation::Isolation;

// The C library's allocator is slower.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// With this word and etcd's flags as arguments, this program is itself a store member.
const MEMBER: &str = "kvstore";

/// Run a store as real processes under faults
#[derive(Debug, Parser)]
struct Arguments {
    /// Determines which faults happen and when, but not their outcome
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of members
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=5))]
    members: u8,
    /// Faults happen for this many seconds
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// The mean time between two faults
    #[arg(long, default_value_t = 2500)]
    fault_pace_ms: u64,
    /// Kinds of faults, such as `kill,pause`, or `none` [default: all]
    #[arg(long)]
    faults: Option<String>,
    /// Numbers of clients, such as `etcd=2,kubernetes=0,pace-ms=30`
    #[arg(long)]
    workload: Option<String>,
    /// Any program that takes etcd's flags, such as `etcd` or `trireme kvstore` [default: this program]
    #[arg(long)]
    program: Option<String>,
    /// Folder in which the output of the processes is kept
    #[arg(long)]
    logs: Option<PathBuf>,
    /// Directory for a history that fails its check
    #[arg(long, default_value = "target/chaos")]
    failures: PathBuf,
    #[command(flatten)]
    recheck: Recheck,
}

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    if words.first().is_some_and(|word| word == MEMBER) {
        return kvstore_cli::main(MEMBER, &words[1..]);
    }
    let arguments = Arguments::parse();
    let run = || Isolation::Mounts.enter().and_then(|()| store(&arguments));
    match arguments.recheck.run().unwrap_or_else(run) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::from(runner::USAGE)
        }
    }
}

/// Runs to the end and prints the report. Returns the exit code.
fn store(arguments: &Arguments) -> anyhow::Result<u8> {
    let mut workload = Options::from_seed(1, usize::from(arguments.members)).workload;
    workload.change("etcd=3,kubernetes=3,leases=2,watchers=2,pace-ms=5,transfers=1,compactions=1")?;
    workload.change(arguments.workload.as_deref().unwrap_or_default())?;
    let directory = tempfile::tempdir()?;
    let plan = Plan {
        seed: arguments.seed,
        program: program(arguments.program.as_deref())?,
        members: usize::from(arguments.members),
        trouble: trouble(arguments)?,
        workload,
        failures: arguments.failures.clone(),
        base: directory.path().to_owned(),
    };
    println!(
        "seed {}, {} members, {:?} of trouble, workload [{}]",
        plan.seed, plan.members, plan.trouble.duration, plan.workload
    );
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let report = runtime.block_on(run(plan));
    if let Some(logs) = &arguments.logs {
        keep_logs(directory.path(), logs)?;
    }
    let report = report?;
    println!("{report}");
    // Watchers of an aborted run still hold their connections.
    runtime.shutdown_background();
    Ok(report.violation.map_or(0, |found| found.class.exit_code()))
}

fn program(text: Option<&str>) -> anyhow::Result<Vec<String>> {
    let Some(text) = text else {
        return Ok(vec![
            std::env::current_exe()?.display().to_string(),
            MEMBER.to_owned(),
        ]);
    };
    anyhow::ensure!(!text.trim().is_empty(), "an empty program");
    Ok(text.split_whitespace().map(str::to_owned).collect())
}

fn trouble(arguments: &Arguments) -> anyhow::Result<Trouble> {
    let kinds = arguments.faults.as_deref().map(|text| {
        let names = text.split(',').filter(|name| !name.is_empty() && *name != "none");
        names.map(str::parse).collect::<Result<_, _>>()
    });
    Ok(Trouble {
        duration: Duration::from_secs(arguments.seconds),
        pace: Duration::from_millis(arguments.fault_pace_ms),
        kinds: kinds.transpose().map_err(anyhow::Error::msg)?,
    })
}

fn keep_logs(from: &Path, to: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let path = entry?.path();
        if let Some(name) = path.file_name().filter(|_| path.is_file()) {
            std::fs::copy(&path, to.join(name))?;
        }
    }
    Ok(())
}

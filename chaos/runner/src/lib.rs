//! `trireme chaos`: chaos tests of an application (`run`) and of an operator (`operator`).
//!
//! Errors in printing are ignored, so that a test continues when the terminal is gone.

mod check;
pub mod cli;
pub mod cluster;
mod commands;
pub mod drain;
pub mod forwarder;
pub mod interrupts;
mod inventory;
pub mod links;
mod machines;
mod namespaces;
pub mod operator;
mod oracles;
mod overload;
pub mod pod_faults;
mod pod_logs;
mod probe;
mod problems;
mod readiness;
mod reports;
mod rollout;
pub mod run;
mod work;
pub mod workloads;
mod writes;

use crate::cli::NO_VERDICT;
use anyhow::Context as _;
use chaos_engine::Verdict;
use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;
use trireme_host::output::explain;

const FAILED: u8 = 1;

/// Runs a chaos test, prints any error, and returns the exit code.
pub fn block_on(test: impl Future<Output = anyhow::Result<Option<Verdict>>>) -> ExitCode {
    // Run the writers, probes and checks on worker threads, because injecting a fault blocks the main thread.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    let verdict = runtime
        .context("failed to start the async runtime")
        .and_then(|runtime| {
            let verdict = runtime.block_on(test);
            // Don't wait long: a probe may be blocked in a DNS lookup.
            runtime.shutdown_timeout(Duration::from_secs(1));
            verdict
        });
    match verdict {
        Ok(None | Some(Verdict::Passed)) => ExitCode::SUCCESS,
        Ok(Some(Verdict::Failed)) => ExitCode::from(FAILED),
        Ok(Some(Verdict::Incomplete)) => ExitCode::from(NO_VERDICT),
        Err(error) => {
            let _closed_output = writeln!(std::io::stderr(), "trireme: {}", explain(&error));
            ExitCode::from(NO_VERDICT)
        }
    }
}

fn say(line: &str) {
    let _closed_output = writeln!(std::io::stdout(), "{line}");
}

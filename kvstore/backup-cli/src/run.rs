//! Runs the commands and turns their results into exit codes.

use crate::command::{Command, run};
use clap::Parser;
use std::process::ExitCode;
use support::Env;

/// Backups of the store in etcd's snapshot file format. etcd's tools can read them, and etcd's backups can be
/// restored.
#[derive(Debug, Parser)]
struct Line {
    #[command(subcommand)]
    command: Command,
}

/// Runs the command in `arguments`. `program` is the name under which it was called.
pub fn main(program: &str, arguments: &[String]) -> ExitCode {
    let words = std::iter::once(program).chain(arguments.iter().map(String::as_str));
    let line = match Line::try_parse_from(words) {
        Ok(line) => line,
        Err(error) => {
            // If standard error is closed, the message can't be printed.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(u8::MAX));
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let done = match runtime {
        Ok(runtime) => runtime
            .block_on(run(line.command, &Env::production()))
            .map_err(|error| error.to_string()),
        Err(error) => Err(format!("failed to start the runtime: {error}")),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("Error: {error}");
            ExitCode::FAILURE
        }
    }
}

//! `--invariant`: the user's commands, which must never fail.

use super::bench::Bench;
use crate::check::{self, CommandError, Exit};
use crate::cli::CANT_TELL;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(30);

/// What the invariants say together.
pub enum Answer {
    Holds,
    CantTell(String),
    Fails(String),
}

/// Runs the invariants until one fails.
pub async fn breach(bench: &Bench<'_>) -> String {
    loop {
        sleep(INTERVAL).await;
        if let Answer::Fails(breach) = ask(bench).await {
            return breach;
        }
    }
}

/// Runs the invariants until all can tell, for up to `--max-recovery`.
pub async fn conclude(bench: &Bench<'_>) -> Answer {
    let began = Instant::now();
    loop {
        match ask(bench).await {
            Answer::CantTell(_) if began.elapsed() < bench.options.max_recovery => sleep(INTERVAL).await,
            answer => return answer,
        }
    }
}

async fn ask(bench: &Bench<'_>) -> Answer {
    // A command may use a file or a port, so it never runs twice at once.
    let _turn = bench.invariant_turn.lock().await;
    let mut answer = Answer::Holds;
    for command in &bench.options.invariants {
        let Err(error) = check::run(bench.shell(command), TIMEOUT).await else {
            continue;
        };
        let name = format!("invariant `{}`", command.replace(char::is_control, " "));
        match &error {
            CommandError::Failed {
                exit: Exit::Status(status),
                ..
            }
            | CommandError::FailedSilently(Exit::Status(status))
                if status.code() != Some(CANT_TELL) =>
            {
                return Answer::Fails(format!("{name} has failed ({error})"));
            }
            _ => answer = Answer::CantTell(format!("{name} can't tell ({error})")),
        }
    }
    answer
}

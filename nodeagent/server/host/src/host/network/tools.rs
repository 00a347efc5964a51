//! Runs network tools such as `nft` and `iptables`.

use crate::host::command::{self, Outcome};
use std::io;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::timeout;

/// A tool or a netlink request that takes longer than this is considered hung.
/// Even the largest supported rulesets load in a fraction of this time.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Runs a command whose words are separated by spaces. A program that isn't installed gives `NotFound`.
pub async fn run(command: &str, input: &str) -> io::Result<Outcome> {
    let mut words = command.split(' ');
    let program = words.next().unwrap_or_default();
    run_command(Command::new(program).args(words), input).await
}

/// Like [`run`], but takes a `Command` that the caller has built.
pub async fn run_command(command: &mut Command, input: &str) -> io::Result<Outcome> {
    let ended = timeout(TIMEOUT, command::run(command, input.as_bytes())).await;
    let program = command.as_std().get_program().display();
    ended.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, format!("{program} timed out")))?
}

/// The output of a command that must succeed.
pub async fn read(command: &str) -> io::Result<String> {
    run(command, "").await?.checked()
}

/// Lists the rules of the `nat` table with `iptables` or `ip6tables`.
pub(super) async fn nat_rules(program: &str) -> io::Result<String> {
    read(&format!("{program} --wait 5 --table nat --list-rules")).await
}

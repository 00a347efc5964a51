//! Restarts the server or the agent in the same process, after its keys, settings or address have changed.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// The error with which the server or the agent exits when it must restart to use new keys,
/// settings or a new address.
#[derive(Debug, thiserror::Error)]
#[error("restarting with new keys or settings")]
pub struct Restart;

/// Re-executes this program with the same arguments.
/// The process id stays the same, so systemd sees no restart.
///
/// Returns only on failure.
pub fn restart() -> anyhow::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_else(|| OsString::from("trireme"));
    // Use `/proc/self/exe`, because an upgrade may have replaced the file at the program's path.
    let failed = Command::new("/proc/self/exe").arg0(name).args(arguments).exec();
    anyhow::Error::new(failed).context("failed to re-execute trireme for a restart")
}

//! Restarts a role in the same process, after its keys or its address have changed.

use std::ffi::OsString;
use std::fmt;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Ends a role that must restart to use new keys.
#[derive(Debug)]
pub struct Restart;

impl fmt::Display for Restart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("restarting with new keys")
    }
}

impl std::error::Error for Restart {}

/// Replaces this process with a new run of the same program and arguments. It keeps its process id, so systemd sees no
/// restart.
///
/// Returns only on failure.
pub fn restart() -> anyhow::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_else(|| OsString::from("trireme"));
    // The file at the program's path may be another release by now.
    let failed = Command::new("/proc/self/exe").arg0(name).args(arguments).exec();
    anyhow::Error::new(failed).context("running this program again")
}

//! What differs between the kinds of machine.

pub mod namespaces;
pub mod systemd;

use anyhow::bail;
use std::path::PathBuf;
use std::process::Command;

/// Dropping it removes the machine.
pub trait Backend: Send + Sync {
    /// Returns a command that runs on the machine as root.
    fn command(&self, program: &str, args: &[&str]) -> Command;

    /// Returns a command that runs `script` in the shell of the machine's operator.
    fn shell(&self, script: &str) -> Command {
        self.command("bash", &["-c", script])
    }

    fn has_systemd(&self) -> bool;

    /// The path of one of the machine's files on the host, if it has one.
    fn path(&self, _file: &str) -> Option<PathBuf> {
        None
    }

    fn cut_power(&mut self);

    fn power_on(&mut self, _clock: Option<&str>) -> anyhow::Result<()> {
        bail!("this kind of machine has no disk to boot from")
    }

    fn shut_down(&mut self) -> anyhow::Result<()> {
        bail!("this kind of machine can't shut down")
    }

    fn change_address(&mut self, old: &str, new: &str) -> anyhow::Result<()> {
        let script = "ip address del $0/24 dev eth0; ip address add $1/24 dev eth0; ip route replace default via 10.77.0.254";
        crate::host::output(&mut self.command("sh", &["-ec", script, old, new])).map(drop)
    }
}

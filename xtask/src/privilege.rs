//! Runs single commands as root, so that builds run as the user.

use crate::shell;
use anyhow::Context as _;
use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

/// How commands get root privileges.
#[derive(Clone, Copy)]
pub enum Privilege {
    Root,
    Sudo,
}

impl Privilege {
    /// # Errors
    /// When the user isn't root, and may not use sudo.
    pub fn find() -> anyhow::Result<Self> {
        if shell::output(Command::new("id").arg("-u"))? == "0\n" {
            return Ok(Self::Root);
        }
        shell::output(&mut Self::Sudo.command("true")).context("this needs root or sudo")?;
        Ok(Self::Sudo)
    }

    pub fn command(self, program: impl AsRef<OsStr>) -> Command {
        match self {
            Self::Root => Command::new(program),
            Self::Sudo => {
                let mut command = Command::new("sudo");
                command
                    .arg("--preserve-env=KUBECONFIG,TRIREME_PROFILE,TRIREME_LOG")
                    .arg(program);
                command
            }
        }
    }

    /// Copies a program to `destination`, which root owns afterwards.
    ///
    /// # Errors
    /// When it can't be written.
    pub fn install(self, program: &Path, destination: &str) -> anyhow::Result<()> {
        let fresh = format!("{destination}.new");
        shell::run(self.command("install").arg("-D").arg(program).arg(&fresh))?;
        // With a rename, running processes keep their binary.
        shell::run(self.command("mv").args(["-fT", &fresh, destination]))
    }
}

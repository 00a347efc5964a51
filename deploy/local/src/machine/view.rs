//! The files as this machine or one of its nodes sees them.

use super::{Files, is_namespace};
use crate::profile::{Machine, Profile};
use anyhow::{Context as _, ensure};
use rustix::fs::FileType;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum View {
    Host,
    /// The file that pins the node's mount namespace.
    Node(PathBuf),
}

/// A file or directory. Two values are equal if they are of the same one.
#[derive(Debug, Clone, Copy)]
pub struct Stat {
    device: u64,
    inode: u64,
    pub mode: u32,
}

impl PartialEq for Stat {
    fn eq(&self, other: &Self) -> bool {
        (self.device, self.inode) == (other.device, other.inode)
    }
}

impl Stat {
    pub fn is_file(self) -> bool {
        FileType::from_raw_mode(self.mode) == FileType::RegularFile
    }

    pub fn is_directory(self) -> bool {
        FileType::from_raw_mode(self.mode) == FileType::Directory
    }
}

impl View {
    /// # Errors
    /// When the node has no mount namespace.
    pub fn new(profile: &Profile, node: &Machine) -> anyhow::Result<Self> {
        let view = Self::Node(Files::new(profile, node).mounts);
        ensure!(
            view.exists(),
            "{} has no mounts of its own; run `trireme stop` and `trireme start`",
            node.name
        );
        Ok(view)
    }

    pub fn exists(&self) -> bool {
        match self {
            Self::Host => true,
            Self::Node(namespace) => is_namespace(namespace),
        }
    }

    /// Looks up an absolute path, following links. Returns `None` if it doesn't exist.
    pub fn stat(&self, path: &Path) -> anyhow::Result<Option<Stat>> {
        let script = "[ ! -e \"$0\" ] || stat -L -c '%d %i %f' \"$0\"";
        let text = self.script(script, &[path.as_os_str()], Stdio::null(), Stdio::piped())?;
        let [device, inode, mode] = text.split_whitespace().collect::<Vec<_>>()[..] else {
            return Ok(None);
        };
        Ok(Some(Stat {
            device: device.parse()?,
            inode: inode.parse()?,
            mode: u32::from_str_radix(mode, 16)?,
        }))
    }

    /// Runs a shell script whose arguments start at `$0`. Returns its standard output if that is piped.
    pub fn script(
        &self,
        script: &str,
        arguments: &[&OsStr],
        input: Stdio,
        output: Stdio,
    ) -> anyhow::Result<String> {
        let mut command = match self {
            Self::Host => Command::new("sh"),
            Self::Node(namespace) => {
                let mut command = Command::new("nsenter");
                command
                    .arg(format!("--mount={}", namespace.display()))
                    .args(["--", "sh"]);
                command
            }
        };
        command
            .args(["-ec", script])
            .args(arguments)
            .stdin(input)
            .stdout(output);
        let ended = command.output().context("failed to start a shell")?;
        ensure!(
            ended.status.success(),
            "{}",
            String::from_utf8_lossy(&ended.stderr).trim()
        );
        Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
    }
}

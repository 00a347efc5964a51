//! Mounts NFS shares through `mount.nfs` and the kernel's NFS client.

use crate::programs::{find, start_error};
use nodeagent_core::NfsShare;
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::timeout;

/// `mount.nfs` would retry for minutes. A shorter timeout is enough, because the pod's worker retries anyway.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn mount(share: &NfsShare, path: &Path) -> io::Result<()> {
    let mut command = Command::new("mount");
    command.args(["-t", "nfs"]);
    if !share.options.is_empty() {
        command.args(["-o", &share.options.join(",")]);
    }
    command.arg("--").arg(&share.source).arg(path);
    command.stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(TIMEOUT, command.output()).await.map_err(|_| {
        io::Error::new(
            io::ErrorKind::TimedOut,
            format!("timed out mounting the NFS share {}", share.source),
        )
    })??;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let mut text = stderr.split_whitespace().collect::<Vec<_>>().join(" ");
    if find("mount.nfs").is_none() {
        text = format!(
            "{} ({text})",
            start_error("mount.nfs", &io::ErrorKind::NotFound.into())
        );
    }
    Err(io::Error::other(text))
}

//! Runs containerd's `ctr` tool for operations that the CRI lacks, or that need containerd 2 through the CRI.

use crate::host::command;
use std::io;
use std::path::Path;
use tokio::process::Command;

/// The name that containerd reports through the CRI.
pub(crate) const CONTAINERD: &str = "containerd";
/// containerd's namespace for images and containers of the CRI.
const NAMESPACE: &str = "k8s.io";

/// Mounts an image's files read-only at `dir`. The image must be kept for as long as it is mounted.
pub(crate) async fn mount_image(socket: &Path, image: &str, dir: &Path) -> io::Result<()> {
    let words = ["images", "mount", image, &dir.to_string_lossy()];
    ctr(socket, &words, &[]).await.map(drop)
}

/// Runs `ctr` against the containerd at `socket`, and returns its output.
pub(crate) async fn ctr(socket: &Path, words: &[&str], input: &[u8]) -> io::Result<String> {
    let mut ctr = Command::new("ctr");
    ctr.arg("--address").arg(socket).args(["--namespace", NAMESPACE]);
    run(ctr, words, input).await
}

/// Runs an image tool without a timeout, because archives can be large. An error includes the tool's stderr.
pub(crate) async fn run(mut tool: Command, words: &[&str], input: &[u8]) -> io::Result<String> {
    let outcome = command::run(tool.args(words), input).await?;
    if outcome.success {
        return Ok(outcome.output);
    }
    let (program, words, errors) = (outcome.program, words.join(" "), outcome.errors.trim());
    Err(io::Error::other(format!("{program} {words}: {errors}")))
}

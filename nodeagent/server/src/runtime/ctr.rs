//! Runs containerd's `ctr` for what the CRI can't do, or can only since containerd 2.

use std::io;
use std::path::Path;
use std::process::Stdio;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// The name that containerd reports through the CRI.
pub(crate) const CONTAINERD: &str = "containerd";
/// containerd's namespace for images and containers of the CRI.
const NAMESPACE: &str = "k8s.io";

/// Mounts an image's files read-only at `dir`. The image must be kept for as long as it is mounted.
pub(crate) async fn mount_image(socket: &Path, image: &str, dir: &Path) -> io::Result<()> {
    let words = ["images", "mount", image, &dir.to_string_lossy()];
    ctr(socket, &words, Vec::new()).await.map(drop)
}

/// Runs `ctr` against the containerd at `socket`, and returns its output.
pub(crate) async fn ctr(socket: &Path, words: &[&str], input: Vec<u8>) -> io::Result<String> {
    let mut ctr = Command::new("ctr");
    ctr.arg("--address").arg(socket).args(["--namespace", NAMESPACE]);
    run(ctr, words, input).await
}

pub(crate) async fn run(mut command: Command, words: &[&str], input: Vec<u8>) -> io::Result<String> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let mut child = command
        .args(words)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| io::Error::new(error.kind(), format!("failed to start {program}: {error}")))?;
    let stdin = child.stdin.take();
    let write = async {
        if let Some(mut stdin) = stdin {
            // The program may end early. Its own error message is more useful.
            let _ = stdin.write_all(&input).await;
        }
    };
    let (output, ()) = tokio::join!(child.wait_with_output(), write);
    let output = output?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!(
        "{program} {}: {}",
        words.join(" "),
        text.trim()
    )))
}

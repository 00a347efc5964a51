//! Images of a local cluster's nodes: what is there, and loading more.

use std::path::Path;
use trireme_host::command;

/// containerd's namespace for images and containers of the CRI.
const CRI_NAMESPACE: &str = "k8s.io";

/// Imports an archive (an OCI layout or what `docker save` writes) into the runtime behind `socket`; gives the images'
/// names.
///
/// # Errors
/// When the runtime refuses it.
pub fn import(socket: &Path, archive: &[u8]) -> anyhow::Result<Vec<String>> {
    let text = ctr(socket, &["images", "import", "-"], archive)?;
    // unpacking docker.io/library/x:1 (sha256:...)...done
    let unpacked = text.lines().filter_map(|line| line.strip_prefix("unpacking "));
    Ok(unpacked
        .filter_map(|rest| rest.split_whitespace().next())
        .map(str::to_owned)
        .collect())
}

/// Names of the images in the runtime behind `socket`, without those that are only digests.
///
/// # Errors
/// When the runtime doesn't answer.
pub fn list(socket: &Path) -> anyhow::Result<Vec<String>> {
    let text = ctr(socket, &["images", "ls", "-q"], &[])?;
    Ok(text
        .lines()
        .filter(|name| !name.starts_with("sha256:"))
        .map(str::to_owned)
        .collect())
}

fn ctr(socket: &Path, args: &[&str], input: &[u8]) -> anyhow::Result<String> {
    let socket = socket.to_string_lossy();
    let mut all = vec!["--address", &socket, "--namespace", CRI_NAMESPACE];
    all.extend(args);
    command::run_with_input("ctr", &all, input)
}

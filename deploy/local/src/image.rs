//! Lists and imports container images on the nodes of a local cluster.

use std::path::Path;
use trireme_host::command;

/// The containerd namespace in which the CRI keeps images and containers.
const CRI_NAMESPACE: &str = "k8s.io";

/// Imports an archive (an OCI layout, or the output of `docker save`) into the runtime at `socket`. Returns the names
/// of its images.
pub fn import(socket: &Path, archive: &[u8]) -> anyhow::Result<Vec<String>> {
    let text = ctr(socket, &["images", "import", "-"], archive)?;
    // `ctr` prints lines such as `unpacking docker.io/library/x:1 (sha256:...)...done`.
    let unpacked = text.lines().filter_map(|line| line.strip_prefix("unpacking "));
    Ok(unpacked
        .filter_map(|rest| rest.split_whitespace().next())
        .map(str::to_owned)
        .collect())
}

/// Returns the names of the images in the runtime at `socket`, except for bare digests.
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

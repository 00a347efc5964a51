//! Removes the network namespaces that a stopped containerd has left in the machine's directory.

use nodeagent_server_host::host::network::cni_cache;
use std::path::Path;
use std::{fs, io};

/// The path as containerd records it.
const NAMESPACES: &str = "/var/run/netns";
const DATABASE: &str = "io.containerd.metadata.v1.bolt/meta.db";

/// Removes the namespaces of the containerd with this root. Their names are random, so a namespace is ours if
/// the record of a sandbox has its path. containerd stores those records as plain JSON.
pub(super) async fn remove(root: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(NAMESPACES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    let database = fs::read(root.join(DATABASE)).unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(%error, "failed to read containerd's database, so its namespaces stay in {NAMESPACES}");
        }
        Vec::new()
    });
    let database = String::from_utf8_lossy(&database);
    for entry in entries {
        let path = entry?.path();
        if database.contains(&format!(r#""NetNSPath":"{}""#, path.display())) {
            cni_cache::forget_loopback(&path).await?;
            disk::mounts::unmount_below(&path)?;
            disk::remove_file(&path)?;
        }
    }
    Ok(())
}

//! What commands check before they change a local cluster or a machine.

use anyhow::ensure;

/// # Errors
/// When this machine can't run a local cluster: everything that is missing, with the command that installs it.
pub fn check() -> anyhow::Result<()> {
    root()?;
    crate::doctor::require_for_local_clusters()
}

/// # Errors
/// When we aren't root.
pub fn root() -> anyhow::Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "network namespaces, mounts and containers need root; use sudo"
    );
    Ok(())
}

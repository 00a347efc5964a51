//! What commands check before they change a local cluster.

use trireme_host::sudo::require_root;

/// # Errors
/// When this machine can't run a local cluster: everything that is missing, with the command that installs it.
pub fn check() -> anyhow::Result<()> {
    require_root()?;
    trireme_machines::doctor::require_for_local_clusters()
}

//! The checks that commands run before they change a local cluster.

use trireme_host::sudo::require_root;

/// # Errors
/// When this machine can't run a local cluster. The error lists everything that is missing, and
/// how to install it.
pub fn check() -> anyhow::Result<()> {
    require_root()?;
    trireme_machines::doctor::require_for_local_clusters()
}

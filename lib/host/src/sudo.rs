//! The user who ran this program with `sudo`.

use crate::command;
use anyhow::ensure;
use std::path::PathBuf;

/// A user and their group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    pub uid: u32,
    pub gid: u32,
}

/// Returns the user who invoked `sudo`, or `None` without `sudo` or if root invoked it.
pub fn user() -> Option<Owner> {
    let id = |name| std::env::var(name).ok()?.parse().ok();
    let owner = Owner {
        uid: id("SUDO_UID")?,
        gid: id("SUDO_GID")?,
    };
    (rustix::process::geteuid().is_root() && owner.uid != 0).then_some(owner)
}

/// Returns the home directory of the user who invoked `sudo`, if it exists.
pub fn home() -> Option<PathBuf> {
    let uid = user()?.uid.to_string();
    // Only recent versions of sudo set `SUDO_HOME`.
    // The fallback, `getent`, also finds users from a directory service.
    let listed = || {
        Some(
            command::run("getent", &["passwd", &uid])
                .ok()?
                .split(':')
                .nth(5)?
                .into(),
        )
    };
    let home = std::env::var_os("SUDO_HOME").map(PathBuf::from).or_else(listed);
    home.filter(|home| home.is_dir())
}

/// Returns a hint to use sudo if a user other than root got a permission error, and otherwise an
/// empty string.
pub fn hint(error: &anyhow::Error) -> &'static str {
    let mut causes = error
        .chain()
        .filter_map(|cause| cause.downcast_ref::<std::io::Error>());
    let is_denied = causes.any(|cause| cause.kind() == std::io::ErrorKind::PermissionDenied);
    if is_denied && !rustix::process::geteuid().is_root() {
        "; use sudo"
    } else {
        ""
    }
}

/// # Errors
/// Fails if this process doesn't run as root.
pub fn require_root() -> anyhow::Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "network namespaces, mounts and containers need root; use sudo"
    );
    Ok(())
}

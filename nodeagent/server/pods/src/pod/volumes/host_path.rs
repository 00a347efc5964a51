//! Finds and checks the path of a `hostPath` volume.

use super::{MountError, mounted_at};
use nodeagent_core::MountedVolume;
use nodeagent_server_runtime::context::Context;
use std::io;
use std::path::{Path, PathBuf};

/// `kind` is a hostPath type.
pub(super) async fn set_up(context: &Context, path: &str, kind: &str) -> Result<MountedVolume, MountError> {
    let path = locate(context, Path::new(path)).await?;
    context.host.check_host_path(&path, kind).await?;
    Ok(mounted_at(&path, false))
}

/// The nodes of a local cluster share these with their host, whose users keep files there.
const OF_USERS: [&str; 3] = ["/tmp", "/home", "/root"];

/// A volume in a directory of [`OF_USERS`] that no user has created belongs to one node.
async fn locate(context: &Context, path: &Path) -> io::Result<PathBuf> {
    let is_of_users = |directory: &Path| OF_USERS.iter().any(|shared| directory == Path::new(shared));
    if let Some(own) = &context.config.own_paths
        && let Some(top) = path.ancestors().find(|top| top.parent().is_some_and(is_of_users))
    {
        let inside = |path: &Path| own.join(path.strip_prefix("/").unwrap_or(path));
        if context.host.status(&inside(top)).await?.is_some() || context.host.status(top).await?.is_none() {
            return Ok(inside(path));
        }
    }
    Ok(path.to_owned())
}

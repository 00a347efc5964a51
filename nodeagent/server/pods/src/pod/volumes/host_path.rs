//! Finds and checks the path of a `hostPath` volume.

use super::{MountError, mounted_at};
use nodeagent_core::MountedVolume;
use nodeagent_server_runtime::context::Context;
use std::io;
use std::path::{Path, PathBuf};

/// `kind` is a hostPath type.
pub(super) async fn set_up(context: &Context, path: &str, kind: &str) -> Result<MountedVolume, MountError> {
    let path = Path::new(path);
    let own = context.config.own_paths.as_deref();
    let mut found = match own {
        Some(own) => locate(context, own, path).await?,
        None => path.to_owned(),
    };
    match (context.host.check_host_path(&found, kind).await, own) {
        // A local node can create nothing among its host's system files.
        (Err(error), Some(own)) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
            found = inside(own, path);
            context.host.check_host_path(&found, kind).await?;
        }
        (checked, _) => checked?,
    }
    Ok(mounted_at(&found, false))
}

/// The nodes of a local cluster share these with their host, whose users keep files there.
const USER_DIRECTORIES: [&str; 4] = ["/tmp", "/home", "/root", "/dev/shm"];

/// A volume in a directory of [`USER_DIRECTORIES`] that no user has created belongs to one node, and is below `own`.
async fn locate(context: &Context, own: &Path, path: &Path) -> io::Result<PathBuf> {
    let is_of_users = |directory: &Path| {
        USER_DIRECTORIES
            .iter()
            .any(|shared| directory == Path::new(shared))
    };
    if let Some(top) = path.ancestors().find(|top| top.parent().is_some_and(is_of_users))
        && (context.host.status(&inside(own, top)).await?.is_some()
            || context.host.status(top).await?.is_none())
    {
        return Ok(inside(own, path));
    }
    Ok(path.to_owned())
}

fn inside(own: &Path, path: &Path) -> PathBuf {
    own.join(path.strip_prefix("/").unwrap_or(path))
}

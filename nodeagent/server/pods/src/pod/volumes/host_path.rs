//! Finds and checks the path of a `hostPath` volume.

use super::{MountError, mounted_at};
use nodeagent_core::MountedVolume;
use nodeagent_server_runtime::context::Context;
use std::io;
use std::path::{Component, Path, PathBuf};

/// `kind` is a hostPath type.
pub(super) async fn set_up(context: &Context, path: &str, kind: &str) -> Result<MountedVolume, MountError> {
    let path = locate(context, Path::new(path)).await?;
    context.host.check_host_path(&path, kind).await?;
    Ok(mounted_at(&path, false))
}

/// The nodes of a local cluster share `/tmp` with their host, whose user keeps files there. A volume in a directory
/// that the user hasn't created belongs to one node.
async fn locate(context: &Context, path: &Path) -> io::Result<PathBuf> {
    if let Some(own) = &context.config.own_tmp
        && let Ok(rest) = path.strip_prefix("/tmp")
        && let Some(Component::Normal(first)) = rest.components().next()
        && (context.host.status(&own.join(first)).await?.is_some()
            || context
                .host
                .status(&Path::new("/tmp").join(first))
                .await?
                .is_none())
    {
        return Ok(own.join(rest));
    }
    Ok(path.to_owned())
}

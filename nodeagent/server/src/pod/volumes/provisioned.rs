//! The directories of locally provisioned volumes, which are created at the first mount and removed when the volume
//! is deleted.
//!
//! The provisioner only creates the PersistentVolume, whose path is a subdirectory of the node's volumes directory,
//! named after the volume. The provisioner asks the agent to remove that subdirectory with `DELETE /volumes/NAME`.

use super::recorded;
use crate::context::Context;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use nodeagent_core::folder_volumes::USED;
use std::io;
use std::path::Path;

/// Why a volume's directory couldn't be removed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RemovalError {
    #[error("{0:?} isn't a valid volume name")]
    Name(String),
    #[error("volume {volume} is in use by pod {pod}")]
    InUse { volume: String, pod: String },
    #[error("failed to remove the volume: {0}")]
    Io(#[from] io::Error),
}

/// Creates the directory of a provisioned volume that has never been used. Returns whether `path` is a provisioned
/// volume.
pub(super) async fn make(context: &Context, path: &Path, volume: &ObjectMeta) -> io::Result<bool> {
    let name = path
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    if path.parent() != Some(&context.config.volumes_dir()) || !is_name(name) {
        return Ok(false);
    }
    if !volume
        .annotations
        .as_ref()
        .is_some_and(|all| all.contains_key(USED))
    {
        context.host.create_volume_dir(path).await?;
    } else if context.host.check_host_path(path, "Directory").await.is_err() {
        return Err(io::Error::other(format!(
            "the directory of volume {name} was in use, but {} is missing on this node: put its contents back, or create it \
             to start with an empty volume",
            path.display()
        )));
    }
    Ok(true)
}

/// Deletes the directory with its contents, unless a pod on this node uses it. Succeeds if there is none.
pub(crate) async fn remove(context: &Context, name: &str) -> Result<(), RemovalError> {
    if !is_name(name) {
        return Err(RemovalError::Name(name.to_owned()));
    }
    let path = context.config.volumes_dir().join(name);
    let pods = context.config.pods_dir();
    for pod in context.host.list_directory(&pods).await? {
        let volumes = recorded(context, &pods.join(&pod)).await;
        if volumes
            .values()
            .any(|volume| Path::new(&volume.path).starts_with(&path))
        {
            let volume = name.to_owned();
            return Err(RemovalError::InUse { volume, pod });
        }
    }
    Ok(context.host.remove_tree(&path).await?)
}

/// Whether `name` is a valid PersistentVolume name. Such a name is a single path component, and never `..`.
fn is_name(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.".contains(&byte);
    let edge = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = name.as_bytes();
    name.len() <= 253 && edge(bytes.first()) && edge(bytes.last()) && bytes.iter().copied().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::is_name;

    #[test]
    fn a_name_never_leads_out_of_the_directory() {
        assert!(is_name("pvc-0f7a.1"));
        for bad in ["", ".", "..", "../x", "a/b", "-a", "a\0", "A"] {
            assert!(!is_name(bad), "{bad:?}");
        }
    }
}

//! Finds the files of a backup's volumes on this machine. A copy's pods would write to them.

use crate::{inspect, objects};
use apiserver_server::Codec;
use kuberules::folder_volumes::PROVISIONER;
use serde_json::Value;
use std::fs::File;
use std::path::{Path, PathBuf};
use trireme_host::files;

/// Returns a directory that has files of one of the snapshot's provisioned volumes.
pub fn find_local(snapshot: &File, codec: &Codec) -> anyhow::Result<Option<PathBuf>> {
    let mut found = Ok(None);
    inspect::scan(snapshot, &mut |key, value| {
        if matches!(found, Ok(None))
            && key.starts_with("/registry/persistentvolumes/")
            && let Some(volume) = objects::decode(codec, key, value)
        {
            found = directory_with_files(&volume);
        }
    })?;
    found
}

fn directory_with_files(volume: &Value) -> anyhow::Result<Option<PathBuf>> {
    let is_provisioned = volume["metadata"]["annotations"]["pv.kubernetes.io/provisioned-by"] == PROVISIONER;
    let path = volume["spec"]["local"]["path"]
        .as_str()
        .filter(|_| is_provisioned);
    let Some((parent, name)) = path.and_then(|path| path.rsplit_once('/')) else {
        return Ok(None);
    };
    for entry in files::entries(Path::new(parent))? {
        // An agent keeps a deleted volume under a longer name, and brings it back for its PV.
        if entry.to_string_lossy().ends_with(name) && !files::entries(&entry)?.is_empty() {
            return Ok(Some(entry));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_files_of_present_and_of_kept_volumes_are_found() {
        let root = tempfile::tempdir().unwrap();
        for path in ["pvc-a/data", ".deleted-7-pvc-b/data", "pvc-empty"] {
            std::fs::create_dir_all(root.path().join(path)).unwrap();
        }
        for (name, provisioner, expected) in [
            ("pvc-a", PROVISIONER, Some("pvc-a")),
            ("pvc-b", PROVISIONER, Some(".deleted-7-pvc-b")),
            ("pvc-empty", PROVISIONER, None),
            ("absent/pvc-a", PROVISIONER, None),
            ("pvc-a", "other", None),
        ] {
            let volume = json!({"metadata": {"annotations": {"pv.kubernetes.io/provisioned-by": provisioner}},
                "spec": {"local": {"path": root.path().join(name)}}});
            let expected = expected.map(|name| root.path().join(name));
            assert_eq!(directory_with_files(&volume).unwrap(), expected, "{name}");
        }
    }
}

//! Finds the directories of a volume on which containers mount other volumes.
//! The runtime can't create them if the outer volume is read-only.
//!
//! Follows kubelet `pkg/volume/util/nested_volumes.go` of Kubernetes 1.36.

use super::{FileEntry, INODE_BYTES};
use k8s_openapi::api::core::v1::VolumeMount;
use nodeagent_pod_core::PodModel;
use std::collections::{BTreeMap, BTreeSet};

/// Paths relative to the volume's root. They never lead out of it, nor into its versions, whose
/// names start with `..`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MountPoints(BTreeSet<String>);

impl MountPoints {
    pub fn new(model: &PodModel, volume: &str, files: &BTreeMap<String, FileEntry>) -> Self {
        let mut found = BTreeSet::new();
        for container in &model.containers {
            let mounts = container.spec.volume_mounts.iter().flatten();
            let sorted: BTreeMap<_, _> = mounts.map(|mount| (clean(&mount.mount_path), mount)).collect();
            let mut enclosing: Vec<(Vec<&str>, &VolumeMount)> = Vec::new();
            for (path, mount) in sorted {
                while enclosing.last().is_some_and(|(root, _)| !path.starts_with(root)) {
                    enclosing.pop();
                }
                if let Some((root, outer)) = enclosing.last()
                    && outer.name == volume
                {
                    let relative = path[root.len()..].join("/");
                    // A single file can be mounted on a file, but not on a directory.
                    let may_be_file = mount.sub_path.is_some() || mount.sub_path_expr.is_some();
                    let covers_file = may_be_file && files.contains_key(&relative);
                    if !covers_file && !relative.starts_with("..") {
                        found.insert(relative);
                    }
                }
                enclosing.push((path, mount));
            }
        }
        Self(found)
    }

    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    /// Returns the bytes to charge against the size limit.
    pub fn size(&self) -> usize {
        self.paths().flat_map(|path| path.split('/')).count() * INODE_BYTES
    }
}

/// Returns the components of a path in a container, with `.` and `..` resolved.
fn clean(path: &str) -> Vec<&str> {
    let mut names = Vec::new();
    for name in path.split('/').filter(|name| !matches!(*name, "" | ".")) {
        if name == ".." {
            names.pop();
        } else {
            names.push(name);
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::{FileEntry, MountPoints, PodModel};
    use serde_json::{from_value, json};
    use std::sync::Arc;

    #[test]
    fn only_mounts_directly_inside_a_volume_get_a_directory() {
        let own = json!({"name": "own", "mountPath": "/v/"});
        let at = |path: &str| json!({"name": "other", "mountPath": path});
        let key = json!({"name": "other", "mountPath": "/v/key", "subPath": "key"});
        let pod = json!({"spec": {
            "initContainers": [{"name": "i", "volumeMounts": [at("v/./x//y"), own, key]}],
            "containers": [
                {"name": "a", "volumeMounts": [own, at("/v/a"), at("/v/a-b"), at("/v/a/deeper"), at("/v2")]},
                {"name": "b", "volumeMounts": [own, at("/v/b/../../out"), at("/v/..data/c")]},
                {"name": "c", "volumeMounts": [at("/v/elsewhere")]}]}});
        let file = FileEntry {
            data: Vec::new(),
            mode: 0o644,
            owner: None,
        };
        let model = PodModel::new(Arc::new(from_value(pod).unwrap()));
        let found = MountPoints::new(&model, "own", &[("key".to_owned(), file)].into());
        assert_eq!(found.paths().collect::<Vec<_>>(), ["a", "a-b", "x/y"]);
    }
}

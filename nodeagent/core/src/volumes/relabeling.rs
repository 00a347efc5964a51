//! Decides which volumes the runtime gives a container's SELinux label.
//!
//! Follows `makeMounts` in `pkg/kubelet/kubelet_pods.go`, and `GetAttributes` of each volume plugin (1.36).

use super::MountedVolume;
use k8s_openapi::api::core::v1::Volume;
use nodeagent_pod_core::{has_files, is_read_only};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relabeling {
    Always,
    /// Only if the volume's mount is writable, and its file system has labels.
    IfSupported,
    Never,
}

impl Relabeling {
    /// `is_provisioned` tells whether the built-in provisioner has made the volume.
    /// Its stored PersistentVolume may have a `hostPath`.
    pub fn for_volume(volume: &Volume, mounted: &MountedVolume, is_provisioned: bool) -> Self {
        if volume.empty_dir.is_some() || has_files(volume) {
            return Self::Always;
        }
        let is_claim = volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some();
        let is_managed = is_provisioned
            || ["/kubernetes.io~csi/", "/kubernetes.io~local-volume/"]
                .iter()
                .any(|plugin| mounted.path.contains(plugin));
        let is_writable_tree = !is_read_only(volume) && mounted.device_map.is_none();
        if is_writable_tree && (volume.csi.is_some() || (is_claim && is_managed)) {
            Self::IfSupported
        } else {
            Self::Never
        }
    }
}

#[cfg(test)]
mod tests {
    use super::MountedVolume;
    use super::Relabeling::{self, Always, IfSupported, Never};
    use serde_json::json;

    #[test]
    fn volumes_are_relabelled_as_by_a_kubelet_and_provisioned_ones_too() {
        let claim =
            |read_only: bool| json!({"persistentVolumeClaim": {"claimName": "c", "readOnly": read_only}});
        let csi = "/p/volumes/kubernetes.io~csi/pv/mount";
        let local = "/p/volumes/kubernetes.io~local-volume/pv";
        for (mut volume, path, is_provisioned, expected) in [
            (json!({"emptyDir": {}}), "/v", false, Always),
            (json!({"secret": {}}), "/v", false, Always),
            (json!({"configMap": {"name": "m"}}), "/v", false, Always),
            (json!({"projected": {}}), "/v", false, Always),
            (json!({"downwardAPI": {}}), "/v", false, Always),
            (json!({"hostPath": {"path": csi}}), csi, false, Never),
            (json!({"hostPath": {"path": "/v"}}), "/v", true, Never),
            (json!({"nfs": {"server": "s", "path": "/"}}), "/v", false, Never),
            (json!({"image": {}}), "/v", false, Never),
            (json!({"csi": {"driver": "d"}}), csi, false, IfSupported),
            (
                json!({"csi": {"driver": "d", "readOnly": true}}),
                csi,
                false,
                Never,
            ),
            (json!({"ephemeral": {}}), csi, false, IfSupported),
            (claim(false), csi, false, IfSupported),
            (claim(true), csi, false, Never),
            (claim(false), local, false, IfSupported),
            (claim(true), local, true, Never),
            (claim(false), "/p/volumes/kubernetes.io~nfs/pv", false, Never),
            (claim(false), "/srv/host-path", false, Never),
            (claim(false), "/data/volumes/pvc-1", true, IfSupported),
        ] {
            volume["name"] = json!("v");
            let mounted = MountedVolume {
                path: path.to_owned(),
                ..MountedVolume::default()
            };
            let parsed = serde_json::from_value(volume.clone()).expect("a volume");
            assert_eq!(
                Relabeling::for_volume(&parsed, &mounted, is_provisioned),
                expected,
                "{volume} at {path}"
            );
        }
    }
}

//! Resolves a pod's volume and the PersistentVolume behind it into all that its mount depends on.
//!
//! Follows `createVolumeSpec` in the kubelet's populator, and `GenerateMountVolumeFunc` (1.36).

use super::{NfsShare, VolumeError, claim_name, unsupported};
use crate::CsiVolume;
use k8s_openapi::api::core::v1::{NodeSelector, PersistentVolume, PersistentVolumeSpec, Volume};
use kuberules::csi_migration;
use nodeagent_pod_core::{PodModel, is_read_only};

/// The predecessor of `mountOptions`, which takes precedence.
const MOUNT_OPTIONS: &str = "volume.beta.kubernetes.io/mount-options";
const GROUP: &str = "pv.beta.kubernetes.io/gid";

#[derive(Debug, Clone, PartialEq)]
pub struct ClaimedVolume {
    /// The name of the PersistentVolume.
    pub name: String,
    pub source: PersistentSource,
    pub read_only: bool,
    pub is_block: bool,
    /// Whether only one pod may use it (`ReadWriteOncePod`).
    pub is_exclusive: bool,
    pub node_affinity: Option<NodeSelector>,
    /// A supplemental group for the pod's containers.
    pub group: Option<i64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PersistentSource {
    HostPath { path: String, kind: String },
    Local(LocalVolume),
    Nfs(NfsShare),
    Csi(Box<CsiVolume>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalVolume {
    /// A directory or a block device, or a link to one.
    pub path: String,
    /// The file system of a block device.
    pub fs_type: String,
    pub options: Vec<String>,
    pub read_only: bool,
}

impl ClaimedVolume {
    /// # Errors
    /// When nodes can't mount the volume, or containers use it against its `volumeMode`.
    pub fn new(model: &PodModel, volume: &Volume, bound: &PersistentVolume) -> Result<Self, VolumeError> {
        let translated = csi_migration::translate(bound).map_err(VolumeError::Translation)?;
        let bound: &PersistentVolume = &translated;
        let empty = PersistentVolumeSpec::default();
        let spec = bound.spec.as_ref().unwrap_or(&empty);
        let is_block = spec.volume_mode.as_deref() == Some("Block");
        check_mode(model, &volume.name, is_block)?;
        // The volumes of a pod that name one claim share a mount.
        // The runtime restricts the readers among them.
        let claim = claim_name(model, volume);
        let mut sharing = model.volumes().filter(|other| claim_name(model, other) == claim);
        let read_only = sharing.all(is_read_only);
        let source = source(bound, spec, read_only)?;
        if is_block && matches!(source, PersistentSource::Nfs(_)) {
            return Err(VolumeError::Unsupported(
                "nfs with volumeMode Block",
                "use Filesystem",
            ));
        }
        Ok(Self {
            name: bound.metadata.name.clone().unwrap_or_default(),
            source,
            read_only,
            is_block,
            is_exclusive: spec
                .access_modes
                .iter()
                .flatten()
                .any(|mode| mode == "ReadWriteOncePod"),
            node_affinity: spec
                .node_affinity
                .as_ref()
                .and_then(|affinity| affinity.required.clone()),
            group: annotation(bound, GROUP).and_then(|group| group.parse().ok()),
        })
    }
}

impl PersistentSource {
    /// The name of the kubelet's plugin, without `kubernetes.io/`.
    pub fn plugin(&self) -> &'static str {
        match self {
            Self::HostPath { .. } => "host-path",
            Self::Local(_) => "local-volume",
            Self::Nfs(_) => "nfs",
            Self::Csi(_) => "csi",
        }
    }
}

fn source(
    bound: &PersistentVolume,
    spec: &PersistentVolumeSpec,
    read_only: bool,
) -> Result<PersistentSource, VolumeError> {
    if let Some(mut volume) = CsiVolume::persistent(bound) {
        volume.read_only |= read_only;
        return Ok(PersistentSource::Csi(Box::new(volume)));
    }
    let listed = spec.mount_options.as_deref().unwrap_or_default().join(",");
    let options = annotation(bound, MOUNT_OPTIONS).unwrap_or(&listed).split(',');
    let options = options.filter(|option| !option.is_empty());
    let mut options: Vec<String> = options.map(str::to_owned).collect();
    if let Some(local) = &spec.local {
        let fs_type = local.fs_type.as_deref().filter(|name| !name.is_empty());
        return Ok(PersistentSource::Local(LocalVolume {
            path: local.path.clone(),
            fs_type: fs_type.unwrap_or("ext4").to_owned(),
            read_only: read_only || options.iter().any(|option| option == "ro"),
            options,
        }));
    }
    if let Some(share) = &spec.nfs {
        options.extend(read_only.then(|| "ro".to_owned()));
        return Ok(PersistentSource::Nfs(NfsShare::new(share, options)));
    }
    let host = spec
        .host_path
        .as_ref()
        .ok_or_else(|| unsupported::persistent(spec))?;
    if !options.is_empty() {
        return Err(VolumeError::HostPathOptions);
    }
    Ok(PersistentSource::HostPath {
        path: host.path.clone(),
        kind: host.type_.as_deref().unwrap_or("DirectoryOrCreate").to_owned(),
    })
}

fn check_mode(model: &PodModel, name: &str, is_block: bool) -> Result<(), VolumeError> {
    for spec in model.containers.iter().map(|container| &container.spec) {
        if is_block
            && spec
                .volume_mounts
                .iter()
                .flatten()
                .any(|mount| mount.name == name)
        {
            return Err(VolumeError::MountedBlock(name.to_owned()));
        }
        if !is_block
            && spec
                .volume_devices
                .iter()
                .flatten()
                .any(|device| device.name == name)
        {
            return Err(VolumeError::MappedFilesystem(name.to_owned()));
        }
    }
    Ok(())
}

fn annotation<'a>(volume: &'a PersistentVolume, key: &str) -> Option<&'a String> {
    volume.metadata.annotations.as_ref()?.get(key)
}

#[cfg(test)]
mod tests {
    use super::{ClaimedVolume, GROUP, MOUNT_OPTIONS, PersistentSource, PodModel, VolumeError};
    use serde_json::{Value, from_value, json};
    use std::sync::Arc;

    /// The pod has a volume of the same claim for each of `read_only`. An ephemeral container uses the first.
    fn resolve(list: &str, read_only: &[bool], bound: Value) -> Result<ClaimedVolume, VolumeError> {
        let volume = |(name, read_only)| json!({"name": name, "persistentVolumeClaim": {"claimName": "c", "readOnly": read_only}});
        let volumes: Vec<_> = ["v", "w"].into_iter().zip(read_only).map(volume).collect();
        let pod = json!({"spec": {"volumes": volumes, "ephemeralContainers": [{"name": "c", list: [{"name": "v"}]}]}});
        let model = PodModel::new(Arc::new(from_value(pod).unwrap()));
        ClaimedVolume::new(
            &model,
            model.volumes().next().unwrap(),
            &from_value(bound).unwrap(),
        )
    }

    #[test]
    fn a_volume_is_used_only_in_its_mode() {
        let error =
            |list, mode| resolve(list, &[false], json!({"spec": {"local": {}, "volumeMode": mode}})).err();
        assert_eq!(error("volumeDevices", "Block"), None);
        assert_eq!(error("volumeMounts", "Filesystem"), None);
        assert_eq!(
            error("volumeMounts", "Block"),
            Some(VolumeError::MountedBlock("v".into()))
        );
        assert_eq!(
            error("volumeDevices", "Filesystem"),
            Some(VolumeError::MappedFilesystem("v".into()))
        );
    }

    #[test]
    fn a_claim_that_the_pod_only_reads_is_mounted_read_only() {
        for source in ["local", "nfs", "csi"] {
            for (read_only, wanted) in [([true, true], true), ([true, false], false)] {
                let bound = json!({"metadata": {"name": "pv"}, "spec": {source: {}}});
                let found = match resolve("volumeMounts", &read_only, bound).unwrap().source {
                    PersistentSource::Local(local) => local.read_only,
                    PersistentSource::Nfs(share) => share.options == ["ro"],
                    PersistentSource::Csi(volume) => volume.read_only,
                    other => panic!("{other:?}"),
                };
                assert_eq!(found, wanted, "{source}");
            }
        }
    }

    #[test]
    fn an_in_tree_volume_is_mounted_by_its_driver_or_refused_with_the_reason() {
        let disk = |kind: &str| {
            let bound =
                json!({"metadata": {"name": "pv"}, "spec": {"azureDisk": {"diskURI": "/7", "kind": kind}}});
            resolve("volumeMounts", &[false], bound)
        };
        let source = disk("Managed").unwrap().source;
        std::assert_matches!(source, PersistentSource::Csi(csi) if csi.driver == "disk.csi.azure.com" && csi.handle == "/7"
        );
        assert!(disk("Shared").unwrap_err().to_string().ends_with("not Shared"));
    }

    #[test]
    fn annotations_give_a_group_and_replace_the_mount_options() {
        let bound = json!({"metadata": {"annotations": {GROUP: "7", MOUNT_OPTIONS: "hard,noexec"}},
            "spec": {"nfs": {}, "mountOptions": ["soft"]}});
        let volume = resolve("volumeMounts", &[false], bound).unwrap();
        assert_eq!(volume.group, Some(7));
        std::assert_matches!(volume.source, PersistentSource::Nfs(share) if share.options == ["hard", "noexec"]);
    }
}

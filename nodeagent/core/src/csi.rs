//! Volumes of CSI drivers: the parameters of requests, and their paths on the node.
//!
//! Follows kubelet `pkg/volume/csi` (1.36), including directories and file formats, because drivers use them.

use k8s_openapi::api::core::v1::{PersistentVolume, SecretReference, Volume};
use k8s_openapi::api::storage::v1::CSIDriverSpec;
use nodeagent_pod_core::PodModel;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

/// The parameters of one volume in requests to its CSI driver.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CsiVolume {
    pub driver: String,
    /// The driver's ID for the volume (`volumeHandle`).
    pub handle: String,
    /// The name of the PersistentVolume, or of the pod's inline volume. It names the volume's directory.
    pub name: String,
    pub fs_type: String,
    pub mount_options: Vec<String>,
    pub access_modes: Vec<String>,
    pub read_only: bool,
    pub attributes: BTreeMap<String, String>,
    /// The namespace and name of the Secret for `NodeStageVolume`.
    pub stage_secret: Option<(String, String)>,
    pub publish_secret: Option<(String, String)>,
    /// Whether this is a raw block volume.
    pub is_block: bool,
    pub expand_secret: Option<(String, String)>,
    /// Whether this is an inline ephemeral volume, which the driver creates when the pod starts.
    pub ephemeral: bool,
}

/// The contents of `vol_data.json`, which is written next to a volume before its driver is called.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CsiRecord {
    #[serde(rename = "driverName")]
    pub driver: String,
    #[serde(rename = "volumeHandle")]
    pub handle: String,
    /// The name of the VolumeAttachment. A stored record may lack it if the volume needs none.
    #[serde(rename = "attachmentID", default, skip_serializing_if = "String::is_empty")]
    pub attachment: String,
    /// `Persistent` or `Ephemeral`.
    #[serde(
        rename = "volumeLifecycleMode",
        default,
        skip_serializing_if = "String::is_empty"
    )]
    pub mode: String,
    /// The name of the volume's directory in pods. A stored record may lack this and the node.
    #[serde(rename = "specVolID", default)]
    pub name: String,
    #[serde(rename = "nodeName", default)]
    pub node: String,
    /// Set if the volume needs no VolumeAttachment. Other readers of the file accept only strings.
    #[serde(
        rename = "trireme.io/unattached",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    unattached: Option<String>,
}

const PERSISTENT: &str = "Persistent";
const EPHEMERAL: &str = "Ephemeral";

impl CsiVolume {
    /// Reads the CSI source of a PersistentVolume. Returns `None` if it has another kind of source.
    pub fn persistent(volume: &PersistentVolume) -> Option<Self> {
        let spec = volume.spec.as_ref()?;
        let source = spec.csi.as_ref()?;
        let secret = |reference: Option<&SecretReference>| {
            let reference = reference?;
            Some((reference.namespace.clone()?, reference.name.clone()?))
        };
        Some(Self {
            driver: source.driver.clone(),
            handle: source.volume_handle.clone(),
            name: volume.metadata.name.clone()?,
            fs_type: source.fs_type.clone().unwrap_or_default(),
            mount_options: spec.mount_options.clone().unwrap_or_default(),
            access_modes: spec.access_modes.clone().unwrap_or_default(),
            read_only: source.read_only == Some(true),
            attributes: source.volume_attributes.clone().unwrap_or_default(),
            stage_secret: secret(source.node_stage_secret_ref.as_ref()),
            publish_secret: secret(source.node_publish_secret_ref.as_ref()),
            is_block: spec.volume_mode.as_deref() == Some("Block"),
            expand_secret: secret(source.node_expand_secret_ref.as_ref()),
            ephemeral: false,
        })
    }

    /// Reads an inline ephemeral volume from the pod's spec.
    pub fn for_pod(model: &PodModel, volume: &Volume) -> Option<Self> {
        let source = volume.csi.as_ref()?;
        let secret = source.node_publish_secret_ref.as_ref();
        Some(Self {
            driver: source.driver.clone(),
            handle: format!("csi-{}", digest(&[&model.uid, &volume.name])),
            name: volume.name.clone(),
            fs_type: source.fs_type.clone().unwrap_or_default(),
            access_modes: vec!["ReadWriteOnce".to_owned()],
            read_only: source.read_only == Some(true),
            attributes: source.volume_attributes.clone().unwrap_or_default(),
            publish_secret: secret.map(|secret| (model.namespace.clone(), secret.name.clone())),
            ephemeral: true,
            ..Self::default()
        })
    }

    /// Builds the contents of the volume's `vol_data.json`.
    pub fn record(&self, node: &str, driver: &CSIDriverSpec) -> CsiRecord {
        let is_attached = !self.ephemeral && driver.attach_required != Some(false);
        CsiRecord {
            driver: self.driver.clone(),
            handle: self.handle.clone(),
            attachment: self.attachment(node),
            unattached: (!is_attached).then(|| "true".to_owned()),
            mode: self.lifecycle_mode().to_owned(),
            name: self.name.clone(),
            node: node.to_owned(),
        }
    }

    pub fn lifecycle_mode(&self) -> &'static str {
        if self.ephemeral { EPHEMERAL } else { PERSISTENT }
    }

    pub fn is_supported_by(&self, driver: &CSIDriverSpec) -> bool {
        match driver.volume_lifecycle_modes.as_deref().unwrap_or_default() {
            [] => !self.ephemeral,
            modes => modes.iter().any(|mode| mode == self.lifecycle_mode()),
        }
    }

    /// Returns the name of the VolumeAttachment for this volume and node.
    pub fn attachment(&self, node: &str) -> String {
        format!("csi-{}", digest(&[&self.handle, &self.driver, node]))
    }

    /// Information about the pod for drivers that request it (`podInfoOnMount`).
    pub fn pod_info(&self, model: &PodModel) -> BTreeMap<String, String> {
        let spec = model.pod.spec.as_ref();
        let account = spec.and_then(|spec| spec.service_account_name.clone());
        let info = [
            ("pod.name", model.name.clone()),
            ("pod.namespace", model.namespace.clone()),
            ("pod.uid", model.uid.clone()),
            ("serviceAccount.name", account.unwrap_or_default()),
            ("ephemeral", self.ephemeral.to_string()),
        ];
        let info = info.into_iter();
        info.map(|(key, value)| (format!("csi.storage.k8s.io/{key}"), value))
            .collect()
    }

    /// Whether the agent applies the pod's `fsGroup` to the volume's files.
    /// `policy` is the driver's `fsGroupPolicy`.
    pub fn needs_fs_group(&self, policy: Option<&str>) -> bool {
        if self.is_block {
            return false;
        }
        match policy {
            Some("None") => false,
            Some("File") => true,
            _ => {
                let is_for_one_node = |mode: &String| mode == "ReadWriteOnce" || mode == "ReadWriteOncePod";
                !self.fs_type.is_empty() && self.access_modes.iter().any(is_for_one_node)
            }
        }
    }
}

impl CsiRecord {
    /// A volume that was mounted with an attachment needs it until it is unmounted, whatever its
    /// CSIDriver says later.
    pub fn keep_attachment_of(&mut self, earlier: &Self) {
        if earlier.needs_attachment() {
            self.unattached = None;
        }
    }

    pub fn needs_attachment(&self) -> bool {
        !self.attachment.is_empty() && self.unattached.is_none()
    }

    /// Whether this node's agent has written this record of a staged volume. A kubelet's has no mode.
    pub fn is_staged_by(&self, node: &str) -> bool {
        self.node == node && !self.mode.is_empty()
    }

    /// Fills in what a stored record may lack.
    pub fn complete(&mut self, name: String, node: &str) {
        (self.name, self.node) = (name, node.to_owned());
        if self.mode.is_empty() {
            self.mode = PERSISTENT.to_owned();
        }
    }

    /// The name of the volume in the node's status.
    pub fn unique_name(&self) -> String {
        format!("kubernetes.io/csi/{}^{}", self.driver, self.handle)
    }

    /// Whether the volume is staged, that is, mounted once for all pods of the node.
    /// Ephemeral volumes never are.
    pub fn is_staged(&self) -> bool {
        self.mode != EPHEMERAL
    }

    /// Returns the parent of the volume's staging path, relative to the directory of all CSI drivers.
    pub fn staging_dir(&self) -> String {
        format!("{}/{}", self.driver, digest(&[&self.handle]))
    }
}

fn digest(parts: &[&str]) -> String {
    let digest = parts
        .iter()
        .fold(Sha256::new(), |digest, part| digest.chain_update(part));
    hex::encode(digest.finalize())
}

#[cfg(test)]
mod tests {
    use super::{CsiRecord, CsiVolume};
    use nodeagent_pod_core::PodModel;
    use serde_json::json;
    use std::sync::Arc;

    fn persistent(modes: &[&str], fs_type: &str) -> CsiVolume {
        let volume = json!({"metadata": {"name": "pv"}, "spec": {"accessModes": modes, "csi": {
            "driver": "example.com", "volumeHandle": "v1", "fsType": fs_type,
            "nodeStageSecretRef": {"namespace": "storage", "name": "key"}}}});
        CsiVolume::persistent(&serde_json::from_value(volume).expect("a volume")).expect("of a driver")
    }

    #[test]
    fn names_are_those_that_others_compute_too() {
        let volume = persistent(&["ReadWriteOnce"], "ext4");
        assert_eq!(
            volume.stage_secret,
            Some(("storage".to_owned(), "key".to_owned()))
        );
        // sha256 of `v1example.comn1`.
        assert_eq!(
            volume.attachment("n1"),
            "csi-7eff68abebae30be33a79c8349459899c282dee6aee704df13d6b3b520641c4b"
        );
        let driver = json!({"attachRequired": false, "volumeLifecycleModes": ["Ephemeral"]});
        let driver = serde_json::from_value(driver).expect("a driver");
        assert!(!volume.is_supported_by(&driver) && volume.is_supported_by(&Default::default()));
        let record = volume.record("n1", &driver);
        assert_eq!(record.unique_name(), "kubernetes.io/csi/example.com^v1");
        assert_eq!(
            serde_json::to_value(&record).expect("JSON"),
            json!({"driverName": "example.com", "volumeHandle": "v1", "volumeLifecycleMode": "Persistent",
                "specVolID": "pv", "nodeName": "n1", "attachmentID": volume.attachment("n1"), "trireme.io/unattached": "true"})
        );
        let old = json!({"driverName": "example.com", "volumeHandle": "v1"});
        let old: CsiRecord = serde_json::from_value(old).expect("a record");
        assert!(old.is_staged());
        assert!(!old.needs_attachment() && !record.needs_attachment());
    }

    #[test]
    fn the_group_is_given_where_no_other_node_writes_unless_the_driver_decides() {
        let one = persistent(&["ReadWriteOnce"], "ext4");
        let many = persistent(&["ReadWriteMany"], "ext4");
        assert!(one.needs_fs_group(None) && !many.needs_fs_group(None));
        assert!(!persistent(&["ReadWriteOnce"], "").needs_fs_group(None));
        assert!(many.needs_fs_group(Some("File")) && !one.needs_fs_group(Some("None")));
    }

    #[test]
    fn a_volume_of_the_pod_itself_is_known_by_the_pod() {
        let pod = json!({"metadata": {"name": "p", "namespace": "d", "uid": "u"}, "spec": {
            "serviceAccountName": "s", "containers": [],
            "volumes": [{"name": "keys", "csi": {"driver": "secrets.example.com", "readOnly": true}}]}});
        let model = PodModel::new(Arc::new(serde_json::from_value(pod).expect("a pod")));
        let volumes = model.pod.spec.as_ref().and_then(|spec| spec.volumes.as_ref());
        let volume = CsiVolume::for_pod(&model, &volumes.expect("volumes")[0]).expect("of a driver");
        assert!(volume.ephemeral && volume.read_only && volume.handle.starts_with("csi-"));
        let info = volume.pod_info(&model);
        assert_eq!(info["csi.storage.k8s.io/ephemeral"], "true");
        assert_eq!(info["csi.storage.k8s.io/serviceAccount.name"], "s");
    }
}

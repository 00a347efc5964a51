use super::topology::{BETA_ZONE, ZONE};
use super::{TranslationError, serving_provisioner, translate};
use crate::decode;
use serde_json::{Value, json};

/// The translated spec of the PV `pv`.
fn spec(mut metadata: Value, spec: Value) -> Result<Value, TranslationError> {
    metadata["name"] = json!("pv");
    translate(&decode(json!({"metadata": metadata, "spec": spec}))).map(|volume| json!(volume.spec))
}

#[test]
fn only_migrated_provisioners_are_replaced() {
    assert_eq!(serving_provisioner("kubernetes.io/aws-ebs"), "ebs.csi.aws.com");
    assert_eq!(serving_provisioner("kubernetes.io/rbd"), "kubernetes.io/rbd");
}

#[test]
fn each_source_gets_the_handle_that_its_driver_expects() {
    let metadata = json!({"annotations": {"kubernetes.io/azure-file-resource-group": "group"}});
    for (source, csi) in [
        (json!({"nfs": {}}), json!(null)),
        (
            json!({"awsElasticBlockStore": {"volumeID": "aws://eu-west-1a/vol-7", "fsType": "xfs", "readOnly": true}}),
            json!({"driver": "ebs.csi.aws.com", "volumeHandle": "vol-7", "fsType": "xfs", "readOnly": true,
                "volumeAttributes": {"partition": "0"}}),
        ),
        (
            json!({"azureDisk": {"diskURI": "/disks/7", "kind": "Managed", "cachingMode": "None", "fsType": "xfs"}}),
            json!({"driver": "disk.csi.azure.com", "volumeHandle": "/disks/7", "fsType": "xfs",
                "volumeAttributes": {"kind": "Managed", "cachingmode": "None", "fstype": "xfs"}}),
        ),
        (
            json!({"azureFile": {"secretName": "azure-storage-account-shop-secret", "shareName": "files"},
                "claimRef": {"namespace": "web"}}),
            json!({"driver": "file.csi.azure.com", "volumeHandle": "group#shop#files#pv#web",
                "volumeAttributes": {"sharename": "files"},
                "nodeStageSecretRef": {"namespace": "web", "name": "azure-storage-account-shop-secret"}}),
        ),
        (
            json!({"cinder": {"volumeID": "7"}}),
            json!({"driver": "cinder.csi.openstack.org", "volumeHandle": "7"}),
        ),
        (
            json!({"gcePersistentDisk": {"pdName": "7"}}),
            json!({"driver": "pd.csi.storage.gke.io", "volumeAttributes": {"partition": ""},
                "volumeHandle": "projects/UNSPECIFIED/zones/UNSPECIFIED/disks/7"}),
        ),
        (
            json!({"portworxVolume": {"volumeID": "7"}}),
            json!({"driver": "pxd.portworx.com", "volumeHandle": "7"}),
        ),
        (
            json!({"vsphereVolume": {"volumePath": "[store] 7.vmdk", "storagePolicyName": "gold"}}),
            json!({"driver": "csi.vsphere.vmware.com", "volumeHandle": "[store] 7.vmdk",
                "volumeAttributes": {"storagepolicyname": "gold"}}),
        ),
    ] {
        assert_eq!(spec(metadata.clone(), source).unwrap()["csi"], csi);
    }
}

#[test]
fn a_gce_disk_is_located_by_its_label_and_written_by_one_node() {
    let disk = |zones: &str| {
        let source =
            json!({"gcePersistentDisk": {"pdName": "7"}, "accessModes": ["ReadOnlyMany", "ReadWriteMany"]});
        spec(json!({"labels": {ZONE: zones}}), source)
    };
    for (zones, handle) in [
        ("us-west1-a", "projects/UNSPECIFIED/zones/us-west1-a/disks/7"),
        (
            "us-west1-a__us-west1-b",
            "projects/UNSPECIFIED/regions/us-west1/disks/7",
        ),
    ] {
        let found = disk(zones).unwrap();
        assert_eq!(found["csi"]["volumeHandle"], handle);
        assert_eq!(found["accessModes"], json!(["ReadWriteOnce"]));
    }
    for zones in ["us-west1-a__us-east1-b", "a__b"] {
        assert_eq!(disk(zones), Err(TranslationError::Region(zones.to_owned())));
    }
}

#[test]
fn what_a_driver_can_not_use_is_refused() {
    for (source, error) in [
        (
            json!({"awsElasticBlockStore": {"volumeID": "aws://vol-7"}}),
            TranslationError::EbsVolumeId("aws://vol-7".to_owned()),
        ),
        (
            json!({"azureDisk": {"kind": "Shared"}}),
            TranslationError::UnmanagedDisk("Shared".to_owned()),
        ),
        (json!({"azureFile": {}}), TranslationError::NoSecretNamespace),
    ] {
        assert_eq!(spec(json!({}), source), Err(error));
    }
}

#[test]
fn zones_are_required_under_the_keys_of_the_driver() {
    let affinity = |wanted: &[(&str, &[&str])]| {
        let all = wanted
            .iter()
            .map(|(key, values)| json!({"key": key, "operator": "In", "values": values}));
        json!({"required": {"nodeSelectorTerms": [{"matchExpressions": all.into_iter().collect::<Vec<_>>()}]}})
    };
    let translated = |source: &str, labels: Value, affinity: Value| {
        let source = json!({source: {}, "nodeAffinity": affinity});
        spec(json!({"labels": labels}), source).unwrap()["nodeAffinity"].take()
    };
    let ebs = "topology.ebs.csi.aws.com/zone";
    let region = "topology.kubernetes.io/region";
    let beta = affinity(&[
        (BETA_ZONE, &["a"]),
        ("failure-domain.beta.kubernetes.io/region", &["r"]),
    ]);
    assert_eq!(
        translated("awsElasticBlockStore", json!({ZONE: "b"}), beta.clone()),
        affinity(&[(ebs, &["a"]), (region, &["r"])])
    );
    assert_eq!(translated("azureDisk", json!({}), beta.clone()), beta);
    assert_eq!(
        translated(
            "awsElasticBlockStore",
            json!({BETA_ZONE: "b__a"}),
            affinity(&[("rack", &["1"])])
        ),
        affinity(&[("rack", &["1"]), (ebs, &["a", "b"])])
    );
    assert_eq!(
        translated("vsphereVolume", json!({ZONE: "a", region: "r"}), json!(null)),
        affinity(&[
            ("topology.csi.vmware.com/zone", &["a"]),
            ("topology.csi.vmware.com/region", &["r"])
        ])
    );
    assert_eq!(translated("cinder", json!({}), json!(null)), json!(null));
}

//! Translates the source of an in-tree volume.

use super::topology::{BETA_ZONE, SEPARATOR, ZONE, label};
use super::{Plugin, TranslationError};
use k8s_openapi::api::core::v1::{
    AzureDiskVolumeSource, AzureFilePersistentVolumeSource, CSIPersistentVolumeSource, PersistentVolumeSpec,
    SecretReference,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// `spec` has the source of `plugin`.
pub(super) fn translate(
    plugin: Plugin,
    meta: &ObjectMeta,
    spec: &PersistentVolumeSpec,
) -> Result<CSIPersistentVolumeSource, TranslationError> {
    let mut csi = CSIPersistentVolumeSource {
        driver: plugin.driver().to_owned(),
        ..CSIPersistentVolumeSource::default()
    };
    if let Some(disk) = &spec.aws_elastic_block_store {
        csi.volume_handle = ebs_handle(&disk.volume_id)?.to_owned();
        (csi.fs_type, csi.read_only) = (disk.fs_type.clone(), disk.read_only);
        set_attribute(&mut csi, "partition", &disk.partition.unwrap_or(0).to_string());
    } else if let Some(disk) = &spec.azure_disk {
        azure_disk(&mut csi, disk)?;
    } else if let Some(share) = &spec.azure_file {
        let claim = spec.claim_ref.as_ref();
        let namespace_in_claim = claim.and_then(|claim| claim.namespace.as_deref());
        azure_file(&mut csi, meta, share, namespace_in_claim)?;
    } else if let Some(disk) = &spec.cinder {
        csi.volume_handle = disk.volume_id.clone();
        (csi.fs_type, csi.read_only) = (disk.fs_type.clone(), disk.read_only);
    } else if let Some(disk) = &spec.gce_persistent_disk {
        // The attacher fills in what is unspecified from the node's ID.
        let location = gce_location(meta)?;
        csi.volume_handle = format!("projects/UNSPECIFIED/{location}/disks/{}", disk.pd_name);
        (csi.fs_type, csi.read_only) = (disk.fs_type.clone(), disk.read_only);
        let partition = disk.partition.filter(|&number| number != 0);
        let partition = partition.map(|number| number.to_string()).unwrap_or_default();
        set_attribute(&mut csi, "partition", &partition);
    } else if let Some(disk) = &spec.portworx_volume {
        (csi.volume_handle, csi.fs_type) = (disk.volume_id.clone(), disk.fs_type.clone());
        let secret = portworx_secret(meta);
        csi.controller_expand_secret_ref = secret.clone();
        csi.controller_publish_secret_ref = secret.clone();
        csi.node_expand_secret_ref = secret.clone();
        csi.node_publish_secret_ref = secret.clone();
        csi.node_stage_secret_ref = secret;
    } else if let Some(disk) = &spec.vsphere_volume {
        (csi.volume_handle, csi.fs_type) = (disk.volume_path.clone(), disk.fs_type.clone());
        if let Some(policy) = disk.storage_policy_name.as_ref().filter(|name| !name.is_empty()) {
            set_attribute(&mut csi, "storagepolicyname", policy);
        }
    }
    Ok(csi)
}

/// The ID is `vol-ID` or `aws://ZONE/vol-ID`. The zone may be empty.
fn ebs_handle(id: &str) -> Result<&str, TranslationError> {
    let Some(located) = id.strip_prefix("aws://") else {
        return Ok(id);
    };
    let handle = located.split_once('/').map(|(_, path)| path.trim_matches('/'));
    handle
        .filter(|handle| handle.starts_with("vol-") && !handle.contains('/'))
        .ok_or_else(|| TranslationError::EbsVolumeId(id.to_owned()))
}

fn azure_disk(
    csi: &mut CSIPersistentVolumeSource,
    disk: &AzureDiskVolumeSource,
) -> Result<(), TranslationError> {
    const MANAGED: &str = "Managed";
    let kind = disk.kind.as_deref().unwrap_or(MANAGED);
    if !kind.eq_ignore_ascii_case(MANAGED) {
        return Err(TranslationError::UnmanagedDisk(kind.to_owned()));
    }
    csi.volume_handle = disk.disk_uri.clone();
    (csi.fs_type, csi.read_only) = (disk.fs_type.clone(), disk.read_only);
    set_attribute(csi, "kind", MANAGED);
    for (key, value) in [("cachingmode", &disk.caching_mode), ("fstype", &disk.fs_type)] {
        if let Some(value) = value {
            set_attribute(csi, key, value);
        }
    }
    Ok(())
}

fn azure_file(
    csi: &mut CSIPersistentVolumeSource,
    meta: &ObjectMeta,
    share: &AzureFilePersistentVolumeSource,
    claim_namespace: Option<&str>,
) -> Result<(), TranslationError> {
    let namespace = share.secret_namespace.as_deref().or(claim_namespace);
    let namespace = namespace
        .filter(|namespace| !namespace.is_empty())
        .ok_or(TranslationError::NoSecretNamespace)?;
    csi.volume_handle = [
        annotation(meta, "kubernetes.io/azure-file-resource-group").unwrap_or_default(),
        storage_account(&share.secret_name).unwrap_or(&share.secret_name),
        &share.share_name,
        meta.name.as_deref().unwrap_or_default(),
        namespace,
    ]
    .join("#");
    csi.read_only = share.read_only;
    csi.node_stage_secret_ref = Some(secret(namespace, &share.secret_name));
    set_attribute(csi, "sharename", &share.share_name);
    Ok(())
}

/// The account in the name of a Secret that the plugin has created.
fn storage_account(secret: &str) -> Option<&str> {
    let (_, rest) = secret.split_once("azure-storage-account-")?;
    let (account, _) = rest.rsplit_once("-secret")?;
    (!account.is_empty()).then_some(account)
}

/// `zones/ZONE`, or `regions/REGION` for a disk in several zones.
fn gce_location(meta: &ObjectMeta) -> Result<String, TranslationError> {
    let zones = [BETA_ZONE, ZONE]
        .into_iter()
        .find_map(|key| label(meta, key).filter(|zones| !zones.is_empty()))
        .unwrap_or("UNSPECIFIED");
    let Some((first, _)) = zones.split_once(SEPARATOR) else {
        return Ok(format!("zones/{zones}"));
    };
    match gce_region(first) {
        Some(region)
            if zones
                .split(SEPARATOR)
                .all(|zone| gce_region(zone) == Some(region)) =>
        {
            Ok(format!("regions/{region}"))
        }
        _ => Err(TranslationError::Region(zones.to_owned())),
    }
}

/// The zone `europe-west1-b` is in the region `europe-west1`.
fn gce_region(zone: &str) -> Option<&str> {
    let (region, _) = zone.rsplit_once('-')?;
    (region.matches('-').count() == 1).then_some(region)
}

fn portworx_secret(meta: &ObjectMeta) -> Option<SecretReference> {
    Some(secret(
        annotation(meta, "openstorage.io/auth-secret-namespace")?,
        annotation(meta, "openstorage.io/auth-secret-name")?,
    ))
}

fn secret(namespace: &str, name: &str) -> SecretReference {
    SecretReference {
        name: Some(name.to_owned()),
        namespace: Some(namespace.to_owned()),
    }
}

fn annotation<'a>(meta: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    meta.annotations.as_ref()?.get(key).map(String::as_str)
}

fn set_attribute(csi: &mut CSIPersistentVolumeSource, key: &str, value: &str) {
    let attributes = csi.volume_attributes.get_or_insert_default();
    attributes.insert(key.to_owned(), value.to_owned());
}

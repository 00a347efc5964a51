//! Validates the in-tree volume sources for network storage and cloud disks (`validateISCSIVolumeSource` and
//! its neighbours). Pods and PersistentVolumes share these rules.

use std::sync::LazyLock;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::{View, core_v1 as v1};
use regex::Regex;

use super::super::check;
use super::volumes::required;

pub(super) fn volume_id(source: &Value, path: &FieldPath) -> ErrorList {
    required(source, &[v1::CinderVolumeSource::VOLUME_ID], path)
}

pub(super) fn gce_disk(source: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = required(source, &[v1::GCEPersistentDiskVolumeSource::PD_NAME], path);
    errors.extend(partition(source, path));
    errors
}

pub(super) fn aws_disk(source: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = volume_id(source, path);
    errors.extend(partition(source, path));
    errors
}

/// Validates a disk's partition. 0 stands for the whole disk.
fn partition(source: &Value, path: &FieldPath) -> Option<FieldError> {
    let number = v1::GCEPersistentDiskVolumeSource::new(source).partition();
    let why = "must be between 1 and 255, inclusive";
    (!(0..=255).contains(&number)).then(|| FieldError::invalid(&path.child("partition"), number, why))
}

pub(super) fn cinder(source: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = volume_id(source, path);
    errors.extend(secret_name(source, path));
    errors
}

/// Checks that a `secretRef`, if there is one, has a name.
fn secret_name(source: &Value, path: &FieldPath) -> Option<FieldError> {
    let secret = v1::CinderVolumeSource::new(source).secret_ref().present()?;
    check::required(secret, v1::LocalObjectReference::NAME, &path.child("secretRef"))
}

pub(super) fn glusterfs(source: &Value, path: &FieldPath) -> ErrorList {
    use v1::GlusterfsVolumeSource as Source;
    required(source, &[Source::ENDPOINTS, Source::PATH], path)
}

pub(super) fn quobyte(source: &Value, path: &FieldPath) -> ErrorList {
    use v1::QuobyteVolumeSource as Source;
    const PAIRS: &str = "must be a host:port pair or multiple pairs separated by commas";
    let view = Source::new(source);
    let mut errors = ErrorList::new();
    if view.registry().is_empty() {
        errors.push(FieldError::required(&path.child("registry"), PAIRS));
    } else if view.tenant().len() > 64 {
        let why = "must be a UUID and may not exceed a length of 64 characters";
        errors.push(FieldError::required(&path.child("tenant"), why));
    } else if !view.registry().split(',').all(is_host_and_port) {
        errors.push(FieldError::invalid(
            &path.child("registry"),
            view.registry(),
            PAIRS,
        ));
    }
    errors.extend(required(source, &[Source::VOLUME], path));
    errors
}

/// Whether Go's `net.SplitHostPort` accepts `text`.
fn is_host_and_port(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
        let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let has_brackets = bracketed.unwrap_or(host).contains(['[', ']']) || port.contains(['[', ']']);
        !has_brackets && (bracketed.is_some() || !host.contains(':'))
    })
}

pub(super) fn azure_file(source: &Value, path: &FieldPath) -> ErrorList {
    use v1::AzureFileVolumeSource as Source;
    required(source, &[Source::SECRET_NAME, Source::SHARE_NAME], path)
}

pub(super) fn azure_disk(source: &Value, path: &FieldPath) -> ErrorList {
    use v1::AzureDiskVolumeSource as Source;
    let mut errors = required(source, &[Source::DISK_NAME, Source::DISK_URI], path);
    let disk = Source::new(source);
    errors.extend(check::optional_one_of(
        disk,
        Source::CACHING_MODE,
        path,
        &["None", "ReadOnly", "ReadWrite"],
    ));
    errors.extend(check::optional_one_of(
        disk,
        Source::KIND,
        path,
        &["Dedicated", "Managed", "Shared"],
    ));
    let (start, form) = match disk.kind() {
        None => return errors,
        Some("Managed") => (
            "/subscriptions/",
            "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}",
        ),
        Some(_) => (
            "https://",
            "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd",
        ),
    };
    let uri: &str = disk.get_as(Source::DISK_URI);
    if !uri.starts_with(start) {
        errors.push(FieldError::not_supported(&path.child("diskURI"), uri, &[form]));
    }
    errors
}

pub(super) fn scale_io(source: &Value, path: &FieldPath) -> ErrorList {
    use v1::ScaleIOVolumeSource as Source;
    required(
        source,
        &[Source::GATEWAY, Source::SYSTEM, Source::VOLUME_NAME],
        path,
    )
}

pub(super) fn storage_os(source: &Value, path: &FieldPath) -> ErrorList {
    let view = v1::StorageOSVolumeSource::new(source);
    let mut errors = check::non_empty(view.volume_name(), &path.child("volumeName"), check::label);
    errors.extend(check::unless_empty(
        view.volume_namespace(),
        &path.child("volumeNamespace"),
        check::label,
    ));
    errors.extend(secret_name(source, path));
    errors
}

pub(super) fn nfs(source: &Value, path: &FieldPath) -> ErrorList {
    use v1::NFSVolumeSource as Source;
    let mut errors = required(source, &[Source::SERVER, Source::PATH], path);
    let file = Source::new(source).path();
    if !file.starts_with('/') {
        errors.push(FieldError::invalid(
            &path.child("path"),
            file,
            "must be an absolute path",
        ));
    }
    errors
}

pub(super) fn iscsi(source: &Value, path: &FieldPath) -> ErrorList {
    use v1::ISCSIVolumeSource as Source;
    let mut errors = required(source, &[Source::TARGET_PORTAL], path);
    let source = Source::new(source);
    errors.extend(check::non_empty(source.iqn(), &path.child("iqn"), iscsi_name));
    errors.extend(lun(source.lun(), path));
    if (source.chap_auth_discovery() || source.chap_auth_session()) && !source.secret_ref().is_set() {
        errors.push(FieldError::required(&path.child("secretRef"), ""));
    }
    if let Some(name) = source.initiator_name() {
        errors.extend(iscsi_name(name, &path.child("initiatorname")));
    }
    errors
}

static ISCSI_NAME: LazyLock<Regex> = LazyLock::new(|| {
    let qualified = r"iqn\.[0-9]{4}-[0-9]{2}\.[[:alnum:].-]+:[^,;*&$|[:space:]]+";
    Regex::new(&format!(
        "({qualified}|^eui.[[:alnum:]]{{16}}|^naa.[[:alnum:]]{{32}})$"
    ))
    .expect("the pattern is valid")
});

fn iscsi_name(name: &str, path: &FieldPath) -> ErrorList {
    let why = match name.get(..3) {
        Some("iqn" | "eui" | "naa") if ISCSI_NAME.is_match(name) => return ErrorList::new(),
        Some("iqn" | "eui" | "naa") => "must be valid format",
        _ => "must be valid format starting with iqn, eui, or naa",
    };
    vec![FieldError::invalid(path, name, why)]
}

fn lun(number: i64, path: &FieldPath) -> Option<FieldError> {
    let why = "must be between 0 and 255, inclusive";
    (!(0..=255).contains(&number)).then(|| FieldError::invalid(&path.child("lun"), number, why))
}

pub(super) fn fibre_channel(source: &Value, path: &FieldPath) -> ErrorList {
    use v1::FCVolumeSource as Source;
    let source = Source::new(source);
    let mut errors = ErrorList::new();
    let targets = source.target_wwns();
    let at = path.child("targetWWNs");
    match (targets.is_empty(), source.wwids().is_empty()) {
        (true, true) => errors.push(FieldError::required(
            &at,
            "must specify either targetWWNs or wwids, but not both",
        )),
        (false, false) => {
            let why = "targetWWNs and wwids can not be specified simultaneously";
            errors.push(FieldError::invalid(&at, targets.as_slice(), why));
        }
        _ => {}
    }
    match source.lun() {
        _ if targets.is_empty() => {}
        Some(number) => errors.extend(lun(number, path)),
        None => errors.push(FieldError::required(
            &path.child("lun"),
            "lun is required if targetWWNs is specified",
        )),
    }
    errors
}

pub(super) fn flocker(source: &Value, path: &FieldPath) -> ErrorList {
    let source = v1::FlockerVolumeSource::new(source);
    let mut errors = ErrorList::new();
    let name = source.dataset_name();
    match (name.is_empty(), source.dataset_uuid().is_empty()) {
        (true, true) => errors.push(FieldError::required(
            path,
            "one of datasetName and datasetUUID is required",
        )),
        (false, false) => {
            let why = "datasetName and datasetUUID can not be specified simultaneously";
            errors.push(FieldError::invalid(path, "resource", why));
        }
        _ => {}
    }
    if name.contains('/') {
        errors.push(FieldError::invalid(
            &path.child("datasetName"),
            name,
            "must not contain '/'",
        ));
    }
    errors
}

pub(super) fn flex(source: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = required(source, &[v1::FlexVolumeSource::DRIVER], path);
    for key in v1::FlexVolumeSource::new(source).options().keys() {
        let domain = format!(".{}", key.split('/').next().unwrap_or(key).to_lowercase());
        if domain.ends_with(".kubernetes.io") || domain.ends_with(".k8s.io") {
            let why = "kubernetes.io and k8s.io namespaces are reserved";
            errors.push(FieldError::invalid(&path.child("options").key(key), key, why));
        }
    }
    errors
}

pub(super) fn rbd(source: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = monitors(source, path);
    errors.extend(required(source, &[v1::RBDVolumeSource::IMAGE], path));
    errors
}

pub(super) fn monitors(source: &Value, path: &FieldPath) -> ErrorList {
    let is_missing = v1::CephFSVolumeSource::new(source).monitors().is_empty();
    is_missing
        .then(|| FieldError::required(&path.child("monitors"), ""))
        .into_iter()
        .collect()
}

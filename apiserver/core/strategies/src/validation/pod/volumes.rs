//! Validates the volumes of a pod (`ValidateVolumes`, `validateVolumeSource`).

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::names;
use jsontree::Value;
use kubeview::core_v1::{
    self as v1, ClusterTrustBundleProjection as Bundle, DownwardAPIVolumeFile, KeyToPath, PodSpec,
    ServiceAccountTokenProjection as Token, Volume, VolumeProjection,
};
use kubeview::{Field, List, View};
use quantity::Quantity;

use super::super::{check, storage};
use super::containers::PULL_POLICIES;
use super::environment::{field_reference, resource_reference};
use super::mounts::Volumes;
use super::remote_volumes as remote;
use crate::validation::check::{items, tree_of};

/// Validates the volume source at a path.
type Check = fn(&Value, &FieldPath) -> ErrorList;

/// The volume sources, in the order in which upstream checks them.
const SOURCES: [(Field<Volume>, Check); 30] = [
    (Volume::EMPTY_DIR, empty_dir),
    (Volume::HOST_PATH, host_path),
    (Volume::GIT_REPO, git_repo),
    (Volume::GCE_PERSISTENT_DISK, remote::gce_disk),
    (Volume::AWS_ELASTIC_BLOCK_STORE, remote::aws_disk),
    (Volume::SECRET, secret),
    (Volume::NFS, remote::nfs),
    (Volume::ISCSI, remote::iscsi),
    (Volume::GLUSTERFS, remote::glusterfs),
    (Volume::FLOCKER, remote::flocker),
    (Volume::PERSISTENT_VOLUME_CLAIM, |source, path| {
        required(source, &[v1::PersistentVolumeClaimVolumeSource::CLAIM_NAME], path)
    }),
    (Volume::RBD, remote::rbd),
    (Volume::CINDER, remote::cinder),
    (Volume::CEPHFS, remote::monitors),
    (Volume::QUOBYTE, remote::quobyte),
    (Volume::DOWNWARD_API, downward),
    (Volume::FC, remote::fibre_channel),
    (Volume::FLEX_VOLUME, remote::flex),
    (Volume::CONFIG_MAP, config_map),
    (Volume::AZURE_FILE, remote::azure_file),
    (Volume::VSPHERE_VOLUME, |source, path| {
        required(source, &[v1::VsphereVirtualDiskVolumeSource::VOLUME_PATH], path)
    }),
    (Volume::PHOTON_PERSISTENT_DISK, |source, path| {
        required(source, &[v1::PhotonPersistentDiskVolumeSource::PD_ID], path)
    }),
    (Volume::PORTWORX_VOLUME, remote::volume_id),
    (Volume::AZURE_DISK, remote::azure_disk),
    (Volume::STORAGEOS, remote::storage_os),
    (Volume::PROJECTED, projected),
    (Volume::SCALE_IO, remote::scale_io),
    (Volume::CSI, csi),
    (Volume::EPHEMERAL, ephemeral),
    (Volume::IMAGE, image),
];

/// Returns the valid volumes, and the errors of the others.
/// `pod` is the pod's name, or `None` for a template.
pub(super) fn all<'a>(spec: PodSpec<'a>, pod: Option<&str>, path: &FieldPath) -> (Volumes<'a>, ErrorList) {
    let mut volumes = Volumes::new();
    let mut errors = ErrorList::new();
    let created = spec
        .volumes()
        .iter()
        .filter_map(|volume| created_claim(volume, pod));
    let created: BTreeSet<String> = created.collect();
    for (volume, path) in items(spec.volumes(), path) {
        let name = volume.name();
        let mut problems = source(volume, pod, &path);
        problems.extend(check::non_empty(name, &path.child("name"), check::label));
        if volumes.contains_key(name) {
            problems.push(FieldError::duplicate(&path.child("name"), name));
        }
        if problems.is_empty() {
            volumes.insert(name, volume);
        }
        errors.extend(problems);
        let claim = volume.persistent_volume_claim().claim_name();
        if created.contains(claim) {
            let path = path.child("persistentVolumeClaim.claimName");
            let why = "must not reference a PVC that gets created for an ephemeral volume";
            errors.push(FieldError::invalid(&path, claim, why));
        }
    }
    (volumes, errors)
}

/// Returns the name of the claim that is created for an ephemeral volume, if the pod has a name.
fn created_claim(volume: Volume<'_>, pod: Option<&str>) -> Option<String> {
    let pod = pod.filter(|pod| !pod.is_empty() && volume.ephemeral().is_set())?;
    Some(format!("{pod}-{}", volume.name()))
}

fn source(volume: Volume<'_>, pod: Option<&str>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut sources = SOURCES.into_iter().filter(|&(kind, _)| volume.has(kind));
    if let Some((kind, validate)) = sources.next() {
        let source = volume.get_as(kind);
        let path = path.child(if kind == Volume::GCE_PERSISTENT_DISK {
            "persistentDisk"
        } else {
            kind.name()
        });
        if kind == Volume::IMAGE && pod.is_some() {
            errors.extend(required(source, &[v1::ImageVolumeSource::REFERENCE], &path));
        }
        errors.extend(validate(source, &path));
    } else {
        errors.push(FieldError::required(path, "must specify a volume type"));
    }
    for (kind, _) in sources {
        let why = "may not specify more than 1 volume type";
        // Upstream spells two of these paths differently.
        let shown = match kind.name() {
            "cephfs" => "cephFS",
            "downwardAPI" => "downwarAPI",
            name => name,
        };
        errors.push(FieldError::forbidden(&path.child(shown), why));
    }
    let iscsi = volume.iscsi();
    if iscsi.initiator_name().is_some() && volume.name().len() + iscsi.target_portal().len() >= 64 {
        let why = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if \
                   iscsi.initiatorName is specified.";
        errors.push(FieldError::invalid(&path.child("name"), volume.name(), why));
    }
    if let Some(claim) = created_claim(volume, pod).filter(|_| !volume.name().is_empty()) {
        for why in names::dns1123_subdomain(&claim, false) {
            let why = format!("PVC name \"{claim}\": {why}");
            errors.push(FieldError::invalid(&path.child("name"), volume.name(), why));
        }
    }
    errors
}

/// Validates the source of a PersistentVolume, which is in the field `kind` of its spec.
pub(in super::super) fn plain_source(kind: &str, source: &Value, path: &FieldPath) -> ErrorList {
    if kind == v1::PersistentVolumeSpec::LOCAL.name() {
        let mut errors = required(source, &[v1::LocalVolumeSource::PATH], path);
        let file = v1::LocalVolumeSource::new(source).path();
        errors.extend(check::no_backsteps(file, &path.child("path")));
        return errors;
    }
    let known = SOURCES.into_iter().find(|(known, _)| known.name() == kind);
    known.map_or_else(ErrorList::new, |(_, validate)| validate(source, path))
}

/// Checks that `fields` of a volume source are non-empty strings.
pub(super) fn required<'a, V: View<'a>>(
    source: &'a Value,
    fields: &[Field<V>],
    path: &FieldPath,
) -> ErrorList {
    check::all_required(V::new(source), fields, path)
}

fn empty_dir(source: &Value, path: &FieldPath) -> ErrorList {
    let limit = v1::EmptyDirVolumeSource::new(source).size_limit();
    let negative = limit.filter(|limit| Quantity::from_value(limit).is_ok_and(|limit| limit.is_negative()));
    let why = "SizeLimit field must be a valid resource quantity";
    negative
        .map(|_| FieldError::forbidden(&path.child("sizeLimit"), why))
        .into_iter()
        .collect()
}

fn git_repo(source: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = required(source, &[v1::GitRepoVolumeSource::REPOSITORY], path);
    let directory = v1::GitRepoVolumeSource::new(source).directory();
    errors.extend(check::descending_path(directory, &path.child("directory")));
    errors
}

fn csi(source: &Value, path: &FieldPath) -> ErrorList {
    let source = v1::CSIVolumeSource::new(source);
    let mut errors = storage::driver_name(source.driver(), &path.child("driver"));
    match source
        .node_publish_secret_ref()
        .present()
        .map(|secret| secret.name())
    {
        Some("") => errors.push(FieldError::required(&path.child("nodePublishSecretRef.name"), "")),
        // As in upstream, this path lacks `nodePublishSecretRef`.
        Some(name) => errors.extend(check::subdomain(name, &path.child("name"))),
        None => {}
    }
    errors
}

fn image(source: &Value, path: &FieldPath) -> ErrorList {
    let source = v1::ImageVolumeSource::new(source);
    let field = v1::ImageVolumeSource::PULL_POLICY;
    check::one_of(source, field, path, &PULL_POLICIES)
        .into_iter()
        .collect()
}

fn host_path(source: &Value, path: &FieldPath) -> ErrorList {
    use v1::HostPathVolumeSource as Source;
    let source = Source::new(source);
    if let Some(error) = check::required(source, Source::PATH, path) {
        return vec![error];
    }
    let kinds = [
        "",
        "BlockDevice",
        "CharDevice",
        "Directory",
        "DirectoryOrCreate",
        "File",
        "FileOrCreate",
        "Socket",
    ];
    check::no_backsteps(source.path(), &path.child("path"))
        .into_iter()
        .chain(check::optional_one_of(source, Source::TYPE, path, &kinds))
        .collect()
}

fn secret(source: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = required(source, &[v1::SecretVolumeSource::SECRET_NAME], path);
    errors.extend(default_mode(source, path));
    errors.extend(key_items(v1::SecretVolumeSource::new(source).items(), path));
    errors
}

fn config_map(source: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = required(source, &[v1::ConfigMapVolumeSource::NAME], path);
    errors.extend(default_mode(source, path));
    errors.extend(key_items(v1::ConfigMapVolumeSource::new(source).items(), path));
    errors
}

/// Validates the `defaultMode` of any source that has one.
fn default_mode(source: &Value, path: &FieldPath) -> ErrorList {
    use v1::ProjectedVolumeSource as Source;
    check::file_mode(Source::new(source), Source::DEFAULT_MODE, path)
        .into_iter()
        .collect()
}

fn key_items<'a>(list: List<'a, KeyToPath<'a>>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for (item, path) in items(list, &path.child("items")) {
        errors.extend(required(tree_of(item), &[KeyToPath::KEY, KeyToPath::PATH], &path));
        errors.extend(check::unreserved_path(item.path(), &path.child("path")));
        errors.extend(check::file_mode(item, KeyToPath::MODE, &path));
    }
    errors
}

fn downward(source: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = default_mode(source, path);
    for file in v1::DownwardAPIVolumeSource::new(source).items() {
        errors.extend(downward_file(file, path));
    }
    errors
}

/// The pod fields that the downward API can expose as files.
const FIELDS: [&str; 5] = [
    "metadata.annotations",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
];

fn downward_file(file: DownwardAPIVolumeFile<'_>, path: &FieldPath) -> ErrorList {
    let mut errors: Vec<_> = check::required(file, DownwardAPIVolumeFile::PATH, path)
        .into_iter()
        .collect();
    errors.extend(check::unreserved_path(file.path(), &path.child("path")));
    let field = file.field_ref();
    let resource = file.resource_field_ref();
    if field.is_set() {
        errors.extend(field_reference(field, &FIELDS, &path.child("fieldRef")));
        if resource.is_set() {
            let why = "fieldRef and resourceFieldRef can not be specified simultaneously";
            errors.push(FieldError::invalid(path, "resource", why));
        }
    } else if resource.is_set() {
        let path = path.child("resourceFieldRef");
        errors.extend(resource_reference(resource, true, &path));
    } else {
        let why = "one of fieldRef and resourceFieldRef is required";
        errors.push(FieldError::required(path, why));
    }
    errors.extend(check::file_mode(file, DownwardAPIVolumeFile::MODE, path));
    errors
}

fn projected(source: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = default_mode(source, path);
    let mut files = BTreeSet::new();
    let projections = v1::ProjectedVolumeSource::new(source).sources();
    for (source, source_path) in items(projections, &path.child("sources")) {
        let mut sources = 0;
        // Each projected file's path, with the value to report if the path is a duplicate.
        let mut written = Vec::new();
        for kind in [VolumeProjection::SECRET, VolumeProjection::CONFIG_MAP] {
            if let Some(holder) = source.get_as::<v1::SecretProjection>(kind).present() {
                sources += 1;
                let path = source_path.child(kind);
                errors.extend(check::required(holder, v1::SecretProjection::NAME, &path));
                errors.extend(key_items(holder.items(), &path));
                written.extend(holder.items().iter().map(|item| (item.path(), holder.name())));
            }
        }
        if let Some(holder) = source.downward_api().present() {
            sources += 1;
            for file in holder.items() {
                errors.extend(downward_file(file, &source_path.child("downwardAPI")));
                written.push((file.path(), file.path()));
            }
        }
        if let Some(token) = source.service_account_token().present() {
            sources += 1;
            let token_path = source_path.child("serviceAccountToken");
            errors.extend(token_source(token, path, &token_path));
        }
        if let Some(bundle) = source.cluster_trust_bundle().present() {
            sources += 1;
            errors.extend(trust_bundle(bundle, &source_path.child("clusterTrustBundle")));
            written.push((bundle.path(), bundle.path()));
        }
        for (file, shown) in written {
            if !file.is_empty() && !files.insert(file) {
                errors.push(FieldError::invalid(path, shown, "conflicting duplicate paths"));
            }
        }
        if sources > 1 {
            let why = "may not specify more than 1 volume type per source";
            errors.push(FieldError::forbidden(&source_path, why));
        }
    }
    errors
}

/// Validates a `serviceAccountToken` projection. As in upstream, errors in its `path` are
/// reported at the volume.
fn token_source(token: Token<'_>, volume_path: &FieldPath, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let seconds = token.expiration_seconds().unwrap_or(0);
    let at = path.child("expirationSeconds");
    if seconds < 10 * 60 {
        let why = "may not specify a duration less than 10 minutes";
        errors.push(FieldError::invalid(&at, seconds, why));
    }
    if seconds > 1 << 32 {
        let why = "may not specify a duration larger than 2^32 seconds";
        errors.push(FieldError::invalid(&at, seconds, why));
    }
    errors.extend(check::required(token, Token::PATH, volume_path));
    let file = token.path();
    errors.extend(check::unreserved_path(file, &volume_path.child("path")));
    errors
}

fn trust_bundle(bundle: Bundle<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let selector = bundle.label_selector();
    let selector_path = path.child("labelSelector");
    match (bundle.name(), bundle.signer_name()) {
        (Some(_), Some(_)) => {
            let why = "only one of name and signerName may be used";
            errors.push(FieldError::invalid(path, bundle.raw().cloned(), why));
        }
        (None, None) => {
            let why = "either name or signerName must be specified";
            errors.push(FieldError::required(path, why));
        }
        (Some(_), None) if selector.is_set() => {
            let why = "labelSelector must be unset if name is specified";
            errors.push(FieldError::invalid(&selector_path, selector.raw().cloned(), why));
        }
        _ => errors.extend(check::selector(bundle, Bundle::LABEL_SELECTOR, path)),
    }
    errors.extend(check::required(bundle, Bundle::PATH, path));
    errors.extend(check::unreserved_path(bundle.path(), &path.child("path")));
    errors
}

fn ephemeral(source: &Value, path: &FieldPath) -> ErrorList {
    let template = v1::EphemeralVolumeSource::new(source).volume_claim_template();
    let path = path.child("volumeClaimTemplate");
    if !template.is_set() {
        return vec![FieldError::required(&path, "")];
    }
    let mut errors = check::template_metadata(template.metadata(), &path.child("metadata"));
    errors.extend(storage::claim_spec(tree_of(template.spec()), &path.child("spec")));
    errors
}

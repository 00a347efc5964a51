//! Validates PersistentVolumes (`ValidatePersistentVolumeSpec` in `pkg/apis/core/validation`).

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::zero_values;
use jsontree::Value;
use kubeview::core_v1::{
    CSIPersistentVolumeSource as Csi, NodeSelectorRequirement, PersistentVolume,
    PersistentVolumeSpec as VolumeSpec, SecretReference, VolumeNodeAffinity,
};
use kubeview::{Edit, Field, Map, View};

use super::{VOLUME_MODES, access_modes, check, driver_name, positive};
use crate::validation::pod;

/// The sources that a PersistentVolume may have.
const SOURCES: [Field<VolumeSpec<'static>>; 22] = [
    VolumeSpec::HOST_PATH,
    VolumeSpec::GCE_PERSISTENT_DISK,
    VolumeSpec::AWS_ELASTIC_BLOCK_STORE,
    VolumeSpec::GLUSTERFS,
    VolumeSpec::FLOCKER,
    VolumeSpec::NFS,
    VolumeSpec::RBD,
    VolumeSpec::QUOBYTE,
    VolumeSpec::CEPHFS,
    VolumeSpec::ISCSI,
    VolumeSpec::CINDER,
    VolumeSpec::FC,
    VolumeSpec::FLEX_VOLUME,
    VolumeSpec::AZURE_FILE,
    VolumeSpec::VSPHERE_VOLUME,
    VolumeSpec::PHOTON_PERSISTENT_DISK,
    VolumeSpec::PORTWORX_VOLUME,
    VolumeSpec::AZURE_DISK,
    VolumeSpec::SCALE_IO,
    VolumeSpec::LOCAL,
    VolumeSpec::STORAGEOS,
    VolumeSpec::CSI,
];

pub(in crate::validation) fn volume(object: &Value) -> ErrorList {
    let volume = PersistentVolume::new(object);
    let spec = volume.spec();
    let path = FieldPath::new("spec");
    let mut errors = access_and_source(spec, volume.metadata().name(), &path);
    errors.extend(capacity(spec.capacity(), &path.child("capacity")));
    let policy = VolumeSpec::PERSISTENT_VOLUME_RECLAIM_POLICY;
    errors.extend(check::optional_one_of(
        spec,
        policy,
        &path,
        &["Delete", "Recycle", "Retain"],
    ));
    if let Some(affinity) = spec.node_affinity().present() {
        let path = path.child("nodeAffinity.required");
        errors.extend(match affinity.required().raw() {
            Some(selector) => pod::node_selector(selector, &path),
            None => vec![FieldError::required(
                &path,
                "must specify required node constraints",
            )],
        });
    }
    let host_path = spec.host_path().path();
    let is_root = host_path.starts_with('/') && host_path.split('/').all(|part| matches!(part, "" | "."));
    if is_root && spec.persistent_volume_reclaim_policy() == "Recycle" {
        let why = "may not be 'recycle' for a hostPath mount of '/'";
        errors.push(FieldError::forbidden(&path.child(policy), why));
    }
    errors.extend(check::unless_empty(
        spec.storage_class_name(),
        &path.child("storageClassName"),
        check::subdomain,
    ));
    errors.extend(check::optional_one_of(
        spec,
        VolumeSpec::VOLUME_MODE,
        &path,
        &VOLUME_MODES,
    ));
    if let Some(class) = spec.volume_attributes_class_name() {
        let at = path.child("volumeAttributesClassName");
        match class {
            "" => errors.push(FieldError::required(&at, "an empty string is disallowed")),
            _ => errors.extend(check::subdomain(class, &at)),
        }
        if !spec.csi().is_set() {
            let why = "has to be specified when using volumeAttributesClassName";
            errors.push(FieldError::required(&path.child("csi"), why));
        }
    }
    errors
}

/// Validates the `inlineVolumeSpec` of a VolumeAttachment.
pub(in crate::validation) fn inline_volume(spec: VolumeSpec<'_>, path: &FieldPath) -> ErrorList {
    const CONTEXT: &str = "in the context of inline volumes";
    let mut errors = access_and_source(spec, "", path);
    if !spec.csi().is_set() {
        errors.push(FieldError::required(
            &path.child("csi"),
            format!("has to be specified {CONTEXT}"),
        ));
    }
    let policy = spec.persistent_volume_reclaim_policy();
    let mode = spec.volume_mode();
    for (field, is_wrong, why) in [
        (
            VolumeSpec::CLAIM_REF,
            spec.claim_ref().is_set(),
            "may not be specified",
        ),
        (
            VolumeSpec::CAPACITY,
            !spec.capacity().is_empty(),
            "may not be specified",
        ),
        (
            VolumeSpec::PERSISTENT_VOLUME_RECLAIM_POLICY,
            !matches!(policy, "" | "Retain"),
            "may only be Retain",
        ),
        (
            VolumeSpec::NODE_AFFINITY,
            spec.node_affinity().is_set(),
            "may not be specified",
        ),
        (
            VolumeSpec::STORAGE_CLASS_NAME,
            !spec.storage_class_name().is_empty(),
            "may not be specified",
        ),
        (
            VolumeSpec::VOLUME_MODE,
            mode.is_some_and(|mode| mode != "Filesystem"),
            "may not specify volumeMode other than Filesystem",
        ),
    ] {
        errors
            .extend(is_wrong.then(|| FieldError::forbidden(&path.child(field), format!("{why} {CONTEXT}"))));
    }
    errors
}

fn capacity(amounts: Map<'_, &Value>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if amounts.is_empty() {
        errors.push(FieldError::required(path, ""));
    }
    if !amounts.keys().eq(["storage"]) {
        errors.push(FieldError::not_supported(
            path,
            amounts.raw().cloned(),
            &["storage"],
        ));
    }
    errors.extend(
        amounts
            .iter()
            .filter_map(|(name, value)| positive(value, &path.key(name))),
    );
    errors
}

fn access_and_source(spec: VolumeSpec<'_>, name: &str, path: &FieldPath) -> ErrorList {
    let mut errors = access_modes(spec.access_modes(), path);
    if spec.access_modes().is_empty() {
        errors.push(FieldError::required(&path.child("accessModes"), ""));
    }
    let mut count = 0;
    for field in SOURCES.into_iter().filter(|&field| spec.has(field)) {
        count += 1;
        // Upstream doesn't count `flexVolume` as a second source, and has other names for two
        // fields in errors.
        if count == 1 || field == VolumeSpec::FLEX_VOLUME {
            let shown = if field == VolumeSpec::GCE_PERSISTENT_DISK {
                "persistentDisk"
            } else {
                field.name()
            };
            errors.extend(source(spec, field, name, &path.child(shown)));
        } else {
            let shown = if field == VolumeSpec::CEPHFS {
                "cephFS"
            } else {
                field.name()
            };
            errors.push(FieldError::forbidden(
                &path.child(shown),
                "may not specify more than 1 volume type",
            ));
        }
    }
    let first = SOURCES.into_iter().find(|&field| spec.has(field));
    if first.is_none() {
        errors.push(FieldError::required(path, "must specify a volume type"));
    } else if first == Some(VolumeSpec::LOCAL) && !spec.node_affinity().is_set() {
        errors.push(FieldError::required(
            &path.child("nodeAffinity"),
            "Local volume requires node affinity",
        ));
    }
    errors
}

/// Validates a source by the rules for a pod's volume, and by those for the fields that only
/// PersistentVolumes have.
fn source<'a>(spec: VolumeSpec<'a>, field: Field<VolumeSpec<'a>>, name: &str, path: &FieldPath) -> ErrorList {
    if field == VolumeSpec::CSI {
        return csi(spec.csi(), path);
    }
    let mut errors = pod::plain_source(field.name(), spec.get_as(field), path);
    let mut require = |secret: SecretReference<'_>, namespaced: bool| {
        let parts = [
            ("name", secret.name(), true),
            ("namespace", secret.namespace(), namespaced),
        ];
        for (part, text, is_required) in parts {
            let error = || FieldError::required(&path.child("secretRef").child(part), "");
            if secret.is_set() && is_required && text.is_empty() && !errors.contains(&error()) {
                errors.push(error());
            }
        }
    };
    if field == VolumeSpec::CINDER {
        require(spec.cinder().secret_ref(), true);
    } else if field == VolumeSpec::STORAGEOS {
        require(spec.storageos().secret_ref().cast(), true);
    } else if field == VolumeSpec::ISCSI {
        require(spec.iscsi().secret_ref(), false);
        let portal = spec.iscsi().target_portal();
        if spec.iscsi().initiator_name().is_some() && name.len() + 1 + portal.len() > 64 {
            let why = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if \
                       iscsi.initiatorName is specified.";
            errors.push(FieldError::invalid(&path.child("targetportal"), portal, why));
        }
    } else if field == VolumeSpec::GLUSTERFS
        && let Some(namespace) = spec.glusterfs().endpoints_namespace()
    {
        errors.extend(check::label(namespace, &path.child("endpointsNamespace")));
    } else if field == VolumeSpec::AZURE_FILE && spec.azure_file().secret_namespace() == Some("") {
        errors.push(FieldError::required(&path.child("secretNamespace"), ""));
    }
    errors
}

fn csi(source: Csi<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = driver_name(source.driver(), &path.child("driver"));
    errors.extend(check::required(source, Csi::VOLUME_HANDLE, path));
    // Upstream doesn't check `nodeStageSecretRef`.
    for field in [
        Csi::CONTROLLER_PUBLISH_SECRET_REF,
        Csi::CONTROLLER_EXPAND_SECRET_REF,
        Csi::NODE_PUBLISH_SECRET_REF,
        Csi::NODE_EXPAND_SECRET_REF,
    ] {
        if let Some(secret) = source.get_as::<SecretReference<'_>>(field).present() {
            let path = path.child(field);
            errors.extend(check::non_empty(
                secret.name(),
                &path.child("name"),
                check::subdomain,
            ));
            errors.extend(check::non_empty(
                secret.namespace(),
                &path.child("namespace"),
                check::label,
            ));
        }
    }
    errors
}

/// Validates an update of a PersistentVolume. Its source, volume mode and, once set, node
/// affinity are immutable.
pub(in crate::validation) fn volume_update(new: &Value, old: &Value) -> ErrorList {
    let [new, old] = [new, old].map(|volume| PersistentVolume::new(volume).spec());
    let mut errors = ErrorList::new();
    let [mut now, before] = [new, old].map(|spec| {
        let sources = SOURCES.into_iter();
        sources
            .filter_map(|field| Some((field.name(), spec.get(field)?.clone())))
            .collect::<Value>()
    });
    // The secret for expansion may be added once.
    if !old.csi().controller_expand_secret_ref().is_set() {
        VolumeSpec::edit(&mut now)
            .csi()
            .remove(Csi::CONTROLLER_EXPAND_SECRET_REF);
    }
    if !zero_values::same_as(VolumeSpec::new(&now), Some(&before)) {
        let changes = check::differences(&before, &now, &FieldPath::new("spec"));
        let why = format!("spec.persistentvolumesource is immutable after creation\n{changes}");
        errors.push(FieldError::forbidden(
            &FieldPath::new("spec.persistentvolumesource"),
            why,
        ));
    }
    errors.extend(check::immutable(
        new,
        old,
        &[VolumeSpec::VOLUME_MODE],
        &FieldPath::default(),
    ));
    if old.node_affinity().is_set() && !is_same_affinity(new.node_affinity(), old.node_affinity()) {
        let shown = new.node_affinity().raw().cloned();
        let why = "field is immutable, except for updating from beta label to GA";
        errors.push(FieldError::invalid(&FieldPath::new("nodeAffinity"), shown, why));
    }
    if old.volume_attributes_class_name().is_some() && new.volume_attributes_class_name().is_none() {
        let why = "update from non-nil value to nil is forbidden";
        errors.push(FieldError::forbidden(
            &FieldPath::new("spec.volumeAttributesClassName"),
            why,
        ));
    }
    errors
}

/// The beta labels of nodes, each with its successor.
const SUCCESSORS: [(&str, &str); 5] = [
    ("beta.kubernetes.io/arch", "kubernetes.io/arch"),
    (
        "beta.kubernetes.io/instance-type",
        "node.kubernetes.io/instance-type",
    ),
    ("beta.kubernetes.io/os", "kubernetes.io/os"),
    (
        "failure-domain.beta.kubernetes.io/region",
        "topology.kubernetes.io/region",
    ),
    (
        "failure-domain.beta.kubernetes.io/zone",
        "topology.kubernetes.io/zone",
    ),
];

/// Whether `new` differs from `old` at most by replacing beta labels with their successors.
fn is_same_affinity(new: VolumeNodeAffinity<'_>, old: VolumeNodeAffinity<'_>) -> bool {
    let mut tree = check::tree_of(old).clone();
    let rename = |(mut old, new): (
        Edit<'_, NodeSelectorRequirement<'static>>,
        NodeSelectorRequirement<'_>,
    )| {
        if SUCCESSORS
            .iter()
            .any(|&(beta, successor)| beta == old.view().key() && successor == new.key())
        {
            old.key().set(new.key());
        }
    };
    let terms = new.required().node_selector_terms();
    for (mut old, new) in VolumeNodeAffinity::edit(&mut tree)
        .required()
        .node_selector_terms()
        .zip(terms)
    {
        old.match_expressions()
            .zip(new.match_expressions())
            .for_each(rename);
    }
    zero_values::same_as(new, Some(&tree))
}

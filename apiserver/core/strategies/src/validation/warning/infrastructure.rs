//! Warnings about the kinds that are neither workloads nor API extensions.

mod network;

use apiserver_objects_core::field_error::FieldPath;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jsontree::Value;
use kubeview::core_v1::{
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, ResourceQuota, Secret,
};
use kubeview::node_v1::RuntimeClass;
use kubeview::resource_v1::ResourceSlice;
use kubeview::storage_v1::{CSIDriver, CSIDriverSpec, CSIStorageCapacity, StorageClass};
use kubeview::{Object, View};
use quantity::Quantity;
use x509_parser::pem::Pem;

use super::{deprecated_label, deprecated_labels_in_term, fractional_storage};
use crate::validation::check::{changed, items};

pub(super) use network::{load_balancer, pod_addresses};

pub(super) fn for_object(group: &str, plural: &str, new: &Value, old: Option<&Value>) -> Vec<String> {
    match (group, plural) {
        ("", "endpoints") => network::endpoints(View::new(new)),
        ("", "nodes") => network::node(View::new(new)),
        ("", "persistentvolumeclaims") => claim(View::new(new)),
        ("", "persistentvolumes") => volume(View::new(new)),
        ("", "resourcequotas") if old.is_none() => quota(View::new(new)),
        ("", "secrets") => tls_secret(View::new(new)).into_iter().collect::<Vec<_>>(),
        ("", "serviceaccounts") => {
            let key = "kubernetes.io/enforce-mountable-secrets";
            let why = "deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets";
            let is_known = old.is_some_and(|old| Object::new(old).metadata().annotations().contains_key(key));
            annotation(Object::new(new), key, why)
                .filter(|_| !is_known)
                .into_iter()
                .collect::<Vec<_>>()
        }
        ("", "services") => network::service(View::new(new)),
        ("discovery.k8s.io", _) => network::slice(View::new(new), old.is_none()),
        ("networking.k8s.io", "ingresses") if old.is_none() => {
            network::ingress(View::new(new)).into_iter().collect::<Vec<_>>()
        }
        ("networking.k8s.io", "networkpolicies") => network::policy(View::new(new)),
        ("node.k8s.io", _) => {
            let keys = RuntimeClass::new(new).scheduling().node_selector().keys();
            keys.filter_map(deprecated_label)
                .map(|why| format!("scheduling.nodeSelector: {why}"))
                .collect()
        }
        ("resource.k8s.io", "resourceslices") => {
            let driver = ResourceSlice::new(new).spec().driver();
            let warning = || {
                format!(
                    "spec.driver: driver names should be lowercase; {driver:?} contains uppercase characters"
                )
            };
            driver
                .contains(char::is_uppercase)
                .then(warning)
                .into_iter()
                .collect::<Vec<_>>()
        }
        ("storage.k8s.io", "csidrivers") => {
            csi_driver(View::new(new), old.map(View::new).unwrap_or_default())
                .into_iter()
                .collect::<Vec<_>>()
        }
        ("storage.k8s.io", "csistoragecapacities") => capacity(View::new(new)),
        ("storage.k8s.io", "storageclasses") => storage_class(View::new(new)),
        _ => Vec::new(),
    }
}

/// Warns if the object has the annotation `key`.
fn annotation(object: Object<'_>, key: &str, why: &str) -> Option<String> {
    let has = object.metadata().annotations().contains_key(key);
    has.then(|| format!("metadata.annotations[{key}]: {why}"))
}

fn storage_class_annotation(object: Object<'_>) -> Option<String> {
    let why = "deprecated since v1.8; use \"storageClassName\" attribute instead";
    annotation(object, "volume.beta.kubernetes.io/storage-class", why)
}

fn claim(claim: PersistentVolumeClaim<'_>) -> Vec<String> {
    let mut warnings: Vec<_> = storage_class_annotation(claim.cast()).into_iter().collect();
    warnings.extend(fractional_storage(claim.spec(), &FieldPath::new("spec")));
    warnings
}

fn volume(volume: PersistentVolume<'_>) -> Vec<String> {
    let mut warnings: Vec<_> = storage_class_annotation(volume.cast()).into_iter().collect();
    let key = "volume.beta.kubernetes.io/mount-options";
    let why = "deprecated since v1.31; use \"mountOptions\" attribute instead";
    warnings.extend(annotation(volume.cast(), key, why));
    let spec = volume.spec();
    let path = FieldPath::new("spec");
    if spec.persistent_volume_reclaim_policy() == "Recycle" {
        warnings.push(format!(
            "{path}.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the recommended \
             approach is to use dynamic provisioning."
        ));
    }
    let terms = spec.node_affinity().required().node_selector_terms();
    for (term, path) in items(terms, &path.child("nodeAffinity.required.nodeSelectorTerms")) {
        warnings.extend(deprecated_labels_in_term(term, &path));
    }
    for (field, shown, deprecated, removed) in [
        (PersistentVolumeSpec::CEPHFS, "cephfs", 28, 31),
        (
            PersistentVolumeSpec::PHOTON_PERSISTENT_DISK,
            "photonPersistentDisk",
            11,
            16,
        ),
        (PersistentVolumeSpec::SCALE_IO, "scaleIO", 16, 22),
        (PersistentVolumeSpec::STORAGEOS, "storageOS", 22, 25),
        (PersistentVolumeSpec::GLUSTERFS, "glusterfs", 25, 26),
        (PersistentVolumeSpec::RBD, "rbd", 28, 31),
    ] {
        if spec.has(field) {
            warnings.push(format!(
                "spec.{shown}: deprecated in v1.{deprecated}, non-functional in v1.{removed}+"
            ));
        }
    }
    warnings
}

fn storage_class(class: StorageClass<'_>) -> Vec<String> {
    let terms = items(class.allowed_topologies(), &FieldPath::new("allowedTopologies"));
    terms
        .flat_map(|(term, path)| {
            items(
                term.match_label_expressions(),
                &path.child("matchLabelExpressions"),
            )
        })
        .filter_map(|(expression, path)| Some(format!("{path}.key: {}", deprecated_label(expression.key())?)))
        .collect()
}

fn capacity(capacity: CSIStorageCapacity<'_>) -> Vec<String> {
    let selector = capacity.node_topology();
    let mut warnings = deprecated_labels_in_term(selector.cast(), &FieldPath::new("nodeTopology"));
    let labels = selector.match_labels().keys();
    warnings.extend(labels.filter_map(|key| {
        Some(format!(
            "nodeTopology.matchLabels.{key}: {}",
            deprecated_label(key)?
        ))
    }));
    warnings
}

fn csi_driver<'a>(new: CSIDriver<'a>, old: CSIDriver<'a>) -> Option<String> {
    let new = new.spec();
    let old = old.spec();
    let is_unsafe = !new.token_requests().is_empty() && new.service_account_token_in_secrets().is_none();
    (is_unsafe && changed(new, old, CSIDriverSpec::TOKEN_REQUESTS)).then(|| {
        "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to true to prevent possible \
         logging of tokens in volume attributes"
            .to_owned()
    })
}

/// Warns if a quota allows more requests than limits.
fn quota(quota: ResourceQuota<'_>) -> Vec<String> {
    let get = |name: String| {
        let amount = Quantity::from_value(quota.spec().hard().get(&name)?).ok()?;
        Some((name, amount))
    };
    let warning = |resource: &str| {
        let short = || get(resource.to_owned()).filter(|_| matches!(resource, "cpu" | "memory"));
        let (request_name, request) = get(format!("requests.{resource}")).or_else(short)?;
        let (limit_name, limit) = get(format!("limits.{resource}"))?;
        (request > limit).then(|| {
            format!("ResourceQuota {request_name} ({request}) should be less than {limit_name} ({limit})")
        })
    };
    ["cpu", "memory", "ephemeral-storage"]
        .into_iter()
        .filter_map(warning)
        .collect()
}

/// Warns if a TLS Secret lacks a certificate or a key, with the messages of Go's `tls.X509KeyPair`.
/// Unlike upstream, it doesn't check that the key belongs to the certificate.
fn tls_secret(secret: Secret<'_>) -> Option<String> {
    if secret.type_() != "kubernetes.io/tls" {
        return None;
    }
    let [certificates, keys] = ["tls.crt", "tls.key"].map(|key| -> Vec<String> {
        let text = STANDARD
            .decode(secret.data().get(key).unwrap_or(""))
            .unwrap_or_default();
        Pem::iter_from_buffer(&text)
            .map_while(Result::ok)
            .map(|block| block.label)
            .collect()
    });
    let is_key = |label: &String| label.ends_with("PRIVATE KEY");
    let skipping = |labels: &[String]| {
        format!(
            "after skipping PEM blocks of the following types: [{}]",
            labels.join(" ")
        )
    };
    let why = if !certificates.iter().any(|label| label == "CERTIFICATE") {
        match &certificates[..] {
            [] => "failed to find any PEM data in certificate input".to_owned(),
            [only] if is_key(only) => {
                "failed to find certificate PEM data in certificate input, but did find a private \
                                       key; PEM inputs may have been switched"
                    .to_owned()
            }
            labels => format!(
                "failed to find \"CERTIFICATE\" PEM block in certificate input {}",
                skipping(labels)
            ),
        }
    } else if !keys.iter().any(is_key) {
        match &keys[..] {
            [] => "failed to find any PEM data in key input".to_owned(),
            [only] if only == "CERTIFICATE" => {
                "found a certificate rather than a key in the PEM for the private key".to_owned()
            }
            labels => format!(
                "failed to find PEM block with type ending in \"PRIVATE KEY\" in key input {}",
                skipping(labels)
            ),
        }
    } else {
        return None;
    };
    Some(format!("tls: {why}"))
}

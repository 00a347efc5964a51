//! Warnings about the kinds that are neither workloads nor API extensions.

use kubeview::core_v1::{PersistentVolume, PersistentVolumeClaim, Service};
use kubeview::networking_v1::Ingress;
use kubeview::{Object, View};
use serde_json::Value;

use super::{deprecated_labels_in_term, fractional_storage, pod};
use crate::field_error::FieldPath;
use crate::validation::check::items;

pub(super) fn for_object(group: &str, plural: &str, new: &Value, old: Option<&Value>) -> Vec<String> {
    match (group, plural) {
        ("", "services") => service(Service::new(new)),
        ("", "persistentvolumeclaims") => claim(PersistentVolumeClaim::new(new)),
        ("", "persistentvolumes") => volume(PersistentVolume::new(new)),
        ("", "serviceaccounts") => {
            let key = "kubernetes.io/enforce-mountable-secrets";
            let why = "deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets";
            Vec::from_iter(annotation(Object::new(new), key, why))
        }
        ("networking.k8s.io", "ingresses") if old.is_none() => Vec::from_iter(ingress(Ingress::new(new))),
        _ => Vec::new(),
    }
}

/// Warns if the object has the annotation `key`.
fn annotation(object: Object<'_>, key: &str, why: &str) -> Option<String> {
    let has = object.metadata().annotations().contains_key(key);
    has.then(|| format!("metadata.annotations[{key}]: {why}"))
}

fn ingress(ingress: Ingress<'_>) -> Option<String> {
    let key = "kubernetes.io/ingress.class";
    (ingress.metadata().annotations().contains_key(key) && ingress.spec().ingress_class_name().is_none())
        .then(|| format!("annotation {key:?} is deprecated, please use 'spec.ingressClassName' instead"))
}

fn storage_class_annotation(object: Object<'_>) -> Option<String> {
    let why = "deprecated since v1.8; use \"storageClassName\" attribute instead";
    annotation(object, "volume.beta.kubernetes.io/storage-class", why)
}

fn claim(claim: PersistentVolumeClaim<'_>) -> Vec<String> {
    let mut warnings = Vec::from_iter(storage_class_annotation(claim.cast()));
    warnings.extend(fractional_storage(claim.spec(), &FieldPath::new("spec")));
    warnings
}

fn volume(volume: PersistentVolume<'_>) -> Vec<String> {
    let mut warnings = Vec::from_iter(storage_class_annotation(volume.cast()));
    let key = "volume.beta.kubernetes.io/mount-options";
    let why = "deprecated since v1.31; use \"mountOptions\" attribute instead";
    warnings.extend(annotation(volume.cast(), key, why));
    let (spec, path) = (volume.spec(), FieldPath::new("spec"));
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
    warnings.extend(pod::deprecated_sources(spec.cast(), &path));
    warnings
}

fn service(service: Service<'_>) -> Vec<String> {
    let spec = service.spec();
    let external_name = spec.type_() == "ExternalName";
    let headless = !external_name && spec.cluster_ip() == "None";
    let addresses = !spec.external_ips().is_empty();
    let hints = "service.kubernetes.io/topology-aware-hints";
    [
        (
            service.metadata().annotations().contains_key(hints),
            "annotation service.kubernetes.io/topology-aware-hints is deprecated, please use \
             service.kubernetes.io/topology-mode instead",
        ),
        (
            headless && !spec.load_balancer_ip().is_empty(),
            "spec.loadBalancerIP is ignored for headless services",
        ),
        (
            headless && addresses,
            "spec.externalIPs is ignored for headless services",
        ),
        (
            headless && spec.session_affinity() == "ClientIP",
            "spec.SessionAffinity is ignored for headless services",
        ),
        (
            !headless && !external_name && addresses,
            "spec.externalIPs is deprecated and may no longer be implemented in some clusters",
        ),
        (
            external_name && addresses,
            "spec.externalIPs is ignored when spec.type is \"ExternalName\"",
        ),
        (
            !external_name && !spec.external_name().is_empty(),
            "spec.externalName is ignored when spec.type is not \"ExternalName\"",
        ),
        (
            spec.traffic_distribution() == Some("PreferClose"),
            "spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"",
        ),
    ]
    .into_iter()
    .filter(|(holds, _)| *holds)
    .map(|(_, text)| text.to_owned())
    .collect()
}

//! Warnings about allowed but questionable settings (`pkg/api/*/warnings.go` and `util.go`, and the strategies'
//! `WarningsOnCreate`).

mod pod;

use kubeview::apps_v1::StatefulSet;
use kubeview::core_v1::{
    NodeSelectorTerm, PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimSpec, PodTemplateSpec,
    Service,
};
use kubeview::networking_v1::Ingress;
use kubeview::{Map, Object, View};
use quantity::Quantity;
use serde_json::Value;

use crate::field_error::FieldPath;
use crate::pod::template_path;
use crate::validation::check::items;
use crate::{names, tree};

/// Returns the warnings for a created or updated object. As in upstream, workloads get warnings on update only if their
/// template changes, and pods never do.
pub(super) fn for_object(group: &str, plural: &str, new: &Value, old: Option<&Value>) -> Vec<String> {
    let mut warnings = Vec::from_iter(name(group, plural, new).filter(|_| old.is_none()));
    let Some(at) = template_path(group, plural) else {
        warnings.extend(other(group, plural, new, old.is_some()));
        return warnings;
    };
    if let Some(template) = tree::at(new, at)
        && !old.is_some_and(|old| tree::same(Some(template), tree::at(old, at)))
    {
        let path = FieldPath::new(&at.join("."));
        warnings.extend(pod::for_pod(PodTemplateSpec::new(template), &path));
    }
    if plural == "statefulsets" && matches!(StatefulSet::new(new).spec().revision_history_limit(), Some(..0))
    {
        let why = "a negative value retains all historical revisions; a value >= 0 is recommended";
        warnings.push(format!("spec.revisionHistoryLimit: {why}"));
    }
    warnings
}

/// Warns if a name that ends up in pod host names isn't a DNS label.
fn name(group: &str, plural: &str, object: &Value) -> Option<String> {
    let used = match (group, plural) {
        ("", "pods") => "the Pod's hostname",
        ("apps", "deployments" | "replicasets")
        | ("batch", "jobs" | "cronjobs")
        | ("", "replicationcontrollers") => "Pod names and hostnames",
        _ => return None,
    };
    let why = names::dns1123_label(tree::name(object), false);
    (!why.is_empty()).then(|| {
        let why = why.join(" ");
        format!(
            "metadata.name: this is used in {used}, which can result in surprising behavior; a DNS label is recommended: \
             [{why}]"
        )
    })
}

fn other(group: &str, plural: &str, new: &Value, is_update: bool) -> Vec<String> {
    match (group, plural) {
        ("", "pods") if !is_update => pod::for_pod(PodTemplateSpec::new(new), &FieldPath::default()),
        ("", "services") => service(Service::new(new)),
        ("", "persistentvolumeclaims") => claim(PersistentVolumeClaim::new(new)),
        ("", "persistentvolumes") => volume(PersistentVolume::new(new)),
        ("", "serviceaccounts") => {
            let key = "kubernetes.io/enforce-mountable-secrets";
            let why = "deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets";
            Vec::from_iter(annotation(Object::new(new), key, why))
        }
        ("networking.k8s.io", "ingresses") if !is_update => Vec::from_iter(ingress(Ingress::new(new))),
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

/// Returns the deprecation message for a node label, if it is deprecated.
fn deprecated_label(key: &str) -> Option<&'static str> {
    Some(match key {
        "beta.kubernetes.io/arch" => "deprecated since v1.14; use \"kubernetes.io/arch\" instead",
        "beta.kubernetes.io/os" => "deprecated since v1.14; use \"kubernetes.io/os\" instead",
        "failure-domain.beta.kubernetes.io/region" => {
            "deprecated since v1.17; use \"topology.kubernetes.io/region\" instead"
        }
        "failure-domain.beta.kubernetes.io/zone" => {
            "deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead"
        }
        "beta.kubernetes.io/instance-type" => {
            "deprecated since v1.17; use \"node.kubernetes.io/instance-type\" instead"
        }
        "app.kubernetes.io/created-by" => "deprecated since v1.9",
        "scheduler.alpha.kubernetes.io/preferAvoidPods" => {
            "deprecated since v1.22; use Taints and Tolerations instead"
        }
        "node-role.kubernetes.io/master" => "use \"node-role.kubernetes.io/control-plane\" instead",
        _ => return None,
    })
}

/// Warns about deprecated labels in a node selector term.
fn deprecated_labels_in_term(term: NodeSelectorTerm<'_>, path: &FieldPath) -> Vec<String> {
    items(term.match_expressions(), &path.child("matchExpressions"))
        .filter_map(|(expression, path)| {
            let key = expression.key();
            Some(format!("{path}.key: {key} is {}", deprecated_label(key)?))
        })
        .collect()
}

/// Warns about fractional byte values, such as `128m`, which means 0.128 bytes where `128Mi` was meant.
fn fractional<'a>(amounts: Map<'a, &'a Value>, name: &str, path: &FieldPath) -> Option<String> {
    let amount = Quantity::from_value(amounts.get(name)?).ok()?;
    (!amount.is_integer())
        .then(|| format!("{path}[{name}]: fractional byte value \"{amount}\" is invalid, must be an integer"))
}

fn fractional_storage(spec: PersistentVolumeClaimSpec<'_>, path: &FieldPath) -> Vec<String> {
    let (resources, path) = (spec.resources(), path.child("resources"));
    let requests = fractional(resources.requests(), "storage", &path.child("requests"));
    let limits = fractional(resources.limits(), "storage", &path.child("limits"));
    requests.into_iter().chain(limits).collect()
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

#[cfg(test)]
mod tests;

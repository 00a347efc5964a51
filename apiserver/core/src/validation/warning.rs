//! Warnings about allowed but questionable settings (`pkg/api/*/warnings.go` and `util.go`, and the strategies'
//! `WarningsOnCreate`).

mod pod;

use quantity::Quantity;
use serde_json::Value;

use crate::field_error::FieldPath;
use crate::{names, tree};

/// Returns the warnings for a created or updated object. As in upstream, workloads get warnings on update only if their
/// template changes, and pods never do.
pub(super) fn for_object(group: &str, plural: &str, new: &Value, old: Option<&Value>) -> Vec<String> {
    let mut warnings = Vec::new();
    if old.is_none() {
        warnings.extend(name(group, plural, new));
    }
    let template: &[&str] = match (group, plural) {
        ("", "pods") => {
            if old.is_none() {
                warnings.extend(pod::for_pod(new, &FieldPath::default()));
            }
            return warnings;
        }
        ("", "podtemplates") => &["template"],
        ("batch", "cronjobs") => &["spec", "jobTemplate", "spec", "template"],
        ("apps", "deployments" | "replicasets" | "daemonsets" | "statefulsets")
        | ("", "replicationcontrollers")
        | ("batch", "jobs") => &["spec", "template"],
        _ => {
            warnings.extend(other(group, plural, new, old.is_some()));
            return warnings;
        }
    };
    let new_template = tree::at(new, template);
    if !old.is_some_and(|old| tree::same(new_template, tree::at(old, template)))
        && let Some(template_of_pods) = new_template
    {
        let path = FieldPath::new(&template.join("."));
        warnings.extend(pod::for_pod(template_of_pods, &path));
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
        ("", "services") => service(new),
        ("", "persistentvolumeclaims") => claim(new),
        ("", "persistentvolumes") => volume(new),
        ("", "serviceaccounts") => {
            let key = "kubernetes.io/enforce-mountable-secrets";
            let path = FieldPath::new("metadata.annotations").key(key);
            let why = "deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets";
            let has = tree::annotation(new, key).is_some();
            has.then(|| format!("{path}: {why}")).into_iter().collect()
        }
        ("networking.k8s.io", "ingresses") => {
            let old = tree::annotation(new, "kubernetes.io/ingress.class").is_some();
            let named = tree::at(new, &["spec", "ingressClassName"]).is_some();
            let text = "annotation \"kubernetes.io/ingress.class\" is deprecated, please use 'spec.ingressClassName' \
                        instead";
            (old && !named && !is_update)
                .then(|| text.to_owned())
                .into_iter()
                .collect()
        }
        _ => Vec::new(),
    }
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
fn deprecated_labels_in_term(term: &Value, path: &FieldPath) -> Vec<String> {
    let expressions = tree::list(term, &["matchExpressions"]).iter().enumerate();
    expressions
        .filter_map(|(i, expression)| {
            let key = tree::text(expression, &["key"]);
            let path = path.child("matchExpressions").index(i).child("key");
            Some(format!("{path}: {key} is {}", deprecated_label(key)?))
        })
        .collect()
}

/// Warns about fractional byte values, such as `128m`, which means 0.128 bytes where `128Mi` was meant.
fn fractional(holder: &Value, at: &[&str], name: &str, path: &FieldPath) -> Option<String> {
    let amounts = tree::map(holder, at)?;
    let amount = Quantity::from_value(amounts.get(name)?).ok()?;
    let path = at
        .iter()
        .fold(path.clone(), |path, field| path.child(field))
        .key(name);
    (!amount.is_integer())
        .then(|| format!("{path}: fractional byte value \"{amount}\" is invalid, must be an integer"))
}

fn claim(claim: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    let key = "volume.beta.kubernetes.io/storage-class";
    if tree::annotation(claim, key).is_some() {
        let path = FieldPath::new("metadata.annotations").key(key);
        warnings.push(format!(
            "{path}: deprecated since v1.8; use \"storageClassName\" attribute instead"
        ));
    }
    let spec = claim.get("spec").unwrap_or(&Value::Null);
    for side in ["requests", "limits"] {
        let path = FieldPath::new("spec");
        warnings.extend(fractional(spec, &["resources", side], "storage", &path));
    }
    warnings
}

fn volume(volume: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    for (key, why) in [
        (
            "volume.beta.kubernetes.io/storage-class",
            "deprecated since v1.8; use \"storageClassName\" attribute instead",
        ),
        (
            "volume.beta.kubernetes.io/mount-options",
            "deprecated since v1.31; use \"mountOptions\" attribute instead",
        ),
    ] {
        if tree::annotation(volume, key).is_some() {
            warnings.push(format!(
                "{}: {why}",
                FieldPath::new("metadata.annotations").key(key)
            ));
        }
    }
    let spec = FieldPath::new("spec");
    if tree::text(volume, &["spec", "persistentVolumeReclaimPolicy"]) == "Recycle" {
        let path = spec.child("persistentVolumeReclaimPolicy");
        warnings.push(format!(
            "{path}: The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic \
             provisioning."
        ));
    }
    let terms = ["spec", "nodeAffinity", "required", "nodeSelectorTerms"];
    let path = FieldPath::new(&terms.join("."));
    for (i, term) in tree::list(volume, &terms).iter().enumerate() {
        warnings.extend(deprecated_labels_in_term(term, &path.index(i)));
    }
    for (kind, since, until) in pod::DEPRECATED_VOLUMES {
        if tree::at(volume, &["spec", kind]).is_some() {
            let path = spec.child(kind);
            warnings.push(format!(
                "{path}: deprecated in {since}, non-functional in {until}+"
            ));
        }
    }
    warnings
}

fn service(service: &Value) -> Vec<String> {
    let spec = service.get("spec").unwrap_or(&Value::Null);
    let external_name = tree::text(spec, &["type"]) == "ExternalName";
    let headless = !external_name && tree::text(spec, &["clusterIP"]) == "None";
    let addresses = !tree::list(spec, &["externalIPs"]).is_empty();
    let hints = "service.kubernetes.io/topology-aware-hints";
    [
        (
            tree::annotation(service, hints).is_some(),
            "annotation service.kubernetes.io/topology-aware-hints is deprecated, please use \
             service.kubernetes.io/topology-mode instead",
        ),
        (
            headless && !tree::text(spec, &["loadBalancerIP"]).is_empty(),
            "spec.loadBalancerIP is ignored for headless services",
        ),
        (
            headless && addresses,
            "spec.externalIPs is ignored for headless services",
        ),
        (
            headless && tree::text(spec, &["sessionAffinity"]) == "ClientIP",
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
            !external_name && !tree::text(spec, &["externalName"]).is_empty(),
            "spec.externalName is ignored when spec.type is not \"ExternalName\"",
        ),
        (
            tree::text(spec, &["trafficDistribution"]) == "PreferClose",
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

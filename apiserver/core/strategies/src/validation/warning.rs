//! Warnings about allowed but questionable settings (`pkg/api/*/warnings.go` and `util.go`, and the
//! strategies' `WarningsOnCreate`).

mod extensions;
mod infrastructure;
mod pod;
mod workloads;

use apiserver_objects_core::area::Area;
use apiserver_objects_core::field_error::FieldPath;
use jsontree::Value;
use kubeview::core_v1::{NodeSelectorTerm, PersistentVolumeClaimSpec};
use kubeview::{Map, View};
use quantity::Quantity;

use crate::validation::check::items;

/// Returns the warnings for a created or updated object.
pub fn for_object(group: &str, plural: &str, new: &Value, old: Option<&Value>) -> Vec<String> {
    match Area::for_resource(group, plural) {
        Area::Workloads => workloads::for_object(group, plural, new, old),
        Area::Extensions => extensions::for_object(group, plural, new, old),
        Area::Infrastructure => infrastructure::for_object(group, plural, new, old),
    }
}

/// Returns the warnings for an update of the `status` subresource, which are all about IP addresses.
pub fn for_status(group: &str, plural: &str, new: &Value) -> Vec<String> {
    match (group, plural) {
        // The addresses of an Ingress have the same fields as those of a Service.
        ("", "services") | ("networking.k8s.io", "ingresses") => {
            infrastructure::load_balancer(View::new(new))
        }
        ("", "pods") => infrastructure::pod_addresses(View::new(new)),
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
    let resources = spec.resources();
    let path = path.child("resources");
    let requests = fractional(resources.requests(), "storage", &path.child("requests"));
    let limits = fractional(resources.limits(), "storage", &path.child("limits"));
    requests.into_iter().chain(limits).collect()
}

#[cfg(test)]
mod tests;

//! A node may write its own Node object, except for taints, owner references and protected labels.

use super::Write;
use crate::admission::Operation;
use apiserver_objects_core::status::ApiError;
use apiserver_objects_core::zero_values::same_field;
use kubeview::core_v1::{Node, NodeSpec};
use kubeview::meta_v1::ObjectMeta;
use kubeview::{Map, View};

/// Only administrators may set labels under this domain.
const RESTRICTED_DOMAIN: &str = "node-restriction.kubernetes.io";
const KUBERNETES_DOMAINS: [&str; 2] = ["kubernetes.io", "k8s.io"];
const OWN_LABELS: [&str; 12] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "node.kubernetes.io/instance-type",
    "beta.kubernetes.io/instance-type",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "node.kubernetes.io/windows-build",
];
const OWN_PREFIXES: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];

pub(super) fn check(write: &Write<'_>) -> Result<(), ApiError> {
    let name = write.request.name;
    if name != write.node {
        return write.deny(format!("is not allowed to modify node \"{name}\""));
    }
    let action = match write.request.operation {
        Operation::Create => "set the following labels",
        Operation::Update => "modify labels",
        Operation::Delete | Operation::Connect => return Ok(()),
    };
    let (new, old) = (Node::new(write.new), Node::new(write.old));
    let source = new.spec().config_source();
    if source.is_set() && !same_field(new.spec(), old.spec(), NodeSpec::CONFIG_SOURCE) {
        return write.deny("is not allowed to set a new non-nil configSource");
    }
    if write.request.operation == Operation::Update {
        if !same_field(new.spec(), old.spec(), NodeSpec::TAINTS) {
            return write.deny("is not allowed to modify taints");
        }
        if !same_field(new.metadata(), old.metadata(), ObjectMeta::OWNER_REFERENCES) {
            return write.deny("is not allowed to modify ownerReferences");
        }
    }
    let mut labels = changed_labels(new.metadata().labels(), old.metadata().labels());
    labels.retain(|label| is_restricted(label));
    if labels.is_empty() {
        return Ok(());
    }
    write.deny(format!("is not allowed to {action}: {}", labels.join(", ")))
}

fn changed_labels<'a>(new: Map<'a, &'a str>, old: Map<'a, &'a str>) -> Vec<&'a str> {
    let keys = new.keys().chain(old.keys());
    let mut changed: Vec<&str> = keys.filter(|key| new.get(key) != old.get(key)).collect();
    changed.sort_unstable();
    changed.dedup();
    changed
}

fn is_restricted(label: &str) -> bool {
    let Some((domain, _)) = label.split_once('/') else {
        return false;
    };
    let within = |parent: &str| domain == parent || domain.ends_with(&format!(".{parent}"));
    if within(RESTRICTED_DOMAIN) {
        return true;
    }
    KUBERNETES_DOMAINS.into_iter().any(within)
        && !OWN_LABELS.contains(&label)
        && !OWN_PREFIXES.into_iter().any(within)
}

//! Distinguishes the short default `not-ready` and `unreachable` tolerations from those that a user wrote.
//! A short default says when a pod may get a replacement, and not when it is deleted.
//!
//! Admission adds them to the pods of ReplicaSets, and any other stored pod may have them too. Nothing marks
//! them as defaults. For a ReplicaSet's pod, the template shows which tolerations the user wrote. Other pods'
//! tolerations count as defaults only if they are exactly the two that admission appends.

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{Pod, Taint, Toleration};
use kuberules::toleration::tolerates;

/// Upstream's default for `--default-not-ready-toleration-seconds` and
/// `--default-unreachable-toleration-seconds`.
pub const UPSTREAM_SECONDS: i64 = 300;

pub const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// The taint keys and `tolerationSeconds` of the API server's `DefaultTolerations`, in the order
/// in which it appends them.
const SHORT: [(&str, i64); 2] = [("node.kubernetes.io/not-ready", 30), (UNREACHABLE, 4)];

/// Returns the `not-ready` and `unreachable` tolerations that admission added to the pod.
/// `owner` is its ReplicaSet.
pub fn short(pod: &Pod, owner: Option<&ReplicaSet>) -> Vec<Toleration> {
    let own = pod.spec.as_ref().and_then(|spec| spec.tolerations.as_deref());
    let own = own.unwrap_or_default();
    let defaults = SHORT.map(|(key, seconds)| Toleration {
        key: Some(key.to_owned()),
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        toleration_seconds: Some(seconds),
        value: None,
    });
    let is_default = |toleration: &Toleration| match owner {
        Some(owner) => own.contains(toleration) && !is_in_template(toleration, owner),
        None => own.windows(defaults.len()).any(|pair| pair == defaults),
    };
    defaults
        .iter()
        .filter(|toleration| is_default(toleration))
        .cloned()
        .collect()
}

/// Whether neither the pod's user nor the cluster's flags have chosen how long it stays on a broken node.
pub fn has_both(pod: &Pod, owner: Option<&ReplicaSet>) -> bool {
    short(pod, owner).len() == SHORT.len()
}

/// Whether the template has a toleration of its own for the same taint.
fn is_in_template(default: &Toleration, owner: &ReplicaSet) -> bool {
    let taint = Taint {
        key: default.key.clone().unwrap_or_default(),
        effect: "NoExecute".to_owned(),
        ..Taint::default()
    };
    let template = owner.spec.as_ref().and_then(|spec| spec.template.as_ref());
    let written = template.and_then(|template| template.spec.as_ref()?.tolerations.as_ref());
    written.is_some_and(|written| written.iter().any(|toleration| tolerates(toleration, &taint)))
}

/// Whether a taint with this key goes away when its node reports back.
pub fn is_of_lost_node(key: &str) -> bool {
    SHORT.iter().any(|(lost, _)| *lost == key)
}

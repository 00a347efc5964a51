//! Determines the accepted names of a CRD, and when its resources are served
//! (`pkg/controller/{status,establish,apiapproval}`, 1.36).

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::field_error::{aggregate, quote};
use crate::tree;

/// The finalizer that keeps a CRD until its custom resources are deleted.
pub const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

const APPROVAL: &str = "api-approved.kubernetes.io";

/// The resource and kind names that CRDs of one API group already use.
#[derive(Debug, Default)]
pub struct Claimed {
    pub(super) resources: BTreeSet<String>,
    pub(super) kinds: BTreeSet<String>,
}

/// Updates a CRD's status: accepts the names that are free, and marks the CRD as established once all are accepted. The
/// function is idempotent. `now` is in RFC 3339 format.
pub fn settle(crd: &mut Value, claimed: &Claimed, now: &str) {
    let null = Value::Null;
    let requested = crd.pointer("/spec/names").unwrap_or(&null).clone();
    let accepted = crd
        .pointer("/status/acceptedNames")
        .cloned()
        .unwrap_or_else(|| json!({}));
    let mut names = accepted.clone();
    let mut conflict: Option<(&str, String)> = None;
    let single = [
        ("plural", "PluralConflict", &claimed.resources),
        ("singular", "SingularConflict", &claimed.resources),
        ("kind", "KindConflict", &claimed.kinds),
        ("listKind", "ListKindConflict", &claimed.kinds),
    ];
    for (field, reason, used) in single {
        let wanted = tree::text(&requested, &[field]);
        if wanted == tree::text(&accepted, &[field]) || !used.contains(wanted) {
            tree::set(&mut names, &[field], wanted);
        } else {
            conflict = Some((reason, in_use(wanted)));
        }
    }
    let taken: Vec<String> = tree::list(&requested, &["shortNames"])
        .iter()
        .filter(|name| !tree::list(&accepted, &["shortNames"]).contains(name))
        .filter_map(Value::as_str)
        .filter(|name| claimed.resources.contains(*name))
        .map(in_use)
        .collect();
    if taken.is_empty() {
        tree::restore(&mut names, &requested, &["shortNames"]);
    } else {
        conflict = Some(("ShortNamesConflict", aggregate(&taken)));
    }
    tree::restore(&mut names, &requested, &["categories"]);
    tree::set(crd, &["status", "acceptedNames"], names);
    match conflict {
        Some((reason, message)) => {
            set_condition(crd, "NamesAccepted", "False", reason, &message, now);
            if condition(crd, "Established").is_none() {
                let message = "not all names are accepted";
                set_condition(crd, "Established", "False", "NotAccepted", message, now);
            }
        }
        None => {
            let message = "no conflicts found";
            set_condition(crd, "NamesAccepted", "True", "NoConflicts", message, now);
            if condition(crd, "Established").is_none_or(|status| status != "True") {
                let message = "the initial names have been accepted";
                set_condition(crd, "Established", "True", "InitialNamesAccepted", message, now);
            }
        }
    }
    approval(crd, now);
}

fn in_use(name: &str) -> String {
    format!("{} is already in use", quote(name))
}

/// Whether the group belongs to Kubernetes, so that its CRDs need an approval annotation.
pub(super) fn is_protected(group: &str) -> bool {
    let domains = ["k8s.io", "kubernetes.io"];
    domains
        .iter()
        .any(|domain| group == *domain || group.ends_with(&format!(".{domain}")))
}

fn approval(crd: &mut Value, now: &str) {
    if !is_protected(tree::text(crd, &["spec", "group"])) {
        return;
    }
    let annotation = tree::annotation(crd, APPROVAL).unwrap_or_default().to_owned();
    let (status, reason, message) = if annotation.is_empty() {
        let message = format!(
            "protected groups must have approval annotation {}, see https://github.com/kubernetes/enhancements/pull/1111",
            quote(APPROVAL)
        );
        ("False", "MissingAnnotation", message)
    } else if annotation.starts_with("unapproved") {
        let message = format!("not approved: {}", quote(&annotation));
        ("False", "UnapprovedAnnotation", message)
    } else {
        ("True", "ApprovedAnnotation", format!("approved in {annotation}"))
    };
    let kind = "KubernetesAPIApprovalPolicyConformant";
    set_condition(crd, kind, status, reason, &message, now);
}

fn condition<'a>(crd: &'a Value, kind: &str) -> Option<&'a str> {
    tree::list(crd, &["status", "conditions"])
        .iter()
        .find(|condition| tree::text(condition, &["type"]) == kind)
        .map(|condition| tree::text(condition, &["status"]))
}

/// Sets a status condition. `lastTransitionTime` changes only if the status does.
pub fn set_condition(crd: &mut Value, kind: &str, status: &str, reason: &str, message: &str, now: &str) {
    let mut conditions = tree::list(crd, &["status", "conditions"]).to_vec();
    let known = conditions
        .iter()
        .position(|condition| tree::text(condition, &["type"]) == kind);
    let since = known
        .map(|at| &conditions[at])
        .filter(|condition| tree::text(condition, &["status"]) == status)
        .map(|condition| tree::text(condition, &["lastTransitionTime"]).to_owned())
        .unwrap_or_else(|| now.to_owned());
    let new = json!({"type": kind, "status": status, "lastTransitionTime": since, "reason": reason,
        "message": message});
    match known {
        Some(at) => conditions[at] = new,
        None => conditions.push(new),
    }
    tree::set(crd, &["status", "conditions"], conditions);
}

/// Marks a CRD as terminating and adds the cleanup finalizer, so that its custom resources are deleted first.
pub(super) fn begin_deletion(crd: &mut Value, now: &str) {
    let mut finalizers = tree::list(crd, &["metadata", "finalizers"]).to_vec();
    if !finalizers.iter().any(|name| name == CLEANUP_FINALIZER) {
        finalizers.push(json!(CLEANUP_FINALIZER));
        tree::set(crd, &["metadata", "finalizers"], finalizers);
    }
    let message = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon";
    set_condition(
        crd,
        "Terminating",
        "True",
        "InstanceDeletionPending",
        message,
        now,
    );
}

/// Removes the cleanup finalizer from a CRD whose custom resources have been deleted.
pub fn finish_deletion(crd: &mut Value) {
    let finalizers: Vec<Value> = tree::list(crd, &["metadata", "finalizers"])
        .iter()
        .filter(|name| *name != CLEANUP_FINALIZER)
        .cloned()
        .collect();
    if finalizers.is_empty() {
        tree::remove(crd, &["metadata", "finalizers"]);
    } else {
        tree::set(crd, &["metadata", "finalizers"], finalizers);
    }
}

/// Adds the current storage version to `status.storedVersions`.
pub(super) fn remember_storage_version(crd: &mut Value) {
    let versions = tree::list(crd, &["spec", "versions"]);
    let Some(storage) = versions.iter().find(|version| tree::flag(version, &["storage"])) else {
        return;
    };
    let name = storage.get("name").cloned().unwrap_or_default();
    let mut stored = tree::list(crd, &["status", "storedVersions"]).to_vec();
    if !stored.contains(&name) {
        stored.push(name);
        tree::set(crd, &["status", "storedVersions"], stored);
    }
}

//! The permissions that a change of a ResourceClaim's status needs in addition to `resourceclaims/status`.
//!
//! They keep a DRA driver from allocating devices, and from reporting on devices of other drivers and nodes. Follows
//! `AuthorizedForBinding` and `AuthorizedForDeviceStatus` in `pkg/registry/resource/utils.go` of Kubernetes 1.36.

use crate::field_error::{FieldError, FieldPath};
use crate::tree;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Copy)]
pub struct ClaimStatusChange<'a> {
    pub new: &'a Value,
    pub old: &'a Value,
    /// The request's verb: `update` or `patch`.
    pub verb: &'a str,
    /// The node name in the requester's service account token, if any.
    pub node: Option<&'a str>,
}

/// A required permission on a virtual subresource of `resourceclaims`, which exists only in RBAC rules.
#[derive(Debug)]
pub struct ClaimPermission<'a> {
    /// The requester needs any one of these verbs.
    pub verbs: Vec<String>,
    pub subresource: &'static str,
    pub namespace: &'a str,
    pub name: &'a str,
    /// The error to return if the requester lacks this permission.
    pub refusal: FieldError,
}

impl<'a> ClaimStatusChange<'a> {
    pub fn required_permissions(self) -> Vec<ClaimPermission<'a>> {
        let (new, old) = (&self.new["status"], &self.old["status"]);
        let changes = |field: &str| !tree::same(new.get(field), old.get(field));
        let allocated = |status: &Value| !status["allocation"].is_null();
        let mut permissions = Vec::new();
        if allocated(new) != allocated(old) || changes("allocation") || changes("reservedFor") {
            permissions.push(self.binding());
        }
        // When the claim is deallocated, the drivers' device statuses can be removed without their permissions.
        if allocated(new) {
            permissions.extend(
                changed_drivers(new, old)
                    .into_iter()
                    .map(|name| self.driver(name)),
            );
        }
        permissions
    }

    fn binding(self) -> ClaimPermission<'a> {
        let why = format!(
            "changing status.allocation or status.reservedFor requires resource=\"resourceclaims/binding\", \
             verb=\"{}\" permission at the cluster scope",
            self.verb
        );
        ClaimPermission {
            verbs: vec![self.verb.to_owned()],
            subresource: "binding",
            namespace: "",
            name: "",
            refusal: FieldError::forbidden(&FieldPath::new("status.allocation"), why),
        }
    }

    fn driver(self, name: &'a str) -> ClaimPermission<'a> {
        let mut verbs = Vec::new();
        if self.node.is_some() && self.node == allocated_node(self.new) {
            verbs.push(format!("associated-node:{}", self.verb));
        }
        verbs.push(format!("arbitrary-node:{}", self.verb));
        let why = format!(
            "changing status.devices requires resource=\"resourceclaims/driver\", verb=\"[{}]\" permission for \"{name}\"",
            verbs.join(" ")
        );
        ClaimPermission {
            verbs,
            subresource: "driver",
            namespace: tree::namespace(self.new),
            name,
            refusal: FieldError::forbidden(&FieldPath::new("status.devices"), why),
        }
    }
}

/// Returns the drivers whose entries in `status.devices` were added, changed or removed.
fn changed_drivers<'a>(new: &'a Value, old: &'a Value) -> BTreeSet<&'a str> {
    let key =
        |entry: &'a Value| ["driver", "pool", "device", "shareID"].map(|field| tree::text(entry, &[field]));
    let before = tree::list(old, &["devices"]).iter();
    let mut before: BTreeMap<_, _> = before.map(|entry| (key(entry), entry)).collect();
    let mut changed: Vec<&Value> = tree::list(new, &["devices"]).iter().collect();
    changed.retain(|&entry| !tree::same(before.remove(&key(entry)), Some(entry)));
    changed.extend(before.into_values());
    changed
        .into_iter()
        .map(|entry| tree::text(entry, &["driver"]))
        .collect()
}

/// Returns the node name if the claim's allocation selects exactly one node by name.
fn allocated_node(claim: &Value) -> Option<&str> {
    let [term] = tree::list(
        claim,
        &["status", "allocation", "nodeSelector", "nodeSelectorTerms"],
    ) else {
        return None;
    };
    let ([], [field]) = (
        tree::list(term, &["matchExpressions"]),
        tree::list(term, &["matchFields"]),
    ) else {
        return None;
    };
    match tree::list(field, &["values"]) {
        [name] if field["key"] == "metadata.name" && field["operator"] == "In" => name.as_str(),
        _ => None,
    }
}

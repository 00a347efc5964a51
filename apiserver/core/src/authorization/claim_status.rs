//! The permissions that a change of a ResourceClaim's status needs in addition to `resourceclaims/status`.
//!
//! They keep a DRA driver from allocating devices, and from reporting on devices of other drivers and nodes.
//! Follows `AuthorizedForBinding` and `AuthorizedForDeviceStatus` in `pkg/registry/resource/utils.go` of
//! Kubernetes 1.36.

use apiserver_objects_core::field_error::{FieldError, FieldPath};
use apiserver_objects_core::tree;
use apiserver_objects_core::zero_values::{same_as, same_field};
use jsontree::Value;
use kubeview::View;
use kubeview::resource_v1::{AllocatedDeviceStatus, ResourceClaim, ResourceClaimStatus as Status};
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
    /// The caller appends the authorizer's denial.
    pub rejection: FieldError,
}

impl<'a> ClaimStatusChange<'a> {
    pub fn required_permissions(self) -> Vec<ClaimPermission<'a>> {
        let (new, old) = (
            ResourceClaim::new(self.new).status(),
            ResourceClaim::new(self.old).status(),
        );
        let changes = |field| !same_field(new, old, field);
        let mut permissions = Vec::new();
        if changes(Status::ALLOCATION) || changes(Status::RESERVED_FOR) {
            permissions.push(self.binding());
        }
        // When the claim is deallocated, the drivers' device statuses can be removed without
        // their permissions.
        if new.allocation().is_set() {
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
             verb=\"{}\" permission",
            self.verb
        );
        ClaimPermission {
            verbs: vec![self.verb.to_owned()],
            subresource: "binding",
            namespace: "",
            name: "",
            rejection: FieldError::forbidden(&FieldPath::new("status.allocation"), why),
        }
    }

    fn driver(self, name: &'a str) -> ClaimPermission<'a> {
        let mut verbs = Vec::new();
        if self.node.is_some() && self.node == allocated_node(self.new) {
            verbs.push(format!("associated-node:{}", self.verb));
        }
        verbs.push(format!("arbitrary-node:{}", self.verb));
        let why = format!(
            "changing status.devices requires resource=\"resourceclaims/driver\", verb=\"[{}]\" permission",
            verbs.join(" ")
        );
        ClaimPermission {
            verbs,
            subresource: "driver",
            namespace: tree::namespace(self.new),
            name,
            rejection: FieldError::forbidden(&FieldPath::new("status.devices"), why),
        }
    }
}

/// Returns the drivers whose entries in `status.devices` were added, changed or removed.
fn changed_drivers<'a>(new: Status<'a>, old: Status<'a>) -> BTreeSet<&'a str> {
    let key = |entry: AllocatedDeviceStatus<'a>| {
        [
            entry.driver(),
            entry.pool(),
            entry.device(),
            entry.share_id().unwrap_or_default(),
        ]
    };
    let mut before: BTreeMap<_, _> = old.devices().iter().map(|entry| (key(entry), entry)).collect();
    let mut changed = new.devices().to_vec();
    changed.retain(|&entry| !same_as(entry, before.remove(&key(entry)).and_then(View::raw)));
    changed.extend(before.into_values());
    changed.into_iter().map(AllocatedDeviceStatus::driver).collect()
}

/// Returns the node name if the claim's allocation selects exactly one node by name.
fn allocated_node(claim: &Value) -> Option<&str> {
    let allocation = ResourceClaim::new(claim).status().allocation();
    let [term] = allocation.node_selector().node_selector_terms().to_vec()[..] else {
        return None;
    };
    let [field] = term.match_fields().to_vec()[..] else {
        return None;
    };
    let is_by_name = field.key() == "metadata.name" && field.operator() == "In";
    let is_one_node = is_by_name && field.values().len() == 1 && term.match_expressions().is_empty();
    field.values().first().filter(|_| is_one_node)
}

#[cfg(test)]
mod tests {
    use super::ClaimStatusChange;
    use jsontree::json;

    #[test]
    fn adding_an_empty_struct_needs_a_permission() {
        let old = json!({"status": {"allocation": {}, "devices": [{"driver": "d"}]}});
        let mut new = old.clone();
        new["status"]["allocation"] = json!({"nodeSelector": {}});
        new["status"]["devices"] = json!([{"driver": "d", "networkData": {}}]);
        let change = ClaimStatusChange {
            new: &new,
            old: &old,
            verb: "update",
            node: None,
        };
        let permissions = change.required_permissions();
        let needed: Vec<_> = permissions.iter().map(|needed| needed.subresource).collect();
        assert_eq!(needed, ["binding", "driver"]);
    }
}

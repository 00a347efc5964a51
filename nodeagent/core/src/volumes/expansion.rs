//! The node's part of a volume's expansion: when it is due, and what the claim's status says about it.
//!
//! Follows kubelet `pkg/volume/util/operationexecutor/node_expander.go` (1.36).

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimCondition};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::collections::BTreeMap;

const STORAGE: &str = "storage";
const IN_PROGRESS: &str = "NodeResizeInProgress";
const ERROR: &str = "NodeResizeError";
/// The conditions that a PVC has until its file system is resized.
const PENDING: [&str; 4] = [
    "FileSystemResizePending",
    "Resizing",
    "ControllerResizeError",
    ERROR,
];
const NOT_REQUIRED: &str = "volume.kubernetes.io/node-expansion-not-required";

/// An expansion that is due on this node. The methods that update a claim return whether they
/// have changed it.
#[derive(Debug, Clone, PartialEq)]
pub struct Expansion {
    size: Quantity,
    /// Whether another node has already reported the new size.
    is_reported: bool,
}

impl Expansion {
    /// Returns the capacity in the claim's status.
    pub fn reported_bytes(claim: &PersistentVolumeClaim) -> Option<i64> {
        storage(claim.status.as_ref()?.capacity.as_ref()).map(bytes)
    }

    /// `on_node_bytes` is the size with which this node has mounted or last expanded the volume.
    pub fn due(claim: &PersistentVolumeClaim, volume: &PersistentVolume, on_node_bytes: i64) -> Option<Self> {
        let status = claim.status.as_ref()?;
        let reported = Self::reported_bytes(claim)?;
        let capacity = storage(volume.spec.as_ref()?.capacity.as_ref())?;
        let allocated = storage(status.allocated_resources.as_ref());
        let size = allocated.unwrap_or(capacity).clone();
        let state = status
            .allocated_resource_statuses
            .as_ref()
            .and_then(|all| all.get(STORAGE));
        let is_reported = state.is_none() && reported >= bytes(&size);
        let is_due = match state {
            Some(state) => state == "NodeResizePending" || state == IN_PROGRESS,
            None if is_reported => on_node_bytes < bytes(&size) && concerns_each_node(claim),
            // Older resizers only change the volume's capacity.
            None => allocated.is_none(),
        };
        (is_due && bytes(capacity) > reported.min(on_node_bytes)).then_some(Self { size, is_reported })
    }

    pub fn bytes(&self) -> i64 {
        bytes(&self.size)
    }

    pub fn begin(&self, claim: &mut PersistentVolumeClaim) -> bool {
        set_state(claim, IN_PROGRESS)
    }

    pub fn finish(&self, claim: &mut PersistentVolumeClaim) -> bool {
        if self.is_reported {
            return false;
        }
        let status = claim.status.get_or_insert_default();
        status
            .capacity
            .get_or_insert_default()
            .insert(STORAGE.to_owned(), self.size.clone());
        if let Some(conditions) = &mut status.conditions {
            conditions.retain(|condition| !PENDING.contains(&condition.type_.as_str()));
        }
        if let Some(states) = &mut status.allocated_resource_statuses {
            states.remove(STORAGE);
        }
        true
    }

    /// Records a final error. Once the expansion is infeasible, the resizer may try a smaller size.
    /// That is also so if it fails again after the user has changed the request.
    pub fn fail(
        &self,
        claim: &mut PersistentVolumeClaim,
        error: &str,
        is_infeasible: bool,
        now: Timestamp,
    ) -> bool {
        // Older resizers know nothing of failures.
        let status = claim.status.as_ref();
        if self.is_reported || status.is_none_or(|status| status.allocated_resources.is_none()) {
            return false;
        }
        let requests = claim
            .spec
            .as_ref()
            .and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
        let is_outdated = storage(requests).map(bytes) != Some(self.bytes());
        let conditions = claim
            .status
            .get_or_insert_default()
            .conditions
            .get_or_insert_default();
        let is_first = conditions.iter().all(|condition| condition.type_ != ERROR);
        if is_first {
            conditions.push(PersistentVolumeClaimCondition {
                type_: ERROR.to_owned(),
                status: "True".to_owned(),
                last_transition_time: Some(Time(now)),
                message: Some(format!("failed to expand pvc with {error}")),
                ..PersistentVolumeClaimCondition::default()
            });
        }
        let gives_up = is_infeasible || (is_outdated && !is_first);
        (gives_up && set_state(claim, "NodeResizeInfeasible")) || is_first
    }
}

/// Changes the state, if the resizer keeps one.
fn set_state(claim: &mut PersistentVolumeClaim, new: &str) -> bool {
    let status = claim.status.as_mut();
    let state = status.and_then(|status| status.allocated_resource_statuses.as_mut()?.get_mut(STORAGE));
    state.is_some_and(|state| std::mem::replace(state, new.to_owned()) != new)
}

fn concerns_each_node(claim: &PersistentVolumeClaim) -> bool {
    let mut modes = claim
        .spec
        .iter()
        .flat_map(|spec| spec.access_modes.iter().flatten());
    let annotations = claim.metadata.annotations.as_ref();
    modes.any(|mode| mode == "ReadWriteMany")
        && !annotations.is_some_and(|all| all.contains_key(NOT_REQUIRED))
}

fn storage(list: Option<&BTreeMap<String, Quantity>>) -> Option<&Quantity> {
    list?.get(STORAGE)
}

fn bytes(size: &Quantity) -> i64 {
    quantity::whole(&size.0)
}

#[cfg(test)]
mod tests {
    use super::{Expansion, PersistentVolumeClaim, Timestamp};
    use serde_json::{from_value, json};

    /// A claim of 1 byte, for which the resizer has allocated 5.
    fn claim(request: &str, state: &str) -> PersistentVolumeClaim {
        let claim = json!({"spec": {"resources": {"requests": {"storage": request}}},
            "status": {"capacity": {"storage": "1"}, "allocatedResources": {"storage": "5"},
                "allocatedResourceStatuses": {"storage": state},
                "conditions": [{"type": "FileSystemResizePending", "status": "True"}, {"type": "other", "status": "True"}]}});
        from_value(claim).unwrap()
    }

    fn due(claim: &PersistentVolumeClaim, on_node_bytes: i64) -> Option<Expansion> {
        let volume = from_value(json!({"spec": {"capacity": {"storage": "9"}}})).unwrap();
        Expansion::due(claim, &volume, on_node_bytes)
    }

    #[test]
    fn a_volume_grows_to_the_allocated_size_once_it_is_the_nodes_turn() {
        assert_eq!(due(&claim("5", "ControllerResizeInProgress"), 1), None);
        let mut claim = claim("5", "NodeResizePending");
        let expansion = due(&claim, 1).unwrap();
        assert!(expansion.begin(&mut claim) && !expansion.begin(&mut claim));
        assert!(expansion.fail(&mut claim, "busy", false, Timestamp::UNIX_EPOCH));
        assert!(expansion.finish(&mut claim));
        let wanted = json!({"capacity": {"storage": "5"}, "allocatedResources": {"storage": "5"},
            "allocatedResourceStatuses": {}, "conditions": [{"type": "other", "status": "True"}]});
        assert_eq!(json!(claim.status), wanted);
        assert_eq!(due(&claim, 1), None);

        claim.spec = from_value(json!({"accessModes": ["ReadWriteMany"]})).unwrap();
        assert!(!due(&claim, 1).expect("another node's turn").finish(&mut claim));
        assert_eq!(due(&claim, 5), None);
    }

    #[test]
    fn a_failure_is_retried_until_it_is_infeasible_or_the_request_has_changed() {
        for (request, is_infeasible, wanted) in [("5", false, 9), ("5", true, 1), ("3", false, 2)] {
            let mut claim = claim(request, "NodeResizeInProgress");
            let mut attempts = 0;
            while let Some(expansion) = due(&claim, 1).filter(|_| attempts < 9) {
                expansion.fail(&mut claim, "no", is_infeasible, Timestamp::UNIX_EPOCH);
                attempts += 1;
            }
            assert_eq!(attempts, wanted);
            assert_eq!(json!(claim.status)["conditions"][2]["type"], "NodeResizeError");
        }
    }
}

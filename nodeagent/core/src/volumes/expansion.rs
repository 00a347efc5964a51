//! Online volume expansion: detects a PersistentVolume that is larger than its PVC's status says, and updates that
//! status.
//!
//! Follows kubelet `pkg/volume/util/operationexecutor/node_expander.go` (1.36).

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};

const STORAGE: &str = "storage";
/// The conditions that a PVC has until its file system is resized.
const PENDING: [&str; 2] = ["FileSystemResizePending", "Resizing"];

/// Returns the volume's size in bytes if it exceeds the capacity in the PVC's status.
pub fn growth(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Option<i64> {
    let has = claim.status.as_ref()?.capacity.as_ref()?.get(STORAGE)?;
    let wanted = volume.spec.as_ref()?.capacity.as_ref()?.get(STORAGE)?;
    let bytes = quantity::whole(&wanted.0);
    (bytes > quantity::whole(&has.0)).then_some(bytes)
}

/// Returns the PVC with the status that it has after a successful expansion.
pub fn expanded(mut claim: PersistentVolumeClaim, volume: &PersistentVolume) -> PersistentVolumeClaim {
    let status = claim.status.get_or_insert_default();
    let capacity = volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref());
    if let Some(size) = capacity.and_then(|capacity| capacity.get(STORAGE)) {
        let has = status.capacity.get_or_insert_default();
        has.insert(STORAGE.to_owned(), size.clone());
    }
    if let Some(conditions) = &mut status.conditions {
        conditions.retain(|condition| !PENDING.contains(&condition.type_.as_str()));
    }
    if let Some(resources) = &mut status.allocated_resource_statuses {
        resources.remove(STORAGE);
    }
    claim
}

#[cfg(test)]
mod tests {
    use super::{expanded, growth};
    use serde_json::json;

    #[test]
    fn a_claim_says_what_its_file_system_has() {
        let claim = json!({"metadata": {"name": "c"}, "status": {"capacity": {"storage": "1Gi"},
            "allocatedResourceStatuses": {"storage": "NodeResizePending"},
            "conditions": [{"type": "FileSystemResizePending", "status": "True"}, {"type": "other", "status": "True"}]}});
        let claim = serde_json::from_value(claim).expect("a claim");
        let volume = |size: &str| {
            let volume = json!({"metadata": {"name": "v"}, "spec": {"capacity": {"storage": size}}});
            serde_json::from_value(volume).expect("a volume")
        };
        assert_eq!(growth(&claim, &volume("1024Mi")), None);
        assert_eq!(growth(&claim, &volume("2Gi")), Some(2 << 30));
        let status = serde_json::to_value(expanded(claim, &volume("2Gi"))).expect("JSON")["status"].clone();
        assert_eq!(status["capacity"]["storage"], "2Gi");
        assert_eq!(status["conditions"], json!([{"type": "other", "status": "True"}]));
        assert_eq!(status["allocatedResourceStatuses"], json!({}));
    }
}

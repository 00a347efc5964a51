//! The expected cells are those of kube-apiserver 1.36.

use super::printer_for;
use jiff::Timestamp;
use jsontree::{Value, json};

fn cell(group: &str, resource: &str, column: &str, object: Value) -> Value {
    let printer = printer_for(group, resource);
    let at = printer.columns.iter().position(|known| known.name == column);
    (printer.cells)(&object, Timestamp::UNIX_EPOCH).swap_remove(at.expect(column))
}

/// The bookmarks of a watch are printed as objects that have only metadata.
#[test]
fn every_printer_fills_its_columns_for_an_empty_object() {
    for (group, _, resource) in kubeschema::discovery().resources() {
        let printer = printer_for(group, &resource.name);
        let cells = (printer.cells)(&json!({"metadata": {}}), Timestamp::UNIX_EPOCH);
        assert_eq!(cells.len(), printer.columns.len(), "{resource:?}");
    }
}

#[test]
fn booleans_and_counts_keep_their_types() {
    assert_eq!(
        cell("storage.k8s.io", "csidrivers", "AttachRequired", json!({})),
        true
    );
    assert_eq!(cell("", "events", "Count", json!({"count": 3})), 3);
}

#[test]
fn an_autoscaler_shows_its_first_two_targets() {
    let memory =
        json!({"type": "Resource", "resource": {"name": "memory", "target": {"averageValue": "1Gi"}}});
    let external = json!({"type": "External", "external": {"target": {"averageValue": "5"}}});
    let autoscaler = json!({"spec": {"metrics": [memory, external, memory]}});
    assert_eq!(
        cell("autoscaling", "horizontalpodautoscalers", "Targets", autoscaler),
        "memory: <unknown>/1Gi, <unknown>/5 (avg) + 1 more..."
    );
}

#[test]
fn an_autoscaler_has_the_same_targets_in_the_old_version() {
    let old = json!({"apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler",
        "spec": {"targetCPUUtilizationPercentage": 60}});
    assert_eq!(
        cell("autoscaling", "horizontalpodautoscalers", "Targets", old),
        "cpu: <unknown>/60%"
    );
}

#[test]
fn a_failed_container_is_not_hidden_by_a_completed_one() {
    let ended =
        |reason: &str, code: i32| json!({"state": {"terminated": {"reason": reason, "exitCode": code}}});
    let pod = json!({"status": {"containerStatuses": [ended("Completed", 0), ended("Error", 1)]}});
    assert_eq!(cell("", "pods", "Status", pod), "Error");
}

#[test]
fn cells_combine_several_fields() {
    let node = json!({"status": {"nodeInfo": {"kernelVersion": "6.1", "architecture": "arm64"}}});
    assert_eq!(cell("", "nodes", "Kernel-Version", node), "6.1 (arm64)");
    let volume = json!({"metadata": {"annotations": {"volume.beta.kubernetes.io/storage-class": "old"}},
        "spec": {"storageClassName": "new", "accessModes": ["ReadWriteMany", "ReadWriteOnce"]}});
    assert_eq!(
        cell("", "persistentvolumes", "StorageClass", volume.clone()),
        "old"
    );
    assert_eq!(cell("", "persistentvolumes", "Access Modes", volume), "RWO,RWX");
}

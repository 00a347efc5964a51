use super::plan::{Observed, announce, plan};
use controllers_runtime::testing::{ago, merged, now, object, pod, story};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use serde_json::{Value, json};
use std::sync::Arc;

const ON_N1: &str = "csi-7eff68abebae30be33a79c8349459899c282dee6aee704df13d6b3b520641c4b";
const ON_N2: &str = "csi-cf6a36f8682b2c2054a6e494231c01d2c6e45b98fb53cd8e067c4d803d5bc029";

fn user(name: &str, node: &str, over: Value) -> Arc<Pod> {
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    let spec = json!({"spec": {"nodeName": node, "volumes": volumes}});
    pod(name, None, merged(spec, over))
}

fn attached(node: &str) -> Arc<VolumeAttachment> {
    named(if node == "n1" { ON_N1 } else { ON_N2 }, node)
}

fn named(name: &str, node: &str) -> Arc<VolumeAttachment> {
    object(json!({
        "metadata": {"name": name, "uid": node, "resourceVersion": "1", "creationTimestamp": ago(5)},
        "spec": {"attacher": "example.com", "nodeName": node, "source": {"persistentVolumeName": "pv"}},
        "status": {"attached": true}}))
}

fn node(over: Value) -> Arc<Node> {
    let ready = json!([{"type": "Ready", "status": "True", "lastTransitionTime": ago(500)}]);
    object(merged(
        json!({"metadata": {"name": "n"}, "status": {"conditions": ready}}),
        over,
    ))
}

/// The result for a volume with this access mode.
fn told(
    mode: &str,
    pods: Vec<Arc<Pod>>,
    attachments: Vec<Arc<VolumeAttachment>>,
    node: Arc<Node>,
) -> Vec<String> {
    let volume = json!({"metadata": {"name": "pv"}, "spec": {"accessModes": [mode],
        "claimRef": {"namespace": "default", "name": "data"},
        "csi": {"driver": "example.com", "volumeHandle": "v1"}}});
    story(&plan(&Observed {
        volume: Some(object(volume)),
        attachments,
        pods,
        nodes: &|_| Some(Arc::clone(&node)),
        unattachable_since: None,
        now: now(),
    }))
}

#[test]
fn a_volume_is_attached_where_pods_use_it() {
    let pods = vec![
        user("a", "n1", json!({})),
        user("b", "", json!({})),
        pod("c", None, json!({})),
    ];
    assert_eq!(
        told("ReadWriteOnce", pods.clone(), Vec::new(), node(json!({}))),
        [format!("create VolumeAttachment {ON_N1}")]
    );
    assert!(told("ReadWriteOnce", pods, vec![attached("n1")], node(json!({}))).is_empty());
}

#[test]
fn only_shared_volumes_are_attached_to_several_nodes() {
    let pods = || vec![user("a", "n1", json!({})), user("b", "n2", json!({}))];
    let shared = told("ReadWriteMany", pods(), vec![attached("n2")], node(json!({})));
    assert_eq!(shared, [format!("create VolumeAttachment {ON_N1}")]);
    let single = told("ReadWriteOnce", pods(), vec![attached("n2")], node(json!({})));
    assert_eq!(single.len(), 1);
    assert!(
        single[0].ends_with("Multi-Attach error for volume \"pv\" Volume is already used by pod(s) b"),
        "{single:?}"
    );
    let moved = vec![user("b", "n2", json!({}))];
    let moved = told("ReadWriteOnce", moved, vec![attached("n1")], node(json!({})));
    assert_eq!(moved[0], format!("delete VolumeAttachment {ON_N1}"));
    assert!(moved[1].contains("already exclusively attached"), "{moved:?}");
    let first = told("ReadWriteOnce", pods(), Vec::new(), node(json!({})));
    assert_eq!(first[0], format!("create VolumeAttachment {ON_N1}"));
    assert!(first[1].starts_with("event FailedAttachVolume"), "{first:?}");
}

#[test]
fn a_volume_is_detached_when_its_node_has_let_it_go_or_is_given_up() {
    let ended = || vec![user("a", "n1", json!({"status": {"phase": "Succeeded"}}))];
    let detached = |over: Value| !told("ReadWriteOnce", ended(), vec![attached("n1")], node(over)).is_empty();
    assert!(detached(json!({})));
    let mounted = json!({"status": {"volumesInUse": ["kubernetes.io/csi/example.com^v1"]}});
    assert!(!detached(mounted.clone()));
    let silent = |seconds: i64| {
        json!({"status": {"conditions": [
        {"type": "Ready", "status": "Unknown", "lastTransitionTime": ago(seconds)}]}})
    };
    assert!(!detached(merged(mounted.clone(), silent(300))));
    assert!(detached(merged(mounted.clone(), silent(400))));
    let off =
        json!({"spec": {"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]}});
    assert!(detached(merged(mounted, off)));
}

#[test]
fn attachments_that_others_have_created_stay() {
    assert!(
        told(
            "ReadWriteOnce",
            Vec::new(),
            vec![named("mine", "n1")],
            node(json!({}))
        )
        .is_empty()
    );
    let without_volume = plan(&Observed {
        volume: None,
        attachments: vec![named("mine", "n1"), attached("n1")],
        pods: Vec::new(),
        nodes: &|_| None,
        unattachable_since: None,
        now: now(),
    });
    assert_eq!(
        story(&without_volume),
        [format!("delete VolumeAttachment {ON_N1}")]
    );
}

#[test]
fn pods_learn_how_the_attachment_of_their_volume_ends() {
    let pods = vec![user("a", "n1", json!({})), user("b", "n1", json!({}))];
    for (age, status, wanted, count) in [
        (119, json!({}), "", 0),
        (
            120,
            json!({}),
            "external-attacher of example.com CSI driver to attach volume v1",
            2,
        ),
        (
            1,
            json!({"attachError": {"message": "no slot"}}),
            "AttachVolume.Attach failed for volume \"pv\" : no slot",
            2,
        ),
        (500, json!({"attached": true}), "", 0),
    ] {
        let found = object(
            json!({"metadata": {"name": ON_N1, "creationTimestamp": ago(age)}, "spec": {"nodeName": "n1"}, "status": status}),
        );
        let events = told("ReadWriteOnce", pods.clone(), vec![found], node(json!({})));
        assert!(
            events.len() == count && events.iter().all(|event| event.ends_with(wanted)),
            "{events:?}"
        );
    }
    let announced = ["n1", "n2"].map(|node| announce(&PersistentVolume::default(), node, &pods).len());
    assert_eq!(announced, [2, 0]);
}

#[test]
fn attachments_stay_for_a_minute_after_their_driver_has_stopped_requiring_them() {
    let after = |seconds: i64| {
        let volume = json!({"metadata": {"name": "pv"}, "spec": {"claimRef": {"name": "data"},
            "csi": {"driver": "example.com", "volumeHandle": "v1"}}});
        story(&plan(&Observed {
            volume: Some(object(volume)),
            attachments: vec![attached("n1")],
            pods: vec![user("a", "n1", json!({})), user("b", "n2", json!({}))],
            nodes: &|_| Some(node(json!({}))),
            unattachable_since: Some(now() - jiff::SignedDuration::from_secs(seconds)),
            now: now(),
        }))
    };
    assert!(after(59).is_empty());
    assert_eq!(after(60), [format!("delete VolumeAttachment {ON_N1}")]);
}

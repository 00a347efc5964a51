use super::disk::{Disk, is_own};
use super::node_status;
use super::plan::{Observed, plan};
use super::users::{User, users};
use controllers_runtime::action::Action;
use controllers_runtime::testing::{ago, merged, now, object, owned_by, pod, story};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

const DISK: &str = "kubernetes.io/csi/example.com^v1";
const ON_N1: &str = "csi-7eff68abebae30be33a79c8349459899c282dee6aee704df13d6b3b520641c4b";
const ON_N2: &str = "csi-cf6a36f8682b2c2054a6e494231c01d2c6e45b98fb53cd8e067c4d803d5bc029";

fn before(seconds: i64) -> Timestamp {
    now() - SignedDuration::from_secs(seconds)
}

fn volume(spec: Value) -> Arc<PersistentVolume> {
    let base = json!({"accessModes": ["ReadWriteOnce"], "csi": {"driver": "example.com", "volumeHandle": "v1"},
        "claimRef": {"namespace": "default", "name": "p-data", "uid": "c1"}});
    object(json!({"metadata": {"name": "pv"}, "spec": merged(base, spec)}))
}

/// The pods of `default`, each on its node, as users of `volume`.
fn using(volume: &Arc<PersistentVolume>, pods: &[(&str, &str)]) -> Vec<User> {
    pods.iter()
        .map(|(name, node)| User {
            pod: pod(name, None, json!({"spec": {"nodeName": node}})),
            volume: Arc::clone(volume),
        })
        .collect()
}

fn attachment(node: &str, over: Value) -> Arc<VolumeAttachment> {
    let name = if node == "n1" { ON_N1 } else { ON_N2 };
    let base = json!({
        "metadata": {"name": name, "uid": node, "resourceVersion": "1", "creationTimestamp": ago(5)},
        "spec": {"attacher": "example.com", "nodeName": node, "source": {"persistentVolumeName": "pv"}},
        "status": {"attached": true}});
    object(merged(base, over))
}

fn node(over: Value) -> Arc<Node> {
    let ready = json!([{"type": "Ready", "status": "True", "lastTransitionTime": ago(500)}]);
    object(merged(
        json!({"metadata": {"name": "n1"}, "status": {"conditions": ready}}),
        over,
    ))
}

/// A `ReadWriteOnce` disk with these users, which is attached to these nodes. `n1` and `n2` are ready.
fn observed(pods: &[(&str, &str)], attached: &[&str]) -> Observed {
    Observed {
        disk: Disk::named(DISK),
        users: using(&volume(json!({})), pods),
        attachments: attached.iter().map(|name| attachment(name, json!({}))).collect(),
        nodes: BTreeMap::from(["n1", "n2"].map(|name| (name.to_owned(), node(json!({}))))),
        unused_since: BTreeMap::new(),
        unattachable_since: None,
        failure: None,
        now: now(),
    }
}

fn told(observed: &Observed) -> Vec<String> {
    story(&plan(observed))
}

#[test]
fn only_scheduled_and_live_pods_of_the_bound_claim_use_a_volume() {
    let count = |claim_fields: Value, pod_fields: Value| {
        let claim = json!({"metadata": {"namespace": "default", "name": "p-data", "uid": "c1"},
            "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}});
        let claim: Arc<PersistentVolumeClaim> = object(merged(claim, claim_fields));
        let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "p-data"}}]);
        let user: Arc<Pod> = pod(
            "p",
            None,
            merged(json!({"spec": {"volumes": volumes}}), pod_fields),
        );
        users(&volume(json!({})), &claim, &[user]).len()
    };
    let ephemeral = json!({"spec": {"volumes": [{"name": "data", "ephemeral": {}}]}});
    let owner = |name: &str| json!({"metadata": {"ownerReferences": [owned_by("v1", "Pod", name)]}});
    let deleted = |state: &str| json!({"metadata": {"deletionTimestamp": ago(1)}, "status": {"containerStatuses": [{"state": {state: {}}}]}});
    for (claim, user, expected) in [
        (json!({}), json!({}), 1),
        (json!({"metadata": {"uid": "c2"}}), json!({}), 0),
        (json!({"spec": {"volumeName": "other"}}), json!({}), 0),
        (json!({"status": {"phase": "Pending"}}), json!({}), 0),
        (owner("p"), ephemeral.clone(), 1),
        (owner("earlier"), ephemeral, 0),
        (json!({}), json!({"spec": {"nodeName": ""}}), 0),
        (json!({}), json!({"status": {"phase": "Succeeded"}}), 0),
        (json!({}), deleted("running"), 1),
        (json!({}), deleted("waiting"), 1),
    ] {
        assert_eq!(count(claim.clone(), user.clone()), expected, "{claim} {user}");
    }
}

#[test]
fn a_volume_is_attached_where_pods_use_it_once_their_node_exists() {
    assert_eq!(
        told(&observed(&[("a", "n1")], &[])),
        [format!("create VolumeAttachment {ON_N1}")]
    );
    assert!(told(&observed(&[("a", "n1")], &["n1"])).is_empty());
    let missing = plan(&observed(&[("a", "gone"), ("b", "n2")], &[]));
    assert_eq!(story(&missing), [format!("create VolumeAttachment {ON_N2}")]);
    assert!(missing.requeue_after.is_some());
}

#[test]
fn only_shared_volumes_are_attached_to_several_nodes() {
    let pods = [("a", "n1"), ("b", "n2")];
    let shared = Observed {
        users: using(&volume(json!({"accessModes": ["ReadWriteMany"]})), &pods),
        ..observed(&[], &["n2"])
    };
    assert_eq!(told(&shared), [format!("create VolumeAttachment {ON_N1}")]);
    let error = "event FailedAttachVolume: Multi-Attach error for volume \"pv\" Volume is already";
    let mut single = observed(&pods, &["n2"]);
    assert_eq!(told(&single), [format!("{error} used by pod(s) b")]);
    Arc::make_mut(&mut single.users[1].pod).metadata.namespace = Some("other".to_owned());
    assert_eq!(
        told(&single),
        [format!("{error} used by 1 pod(s) in different namespaces")]
    );
    assert_eq!(
        told(&observed(&[("b", "n2")], &["n1"])),
        [
            format!("{error} exclusively attached to one node and can't be attached to another"),
            format!("delete VolumeAttachment {ON_N1}")
        ]
    );
    assert_eq!(
        told(&observed(&pods, &[])),
        [
            format!("{error} used by pod(s) a"),
            format!("create VolumeAttachment {ON_N1}")
        ]
    );
}

#[test]
fn an_in_tree_volume_is_attached_as_its_driver_sees_it() {
    let migrated =
        volume(json!({"csi": null, "gcePersistentDisk": {"pdName": "d"}, "accessModes": ["ReadWriteMany"]}));
    let planned = plan(&Observed {
        disk: Disk::from_volume(&migrated),
        users: using(&migrated, &[("a", "n1"), ("b", "n2")]),
        ..observed(&[], &[])
    });
    let [Action::Record(_), Action::Sweep(writes)] = &planned.actions[..] else {
        panic!("{planned:?}")
    };
    let [Action::Create(body)] = &writes[..] else {
        panic!("{writes:?}")
    };
    assert_eq!(
        body.value["spec"],
        json!({"attacher": "pd.csi.storage.gke.io", "nodeName": "n1", "source": {"persistentVolumeName": "pv"}})
    );
}

#[test]
fn a_volume_is_detached_when_its_node_has_let_it_go_or_is_given_up() {
    let mounted = |status: &str, seconds: i64| {
        json!({"status": {"volumesInUse": [DISK],
            "conditions": [{"type": "Ready", "status": status, "lastTransitionTime": ago(seconds)}]}})
    };
    let off =
        json!({"spec": {"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]}});
    for (state, unused_seconds, is_detached) in [
        (json!({}), 0, true),
        (mounted("True", 500), 500, false),
        (mounted("Unknown", 359), 500, false),
        (mounted("Unknown", 360), 0, true),
        (mounted("False", 500), 359, false),
        (mounted("False", 500), 360, true),
        (merged(mounted("True", 500), off), 0, true),
    ] {
        // It makes no difference whether the PV still exists.
        for disk in [Disk::named(DISK), None] {
            let mut unused = Observed {
                disk,
                nodes: BTreeMap::from([("n1".to_owned(), node(state.clone()))]),
                ..observed(&[], &["n1"])
            };
            unused.note_unused(&BTreeMap::from([("n1".to_owned(), before(unused_seconds))]));
            assert_eq!(told(&unused).len(), usize::from(is_detached), "{state}");
        }
    }
}

#[test]
fn the_machine_of_a_deleted_node_gets_its_time_to_unmount() {
    for (unused_seconds, is_detached) in [(359, false), (360, true)] {
        let mut unused = Observed {
            nodes: BTreeMap::new(),
            ..observed(&[], &["n1"])
        };
        unused.note_unused(&BTreeMap::from([("n1".to_owned(), before(unused_seconds))]));
        assert_eq!(told(&unused).len(), usize::from(is_detached));
    }
}

#[test]
fn attachments_that_others_have_created_are_not_ours() {
    assert!(is_own(&attachment("n1", json!({}))));
    assert!(!is_own(&attachment(
        "n1",
        json!({"metadata": {"name": "csi-mine"}})
    )));
}

#[test]
fn pods_learn_why_their_volume_is_not_attached() {
    let pods = [("a", "n1"), ("b", "n1")];
    for (age, status, wanted, count) in [
        (119, json!({"attached": false}), "", 0),
        (
            120,
            json!({"attached": false}),
            "external-attacher of example.com CSI driver to attach volume v1",
            2,
        ),
        (
            1,
            json!({"attached": false, "attachError": {"message": "no slot"}}),
            "AttachVolume.Attach failed for volume \"pv\" : no slot",
            2,
        ),
        (500, json!({"attached": true}), "", 0),
    ] {
        let over = json!({"metadata": {"creationTimestamp": ago(age)}, "status": status});
        let events = told(&Observed {
            attachments: vec![attachment("n1", over)],
            ..observed(&pods, &[])
        });
        assert!(
            events.len() == count && events.iter().all(|event| event.ends_with(wanted)),
            "{events:?}"
        );
    }
    let rejected = told(&Observed {
        failure: Some("denied".to_owned()),
        ..observed(&[("a", "n1")], &[])
    });
    assert!(
        rejected[0].ends_with("failed for volume \"pv\" : denied"),
        "{rejected:?}"
    );
}

#[test]
fn attachments_stay_for_a_minute_after_their_driver_has_stopped_requiring_them() {
    let after = |seconds: i64| {
        told(&Observed {
            unattachable_since: Some(before(seconds)),
            ..observed(&[("a", "n1"), ("b", "n2")], &["n1"])
        })
    };
    assert!(after(59).is_empty());
    assert_eq!(after(60), [format!("delete VolumeAttachment {ON_N1}")]);
}

#[test]
fn a_nodes_list_changes_only_by_what_is_attached_or_detached() {
    let told = |listed: &[&str], attached: bool, has_volume: bool| {
        let listed: Vec<_> = listed.iter().map(|name| json!({"name": name})).collect();
        story(&node_status::plan(
            &node(json!({"status": {"volumesAttached": listed}})),
            &[attachment("n1", json!({"status": {"attached": attached}}))],
            |_| Disk::named(DISK).filter(|_| has_volume),
            |_| using(&volume(json!({})), &[("a", "n1"), ("b", "n2")]),
        ))
    };
    assert_eq!(
        told(&[], true, true),
        [
            "patch Node n1",
            "event SuccessfulAttachVolume: AttachVolume.Attach succeeded for volume \"pv\" "
        ]
    );
    assert_eq!(told(&[DISK], false, true), ["patch Node n1"]);
    assert!(told(&[DISK], true, false).is_empty());
    assert!(told(&["kubernetes.io/iscsi/target", DISK], true, true).is_empty());
}

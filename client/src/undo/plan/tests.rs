use super::{Action, Case, Extent, Plan, Role, Step, Volume, helm};
use crate::history::catalog::Resource;
use crate::undo::claims::Files;
use apiserver_core::history::Entry;
use serde_json::{Value, json};
use std::collections::BTreeMap;

fn object(kind: &str, name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "uid": name}})
}

fn with(mut object: Value, field: &str, value: Value) -> Value {
    object[field] = value;
    object
}

fn owned(mut object: Value, owner: &str, controller: bool) -> Value {
    object["metadata"]["ownerReferences"] = json!([{"uid": owner, "controller": controller}]);
    object
}

fn case((earlier, present, extent): (Value, Option<Value>, Extent)) -> Case {
    let kind = earlier["kind"].as_str().unwrap().to_owned();
    let name = earlier["metadata"]["name"].as_str().unwrap().to_owned();
    Case {
        label: format!("{}/{name}", kind.to_lowercase()),
        resource: Resource {
            plural: kind.clone(),
            kind,
            ..Resource::default()
        },
        namespace: String::new(),
        earlier: Some(earlier),
        role: Role::InNamespace,
        story: Vec::new(),
        is_superseded: false,
        name,
        present,
        extent,
    }
}

fn plan(cases: impl IntoIterator<Item = (Value, Option<Value>, Extent)>) -> Plan {
    Plan::new(&cases.into_iter().map(case).collect::<Vec<_>>())
}

fn change(r#type: &str, manager: &str) -> Entry {
    let entry = json!({
        "revision": 1, "time": 0, "type": r#type, "user": "alice", "managers": [manager], "onlyStatus": false,
        "fields": [], "omittedFields": 0, "derived": false, "withoutValues": false,
    });
    serde_json::from_value(entry).unwrap()
}

#[test]
fn a_namespace_returns_in_order_and_without_what_controllers_make() {
    let deleted = [
        object("ResourceQuota", "quota"),
        owned(object("ConfigMap", "of-web"), "web", false),
        object("Deployment", "web"),
        owned(object("ReplicaSet", "web-1"), "web", true),
        object("ConfigMap", "kube-root-ca.crt"),
        with(
            object("Pod", "migration"),
            "status",
            json!({"phase": "Succeeded"}),
        ),
        object("ConfigMap", "settings"),
        owned(object("PersistentVolumeClaim", "data"), "web", true),
        owned(object("Secret", "password"), "web", true),
        object("Namespace", "shop"),
    ];
    let plan = plan(deleted.map(|object| (object, None, Extent::Nothing)));
    assert_eq!(
        plan.steps.iter().map(Step::name).collect::<Vec<_>>(),
        ["shop", "password", "of-web", "settings", "data", "web", "quota"]
    );
    assert_eq!(
        plan.derived.keys().collect::<Vec<_>>(),
        ["ConfigMap", "ReplicaSet"]
    );
    assert_eq!(plan.kept, ["pod/migration: it had ended, and would run again"]);
}

#[test]
fn a_newer_state_is_overwritten_only_on_the_way_to_a_time() {
    let map = |value: i64| with(object("ConfigMap", "a"), "data", json!({"v": value}));
    let mut stranger = map(3);
    stranger["metadata"]["uid"] = json!("new");
    let kept = plan([(map(1), Some(stranger), Extent::Nothing)]);
    assert!(kept.steps.is_empty() && !kept.is_complete());
    let conflict = plan([(map(1), Some(map(3)), Extent::Fields(map(2)))]);
    assert!(conflict.steps.is_empty() && !conflict.is_complete());
    assert_eq!(
        plan([(map(1), Some(map(3)), Extent::Whole)]).steps[0].object,
        map(1)
    );
}

#[test]
fn a_claim_keeps_only_a_volume_that_was_retained_for_it() {
    let volume = |policy: &str, uid: &str| {
        Volume::Found(json!({"spec": {"persistentVolumeReclaimPolicy": policy, "claimRef": {"uid": uid}}}))
    };
    for (volume, keeps) in [
        (volume("Retain", "data"), true),
        (volume("Retain", "other"), false),
        (volume("Delete", "data"), false),
        (Volume::Gone, false),
    ] {
        let claim = with(
            object("PersistentVolumeClaim", "data"),
            "spec",
            json!({"volumeName": "v"}),
        );
        let step = &mut plan([(claim, None, Extent::Nothing)]).steps[0];
        assert_eq!(step.settle_volume(&volume).is_none(), keeps);
        assert_eq!(step.volume().is_some(), keeps);
    }
}

#[test]
fn a_claim_that_exists_again_is_back_only_with_its_volume() {
    let claim = |uid: &str, volume: &str, phase: &str| {
        let mut claim = with(
            object("PersistentVolumeClaim", "data"),
            "spec",
            json!({"volumeName": volume}),
        );
        claim["metadata"]["uid"] = json!(uid);
        with(claim, "status", json!({"phase": phase}))
    };
    let retained = || {
        Volume::Found(json!({"spec": {"persistentVolumeReclaimPolicy": "Retain", "claimRef": {"uid": "1"}}}))
    };
    for (present, volume, binds, is_complete) in [
        (claim("2", "empty", "Bound"), retained(), false, false),
        (claim("2", "", "Pending"), retained(), false, false),
        (claim("2", "v", "Bound"), retained(), false, true),
        (claim("2", "v", "Pending"), retained(), true, true),
        (claim("2", "v", "Pending"), Volume::Gone, false, false),
        (claim("2", "v", "Pending"), Volume::Unreadable, false, false),
    ] {
        for extent in [Extent::Nothing, Extent::Whole] {
            let mut plan = plan([(claim("1", "v", "Bound"), Some(present.clone()), extent)]);
            plan.settle_volume("v", &volume);
            assert!(plan.steps.iter().all(|step| step.action == Action::Bind));
            assert_eq!(
                (!plan.steps.is_empty(), plan.is_complete()),
                (binds, is_complete),
                "{present}"
            );
        }
    }
}

#[test]
fn the_records_of_the_servers_are_left_alone() {
    for (namespace, steps) in [("kube-system", 0), ("shop", 1)] {
        let mut map = object("ConfigMap", "trireme-nodes");
        map["metadata"]["namespace"] = json!(namespace);
        assert_eq!(plan([(map, None, Extent::Whole)]).steps.len(), steps);
    }
}

#[test]
fn a_claim_asks_for_a_new_volume_only_if_its_files_are_known_to_be_gone() {
    let volume = |claim: &str| {
        let annotations = json!({"pv.kubernetes.io/provisioned-by": "trireme.io/folder", "trireme.io/node": "n",
            "trireme.io/folder-used": "true"});
        json!({"metadata": {"annotations": annotations}, "spec": {"claimRef": {"uid": claim}}})
    };
    // Whether it keeps the volume's name, whether the volume is created, and whether all is back.
    for (volume, expected) in [
        (Volume::Deleted(volume("data"), Files::Kept), (true, true, true)),
        (
            Volume::Deleted(volume("data"), Files::Unknown(String::new())),
            (true, true, false),
        ),
        (Volume::Found(volume("data")), (true, false, false)),
        (
            Volume::Deleted(volume("data"), Files::Missing),
            (false, false, false),
        ),
        (
            Volume::Deleted(volume("other"), Files::Kept),
            (false, false, false),
        ),
    ] {
        let claim = with(
            object("PersistentVolumeClaim", "data"),
            "spec",
            json!({"volumeName": "v"}),
        );
        let mut plan = plan([(claim, None, Extent::Nothing)]);
        plan.settle_volume("v", &volume);
        let step = &plan.steps[0];
        assert_eq!(
            (
                step.volume().is_some(),
                step.deleted_volume.is_some(),
                plan.is_complete()
            ),
            expected
        );
    }
}

#[test]
fn access_returns_only_on_request() {
    let binding = || object("RoleBinding", "a");
    let token = || {
        with(
            object("Secret", "a"),
            "type",
            json!("kubernetes.io/service-account-token"),
        )
    };
    for (earlier, role, extent, story, returns) in [
        (binding(), Role::InNamespace, Extent::Whole, "Deleted", false),
        (binding(), Role::Dependent, Extent::Whole, "Deleted", false),
        (binding(), Role::OfNamedKind, Extent::Whole, "Deleted", true),
        (binding(), Role::InNamespace, Extent::Nothing, "Deleted", true),
        (
            binding(),
            Role::InNamespace,
            Extent::Nothing,
            "Deleted Created Deleted",
            false,
        ),
        (token(), Role::OfNamedKind, Extent::Whole, "Deleted", false),
        (token(), Role::Named, Extent::Whole, "Deleted", true),
    ] {
        let story = story.split(' ').map(|r#type| change(r#type, "kubectl")).collect();
        let plan = Plan::new(&[Case {
            role,
            story,
            ..case((earlier, None, extent))
        }]);
        assert_eq!((plan.steps.len() == 1, plan.is_complete()), (returns, returns));
        let told = plan.steps.first().map_or(&plan.refused, |step| &step.takes_back);
        assert!(told[0].contains("alice (kubectl) deleted"), "{told:?}");
    }
    let wider = with(binding(), "subjects", json!([{"name": "mallory"}]));
    assert_eq!(plan([(wider, Some(binding()), Extent::Whole)]).refused.len(), 1);
}

#[test]
fn what_is_about_to_be_collected_or_was_left_without_owners_is_adopted() {
    let secret = owned(object("Secret", "password"), "db", true);
    let returned = with(
        secret.clone(),
        "metadata",
        json!({"name": "password", "uid": "new"}),
    );
    for (present, story) in [
        (secret.clone(), vec![]),
        (returned, vec![change("Created", "trireme-undo")]),
    ] {
        let dependent = case((secret.clone(), Some(present.clone()), Extent::Nothing));
        let owner = case((object("StatefulSet", "db"), None, Extent::Nothing));
        let plan = Plan::new(&[
            owner,
            Case {
                role: Role::Dependent,
                story,
                ..dependent
            },
        ]);
        assert_eq!(plan.steps[0].action, Action::Adopt(present));
    }
}

#[test]
fn the_records_of_a_helm_release_return_only_if_it_has_no_newer_ones() {
    let name = |release: &str| format!("sh.helm.release.v1.{release}");
    let mut record = object("Secret", &name("web.v1"));
    record["metadata"]["labels"] = json!({"status": "deployed", "version": "1"});
    let earlier = BTreeMap::from([(name("web.v1"), record.clone())]);
    for (other, returns) in [("web.v2", false), ("web.vpn.v2", true)] {
        let present = BTreeMap::from([(name(other), json!({}))]);
        let is_superseded = helm::is_superseded(&name("web.v1"), &earlier, &present);
        let plan = Plan::new(&[Case {
            is_superseded,
            ..case((record.clone(), None, Extent::Whole))
        }]);
        assert_eq!(plan.steps.len() == 1, returns);
        assert_eq!(
            plan.notes.iter().any(|note| note.contains("helm rollback web 1")),
            !returns
        );
    }
}

#[test]
fn an_update_never_takes_a_volume_from_its_claim() {
    let volume = |claim: &str, class: &str| {
        let spec = json!({"claimRef": {"uid": claim}, "storageClassName": class});
        with(object("PersistentVolume", "v"), "spec", spec)
    };
    for extent in [Extent::Whole, Extent::Fields(volume("living", "b"))] {
        let plan = plan([(volume("dead", "a"), Some(volume("living", "b")), extent)]);
        assert_eq!(plan.steps[0].object, volume("living", "a"));
    }
}

/// What going back to a time does with one object in a namespace.
fn fate_of(earlier: Value, present: Option<Value>, story: Vec<Entry>) -> &'static str {
    let plan = Plan::new(&[Case {
        story,
        ..case((earlier, present, Extent::Whole))
    }]);
    match (plan.steps.len(), plan.kept.len(), plan.refused.len()) {
        (1, 0, 0) => "written",
        (0, 1, 0) => "kept",
        (0, 0, 1) => "refused",
        other => panic!("{other:?}"),
    }
}

#[test]
fn going_back_leaves_what_a_running_program_has_written() {
    let lock = |leader: &str| with(object("ConfigMap", "db"), "data", json!({"leader": leader}));
    let by_account = |manager| {
        let mut entry = change("Updated", manager);
        entry.change.user = "system:serviceaccount:shop:db".to_owned();
        entry
    };
    for (story, expected) in [
        (vec![by_account("Patroni")], "kept"),
        (vec![by_account("kubectl-patch")], "kept"),
        (vec![by_account("kubectl-client-side-apply")], "written"),
        (
            vec![change("Updated", "kubectl-edit"), by_account("Patroni")],
            "refused",
        ),
        (
            vec![by_account("argocd-controller"), by_account("helm")],
            "written",
        ),
        (vec![change("Updated", "a-script")], "written"),
    ] {
        assert_eq!(fate_of(lock("db-0"), Some(lock("db-1")), story), expected);
    }
}

#[test]
fn going_back_removes_no_protection_but_may_add_one() {
    let namespace = |labels| {
        let mut namespace = object("Namespace", "shop");
        namespace["metadata"]["labels"] = labels;
        namespace
    };
    let of = |kind: &str, spec| with(object(kind, "a"), "spec", spec);
    let enforcing = || namespace(json!({"pod-security.kubernetes.io/enforce": "restricted"}));
    let service = |kind: &str| of("Service", json!({"type": kind}));
    let quota = |pods: &str| of("ResourceQuota", json!({"hard": {"pods": pods}}));
    for (earlier, present, expected) in [
        (namespace(json!({})), Some(enforcing()), "refused"),
        (enforcing(), Some(namespace(json!({}))), "written"),
        (of("NetworkPolicy", json!({"ingress": [{}]})), None, "refused"),
        (of("NetworkPolicy", json!({"podSelector": {}})), None, "written"),
        (quota("100"), Some(quota("10")), "refused"),
        (quota("100"), None, "written"),
        (service("LoadBalancer"), Some(service("ClusterIP")), "refused"),
        (service("ClusterIP"), Some(service("NodePort")), "written"),
    ] {
        let story = vec![change(
            if present.is_some() { "Updated" } else { "Deleted" },
            "kubectl",
        )];
        assert_eq!(fate_of(earlier.clone(), present, story), expected, "{earlier}");
    }
}

//! The owners of values that aren't stored as they were sent. The expected values are kube-apiserver's.

use super::tests::{NOW, unforced, writer};
use super::*;
use apiserver_objects_core::GroupVersionKind;
use apiserver_objects_core::field_validation::normalize;

fn kind_of(object: &Value) -> (Option<Schema<'static>>, &str) {
    let api_version = object["apiVersion"].as_str().unwrap();
    let kind = GroupVersionKind::from_api_version(api_version, object["kind"].as_str().unwrap());
    (
        kubeschema::schema_for(&kind.group, &kind.version, &kind.kind),
        api_version,
    )
}

fn written(manager: &str, live: Option<&Value>, sent: &Value) -> Value {
    let (schema, api_version) = kind_of(sent);
    let mut new = sent.clone();
    normalize(&mut new, schema.unwrap()).unwrap();
    new["metadata"]["uid"] = "u".into();
    track_request(
        schema,
        live,
        &mut new,
        &Blanks::new(sent, &Value::Null, schema),
        &writer(manager, api_version, NOW),
    );
    new
}

fn applied(manager: &str, live: Option<&Value>, config: &Value) -> Value {
    let (schema, api_version) = kind_of(config);
    unforced(schema, live, config, &writer(manager, api_version, NOW)).unwrap()
}

fn owners(object: &Value) -> Value {
    let entries = Object::new(object).metadata().managed_fields().as_slice().iter();
    entries
        .map(|entry| (entry["manager"].as_str().unwrap(), entry["fieldsV1"].clone()))
        .collect()
}

fn role(rules: Value) -> Value {
    json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "r"}, "rules": rules})
}

#[test]
fn an_empty_list_has_an_owner_if_go_writes_it() {
    let mut sent = role(json!([]));
    sent["metadata"]["finalizers"] = json!([]);
    let created = written("a", None, &sent);
    assert_eq!(owners(&created), json!({"a": {"f:rules": {}}}));
    assert_eq!(created.get("rules"), None);
}

#[test]
fn an_empty_list_within_an_atomic_value_changes_its_owner() {
    let live = written("a", None, &role(json!([{"verbs": ["get"]}])));
    let same = written("b", Some(&live), &role(json!([{"verbs": ["get"]}])));
    assert_eq!(owners(&same), json!({"a": {"f:rules": {}}}));
    let blank = written(
        "b",
        Some(&live),
        &role(json!([{"verbs": ["get"], "resourceNames": []}])),
    );
    assert_eq!(owners(&blank), json!({"b": {"f:rules": {}}}));
    assert_eq!(blank["rules"], live["rules"]);
}

#[test]
fn an_empty_list_of_managed_fields_clears_them() {
    let mut sent = role(json!([{"verbs": ["get"]}]));
    let live = written("a", None, &sent);
    sent["metadata"]["managedFields"] = json!([]);
    assert_eq!(owners(&written("b", Some(&live), &sent)), json!({}));
}

#[test]
fn a_zero_time_has_an_owner_behind_a_pointer() {
    let zero = "0001-01-01T00:00:00Z";
    let sent = json!({"apiVersion": "v1", "kind": "PodTemplate", "metadata": {"name": "t"},
        "template": {"metadata": {"creationTimestamp": zero, "deletionTimestamp": zero}}});
    assert_eq!(
        owners(&written("a", None, &sent)),
        json!({"a": {"f:template": {"f:metadata": {"f:deletionTimestamp": {}}}}})
    );
}

#[test]
fn an_applied_null_time_has_an_owner() {
    let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "l"},
        "spec": {"renewTime": null}});
    assert_eq!(
        owners(&applied("a", None, &lease)),
        json!({"a": {"f:spec": {"f:renewTime": {}}}})
    );
}

#[test]
fn an_item_without_its_key_ends_the_tracking() {
    let mut account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "s"},
        "secrets": [{"name": "a"}]});
    let live = written("a", None, &account);
    assert!(owners(&live)["a"].is_object());
    account["secrets"] = json!([{"name": "a"}, {}]);
    assert_eq!(owners(&written("b", Some(&live), &account)), json!({}));
}

#[test]
fn the_creator_owns_the_metadata_that_upstream_sets_while_decoding() {
    let owned = |sent: Value| owners(&written("a", None, &sent))["a"]["f:metadata"].clone();
    assert_eq!(
        owned(json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "d"}})),
        json!({"f:annotations": {".": {}, "f:deprecated.daemonset.template.generation": {}}})
    );
    assert_eq!(
        owned(
            json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"},
            "spec": {"template": {"metadata": {"labels": {"app": "work"}}}}})
        ),
        json!({"f:labels": {".": {}, "f:app": {}}})
    );
    assert_eq!(
        owned(
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"generateName": "n-",
            "name": "n-bcdfg", "labels": {"kubernetes.io/metadata.name": "n-bcdfg"}}})
        ),
        json!({"f:generateName": {}})
    );
}

#[test]
fn a_null_for_a_map_without_a_schema_is_no_conflict() {
    let toy = |spec: Value| json!({"apiVersion": "example.com/v1", "kind": "Toy", "metadata": {"name": "t"}, "spec": spec});
    let live = applied("a", None, &toy(json!({"data": {"x": "1"}})));
    let out = applied("b", Some(&live), &toy(json!({"data": null})));
    assert_eq!(out["spec"], live["spec"]);
}

#[test]
fn an_apply_ignores_a_malformed_time_in_the_metadata_of_a_custom_resource() {
    let shape = json!({"type": "object", "properties": {"spec": {"type": "object"}}});
    let kind = kubeschema::GroupVersionKind::new("example.com", "v1", "Toy");
    let table = kubeschema::custom::table(kind, Some(&shape));
    let schema = table.schema_for("example.com", "v1", "Toy");
    let toy = json!({"apiVersion": "example.com/v1", "kind": "Toy", "metadata": {"name": "t", "deletionTimestamp": ""}});
    let out = unforced(schema, None, &toy, &writer("a", "example.com/v1", NOW)).unwrap();
    assert_eq!(out["metadata"].get("deletionTimestamp"), None);
}

#[test]
fn a_struct_that_is_applied_as_empty_loses_its_fields_but_stays() {
    let level = |response: Value| {
        json!({"apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": "PriorityLevelConfiguration",
            "metadata": {"name": "l"}, "spec": {"type": "Limited", "limited": {"limitResponse": response}}})
    };
    let live = applied(
        "a",
        None,
        &level(json!({"type": "Queue", "queuing": {"queues": 16}})),
    );
    for response in [json!({"type": "Queue", "queuing": {}}), json!({"type": "Reject"})] {
        let object = applied("a", Some(&live), &level(response.clone()));
        assert_eq!(object["spec"]["limited"]["limitResponse"], response);
    }
}

#[test]
fn added_fields_have_the_text_of_the_same_fields_when_removed() {
    let pod = json!({"spec": {"containers": [{"name": "a\"\n", "args": ["x"], "resources": {"limits": {"é\\": "1"}},
        "env": [{"name": "z", "value": "1"}, {"name": "twice"}, {"name": "twice"}, null], "ports": []}]}});
    let node = typed::Node::new(kubeschema::schema_for("", "v1", "Pod"));
    let creation = compare::compare(&json!({}), &pod, node);
    let mut text = String::new();
    assert!(creation.has_item_without_key);
    creation.added.into_value().write(&mut text);
    let removed = compare::compare(&pod, &json!({}), node).removed;
    assert_eq!(text, removed.into_value().to_string());
}

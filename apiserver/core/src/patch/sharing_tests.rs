//! A patch skips what it leaves alone, and nothing else.

use super::{PatchType, patch};
use apiserver_objects_core::GroupVersionKind;
use apiserver_objects_core::field_validation::Target;
use apiserver_objects_core::options::FieldValidation;
use jsontree::{Value, json};

fn stored() -> Value {
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "status": {"phase": "Pending"},
        "metadata": {"name": "p", "labels": {"runAsUser": "root"}, "annotations": {"cpu": "0.5"}},
        "spec": {"containers": [{"name": "a", "resources": {}}, {"name": "b", "resources": {}}]}});
    jsontree::parse_lazily(pod.to_string().as_bytes()).unwrap()
}

fn patched(kind: PatchType, change: &Value, old: &Value) -> Result<Value, u16> {
    let target = Target {
        kind: &GroupVersionKind::new("", "v1", "Pod"),
        schema: kubeschema::schema_for("", "v1", "Pod"),
        validation: FieldValidation::Strict,
    };
    let decoded = patch(kind, change.to_string().as_bytes(), old, target);
    decoded.map(|decoded| decoded.value).map_err(|error| error.code)
}

#[test]
fn the_result_shares_what_a_patch_leaves_alone() {
    let old = stored();
    let status = json!({"status": {"phase": "Running"}});
    let operations = json!([{"op": "replace", "path": "/status/phase", "value": "Running"}]);
    for (kind, change) in [
        (PatchType::Merge, &status),
        (PatchType::Strategic, &status),
        (PatchType::Json, &operations),
    ] {
        let new = patched(kind, change, &old).unwrap();
        assert_eq!(new["status"], status["status"]);
        assert!(new["spec"].shares(&old["spec"]) && new["metadata"].shares(&old["metadata"]));
    }
}

#[test]
fn a_stored_part_is_checked_and_normalized_in_its_new_place() {
    let old = stored();
    for op in ["copy", "move"] {
        let moved = |from, path| {
            patched(
                PatchType::Json,
                &json!([{"op": op, "from": from, "path": path}]),
                &old,
            )
        };
        assert_eq!(moved("/metadata/labels", "/spec/securityContext"), Err(422));
        assert_eq!(moved("/status", "/spec/containers/1"), Err(422));
        let new = moved("/metadata/annotations", "/spec/containers/0/resources/limits").unwrap();
        assert_eq!(
            new["spec"]["containers"][0]["resources"]["limits"],
            json!({"cpu": "500m"})
        );
    }
}

#[test]
fn a_custom_resource_loses_the_fields_of_its_stored_version_in_unchanged_parts_too() {
    let kind = GroupVersionKind::new("example.com", "v2", "Toy");
    let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": {"new": {"type": "integer"}}}}});
    let table = kubeschema::custom::table(kind.clone(), Some(&schema));
    let target = Target {
        kind: &kind,
        schema: table.schema_for("example.com", "v2", "Toy"),
        validation: FieldValidation::Warn,
    };
    let old = json!({"metadata": {"name": "t"}, "spec": {"new": 1, "old": 2}});
    let new = patch(
        PatchType::Merge,
        br#"{"metadata":{"labels":{"a":"b"}}}"#,
        &old,
        target,
    )
    .unwrap();
    assert_eq!(new.value["spec"], json!({"new": 1}));
    assert_eq!(new.warnings, [r#"unknown field "spec.old""#]);
}

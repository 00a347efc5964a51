use super::GROUP;
use crate::validation::validate;
use apiserver_objects_core::tree;
use jsontree::{Value, json};

const LEVELS: &str = "prioritylevelconfigurations";
const SCHEMAS: &str = "flowschemas";

/// The errors of a default object after one change of its spec.
fn errors_after(plural: &str, name: &str, pointer: &str, value: Value) -> String {
    let defaults = kubeschema::startup_objects().remove(plural).unwrap();
    let mut object = defaults
        .into_iter()
        .find(|object| tree::name(object) == name)
        .unwrap();
    assert_eq!(validate(GROUP, plural, &object), []);
    *object["spec"].pointer_mut(pointer).expect(pointer) = value;
    validate(GROUP, plural, &object)
        .iter()
        .map(ToString::to_string)
        .collect()
}

#[test]
fn a_priority_level_has_bounded_numbers() {
    for (field, value, expected) in [
        (
            "limitResponse/queuing/queues",
            json!(i32::MAX),
            "must not be greater than 10000000",
        ),
        (
            "limitResponse/queuing/queues",
            json!(2),
            "should not be greater than queues (2)",
        ),
        (
            "limitResponse/queuing/handSize",
            json!(9),
            "required entropy bits",
        ),
        (
            "limitResponse/queuing/queueLengthLimit",
            json!(-1),
            "must be positive",
        ),
        ("limitResponse/type", json!("Reject"), "queuing: Forbidden"),
        ("lendablePercent", json!(101), "between 0 and 100"),
        ("nominalConcurrencyShares", json!(-1), "non-negative"),
    ] {
        let errors = errors_after(LEVELS, "global-default", &format!("/limited/{field}"), value);
        assert!(errors.contains(expected), "{field}: {errors}");
    }
}

#[test]
fn a_flow_schema_has_complete_rules() {
    for (pointer, value, expected) in [
        ("/matchingPrecedence", json!(1), "only the schema named 'exempt'"),
        ("/priorityLevelConfiguration/name", json!(""), "must reference"),
        ("/rules/0/subjects/0/kind", json!("User"), "user is required"),
        (
            "/rules/0/resourceRules/0/verbs",
            json!(["*", "get"]),
            "other verbs",
        ),
        (
            "/rules/0/resourceRules/0/verbs",
            json!(["eat"]),
            "Unsupported value",
        ),
        (
            "/rules/0/resourceRules/0/namespaces",
            json!(["A"]),
            "DNS-1123 label",
        ),
        (
            "/rules/0/nonResourceRules/0/nonResourceURLs",
            json!(["/a*"]),
            "suffix matching",
        ),
    ] {
        let errors = errors_after(SCHEMAS, "global-default", pointer, value);
        assert!(errors.contains(expected), "{pointer}: {errors}");
    }
}

#[test]
fn mandatory_objects_keep_their_spec() {
    assert!(errors_after(SCHEMAS, "exempt", "/matchingPrecedence", json!(5)).contains("fixed value"));
    assert!(errors_after(LEVELS, "catch-all", "/limited/lendablePercent", json!(5)).contains("fixed value"));
    assert_eq!(
        errors_after(LEVELS, "exempt", "/exempt/lendablePercent", json!(5)),
        ""
    );
}

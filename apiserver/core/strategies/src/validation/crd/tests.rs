//! What upstream accepts and rejects is in `tests/verdicts/extensions.yaml`.
//! These tests cover what it can't store.

use apiserver_objects_core::field_error::ErrorList;
use jsontree::{Value, json};

use super::{create, update};

fn texts(errors: &ErrorList) -> Vec<String> {
    errors.iter().map(ToString::to_string).collect()
}

fn with_fields(fields: &Value) -> Value {
    let mut object = json!({"metadata": {"name": "toys.example.com"}, "status": {"storedVersions": ["v1"]}, "spec": {
        "group": "example.com", "scope": "Namespaced", "names": {"plural": "toys", "kind": "Toy"},
        "versions": [{"name": "v1", "served": true, "storage": true,
            "schema": {"openAPIV3Schema": {"type": "object", "properties": fields}}}]}});
    apiserver_objects_core::defaults::apply("apiextensions.k8s.io", "customresourcedefinitions", &mut object);
    object
}

#[test]
fn a_stored_definition_may_keep_its_errors_but_not_get_new_ones() {
    for flawed in [
        json!({"type": "string", "default": 1}),
        json!({"type": "string", "pattern": "(?x)a"}),
        json!({"type": "array", "items": {"type": "string", "required": true}}),
        json!({"type": "string", "x-kubernetes-validations": [{"rule": "cel.bind(x, self, x != '')"}]}),
    ] {
        let old = with_fields(&json!({"a": flawed}));
        assert_eq!(create(&old).len(), 1, "{flawed}");
        assert_eq!(update(&old, &old), [], "{flawed}");
        let extended = with_fields(&json!({"a": flawed, "b": {"type": "string"}}));
        assert_eq!(update(&extended, &old), [], "{flawed}");
        let broken = json!({"type": "string", "x-kubernetes-validations": [{"rule": "self > 1"}]});
        let errors = texts(&update(&with_fields(&json!({"a": flawed, "b": broken})), &old));
        assert!(
            errors.len() == 1 && errors[0].contains("no matching overload"),
            "{flawed}: {errors:?}"
        );
    }
}

#[test]
fn an_established_definition_keeps_what_its_objects_are_stored_by() {
    let mut old = with_fields(&json!({}));
    old["status"]["conditions"] = json!([{"type": "Established", "status": "True"}]);
    let mut new = old.clone();
    new["spec"]["scope"] = json!("Cluster");
    new["spec"]["versions"][0]["name"] = json!("v2");
    new["status"]["storedVersions"] = json!(["v1", "v2"]);
    new["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"],
        "clientConfig": {"url": "https://a.example", "caBundle": "Cg=="}}});
    let fields: Vec<_> = update(&new, &old)
        .iter()
        .map(|error| error.field.to_string())
        .collect();
    assert_eq!(
        fields,
        [
            "status.storedVersions[0]",
            "spec.scope",
            "spec.conversion.webhookClientConfig.caBundle"
        ]
    );
}

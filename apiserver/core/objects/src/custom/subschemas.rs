//! Checks the types in the parts of a CRD's schema that may have several forms, such as `items`
//! (`apiextensions-apiserver/pkg/apis/apiextensions/v1/marshal.go`, 1.36).
//!
//! Upstream does so when it decodes. Here it is a step of its own that knows the old object, because a stored
//! CRD may have such a flaw and must stay writable.

use jsontree::Value;
use kubeview::View;
use kubeview::apiextensions_v1::CustomResourceDefinition as Crd;

use super::normal_schema;
use crate::field_validation::TypeError;
use crate::tree;

/// Checks `new` if it is a CRD. If `old` is flawed too, validation decides which errors may stay.
pub fn check_subschemas(new: &Value, old: Option<&Value>) -> Result<(), TypeError> {
    if tree::text(new, &["kind"]) != "CustomResourceDefinition"
        || tree::text(new, &["apiVersion"]) != "apiextensions.k8s.io/v1"
    {
        return Ok(());
    }
    match definition(new) {
        Err(_) if old.is_some_and(|old| definition(old).is_err()) => Ok(()),
        outcome => outcome,
    }
}

fn definition(crd: &Value) -> Result<(), TypeError> {
    let versions = Crd::new(crd).spec().versions().iter();
    versions
        .filter_map(|version| version.schema().open_apiv3_schema().raw())
        .try_for_each(below)
}

/// Checks the schemas in a schema whose own keywords have the right types.
fn below(schema: &Value) -> Result<(), TypeError> {
    let mut keywords = schema.as_object().into_iter().flatten();
    keywords.try_for_each(|(keyword, value)| match (keyword.as_str(), value) {
        ("items" | "additionalProperties" | "additionalItems", Value::Object(_)) => whole(value),
        (
            "additionalProperties" | "additionalItems",
            Value::Number(_) | Value::String(_) | Value::Array(_),
        ) => Err(TypeError("boolean or JSON schema expected".to_owned())),
        ("items", Value::Array(parts)) => parts.iter().filter(|part| !part.is_null()).try_for_each(whole),
        ("dependencies", Value::Object(parts)) => {
            parts.values().filter(|part| part.is_object()).try_for_each(whole)
        }
        ("properties" | "patternProperties" | "definitions", Value::Object(parts)) => {
            parts.values().try_for_each(below)
        }
        ("allOf" | "anyOf" | "oneOf", Value::Array(parts)) => parts.iter().try_for_each(below),
        ("not", _) => below(value),
        _ => Ok(()),
    })
}

fn whole(schema: &Value) -> Result<(), TypeError> {
    below(&normal_schema(schema)?)
}

#[cfg(test)]
mod tests {
    use jsontree::json;

    use super::*;

    #[test]
    fn only_a_definition_that_was_stored_with_a_wrong_type_may_have_one() {
        let [sound, flawed] = [json!(["a"]), json!(true)].map(|required| {
            let schema = json!({"properties": {"a": {"items": {"required": required}}}});
            json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
                "spec": {"versions": [{"schema": {"openAPIV3Schema": schema}}]}})
        });
        assert_eq!(check_subschemas(&sound, None), Ok(()));
        assert!(check_subschemas(&flawed, None).is_err());
        assert!(check_subschemas(&flawed, Some(&sound)).is_err());
        assert_eq!(check_subschemas(&flawed, Some(&flawed)), Ok(()));
    }
}

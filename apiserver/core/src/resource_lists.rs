//! Rounds the quantities of resource lists up to thousandths.
//!
//! Follows `SetDefaults_ResourceList` in `pkg/apis/core/v1/defaults.go` (1.36).

use apiserver_objects_core::Resource;
use jsontree::Value;
use kubeschema::{Scalar, Schema, Shape};
use kubeview::{Object, View};
use quantity::Quantity;

/// Rounds the resource lists of an object that is written.
///
/// A stored object may have finer quantities. It keeps them, because rounding would change an
/// immutable pod spec or start a rollout. The ReplicaSets of a Deployment keep them too, because their
/// templates must equal its own.
pub fn round(new: &mut Value, old: Option<&Value>, resource: &Resource) {
    let Some(schema) = resource.schema().filter(|_| !resource.custom) else {
        return;
    };
    let mut owners = Object::new(new).metadata().owner_references().iter();
    let is_copy = resource.kind == "ReplicaSet" && owners.any(|owner| owner.kind() == "Deployment");
    if is_copy || !has_fine_text(new, &|| old.unwrap_or_default()) {
        return;
    }
    if !old.is_some_and(|old| round_below(&mut old.clone(), schema, false)) {
        round_below(new, schema, false);
    }
}

/// Whether any string that `value` doesn't share with `old` looks like a canonical quantity that
/// is finer than thousandths. This is cheap and rarely true. `old` is read, and so parsed, only
/// where `value` has a stored part.
fn has_fine_text<'a>(value: &Value, old: &dyn Fn() -> &'a Value) -> bool {
    match value {
        Value::Object(map) if map.text().is_some() && value.shares(old()) => false,
        Value::String(text) => {
            text.starts_with(|c: char| c.is_ascii_digit() || c == '-')
                && ["u", "n", "e-6", "e-9"]
                    .iter()
                    .any(|suffix| text.ends_with(suffix))
        }
        Value::Array(list) => {
            (list.iter().enumerate()).any(|(index, item)| has_fine_text(item, &|| &old()[index]))
        }
        Value::Object(map) => map
            .iter()
            .any(|(name, below)| has_fine_text(below, &|| &old()[name])),
        _ => false,
    }
}

/// Returns whether anything was rounded. Only the maps of quantities in `core.v1` types are resource lists.
fn round_below(value: &mut Value, schema: Schema<'_>, in_core: bool) -> bool {
    let mut changed = false;
    match (schema.shape(), value) {
        (Shape::Object(object), Value::Object(map)) => {
            for (name, below) in map {
                if let Some((_, schema)) = object.field(name) {
                    changed |= round_below(below, schema, object.def.name.starts_with("core."));
                }
            }
        }
        (Shape::List { item, .. }, Value::Array(list)) => {
            list.iter_mut()
                .for_each(|entry| changed |= round_below(entry, item, in_core));
        }
        (Shape::Map { value, .. }, Value::Object(map))
            if in_core && matches!(value.shape(), Shape::Scalar(Scalar::Quantity)) =>
        {
            for amount in map.values_mut() {
                if let Ok(exact) = Quantity::from_value(amount)
                    && exact.rounded_to_milli() != exact
                {
                    *amount = exact.rounded_to_milli().to_string().into();
                    changed = true;
                }
            }
        }
        _ => {}
    }
    changed
}

#[cfg(test)]
mod tests {
    use super::round;
    use crate::registry::test_resource;
    use jsontree::{Value, json};

    fn workload(cpu: &str) -> Value {
        json!({"spec": {"template": {"spec": {"containers": [{"resources": {"limits": {"cpu": cpu}}}],
            "volumes": [{"emptyDir": {"sizeLimit": "1500u"}}]}}}})
    }

    #[test]
    fn resource_lists_are_rounded_up_and_single_quantities_are_not() {
        for (given, rounded) in [
            ("1500u", "2m"),
            ("1n", "1m"),
            ("15e-6", "1e-3"),
            ("1500m", "1500m"),
        ] {
            let mut object = workload(given);
            round(&mut object, Some(&workload("1")), &test_resource("deployments"));
            assert_eq!(object, workload(rounded));
        }
    }

    #[test]
    fn stored_quantities_and_their_copies_are_kept() {
        let stored = workload("1500u");
        let mut object = stored.clone();
        round(&mut object, Some(&stored), &test_resource("deployments"));
        assert_eq!(object, stored);
        object["metadata"] = json!({"ownerReferences": [{"kind": "Deployment"}]});
        round(&mut object, None, &test_resource("replicasets"));
        assert_eq!(object["spec"], stored["spec"]);
    }
}

//! Adds the structs that always exist in Go to an object that lacks them.
//!
//! This runs several times in each write. Few fields lead to such a struct, so they are found once for each
//! kind, and the rest of an object isn't visited.

use super::{is_plain_struct, zero};
use jsontree::Value;
use kubeschema::{ObjectRef, Schema};
use kubeview::{Object, View};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The steps of each built-in kind, by `apiVersion` and `kind`.
static STEPS: LazyLock<BTreeMap<String, BTreeMap<&str, Vec<Step>>>> = LazyLock::new(|| {
    let table = kubeschema::builtin();
    let mut all = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (id, def) in table.types() {
        for kind in &def.kinds {
            let steps = table
                .schema(id)
                .object()
                .map(|object| steps(object, &mut Vec::new()));
            let kinds_in_version = all.entry(kind.api_version()).or_default();
            kinds_in_version.insert(kind.kind.as_str(), steps.unwrap_or_default());
        }
    }
    all
});

/// A field that is a non-pointer struct, or has one below it.
struct Step {
    field: &'static str,
    /// The field's value if it is missing. It is `None` for pointers and lists.
    zero: Option<Value>,
    /// The steps in the field's struct, or in each of its items.
    below: Vec<Step>,
}

/// Adds the missing non-pointer structs to an object of a built-in kind. Returns whether any were added.
pub fn add_structs(object: &mut Value) -> bool {
    add_structs_to_change(object, &Value::Null)
}

/// Like [`add_structs`], for a later version of `old`, which has its structs.
pub(crate) fn add_structs_to_change(object: &mut Value, old: &Value) -> bool {
    let given = Object::new(object);
    let steps = STEPS
        .get(given.api_version())
        .and_then(|kinds| kinds.get(given.kind()));
    let completed = steps.and_then(|steps| completed(object, old, steps));
    completed.map(|completed| *object = completed).is_some()
}

/// Returns `None` if nothing is missing.
fn completed(value: &Value, old: &Value, steps: &[Step]) -> Option<Value> {
    let mut copy = None;
    match value {
        _ if value.shares(old) || value.has_text_of(old) => {}
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                if let Some(item) = completed(item, &old[index], steps) {
                    copy.get_or_insert_with(|| value.clone())[index] = item;
                }
            }
        }
        Value::Object(_) => {
            for step in steps {
                let below = match &value[step.field] {
                    Value::Null => step.zero.clone(),
                    _ if step.below.is_empty() => None,
                    below => completed(below, &old[step.field], &step.below),
                };
                if let Some(below) = below {
                    copy.get_or_insert_with(|| value.clone())[step.field] = below;
                }
            }
        }
        _ => {}
    }
    copy
}

/// `above` names the types that contain `object`. The only type that contains itself is the JSON schema of a
/// CRD, which has no non-pointer struct.
fn steps(object: ObjectRef<'static>, above: &mut Vec<&'static str>) -> Vec<Step> {
    if above.contains(&object.def.name.as_ref()) {
        return Vec::new();
    }
    above.push(&object.def.name);
    let step = |(field, schema): (&'static kubeschema::Field, Schema<'static>)| {
        let below = steps(schema.item().unwrap_or(schema).object()?, above);
        let zero = is_plain_struct(field).then(|| zero(schema)).flatten();
        (zero.is_some() || !below.is_empty()).then_some(Step {
            field: &field.json,
            zero,
            below,
        })
    };
    let steps = object.fields().filter_map(step).collect();
    above.pop();
    steps
}

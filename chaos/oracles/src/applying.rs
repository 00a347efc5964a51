//! Server-side apply: each manager changes its own fields and doesn't lose any to others.
//!
//! Source: `docs/reference/using-api/server-side-apply` of Kubernetes: an apply is merged into the existing
//! object, and every field is owned by the manager that applied it.

use crate::{Actor, Breach, CONFIG_MAPS, Change};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Map, Value, json};
use tokio::time::timeout;

/// The name of the ConfigMap that the users share. Each has one field in it, which is named like the user.
pub const APPLIED: &str = "applied";

/// Applies `number` to the user's own field, and pauses. `number` must differ each time.
pub async fn apply(user: &impl Actor, api: &Api<ConfigMap>, number: u64) {
    let patch = Patch::Apply(json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": APPLIED},
        "data": {user.name(): number.to_string()},
    }));
    let manager = PatchParams::apply(user.name());
    // The response doesn't matter, because only what was stored is judged.
    let _ = timeout(user.call_limit(), api.patch(APPLIED, &manager, &patch)).await;
    user.think(100, 900).await;
}

pub fn check(changes: &[Change], namespace: &str) -> Result<(), Breach> {
    let key = format!("{CONFIG_MAPS}{namespace}/{APPLIED}");
    for change in changes.iter().filter(|change| change.key == key) {
        if let Some(after) = &change.after {
            check_write(change.revision, change.before.as_ref(), after)?;
        }
    }
    Ok(())
}

/// Checks one write of the ConfigMap. Only `after` needs its managed fields.
pub fn check_write(revision: i64, before: Option<&Value>, after: &Value) -> Result<(), Breach> {
    let nothing = Map::new();
    let before = before.and_then(data).unwrap_or(&nothing);
    let present = data(after).unwrap_or(&nothing);
    let broken = |what: String| {
        Err(Breach::new(
            "an apply changes only the fields of its manager",
            format!("revision {revision}: {what}"),
        ))
    };
    if let Some(lost) = before.keys().find(|key| !present.contains_key(*key)) {
        return broken(format!("{lost} is gone"));
    }
    let changed: Vec<&String> = present
        .iter()
        .filter(|(key, value)| before.get(*key) != Some(value))
        .map(|(key, _)| key)
        .collect();
    if changed.len() > 1 {
        return broken(format!("{changed:?} changed at once"));
    }
    for key in present.keys() {
        let owners = owners(after, key);
        if owners != [key.as_str()] {
            return broken(format!("{key} is owned by {owners:?}"));
        }
    }
    Ok(())
}

fn data(object: &Value) -> Option<&Map<String, Value>> {
    object.get("data").and_then(Value::as_object)
}

/// The managers that own a field of the data.
fn owners<'a>(object: &'a Value, key: &str) -> Vec<&'a str> {
    let managed = object
        .pointer("/metadata/managedFields")
        .and_then(Value::as_array);
    let owns = |entry: &&Value| {
        entry
            .pointer("/fieldsV1/f:data")
            .and_then(Value::as_object)
            .is_some_and(|fields| fields.contains_key(&format!("f:{key}")))
    };
    managed
        .into_iter()
        .flatten()
        .filter(owns)
        .filter_map(|entry| entry["manager"].as_str())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{APPLIED, CONFIG_MAPS, Change, check};
    use serde_json::{Value, json};
    use std::time::Duration;

    fn object(fields: &[(&str, &str, &str)]) -> Value {
        let data: serde_json::Map<String, Value> = fields
            .iter()
            .map(|(key, value, _)| ((*key).to_owned(), json!(value)))
            .collect();
        let managed: Vec<Value> = fields
            .iter()
            .map(|(key, _, manager)| {
                json!({"manager": manager, "fieldsV1": {"f:data": {format!("f:{key}"): {}}}})
            })
            .collect();
        json!({"data": data, "metadata": {"managedFields": managed}})
    }

    fn accepts(before: &[(&str, &str, &str)], after: &[(&str, &str, &str)]) -> bool {
        let change = Change {
            revision: 7,
            at: Duration::ZERO,
            key: format!("{CONFIG_MAPS}default/{APPLIED}"),
            before: Some(object(before)),
            after: Some(object(after)),
        };
        check(&[change], "default").is_ok()
    }

    #[test]
    fn an_apply_changes_one_field_and_keeps_its_owner() {
        let before = [("a", "1", "a"), ("b", "1", "b")];
        assert!(accepts(&before, &[("a", "2", "a"), ("b", "1", "b")]));
        assert!(!accepts(&before, &[("a", "2", "a"), ("b", "0", "b")]));
        assert!(!accepts(&before, &[("a", "2", "a")]));
        assert!(!accepts(&before, &[("a", "2", "a"), ("b", "1", "a")]));
    }
}

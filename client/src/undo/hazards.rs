//! Updates that make the cluster destroy data. An undo refuses them.
//!
//! An undo is made in haste after a mistake, and lost data is the one thing that no further undo brings back.

use super::manifest::{built_in_kind, has_ended};
use super::stateful_set::ordinals;
use crate::subject::{items, text};
use serde_json::Value;

/// The fields by which volumes, snapshots and many operators' resources say what becomes of their data.
const POLICIES: [&str; 3] = ["persistentVolumeReclaimPolicy", "reclaimPolicy", "deletionPolicy"];
const KEEPS_UNKNOWN: &str = "x-kubernetes-preserve-unknown-fields";

/// Says what the update from `present` to `next` would destroy.
pub fn data_loss(present: &Value, next: &Value) -> Option<String> {
    let [now, then] = [present, next].map(|object| &object["spec"]);
    for field in POLICIES {
        let policy = text(&then[field]);
        if now[field] != then[field] && matches!(policy, "Delete" | "Recycle") {
            return Some(format!(
                "with the {field} {policy}, its data would be deleted once it is released"
            ));
        }
    }
    match built_in_kind(next) {
        "StatefulSet" => drops_claims(present, next)
            .then(|| "with whenScaled: Delete, the claims of the pods that go would be deleted".to_owned()),
        "Job" => {
            let [now, then] =
                [now, then].map(|spec| spec["ttlSecondsAfterFinished"].as_i64().unwrap_or(i64::MAX));
            (has_ended(present) && then < now)
                .then(|| "with its ttlSecondsAfterFinished, it would be deleted with its logs".to_owned())
        }
        "CustomResourceDefinition" => {
            let path = pruned_field(stored_schema(now)?, stored_schema(then)?)?;
            Some(format!("its resources would lose what they have in {path}"))
        }
        _ => None,
    }
}

fn drops_claims(present: &Value, next: &Value) -> bool {
    let deletes = |set: &Value| set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete";
    let mut pods = ordinals(present);
    if !deletes(present) {
        // Pods that are still on their way out would take their claims along.
        pods.end = pods
            .end
            .max(pods.start + present["status"]["replicas"].as_i64().unwrap_or(0));
    }
    let staying = ordinals(next);
    deletes(next)
        && items(&next["spec"]["volumeClaimTemplates"]).next().is_some()
        && !pods.is_empty()
        && (pods.start < staying.start || pods.end > staying.end)
}

fn stored_schema(spec: &Value) -> Option<&Value> {
    let version = items(&spec["versions"]).find(|version| version["storage"] == true)?;
    Some(&version["schema"]["openAPIV3Schema"])
}

/// Returns the path of a field that the schema `now` keeps, and `then` doesn't.
fn pruned_field(now: &Value, then: &Value) -> Option<String> {
    let is_open = then[KEEPS_UNKNOWN] == true || !then["additionalProperties"].is_null();
    if !is_open && (now[KEEPS_UNKNOWN] == true || !now["additionalProperties"].is_null()) {
        return Some(".*".to_owned());
    }
    let mut fields = now["properties"].as_object().into_iter().flatten();
    let field = fields.find_map(|(name, schema)| match then["properties"].get(name) {
        Some(other) => Some(format!(".{name}{}", pruned_field(schema, other)?)),
        None => (!is_open).then(|| format!(".{name}")),
    });
    field.or_else(|| {
        let inner = |key| pruned_field(now.get(key)?, then.get(key)?);
        Some(format!(
            "[*]{}",
            inner("items").or_else(|| inner("additionalProperties"))?
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::{KEEPS_UNKNOWN, data_loss};
    use serde_json::{Value, json};

    #[test]
    fn an_update_that_destroys_data_is_named_and_its_opposite_is_not() {
        let set = |replicas: i64, start: i64, policy: &str| {
            json!({"replicas": replicas, "ordinals": {"start": start}, "volumeClaimTemplates": [{}],
                "persistentVolumeClaimRetentionPolicy": {"whenScaled": policy}})
        };
        let definition = |items: Value| {
            let schema = json!({"properties": {"spec": {"items": items}}});
            json!({"versions": [{"storage": true, "schema": {"openAPIV3Schema": schema}}]})
        };
        let narrow = || definition(json!({"properties": {"a": {}}}));
        let volume = |policy: &str| json!({"persistentVolumeReclaimPolicy": policy});
        for (kind, safe, harmful) in [
            ("PersistentVolume", volume("Retain"), volume("Delete")),
            (
                "VolumeSnapshotContent",
                json!({"deletionPolicy": "Retain"}),
                json!({"deletionPolicy": "Delete"}),
            ),
            ("StatefulSet", set(3, 0, "Delete"), set(2, 0, "Delete")),
            ("StatefulSet", set(3, 0, "Retain"), set(3, 1, "Delete")),
            ("StatefulSet", set(1, 0, "Retain"), set(1, 0, "Delete")),
            ("Job", json!({}), json!({"ttlSecondsAfterFinished": 60})),
            (
                "CustomResourceDefinition",
                definition(json!({"properties": {"a": {}, "b": {}}})),
                narrow(),
            ),
            (
                "CustomResourceDefinition",
                definition(json!({KEEPS_UNKNOWN: true})),
                narrow(),
            ),
        ] {
            let status = json!({"replicas": 3, "conditions": [{"type": "Complete", "status": "True"}]});
            let [safe, harmful] =
                [safe, harmful].map(|spec| json!({"kind": kind, "spec": spec, "status": status}));
            assert!(data_loss(&safe, &harmful).is_some(), "{harmful}");
            assert_eq!(data_loss(&harmful, &safe), None);
            assert_eq!(data_loss(&harmful, &harmful), None);
        }
    }
}

//! Returns the fields that an undo has written to their earlier managers. Otherwise their next server-side apply
//! would conflict.

use crate::subject::items;
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub const MANAGER: &str = "trireme-undo";
/// The manager of the writes that complete another one. They never count as an object's last change.
pub const FOLLOW_UP: &str = "trireme-undo-follow-up";

/// The members of a `fieldsV1`, each as its path.
type Fields = BTreeSet<Vec<String>>;

fn is_ours(entry: &Value) -> bool {
    entry["manager"] == MANAGER || entry["manager"] == FOLLOW_UP
}

/// Returns the `managedFields` that `written` should have, or `None` if it has them.
pub fn returned(earlier: &Value, written: &Value) -> Option<Vec<Value>> {
    let (ours, mut entries): (Vec<Value>, Vec<Value>) = items(&written["metadata"]["managedFields"])
        .cloned()
        .partition(is_ours);
    let taken: Fields = ours.iter().flat_map(fields).collect();
    for former in items(&earlier["metadata"]["managedFields"]).filter(|entry| !is_ours(entry)) {
        let mut owned = &fields(former) & &taken;
        if owned.is_empty() {
            continue;
        }
        let is_same = |entry: &Value| {
            ["manager", "operation", "subresource"]
                .iter()
                .all(|key| entry[key] == former[key])
        };
        let mut entry = match entries.iter().position(is_same) {
            Some(place) => {
                owned.extend(fields(&entries[place]));
                entries.remove(place)
            }
            None => former.clone(),
        };
        entry["fieldsV1"] = tree(&owned);
        entries.push(entry);
    }
    // The API server ignores an empty list.
    (!ours.is_empty() && !entries.is_empty()).then_some(entries)
}

fn fields(entry: &Value) -> Fields {
    let mut all = Fields::new();
    let mut open = vec![(Vec::new(), &entry["fieldsV1"])];
    while let Some((path, node)) = open.pop() {
        let Some(children) = node.as_object() else {
            continue;
        };
        for (key, child) in children.iter().filter(|(key, _)| *key != ".") {
            open.push((path.iter().chain([key]).cloned().collect(), child));
        }
        if !path.is_empty() && (children.is_empty() || children.contains_key(".")) {
            all.insert(path);
        }
    }
    all
}

fn tree(fields: &Fields) -> Value {
    let mut root = json!({});
    let mut paths = fields.iter().peekable();
    while let Some(path) = paths.next() {
        let has_children = paths.peek().is_some_and(|next| next.starts_with(path));
        let node = path.iter().fold(&mut root, |node, key| &mut node[key]);
        *node = if has_children { json!({".": {}}) } else { json!({}) };
    }
    root
}

#[cfg(test)]
mod tests {
    use super::{MANAGER, returned};
    use serde_json::{Value, json};

    #[test]
    fn only_the_written_fields_change_their_manager() {
        let entry = |manager: &str, data: Value| json!({"manager": manager, "fieldsV1": {"f:data": data}});
        let object = |entries: &[Value]| json!({"metadata": {"managedFields": entries}});
        let earlier = object(&[
            entry("helm", json!({"f:a": {}, "f:b": {}})),
            entry("gone", json!({"f:c": {}})),
        ]);
        let written = object(&[
            entry("later", json!({"f:b": {}})),
            entry("helm", json!({".": {}, "f:new": {}})),
            entry(MANAGER, json!({"f:a": {}, "f:c": {}, "f:default": {}})),
        ]);
        let expected = [
            entry("later", json!({"f:b": {}})),
            entry("helm", json!({".": {}, "f:a": {}, "f:new": {}})),
            entry("gone", json!({"f:c": {}})),
        ];
        assert_eq!(returned(&earlier, &written).unwrap(), expected);
        assert_eq!(returned(&earlier, &object(&expected)), None);
    }
}

//! Describes one write to an object: which fields changed, and which field manager changed them.

use super::{Author, Moment};
use jsontree::{Map, Value};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const MAX_FIELDS: usize = 50;
/// The maximum length of a path or a value, in characters.
const MAX_TEXT: usize = 400;
/// Fields that change because others do.
const DERIVED: [&str; 4] = [
    "metadata.managedFields",
    "metadata.resourceVersion",
    "metadata.generation",
    "metadata.annotations[kubectl.kubernetes.io/last-applied-configuration]",
];
/// The items of a list are compared by the first of these fields that identifies each of them.
const ITEM_KEYS: [&str; 2] = ["name", "type"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeType {
    Created,
    Updated,
    Deleted,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Change {
    #[serde(flatten)]
    pub at: Moment,
    pub r#type: ChangeType,
    /// Empty if the write had no [`Author`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The user who acted as `user`, if any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub impersonator: String,
    /// Empty if the managed fields don't tell, as for a deletion or for a write that only removes fields.
    pub managers: BTreeSet<String>,
    pub only_status: bool,
    pub fields: Vec<FieldChange>,
    pub omitted_fields: usize,
}

/// A changed field. Its values are JSON, and long ones are cut.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FieldChange {
    pub path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// A manager, and its part of `fieldsV1` for the field that is being compared.
type Owner<'a> = (&'a str, &'a Map);

/// Describes the write at `at`. `None` stands for an object that doesn't exist.
pub fn describe(at: Moment, before: Option<&Value>, after: Option<&Value>) -> Change {
    let mut change = Change {
        at,
        r#type: ChangeType::Deleted,
        user: String::new(),
        impersonator: String::new(),
        managers: BTreeSet::new(),
        only_status: false,
        fields: Vec::new(),
        omitted_fields: 0,
    };
    let Some(after) = after else { return change };
    if let Some(before) = before {
        (change.r#type, change.only_status) = (ChangeType::Updated, true);
        let owners = entries(after).iter();
        let owners = owners.filter_map(|entry| Some((manager(entry), entry["fieldsV1"].as_object()?)));
        change.compare(
            "",
            Some(before),
            Some(after),
            &owners.into_iter().collect::<Vec<_>>(),
        );
        change.only_status &= !change.fields.is_empty();
    } else {
        change.r#type = ChangeType::Created;
    }
    // A writer owns the fields that it has set. If it has set none, only the time of its entry may reveal it.
    if change.managers.is_empty() {
        let is_old = |entry: &Value| {
            let mut old = before.into_iter().flat_map(entries);
            old.any(|old| old["manager"] == entry["manager"] && old["time"] == entry["time"])
        };
        let new = entries(after).iter().filter(|entry| !is_old(entry));
        change.managers = new.map(|entry| manager(entry).to_owned()).collect();
    }
    change
}

fn entries(object: &Value) -> &[Value] {
    let entries = object["metadata"]["managedFields"].as_array();
    entries.map_or(&[], Vec::as_slice)
}

fn manager(entry: &Value) -> &str {
    entry["manager"].as_str().unwrap_or_default()
}

impl Change {
    /// Names the author, who is known for certain, in place of what the managed fields suggest.
    #[must_use]
    pub fn by(mut self, author: Option<Author>) -> Self {
        if let Some(Author {
            user,
            manager,
            impersonator,
        }) = author
        {
            (self.user, self.impersonator) = (user, impersonator);
            if !manager.is_empty() {
                self.managers = BTreeSet::from([manager]);
            }
        }
        self
    }

    fn compare(&mut self, path: &str, before: Option<&Value>, after: Option<&Value>, owners: &[Owner<'_>]) {
        if before == after || DERIVED.contains(&path) {
            return;
        }
        // A map that appears or disappears is compared with an empty one, so that each of its
        // fields is named.
        let empty = Value::Object(Map::new());
        match (before.unwrap_or(&empty), after.unwrap_or(&empty)) {
            (Value::Object(old), Value::Object(new)) if old != new => {
                let removed = old.keys().filter(|name| !new.contains_key(name));
                for name in new.keys().chain(removed) {
                    let path = match path {
                        "" => name.clone(),
                        _ if name.contains(['.', '/']) => format!("{path}[{name}]"),
                        _ => format!("{path}.{name}"),
                    };
                    let owners = below(owners, |fields| fields.get(&format!("f:{name}")));
                    self.compare(&path, old.get(name), new.get(name), &owners);
                }
                return;
            }
            (Value::Array(old), Value::Array(new)) if self.compare_items(path, old, new, owners) => return,
            _ => {}
        }
        self.note(path, before, after, owners);
    }

    /// Compares lists item by item. Returns `false` if the items have no identity, or only their
    /// order differs.
    fn compare_items(&mut self, path: &str, old: &[Value], new: &[Value], owners: &[Owner<'_>]) -> bool {
        let keyed = ITEM_KEYS.iter().find_map(|key| by(key, old).zip(by(key, new)));
        let Some((old, new)) = keyed.filter(|(old, new)| old != new) else {
            return false;
        };
        let removed = old.keys().filter(|name| !new.contains_key(*name));
        for name in new.keys().chain(removed) {
            let path = format!("{path}[{name}]");
            let old = old.get(name).copied();
            let new = new.get(name).copied();
            if old == new {
                continue;
            }
            // Finding an item's owners is a search, so it ends when the description is full.
            let item = new.filter(|_| self.fields.len() < MAX_FIELDS);
            let owners = item.map_or_else(Vec::new, |item| below(owners, |fields| entry_of(item, fields)));
            match old.and(new) {
                Some(_) => self.compare(&path, old, new, &owners),
                None => self.note(&path, old, new, &owners),
            }
        }
        true
    }

    fn note(&mut self, path: &str, before: Option<&Value>, after: Option<&Value>, owners: &[Owner<'_>]) {
        self.only_status &= path.split(['.', '[']).next() == Some("status");
        if after.is_some() {
            let names = owners.iter().map(|(manager, _)| (*manager).to_owned());
            self.managers.extend(names);
        }
        if self.fields.len() == MAX_FIELDS {
            self.omitted_fields += 1;
            return;
        }
        self.fields.push(FieldChange {
            path: cut(path),
            before: before.map(|value| cut(&value.to_string())),
            after: after.map(|value| cut(&value.to_string())),
        });
    }
}

/// Returns the owners of a child. If no manager names it, it is part of an atomic value, whose owners it has.
fn below<'a>(owners: &[Owner<'a>], child: impl Fn(&'a Map) -> Option<&'a Value>) -> Vec<Owner<'a>> {
    let named = owners.iter();
    let named = named.filter_map(|(manager, fields)| Some((*manager, child(fields)?.as_object()?)));
    let named: Vec<_> = named.into_iter().collect();
    if !named.is_empty() {
        return named;
    }
    let whole = owners.iter().filter(|(_, fields)| fields.is_empty());
    whole.copied().collect()
}

/// Finds a list's item in `fieldsV1`, where it has a name such as `k:{"name":"web"}`.
fn entry_of<'a>(item: &Value, fields: &'a Map) -> Option<&'a Value> {
    fields.iter().find_map(|(name, entry)| {
        let key: Map = serde_json::from_str(name.strip_prefix("k:")?).ok()?;
        let is_same = key.iter().all(|(field, value)| item[field] == *value);
        is_same.then_some(entry)
    })
}

/// Maps the items by their field `key`, if each has another text there.
fn by<'a>(key: &str, items: &'a [Value]) -> Option<BTreeMap<&'a str, &'a Value>> {
    let pairs = items.iter().map(|item| Some((item[key].as_str()?, item)));
    let keyed: BTreeMap<_, _> = pairs.collect::<Option<_>>()?;
    (keyed.len() == items.len()).then_some(keyed)
}

fn cut(text: &str) -> String {
    match text.char_indices().nth(MAX_TEXT) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_FIELDS, Moment, describe};
    use jsontree::{Value, json};

    fn workload(replicas: i64, image: &str) -> Value {
        let container = json!({r#"k:{"name":"web"}"#: {".": {}, "f:image": {}, "f:name": {}}});
        json!({
            "metadata": {"name": "web", "generation": replicas, "managedFields": [
                {"manager": "helm", "time": "2026-01-01T00:00:00Z", "fieldsV1": {"f:spec": {"f:containers": container}}},
                {"manager": "scaler", "subresource": "scale", "fieldsV1": {"f:spec": {"f:replicas": {}}}},
                {"manager": "controller", "time": "2026-01-01T00:00:01Z", "fieldsV1": {"f:status": {}}},
            ]},
            "spec": {"replicas": replicas, "paused": true, "containers": [{"name": "web", "image": image}]},
            "status": {"ready": 1},
        })
    }

    fn told(before: Option<&Value>, after: Option<&Value>) -> Value {
        json!(describe(Moment::default(), before, after))
    }

    #[test]
    fn a_change_is_by_the_owner_of_the_changed_field() {
        let before = workload(1, "web:1");
        let change = told(Some(&before), Some(&workload(1, "web:2")));
        assert_eq!(change["managers"], json!(["helm"]));
        let image =
            json!({"path": "spec.containers[web].image", "before": "\"web:1\"", "after": "\"web:2\""});
        assert_eq!(change["fields"], json!([image]));

        let change = told(Some(&before), Some(&workload(3, "web:1")));
        assert_eq!(change["managers"], json!(["scaler"]));
        assert_eq!(
            change["fields"],
            json!([{"path": "spec.replicas", "before": "1", "after": "3"}])
        );
        assert_eq!(change["onlyStatus"], false);

        let mut after = before.clone();
        after["status"]["ready"] = json!(0);
        let change = told(Some(&before), Some(&after));
        assert_eq!(change["managers"], json!(["controller"]));
        assert_eq!(change["onlyStatus"], true);
    }

    #[test]
    fn a_removal_names_a_manager_only_if_its_entry_has_a_new_time() {
        let before = workload(1, "web:1");
        let mut after = before.clone();
        apiserver_objects_core::tree::remove(&mut after, &["spec", "paused"]);
        let change = told(Some(&before), Some(&after));
        assert_eq!(
            change["fields"],
            json!([{"path": "spec.paused", "before": "true"}])
        );
        assert_eq!(change["managers"], json!([]));
        after["metadata"]["managedFields"][0]["time"] = json!("2026-01-02T00:00:00Z");
        assert_eq!(told(Some(&before), Some(&after))["managers"], json!(["helm"]));
        assert_eq!(told(Some(&before), None)["type"], "Deleted");
        assert_eq!(told(None, Some(&before))["type"], "Created");
    }

    #[test]
    fn a_description_is_bounded() {
        let data: Value = (0..60).map(|key| (key.to_string(), "é".repeat(1000))).collect();
        let change = describe(Moment::default(), Some(&json!({})), Some(&json!({"data": data})));
        assert_eq!((change.fields.len(), change.omitted_fields), (MAX_FIELDS, 10));
        assert!(
            change.fields[0]
                .after
                .as_ref()
                .is_some_and(|text| text.len() < 1000)
        );
    }
}

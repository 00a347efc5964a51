//! Merges the OpenAPI v2 documents of aggregated API servers into this server's document.
//!
//! Follows `kube-openapi/pkg/aggregator/aggregator.go`.

use std::collections::BTreeMap;

use jsontree::{Map, Value, json};

const DEFINITIONS: &str = "#/definitions/";
const PARAMETERS: &str = "#/parameters/";

/// Extracts the paths of one group version from a server's document, with the definitions that
/// they reference.
///
/// Returns `None` if the document has no such paths.
pub fn part(document: &Value, group: &str, version: &str) -> Option<Value> {
    let below = format!("/apis/{group}/{version}/");
    let all = document.get("paths")?.as_object()?.iter();
    let mut paths: Map = all
        .filter(|(path, _)| path.starts_with(&below))
        .map(|(path, item)| (path.clone(), item.clone()))
        .collect();
    if paths.is_empty() {
        return None;
    }
    for item in paths.values_mut() {
        inline_parameters(item, &document["parameters"]);
    }
    let known = document.get("definitions").and_then(Value::as_object);
    let mut definitions = Map::new();
    let mut wanted = Vec::new();
    paths.values().for_each(|item| references(item, &mut wanted));
    while let Some(name) = wanted.pop() {
        if definitions.contains_key(&name) {
            continue;
        }
        if let Some(definition) = known.and_then(|known| known.get(&name)) {
            references(definition, &mut wanted);
            definitions.insert(name, definition.clone());
        }
    }
    Some(json!({"paths": paths, "definitions": definitions}))
}

/// Replaces references to shared parameters with their definitions.
fn inline_parameters(value: &mut Value, shared: &Value) {
    let meant = value.get("$ref").and_then(Value::as_str);
    if let Some(name) = meant.and_then(|reference| reference.strip_prefix(PARAMETERS)) {
        *value = shared.get(name).cloned().unwrap_or_default();
        return;
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| inline_parameters(item, shared)),
        Value::Object(map) => map.values_mut().for_each(|item| inline_parameters(item, shared)),
        _ => {}
    }
}

fn references(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| references(item, found)),
        Value::Object(map) => {
            let reference = map.get("$ref").and_then(Value::as_str);
            found.extend(
                reference.and_then(|reference| Some(reference.strip_prefix(DEFINITIONS)?.to_owned())),
            );
            map.values().for_each(|item| references(item, found));
        }
        _ => {}
    }
}

/// Merges a [`part`] into `document`. Existing paths are kept, and a definition that conflicts with an
/// existing one is renamed.
pub(super) fn merge(document: &mut Value, part: &Value) {
    let mut renamed: BTreeMap<String, String> = BTreeMap::new();
    let (Some(new), Some(known)) = (
        part["definitions"].as_object(),
        document["definitions"].as_object(),
    ) else {
        return;
    };
    for (name, definition) in new {
        if known.get(name).is_none_or(|known| known == definition) {
            continue;
        }
        let free = (2..)
            .map(|number| format!("{name}_v{number}"))
            .find(|free| !known.contains_key(free) && !new.contains_key(free));
        renamed.extend(free.map(|free| (name.clone(), free)));
    }
    for (name, definition) in new {
        let mut definition = definition.clone();
        rename(&mut definition, &renamed);
        let name = renamed.get(name).unwrap_or(name);
        document["definitions"][name] = definition;
    }
    for (path, item) in part["paths"].as_object().into_iter().flatten() {
        if document["paths"].get(path).is_none() {
            let mut item = item.clone();
            rename(&mut item, &renamed);
            document["paths"][path] = item;
        }
    }
}

fn rename(value: &mut Value, renamed: &BTreeMap<String, String>) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| rename(item, renamed)),
        Value::Object(map) => {
            if let Some(Value::String(reference)) = map.get_mut("$ref")
                && let Some(name) = reference.strip_prefix(DEFINITIONS)
                && let Some(new) = renamed.get(name)
            {
                *reference = format!("{DEFINITIONS}{new}");
            }
            map.values_mut().for_each(|item| rename(item, renamed));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::{merge, part};
    use jsontree::json;

    #[test]
    fn a_server_adds_its_own_paths_and_what_they_refer_to() {
        let get = |name: &str| {
            json!({"get": {"parameters": [{"$ref": "#/parameters/limit"}],
                "responses": {"200": {"schema": {"$ref": format!("#/definitions/{name}")}}}}})
        };
        let theirs = json!({
            "paths": {"/apis/a.io/v1/things": get("Thing"), "/apis/b.io/v1/others": get("Other"), "/version/": get("Other")},
            "parameters": {"limit": {"name": "limit", "in": "query"}},
            "definitions": {"Thing": {"properties": {"metadata": {"$ref": "#/definitions/Meta"}}},
                "Meta": {"description": "new"}, "Other": {}}});
        let part = part(&theirs, "a.io", "v1").expect("a part");
        let mut ours = json!({"paths": {"/version/": {}}, "definitions": {"Meta": {"description": "old"}}});
        merge(&mut ours, &part);
        merge(&mut ours, &part);
        let parameter = &ours["paths"]["/apis/a.io/v1/things"]["get"]["parameters"][0];
        assert_eq!(parameter["name"], "limit");
        assert_eq!(ours["paths"].as_object().map(|paths| paths.len()), Some(2));
        let definitions = &ours["definitions"];
        assert_eq!(definitions["Meta"]["description"], "old");
        assert_eq!(definitions["Meta_v2"]["description"], "new");
        assert_eq!(
            definitions["Thing"]["properties"]["metadata"]["$ref"],
            "#/definitions/Meta_v2"
        );
        assert!(definitions.get("Other").is_none());
        assert_eq!(super::part(&theirs, "c.io", "v1"), None);
    }
}

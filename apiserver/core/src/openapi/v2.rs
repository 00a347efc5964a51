//! Builds the OpenAPI v2 (Swagger) document, which covers all groups.

use apiserver_objects_core::resource::Resource;
use jsontree::{Map, Value, json};

use super::definitions::{KINDS, REF, definition_name, each_schema, for_resources, gvk_value};
use super::parameters::Parameter;
use super::rest::{Operation, path_items};
use crate::discovery::Catalog;

pub(super) const VERSION: &str = "v1.36.0";
const OPEN: &str = "x-kubernetes-preserve-unknown-fields";

pub(super) fn document(catalog: &Catalog) -> Value {
    let resources: Vec<&Resource> = catalog
        .groups
        .iter()
        .flat_map(|group| &group.versions)
        .flat_map(|version| version.resources.iter().map(|r| r.as_ref()))
        .filter(|resource| !resource.aggregated)
        .collect();
    let path_map = path_items(&resources, placeholder, query, operation_value);
    let mut definitions = for_resources(&resources).map;
    for resource in resources.iter().filter(|resource| resource.custom) {
        if let Some(definition) = definitions.get_mut(&definition_name(&resource.gvk())) {
            if definition[OPEN] == true {
                // Drop all properties: if any is declared, kubectl rejects unknown fields.
                *definition = json!({"type": "object", KINDS: definition[KINDS]});
            }
            each_schema(definition, &simplify);
        }
    }
    definitions
        .values_mut()
        .for_each(|definition| each_schema(definition, &rewrite));
    json!({
        "swagger": "2.0",
        "info": {"title": "Kubernetes", "version": VERSION},
        "paths": path_map,
        "definitions": definitions,
        "securityDefinitions": {"BearerToken": {"type": "apiKey", "in": "header", "name": "authorization",
            "description": "Bearer Token authentication"}},
        "security": [{"BearerToken": []}],
    })
}

/// Removes the parts of a custom resource's schema that kubectl can't handle in v2. Nullable values, and
/// objects that preserve unknown fields, lose their type (`pkg/controller/openapi/v2/conversion.go`).
fn simplify(map: &mut Map) {
    let on = |map: &Map, name: &str| map.get(name).and_then(Value::as_bool).unwrap_or(false);
    for keyword in ["allOf", "anyOf", "oneOf", "not"] {
        // Keep an `allOf` that only wraps a reference, as the one for `metadata` does.
        if map
            .get(keyword)
            .is_some_and(|value| value.pointer("/0/$ref").is_none())
        {
            map.remove(keyword);
        }
    }
    let nullable = on(map, "nullable");
    let open = on(map, OPEN);
    if let Some(Value::Array(mut required)) = map.remove("required") {
        let may_be_null = |name: &Value| {
            let field = map
                .get("properties")
                .and_then(|fields| fields.get(name.as_str()?));
            field.is_some_and(|field| field["nullable"] == true)
        };
        required.retain(|name| !may_be_null(name));
        if !required.is_empty() {
            map.insert("required".to_owned(), required.into());
        }
    }
    if nullable || open {
        for keyword in ["type", "items", "properties", "required"] {
            map.remove(keyword);
        }
    }
    if map.get("type").is_some_and(|kind| kind == "array") && !map.contains_key("items") {
        map.remove("type");
    }
}

/// Converts a v3 schema to v2, where `$ref` may have siblings, and `oneOf`, `anyOf` and `nullable` don't
/// exist. As upstream, v2 has no defaults.
fn rewrite(map: &mut Map) {
    if let Some(Value::Array(all)) = map.get("allOf")
        && let [only] = all.as_slice()
        && let Some(reference) = only.get("$ref").cloned()
    {
        map.remove("allOf");
        map.insert("$ref".to_owned(), reference);
    }
    if let Some(Value::String(reference)) = map.get_mut("$ref")
        && let Some(name) = reference.strip_prefix(REF)
    {
        *reference = format!("#/definitions/{name}");
    }
    if map.remove("oneOf").is_some() {
        map.entry("type").or_insert_with(|| "string".into());
    }
    for keyword in ["anyOf", "allOf", "not", "nullable", "default"] {
        map.remove(keyword);
    }
}

fn query(parameter: &Parameter) -> Value {
    json!({"name": parameter.name, "in": "query", "description": parameter.description,
        "type": parameter.ty, "uniqueItems": true})
}

fn placeholder(name: &str, description: &str) -> Value {
    json!({"name": name, "in": "path", "description": description, "required": true,
        "type": "string", "uniqueItems": true})
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/definitions/{name}")})
}

fn operation_value(operation: &Operation) -> Value {
    let mut parameters: Vec<Value> = operation.parameters.iter().map(|p| query(p)).collect();
    if let Some(body) = &operation.body {
        let required = !operation.action.starts_with("delete");
        parameters.insert(
            0,
            json!({"name": "body", "in": "body", "required": required, "schema": reference(body)}),
        );
    }
    let response = match &operation.response {
        Some(name) => json!({"description": "OK", "schema": reference(name)}),
        None => json!({"description": "OK", "schema": {"type": "string"}}),
    };
    json!({
        "tags": [operation.tag],
        "description": operation.description,
        "operationId": operation.id,
        "consumes": operation.consumes,
        "produces": ["application/json", "application/yaml", "application/vnd.kubernetes.protobuf"],
        "schemes": ["https"],
        "parameters": parameters,
        "responses": {"200": response, "401": {"description": "Unauthorized"}},
        "x-kubernetes-action": operation.action,
        "x-kubernetes-group-version-kind": gvk_value(&operation.kind),
    })
}

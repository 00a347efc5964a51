//! Builds the OpenAPI v3 documents, one for each group version.

use apiserver_objects_core::resource::Resource;
use jsontree::{Map, Value, json};

use super::definitions::{DELETE_OPTIONS, KINDS, REF, WATCH_EVENT, for_resources, gvk_value};
use super::parameters::Parameter;
use super::rest::{Operation, path_items};
use crate::discovery::CatalogVersion;

/// The media types of objects in requests and responses.
pub const MEDIA_TYPES: [&str; 3] = [
    "application/json",
    "application/yaml",
    "application/vnd.kubernetes.protobuf",
];

pub(super) fn document(version: &CatalogVersion) -> Value {
    let resources: Vec<&Resource> = version.resources.iter().map(|r| r.as_ref()).collect();
    let path_map = path_items(&resources, placeholder, query, operation_value);
    let mut definitions = for_resources(&resources).map;
    // These types are registered in every group version, but a document names only its own and the core one.
    let is_own = |kind: &Value| {
        let is_of = |resource: &&Resource| {
            kind["group"] == resource.gvr.group && kind["version"] == resource.gvr.version
        };
        kind["group"] == "" || resources.first().is_some_and(is_of)
    };
    for name in [DELETE_OPTIONS, WATCH_EVENT] {
        if let Some(Value::Array(kinds)) = definitions.get_mut(name).and_then(|found| found.get_mut(KINDS)) {
            kinds.retain(is_own);
        }
    }
    with_parts(path_map, definitions)
}

pub(super) fn with_parts(paths: Map, definitions: Map) -> Value {
    let mut document = json!({
        "openapi": "3.0.0",
        "info": {"title": "Kubernetes", "version": super::v2::VERSION},
        "components": {
            "securitySchemes": {"BearerToken": {"type": "apiKey", "in": "header", "name": "authorization",
                "description": "Bearer Token authentication"}},
        },
    });
    document["paths"] = paths.into();
    if !definitions.is_empty() {
        document["components"]["schemas"] = definitions.into();
    }
    document
}

fn placeholder(name: &str, description: &str) -> Value {
    json!({"name": name, "in": "path", "description": description, "required": true,
        "schema": {"type": "string", "uniqueItems": true}})
}

fn query(parameter: &Parameter) -> Value {
    json!({"name": parameter.name, "in": "query", "description": parameter.description,
        "schema": {"type": parameter.ty, "uniqueItems": true}})
}

/// Returns the `content` of a body that has the schema `name` in each of `media_types`.
fn content(media_types: &[&str], name: &str) -> Value {
    let schema = json!({"schema": {"$ref": format!("{REF}{name}")}});
    media_types.iter().map(|media| (*media, schema.clone())).collect()
}

fn operation_value(operation: &Operation) -> Value {
    let parameters: Vec<Value> = operation.parameters.iter().map(|p| query(p)).collect();
    let response = match &operation.response {
        Some(name) => json!({"description": "OK", "content": content(&MEDIA_TYPES, name)}),
        None => json!({"description": "OK", "content": {"*/*": {"schema": {"type": "string"}}}}),
    };
    let mut responses = Map::new();
    responses.insert("200".to_owned(), response.clone());
    if operation.action == "post" {
        responses.insert("201".to_owned(), with_description(&response, "Created"));
        responses.insert("202".to_owned(), with_description(&response, "Accepted"));
    } else if ["put", "patch"].contains(&operation.action) {
        responses.insert("201".to_owned(), with_description(&response, "Created"));
    }
    responses.insert("401".to_owned(), json!({"description": "Unauthorized"}));
    let mut value = json!({
        "tags": [operation.tag],
        "description": operation.description,
        "operationId": operation.id,
        "responses": responses,
        "x-kubernetes-action": operation.action,
        "x-kubernetes-group-version-kind": gvk_value(&operation.kind),
    });
    // Go's types omit an empty list, so a document with one wouldn't survive a round trip through them.
    if !parameters.is_empty() {
        value["parameters"] = parameters.into();
    }
    if let Some(body) = &operation.body {
        value["requestBody"] = json!({"content": content(&operation.consumes, body)});
        if operation.action != "delete" && operation.action != "deletecollection" {
            value["requestBody"]["required"] = true.into();
        }
    }
    value
}

fn with_description(response: &Value, description: &str) -> Value {
    let mut response = response.clone();
    response["description"] = description.into();
    response
}

//! Finds the numbers and times in an OpenAPI v3 document, and builds objects that hold a value in
//! one of them.

use super::values::Scalar;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// Valid values by the name of their type, where the required fields alone aren't valid.
/// A type whose fields exclude each other has several.
static EXAMPLES: LazyLock<BTreeMap<String, Vec<Value>>> =
    LazyLock::new(|| serde_json::from_str(include_str!("examples.json")).expect("lists by name"));

/// In a path, the first item of a list.
const ITEM: &str = "[]";

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Schema {
    #[serde(rename = "$ref")]
    reference: Option<String>,
    all_of: Vec<Schema>,
    pub r#type: String,
    format: String,
    properties: BTreeMap<String, Schema>,
    required: Vec<String>,
    items: Option<Box<Schema>>,
    additional_properties: Option<Box<Schema>>,
}

/// A number or a time, and the way to it.
pub struct Field {
    pub path: Vec<String>,
    pub scalar: Scalar,
}

/// The named schemas of a document.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Components {
    schemas: BTreeMap<String, Schema>,
}

impl Components {
    /// Follows references. Also returns the type's name without its package, if it has one.
    pub fn resolve<'a>(&'a self, schema: &'a Schema) -> (&'a str, &'a Schema) {
        let schema = schema.all_of.first().unwrap_or(schema);
        let Some(reference) = &schema.reference else {
            return ("", schema);
        };
        let name = reference.trim_start_matches("#/components/schemas/");
        (name.rsplit('.').next().unwrap_or(name), &self.schemas[name])
    }

    pub fn fields(&self, schema: &Schema) -> Vec<Field> {
        self.fields_within(schema, &[])
    }

    fn fields_within(&self, schema: &Schema, outer: &[&str]) -> Vec<Field> {
        let (name, schema) = self.resolve(schema);
        if let Some(scalar) = scalar(name, schema) {
            return vec![Field {
                path: Vec::new(),
                scalar,
            }];
        }
        // The schema of a CRD contains itself.
        if !name.is_empty() && outer.contains(&name) {
            return Vec::new();
        }
        let outer = [outer, &[name]].concat();
        let mut parts: Vec<(&str, &Schema)> = schema
            .properties
            .iter()
            .map(|(name, part)| (&**name, part))
            .collect();
        parts.extend(schema.items.as_deref().map(|item| (ITEM, item)));
        if let Some(entry) = schema.additional_properties.as_deref() {
            let keys: &[&str] = if outer.iter().any(|name| name.starts_with("PersistentVolume")) {
                &["storage"]
            } else {
                &["cpu", "memory", "ephemeral-storage"]
            };
            parts.extend(keys.iter().map(|key| (*key, entry)));
        }
        let mut found = Vec::new();
        for (step, part) in parts {
            for mut field in self.fields_within(part, &outer) {
                field.path.insert(0, step.to_owned());
                found.push(field);
            }
        }
        found
    }

    /// A small value that is likely to be valid, preferably one that has the field `wanted`.
    pub fn example(&self, schema: &Schema, wanted: &str) -> Value {
        let (name, schema) = self.resolve(schema);
        if let Some(examples) = EXAMPLES.get(name) {
            let fitting = examples.iter().find(|example| example.get(wanted).is_some());
            return fitting.unwrap_or(&examples[0]).clone();
        }
        match (scalar(name, schema), &*schema.r#type) {
            (Some(Scalar::Time | Scalar::MicroTime), _) => json!("2020-01-01T00:00:00.000000Z"),
            (Some(_), _) => json!(1),
            (_, "string") => json!("a"),
            (_, "boolean") => json!(false),
            (_, "array") => json!([]),
            _ => {
                let value = |field: &str| match field {
                    "status" => json!("True"),
                    "protocol" => json!("TCP"),
                    _ => self.example(&schema.properties[field], ""),
                };
                schema
                    .required
                    .iter()
                    .map(|field| (field, value(field)))
                    .collect()
            }
        }
    }

    /// Sets `path` of `object` to `value`, with examples for what is missing on the way.
    pub fn put(&self, schema: &Schema, object: &mut Value, path: &[String], value: &Value) {
        let Some((step, rest)) = path.split_first() else {
            *object = value.clone();
            return;
        };
        if object.is_null() {
            *object = self.example(schema, step);
        }
        let (name, schema) = self.resolve(schema);
        if let (Some(item), Value::Array(items)) = (&schema.items, &mut *object) {
            items.resize(1, Value::Null);
            return self.put(item, &mut items[0], rest, value);
        }
        let part = schema
            .properties
            .get(step)
            .or(schema.additional_properties.as_deref());
        self.put(
            part.expect("a path of this schema"),
            &mut object[step],
            rest,
            value,
        );
        // A node only prepares the volumes that a container uses.
        if name == "PodSpec" && step == "volumes" {
            object["containers"][0]["volumeMounts"] = json!([{"name": "a", "mountPath": "/a"}]);
        }
    }
}

fn scalar(name: &str, schema: &Schema) -> Option<Scalar> {
    Some(match (name, &*schema.r#type, &*schema.format) {
        ("Quantity", ..) => Scalar::Quantity,
        ("IntOrString", ..) => Scalar::IntOrPercent,
        ("Duration", ..) => Scalar::Duration,
        ("MicroTime", ..) => Scalar::MicroTime,
        (_, _, "date-time") => Scalar::Time,
        (_, "integer", "int32") => Scalar::Int32,
        (_, "integer", _) => Scalar::Int64,
        (_, "number", _) => Scalar::Float,
        _ => return None,
    })
}

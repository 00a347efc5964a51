//! Prints custom resources with their CRD's printer columns
//! (`pkg/registry/customresource/tableconvertor`, 1.36).

use jsontree::{Value, json};
use serde::Deserialize;

use super::json_path::JsonPath;
use crate::table::{TableOptions, human_duration};

/// An entry of a CRD's `additionalPrinterColumns`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ColumnDefinition {
    name: String,
    #[serde(rename = "type")]
    kind: String,
    format: String,
    description: String,
    priority: i32,
    json_path: String,
}

/// The table columns that follow `Name`, each with its parsed JSONPath.
#[derive(Debug)]
pub(super) struct Columns(Vec<(ColumnDefinition, Option<JsonPath>)>);

impl Columns {
    pub(super) fn new(definitions: &[ColumnDefinition]) -> Self {
        let age = ColumnDefinition {
            name: "Age".to_owned(),
            kind: "date".to_owned(),
            description:
                "CreationTimestamp is a timestamp representing the server time when this object was created."
                    .to_owned(),
            json_path: ".metadata.creationTimestamp".to_owned(),
            ..ColumnDefinition::default()
        };
        let definitions = if definitions.is_empty() {
            vec![age]
        } else {
            definitions.to_vec()
        };
        let with_path = |column: ColumnDefinition| {
            let path = JsonPath::parse(&column.json_path);
            (column, path)
        };
        Self(definitions.into_iter().map(with_path).collect())
    }

    pub(super) fn headers(&self) -> Vec<Value> {
        let mut headers = vec![
            json!({"name": "Name", "type": "string", "format": "name", "priority": 0,
            "description": "Name must be unique within a namespace."}),
        ];
        headers.extend(self.0.iter().map(|(column, _)| {
            let description = if column.description.is_empty() {
                format!(
                    "Custom resource definition column (in JSONPath format): {}",
                    column.json_path
                )
            } else {
                column.description.clone()
            };
            json!({"name": column.name, "type": column.kind, "format": column.format,
                "description": description, "priority": column.priority})
        }));
        headers
    }

    pub(super) fn cells(&self, object: &Value, options: TableOptions) -> Vec<Value> {
        let mut cells = vec![json!(crate::tree::name(object))];
        cells.extend(self.0.iter().map(|(column, path)| {
            let found = path
                .as_ref()
                .and_then(|path| path.find(object).into_iter().next());
            found.map_or(Value::Null, |value| cell(&column.kind, value, options))
        }));
        cells
    }
}

fn cell(kind: &str, value: &Value, options: TableOptions) -> Value {
    match (kind, value) {
        ("string", Value::String(_)) | ("boolean", Value::Bool(_)) | ("number", Value::Number(_)) => {
            value.clone()
        }
        ("string", Value::Null) => Value::Null,
        ("string", other) => json!(other.to_string()),
        #[allow(clippy::cast_possible_truncation)]
        ("integer", Value::Number(number)) => number
            .as_i64()
            .or_else(|| number.as_f64().map(|number| number as i64))
            .map_or(Value::Null, Value::from),
        ("date", Value::String(text)) => match text.parse::<jiff::Timestamp>() {
            Ok(time) => json!(human_duration(options.now.as_second() - time.as_second())),
            Err(_) => json!("<invalid>"),
        },
        _ => Value::Null,
    }
}

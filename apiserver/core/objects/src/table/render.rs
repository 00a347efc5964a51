//! Renders objects as a `Table` or as `PartialObjectMetadata`.

use super::{Column, ColumnKind, Printer};
use jiff::Timestamp;
use jsontree::{Map, Value, json};
use kubeview::{Object, View};

/// How much of each object a table row includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IncludeObject {
    None,
    #[default]
    Metadata,
    Object,
}

impl IncludeObject {
    /// Parses the query parameter `includeObject`. Returns `None` for an invalid value.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "" | "Metadata" => Some(Self::Metadata),
            "None" => Some(Self::None),
            "Object" => Some(Self::Object),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct TableOptions {
    pub include: IncludeObject,
    /// Whether to include the column definitions. Watch events after the first omit them.
    pub headers: bool,
    /// The version of `meta.k8s.io`: `v1` or `v1beta1`.
    pub version: &'static str,
    pub now: Timestamp,
}

/// Renders a list as a Table with the list's `metadata`, such as `resourceVersion` and `continue`.
pub fn list_table(printer: Printer, objects: &[Value], metadata: Value, options: TableOptions) -> Value {
    let headers = || printer.columns.iter().map(header).collect();
    let cells = |object: &Value| (printer.cells)(object, options.now);
    table_with(headers, cells, objects, metadata, options)
}

fn header(column: &Column) -> Value {
    let (kind, format) = match column.kind {
        ColumnKind::Name => ("string", "name"),
        ColumnKind::Text => ("string", ""),
        ColumnKind::Integer => ("integer", ""),
        ColumnKind::Boolean => ("boolean", ""),
        ColumnKind::Date => ("date", ""),
    };
    json!({
        "name": column.name, "type": kind, "format": format,
        "description": column.name, "priority": column.priority,
    })
}

/// Like [`list_table`], but takes the columns and cells from closures instead of a [`Printer`].
pub(crate) fn table_with(
    headers: impl FnOnce() -> Vec<Value>,
    cells: impl Fn(&Value) -> Vec<Value>,
    objects: &[Value],
    metadata: Value,
    options: TableOptions,
) -> Value {
    let rows = objects
        .iter()
        .map(|object| row_of(cells(object), object, options));
    json!({
        "kind": "Table",
        "apiVersion": format!("meta.k8s.io/{}", options.version),
        "metadata": metadata,
        "columnDefinitions": options.headers.then(headers),
        "rows": rows.collect::<Vec<Value>>(),
    })
}

/// Renders one table row, with as much of the object as `includeObject` requests.
fn row_of(cells: Vec<Value>, object: &Value, options: TableOptions) -> Value {
    let mut row = Map::new();
    row.insert("cells".to_owned(), Value::Array(cells));
    match options.include {
        IncludeObject::None => {}
        IncludeObject::Metadata => {
            row.insert("object".to_owned(), partial_object(object, options.version));
        }
        IncludeObject::Object => {
            row.insert("object".to_owned(), object.clone());
        }
    }
    Value::Object(row)
}

/// The object as `PartialObjectMetadata`.
pub fn partial_object(object: &Value, version: &str) -> Value {
    json!({
        "kind": "PartialObjectMetadata",
        "apiVersion": format!("meta.k8s.io/{version}"),
        "metadata": Object::new(object).metadata().raw().unwrap_or(&json!({})),
    })
}

/// A list as `PartialObjectMetadataList`.
pub fn partial_list<'a>(items: impl IntoIterator<Item = &'a Value>, metadata: Value, version: &str) -> Value {
    json!({
        "kind": "PartialObjectMetadataList",
        "apiVersion": format!("meta.k8s.io/{version}"),
        "metadata": metadata,
        "items": items.into_iter().map(|object| partial_object(object, version)).collect::<Vec<_>>(),
    })
}

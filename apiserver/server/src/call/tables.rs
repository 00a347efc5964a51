//! Tables, as `kubectl get` shows them.

use super::Call;
use apiserver_core::table::{IncludeObject, SCALES, TableOptions, list_table, printer_for};
use apiserver_core::{ApiError, Resource};
use jsontree::{Value, json};
use kubeview::View as _;
use kubeview::meta_v1::TypeMeta;

/// Reads the table options of a request.
///
/// # Errors
/// 400 for an unknown `includeObject`.
pub(crate) fn table_options(call: &Call, version: &'static str) -> Result<TableOptions, ApiError> {
    let include =
        apiserver_core::request_info::query_value(call.query(), "includeObject").unwrap_or_default();
    let include = IncludeObject::parse(&include).ok_or_else(|| {
        ApiError::bad_request(format!(
            "Unable to convert to Table as requested: includeObject: Invalid value: {include:?}: must be \
                 'Metadata', 'Object', 'None', or empty"
        ))
    })?;
    Ok(TableOptions {
        include,
        headers: true,
        version,
        now: call.now,
    })
}

/// Builds a `Table` of objects with the list's `metadata`.
pub(crate) fn table(resource: &Resource, objects: &[Value], metadata: Value, options: TableOptions) -> Value {
    if let Some(version) = &resource.defined_by {
        return version.table(objects, metadata, options);
    }
    let printer = printer_for(&resource.gvr.group, &resource.gvr.resource);
    list_table(printer, objects, metadata, options)
}

/// Returns the cells of an object's row.
pub(crate) fn cells(resource: &Resource, object: &Value, options: TableOptions) -> Vec<Value> {
    match &resource.defined_by {
        Some(version) => version.cells(object, options),
        None => (printer_for(&resource.gvr.group, &resource.gvr.resource).cells)(object, options.now),
    }
}

/// Builds a `Table` with one row.
pub(crate) fn table_of_one(resource: &Resource, object: &Value, options: TableOptions) -> Value {
    let metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
    let objects = std::slice::from_ref(object);
    if (TypeMeta::new(object).api_version(), TypeMeta::new(object).kind()) == ("autoscaling/v1", "Scale") {
        return list_table(SCALES, objects, metadata, options);
    }
    table(resource, objects, metadata, options)
}

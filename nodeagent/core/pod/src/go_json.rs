//! JSON as Go writes a struct, for the annotations and events in which the kubelet quotes a pod.

use serde_json::Value;

/// Writes these fields of `value` in this order, without those that are null.
pub(crate) fn object(value: &Value, fields: &[&str]) -> String {
    let present = fields.iter().filter(|name| !value[**name].is_null());
    let pairs: Vec<String> = present
        .map(|name| format!("\"{name}\":{}", value[*name]))
        .collect();
    let text = format!("{{{}}}", pairs.join(","));
    text.replace('<', "\\u003c")
        .replace('>', "\\u003e")
        .replace('&', "\\u0026")
}

//! Formats the values that the tables of several kinds show.

use jsontree::Value;
use kubeview::core_v1::PodSpec;
use kubeview::meta_v1::LabelSelector;
use kubeview::{Map, Object, View};

/// The text for an absent value.
pub const NONE: &str = "<none>";
pub const UNSET: &str = "<unset>";
pub const UNKNOWN: &str = "<unknown>";

/// Builds the cells of a row from values of different types.
macro_rules! cells {
    ($($cell:expr),* $(,)?) => { vec![$(jsontree::Value::from($cell)),*] };
}
pub(super) use cells;

pub fn name(object: &Value) -> &str {
    Object::new(object).metadata().name()
}

/// Returns the name of a class, followed by ` (default)` if one of the `annotations` is true.
pub fn class_name(object: &Value, annotations: &[&str]) -> String {
    let is_true = |key: &&str| crate::tree::annotation(object, key) == Some("true");
    let suffix = if annotations.iter().any(is_true) {
        " (default)"
    } else {
        ""
    };
    format!("{}{suffix}", name(object))
}

/// Returns `text`, or `blank` if it is absent or empty.
pub fn or<'a>(text: impl Into<Option<&'a str>>, blank: &'a str) -> &'a str {
    text.into().filter(|text| !text.is_empty()).unwrap_or(blank)
}

/// Formats a quantity, number or string without quotes, or returns `blank` if it is absent.
pub fn scalar(value: Option<&Value>, blank: &str) -> String {
    match value {
        None => blank.to_owned(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    }
}

/// Formats a name as `namespace/name`, or without the slash if it has no namespace.
pub fn namespaced(namespace: &str, name: &str) -> String {
    match namespace {
        "" => name.to_owned(),
        _ => format!("{namespace}/{name}"),
    }
}

/// Joins items with commas, or returns `blank` if there are none.
pub fn joined<S: Into<String>>(items: impl IntoIterator<Item = S>, blank: &str) -> String {
    let items: Vec<String> = items.into_iter().map(S::into).collect();
    if items.is_empty() {
        blank.to_owned()
    } else {
        items.join(",")
    }
}

/// Like [`joined`], but shows at most three items. A longer list ends in `+ N more...`.
pub fn shortened<S: Into<String>>(items: impl IntoIterator<Item = S>, blank: &str) -> String {
    let mut items = items.into_iter();
    let shown = joined(items.by_ref().take(3), blank);
    match items.count() {
        0 => shown,
        more => format!("{shown} + {more} more..."),
    }
}

/// Formats labels as `k=v,k=v`, or as `<none>`.
pub fn labels(labels: Map<'_, &str>) -> String {
    joined(labels.iter().map(|(key, value)| format!("{key}={value}")), NONE)
}

/// Formats a selector as kubectl does, or as `<none>`.
pub fn label_selector(selector: LabelSelector<'_>) -> String {
    let text = crate::label_selector::LabelSelector::from_object(selector.raw()).to_string();
    if text.is_empty() { NONE.to_owned() } else { text }
}

pub fn containers(spec: PodSpec<'_>) -> String {
    joined(spec.containers().iter().map(|container| container.name()), "")
}

pub fn images(spec: PodSpec<'_>) -> String {
    joined(spec.containers().iter().map(|container| container.image()), "")
}

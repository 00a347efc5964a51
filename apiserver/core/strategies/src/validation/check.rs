//! Validation of single fields that all kinds share, with upstream's messages.

mod address;
mod conditions;

use std::collections::{BTreeMap, BTreeSet};

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::{label_selector, names, object_meta, tree};
use jsontree::Value;
use kubeview::meta_v1::ObjectMeta;
use kubeview::{Field, List, Read, View};
use quantity::Quantity;

pub(crate) use address::canonical_ip;
pub(super) use address::{
    canonical_cidr, cidr, cidr_warnings, interface_address, ip, ip_warning, sloppy_cidr, sloppy_ip,
};
pub(super) use apiserver_objects_core::field_error::invalid;
pub(super) use conditions::conditions;

pub(super) const IMMUTABLE: &str = "field is immutable";
pub(super) const NEGATIVE: &str = "must be greater than or equal to 0";

/// A check of a string, such as [`label`].
pub(super) type Rule = fn(&str, &FieldPath) -> ErrorList;

/// Returns the JSON value of an API struct, or `null` if the struct is absent.
pub(super) fn tree_of<'a>(view: impl View<'a>) -> &'a Value {
    view.raw().unwrap_or(&Value::Null)
}

/// Returns the items of the list at `path`, each with its own path.
pub(super) fn items<'a, T: Read<'a>>(
    list: List<'a, T>,
    path: &FieldPath,
) -> impl Iterator<Item = (T, FieldPath)> + use<'a, T> {
    let path = (!list.is_empty()).then(|| path.clone());
    let items = list.iter().enumerate();
    items.map_while(move |(i, item)| Some((item, path.as_ref()?.index(i))))
}

/// Validates each item of the list at `path`.
pub(super) fn each<'a, T: Read<'a>, E: IntoIterator<Item = FieldError>>(
    list: List<'a, T>,
    path: &FieldPath,
    mut validate: impl FnMut(T, &FieldPath) -> E,
) -> ErrorList {
    items(list, path)
        .flat_map(|(item, path)| validate(item, &path))
        .collect()
}

/// Checks the length of a list or map.
pub(super) fn at_most(len: usize, max: usize, path: &FieldPath) -> Option<FieldError> {
    (len > max).then(|| FieldError::too_many(path, len, max))
}

/// Adds `key` to `seen`, or reports it as a duplicate.
pub(super) fn unique<'a>(seen: &mut BTreeSet<&'a str>, key: &'a str, path: &FieldPath) -> Option<FieldError> {
    (!seen.insert(key)).then(|| FieldError::duplicate(path, key))
}

/// Reports each item of the list at `path` whose key is that of an earlier item.
pub(super) fn duplicates<'a>(keys: impl IntoIterator<Item = &'a str>, path: &FieldPath) -> ErrorList {
    let mut seen = BTreeSet::new();
    let keys = keys.into_iter().enumerate();
    keys.filter_map(|(i, key)| unique(&mut seen, key, &path.index(i)))
        .collect()
}

/// Checks that a list with `*` has no other item.
pub(super) fn lone_wildcard(list: List<'_, &str>, path: &FieldPath, noun: &str) -> Option<FieldError> {
    let why = || format!("if '*' is present, must not specify other {noun}s");
    (list.len() > 1 && list.contains("*")).then(|| FieldError::invalid(path, list.as_slice(), why()))
}

/// Checks a required string with `rule`.
pub(super) fn non_empty(value: &str, path: &FieldPath, rule: Rule) -> ErrorList {
    match value {
        "" => vec![FieldError::required(path, "")],
        _ => rule(value, path),
    }
}

/// Checks an optional string with `rule`.
pub(super) fn unless_empty(value: &str, path: &FieldPath, rule: Rule) -> ErrorList {
    match value {
        "" => ErrorList::new(),
        _ => rule(value, path),
    }
}

/// Checks that `value` is one of `values`.
pub(super) fn supported(value: &str, path: &FieldPath, values: &[&str]) -> Option<FieldError> {
    (!values.contains(&value)).then(|| FieldError::not_supported(path, value, values))
}

/// Checks that each of `fields` is a non-empty string.
pub(super) fn all_required<'a, V: View<'a>>(view: V, fields: &[Field<V>], path: &FieldPath) -> ErrorList {
    fields
        .iter()
        .filter_map(|&field| required(view, field, path))
        .collect()
}

/// Validates the label selector in `field`, if there is one.
pub(super) fn selector<'a, V: View<'a>>(view: V, field: Field<V>, path: &FieldPath) -> ErrorList {
    label_selector::validate(view.get_as(field), &path.child(field))
}

/// Whether `field` differs between `new` and `old`, by Go's semantic equality.
pub(super) fn changed<'a, V: View<'a>>(new: V, old: V, field: Field<V>) -> bool {
    !apiserver_objects_core::zero_values::same_field(new, old, field)
}

pub(super) fn label(value: &str, path: &FieldPath) -> ErrorList {
    invalid(path, value, names::dns1123_label(value, false))
}

pub(super) fn subdomain(value: &str, path: &FieldPath) -> ErrorList {
    invalid(path, value, names::dns1123_subdomain(value, false))
}

pub(super) fn dns1035_label(value: &str, path: &FieldPath) -> ErrorList {
    invalid(path, value, names::dns1035_label(value, false))
}

pub(super) fn path_segment(value: &str, path: &FieldPath) -> ErrorList {
    invalid(path, value, names::path_segment(value, false))
}

pub(super) fn qualified_name(value: &str, path: &FieldPath) -> ErrorList {
    invalid(path, value, names::qualified_name(value))
}

pub(super) fn env_var_name(value: &str, path: &FieldPath) -> ErrorList {
    invalid(path, value, names::env_var_name(value))
}

pub(super) fn config_map_key(value: &str, path: &FieldPath) -> ErrorList {
    invalid(path, value, names::config_map_key(value))
}

pub(super) fn label_value(value: &str, path: &FieldPath) -> ErrorList {
    invalid(path, value, names::label_value(value))
}

/// Validates a name such as `acme.io/foo` (`IsDomainPrefixedPath`).
pub(super) fn domain_prefixed_path(value: &str, path: &FieldPath) -> ErrorList {
    if value.is_empty() {
        return vec![FieldError::required(path, "")];
    }
    let parts = value.split_once('/');
    let Some((domain, rest)) = parts.filter(|(domain, rest)| !domain.is_empty() && !rest.is_empty()) else {
        let why = "must be a domain-prefixed path (such as \"acme.io/foo\")";
        return vec![FieldError::invalid(path, value, why)];
    };
    let mut errors = subdomain(domain, path);
    if !rest
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "/-._~%!$&'()*+,;=:".contains(c))
    {
        let why = r"Invalid path (regex used for validation is '[A-Za-z0-9/\-._~%!$&'()*+,;=:]+')";
        errors.push(FieldError::invalid(path, rest, why));
    }
    errors
}

/// Checks the length of a string.
pub(super) fn max_bytes(value: &str, max: usize, path: &FieldPath) -> Option<FieldError> {
    (value.len() > max).then(|| FieldError::too_long(path, max))
}

/// Validates the metadata of a template, which may only have labels and annotations
/// (`ValidateTemplateObjectMeta`).
pub(super) fn template_metadata(given: ObjectMeta<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = object_meta::validate_annotations(given.annotations(), &path.child("annotations"));
    errors.extend(object_meta::validate_labels(
        given.labels(),
        &path.child("labels"),
    ));
    for (name, value) in given.raw().and_then(Value::as_object).into_iter().flatten() {
        let is_zero = value.is_null() || value == "" || (name == "generation" && *value == 0);
        if !is_zero && name != "labels" && name != "annotations" {
            // Upstream derives the path from the name of the field in Go.
            let name = if name == "uid" { "uID" } else { name };
            errors.push(FieldError::forbidden(&path.child(name), "cannot be set"));
        }
    }
    errors
}

/// Validates `new`, and leaves out the errors that `old` has too, also at another index of a list.
/// So an update may keep what is stored. `old` is only validated if `new` has errors.
pub(super) fn ratchet<T>(new: T, old: T, validate: impl Fn(T) -> ErrorList) -> ErrorList {
    let mut errors = validate(new);
    if errors.is_empty() {
        return errors;
    }
    let key = |error: &FieldError| (error.field.without_indexes(), error.body());
    let mut known = BTreeMap::<_, usize>::new();
    for error in validate(old) {
        *known.entry(key(&error)).or_default() += 1;
    }
    errors.retain(|error| match known.get_mut(&key(error)) {
        Some(count @ 1..) => {
            *count -= 1;
            false
        }
        _ => true,
    });
    errors
}

/// Checks a port number. A missing one counts as 0, which is invalid.
pub(super) fn port_number(number: i64, path: &FieldPath) -> ErrorList {
    names::port_number(number)
        .into_iter()
        .map(|why| FieldError::invalid(path, number, why))
        .collect()
}

/// Validates a port that is given as a number or a name.
pub(super) fn port(value: Option<&Value>, path: &FieldPath) -> ErrorList {
    match value {
        Some(Value::String(name)) => invalid(path, name, names::port_name(name)),
        value => port_number(value.and_then(Value::as_i64).unwrap_or(0), path),
    }
}

pub(super) fn protocol<'a, V: View<'a>>(view: V, field: Field<V>, path: &FieldPath) -> Option<FieldError> {
    one_of(view, field, path, &["SCTP", "TCP", "UDP"])
}

/// Checks that `field` is set to one of the `supported` values.
pub(super) fn one_of<'a, V: View<'a>>(
    view: V,
    field: Field<V>,
    path: &FieldPath,
    supported: &[&str],
) -> Option<FieldError> {
    required(view, field, path).or_else(|| optional_one_of(view, field, path, supported))
}

/// Checks that `field` is unset or one of the `supported` values.
pub(super) fn optional_one_of<'a, V: View<'a>>(
    view: V,
    field: Field<V>,
    path: &FieldPath,
    supported: &[&str],
) -> Option<FieldError> {
    let text = view.get(field)?.as_str().unwrap_or("");
    (!supported.contains(&text)).then(|| FieldError::not_supported(&path.child(field), text, supported))
}

/// Checks that `field` is a non-empty string.
pub(super) fn required<'a, V: View<'a>>(view: V, field: Field<V>, path: &FieldPath) -> Option<FieldError> {
    view.get(field)
        .and_then(Value::as_str)
        .unwrap_or("")
        .is_empty()
        .then(|| FieldError::required(&path.child(field), ""))
}

/// Checks that none of `fields` is a negative number.
pub(super) fn not_negative<'a, V: View<'a>>(view: V, fields: &[Field<V>], path: &FieldPath) -> ErrorList {
    let negative = |&field: &Field<V>| {
        let number = view.get(field)?.as_i64().filter(|number| *number < 0)?;
        Some(FieldError::invalid(&path.child(field), number, NEGATIVE))
    };
    fields.iter().filter_map(negative).collect()
}

/// Checks that none of `fields` has changed.
pub(super) fn immutable<'a, V: View<'a>>(new: V, old: V, fields: &[Field<V>], path: &FieldPath) -> ErrorList {
    let modified = fields.iter().filter(|&&field| changed(new, old, field));
    modified
        .map(|field| {
            let now = new.get(*field).cloned().unwrap_or(Value::Null);
            FieldError::invalid(&path.child(field), now, IMMUTABLE)
        })
        .collect()
}

/// Parses a resource quantity, or returns the field error.
pub(super) fn quantity(value: &Value, path: &FieldPath) -> Result<Quantity, FieldError> {
    Quantity::from_value(value).map_err(|error| FieldError::invalid(path, value.clone(), error.to_string()))
}

/// Validates a user or group ID.
pub(super) fn user_id<'a, V: View<'a>>(view: V, field: Field<V>, path: &FieldPath) -> Option<FieldError> {
    let id = view.get(field)?.as_i64()?;
    id_in_range(id, &path.child(field))
}

pub(super) fn id_in_range(id: i64, path: &FieldPath) -> Option<FieldError> {
    let why = "must be between 0 and 2147483647, inclusive";
    (!(0..=i64::from(i32::MAX)).contains(&id)).then(|| FieldError::invalid(path, id, why))
}

/// Validates a file mode, which must be between 0 and 0777.
pub(super) fn file_mode<'a, V: View<'a>>(view: V, field: Field<V>, path: &FieldPath) -> Option<FieldError> {
    let mode = view.get(field)?.as_i64()?;
    let why = "must be a number between 0 and 0777 (octal), both inclusive";
    (!(0..=0o777).contains(&mode)).then(|| FieldError::invalid(&path.child(field), mode, why))
}

/// Checks that a file path contains no `..` segment.
pub(super) fn no_backsteps(file: &str, path: &FieldPath) -> Option<FieldError> {
    file.split('/')
        .any(|part| part == "..")
        .then(|| FieldError::invalid(path, file, "must not contain '..'"))
}

/// Checks that a file path is relative and contains no `..` segment.
pub(super) fn descending_path(file: &str, path: &FieldPath) -> ErrorList {
    let absolute = file
        .starts_with('/')
        .then(|| FieldError::invalid(path, file, "must be a relative path"));
    absolute.into_iter().chain(no_backsteps(file, path)).collect()
}

/// Like [`descending_path`], but also rejects names that start with `..`, which volumes use internally.
pub(super) fn unreserved_path(file: &str, path: &FieldPath) -> ErrorList {
    let mut errors = descending_path(file, path);
    if file.starts_with("..") && file != ".." && !file.starts_with("../") {
        errors.push(FieldError::invalid(path, file, "must not start with '..'"));
    }
    errors
}

/// Checks that `field` is a non-negative integer or a percentage.
pub(super) fn int_or_percent<'a, V: View<'a>>(view: V, field: Field<V>, path: &FieldPath) -> ErrorList {
    let Some(value) = view.get(field) else {
        return ErrorList::new();
    };
    let path = path.child(field);
    let why = match value {
        Value::Number(number) if number.as_i64().is_some_and(|number| number < 0) => NEGATIVE,
        Value::Number(_) => return ErrorList::new(),
        Value::String(text) if is_percent(text) => return ErrorList::new(),
        Value::String(_) => {
            "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex \
             used for validation is '[0-9]+%')"
        }
        _ => "must be an integer or percentage (e.g '5%%')",
    };
    vec![FieldError::invalid(&path, value.clone(), why)]
}

/// Checks that `field`, if it is a percentage, is at most 100%.
pub(super) fn at_most_100_percent<'a, V: View<'a>>(
    view: V,
    field: Field<V>,
    path: &FieldPath,
) -> Option<FieldError> {
    let value = view.get(field)?;
    let text = value.as_str().filter(|text| is_percent(text))?;
    let fits = text.trim_end_matches('%').parse::<u64>().is_ok_and(|n| n <= 100);
    (!fits).then(|| FieldError::invalid(&path.child(field), text, "must not be greater than 100%"))
}

fn is_percent(text: &str) -> bool {
    text.strip_suffix('%')
        .is_some_and(|digits| !digits.is_empty() && digits.bytes().all(|c| c.is_ascii_digit()))
}

/// Whether `field` is absent, 0 or 0%.
pub(super) fn is_zero<'a, V: View<'a>>(view: V, field: Field<V>) -> bool {
    match view.get(field) {
        Some(Value::String(text)) => text.trim_end_matches('%').parse().unwrap_or(0) == 0,
        Some(value) => value.as_i64().unwrap_or(0) == 0,
        None => true,
    }
}

/// Formats the differences between two values, one field per line, with `-` for the old and `+`
/// for the new value.
pub(super) fn differences(old: &Value, new: &Value, path: &FieldPath) -> String {
    let mut lines = String::new();
    collect_differences(Some(old), Some(new), path, &mut lines);
    lines
}

fn collect_differences(old: Option<&Value>, new: Option<&Value>, path: &FieldPath, lines: &mut String) {
    if tree::same(old, new) {
        return;
    }
    match (old, new) {
        (Some(Value::Object(a)), Some(Value::Object(b))) => {
            let added = b.keys().filter(|key| !a.contains_key(key));
            for key in a.keys().chain(added) {
                collect_differences(a.get(key), b.get(key), &path.child(key), lines);
            }
        }
        (Some(Value::Array(a)), Some(Value::Array(b))) => {
            for i in 0..a.len().max(b.len()) {
                collect_differences(a.get(i), b.get(i), &path.index(i), lines);
            }
        }
        _ => {
            for (sign, value) in [('-', old), ('+', new)] {
                if let Some(value) = value {
                    lines.push_str(&format!("{sign} {path}: {value}\n"));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validation::tests::texts;
    use jsontree::json;
    use kubeview::apps_v1::RollingUpdateDeployment as Update;

    #[test]
    fn percentages_and_numbers_are_told_apart() {
        let path = FieldPath::new("spec");
        let surge = |value: Value| json!({"maxSurge": value});
        let errors = |tree: &Value| int_or_percent(Update::new(tree), Update::MAX_SURGE, &path).len();
        for good in [json!(0), json!(5), json!("0%"), json!("150%")].map(surge) {
            assert_eq!(errors(&good), 0, "{good}");
        }
        for bad in [json!(-1), json!("5"), json!("%"), json!("-5%"), json!(true)].map(surge) {
            assert_eq!(errors(&bad), 1, "{bad}");
        }
        let over = |tree: Value| at_most_100_percent(Update::new(&tree), Update::MAX_SURGE, &path);
        assert!(over(surge(json!("100%"))).is_none());
        assert_eq!(
            texts(over(surge(json!("101%")))),
            ["spec.maxSurge: Invalid value: \"101%\": must not be greater than 100%"]
        );
        for zero in [surge(json!("0%")), json!({})] {
            assert!(is_zero(Update::new(&zero), Update::MAX_SURGE));
        }
    }

    #[test]
    fn file_paths_stay_inside() {
        let path = FieldPath::new("path");
        for good in ["a", "a/b", ".a", "a..b"] {
            assert!(unreserved_path(good, &path).is_empty(), "{good}");
        }
        for bad in ["/a", "..", "../a", "a/../b", "..a"] {
            assert_eq!(unreserved_path(bad, &path).len(), 1, "{bad}");
        }
    }

    #[test]
    fn differences_name_the_leaves() {
        let old = json!({"a": [{"b": 1}], "c": 1, "e": []});
        let new = json!({"a": [{"b": 2}], "d": 1});
        assert_eq!(
            differences(&old, &new, &FieldPath::new("spec")),
            "- spec.a[0].b: 1\n+ spec.a[0].b: 2\n- spec.c: 1\n+ spec.d: 1\n"
        );
    }
}

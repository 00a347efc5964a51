//! Validates the DRA kinds: DeviceClasses, ResourceClaims and ResourceSlices (`pkg/apis/resource/validation`).

use std::collections::BTreeSet;

use apiserver_cel::{SELECTOR_BUDGET, Type, device_env};
use serde_json::Value;

use super::{check, pod, storage};
use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::tree;

const MAX_REQUESTS: usize = 32;
const MAX_SELECTORS: usize = 32;
const MAX_ALTERNATIVES: usize = 8;
const MAX_CONFIGURATIONS: usize = 32;
const MAX_EXPRESSION: usize = 10 * 1024;
const MAX_PARAMETERS: usize = 10 * 1024;
const MAX_USERS: usize = 256;
const MAX_RESULTS: usize = 32;
const MAX_DEVICES: usize = 128;
/// The most devices in a ResourceSlice if any of them has taints or consumes counters.
const MAX_ADVANCED_DEVICES: usize = 64;
const MAX_PROPERTIES: usize = 32;
const MAX_VALUE: usize = 64;
const MAX_POOL: usize = 253;
const MAX_ID: usize = 32;
const MODES: [&str; 2] = ["All", "ExactCount"];
const NOT_A_REQUEST: &str =
    "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";
const ONE_VALUE: &str = "exactly one value must be specified";

pub(super) fn class(object: &Value) -> ErrorList {
    let (spec, path) = (part(object, "spec"), FieldPath::new("spec"));
    let mut errors = selectors(spec, &path);
    errors.extend(list(spec, "config", MAX_CONFIGURATIONS, &path, configuration));
    errors
}

pub(super) fn claim(object: &Value) -> ErrorList {
    claim_spec(part(object, "spec"), &FieldPath::new("spec"))
}

pub(super) fn template(object: &Value) -> ErrorList {
    let spec = part(part(object, "spec"), "spec");
    claim_spec(spec, &FieldPath::new("spec").child("spec"))
}

fn part<'a>(object: &'a Value, field: &str) -> &'a Value {
    object.get(field).unwrap_or(&Value::Null)
}

/// Checks each item of a list that may not be longer than `most`.
fn list(
    holder: &Value,
    field: &str,
    most: usize,
    path: &FieldPath,
    validate_item: impl Fn(&Value, &FieldPath) -> ErrorList,
) -> ErrorList {
    let (items, path) = (tree::list(holder, &[field]), path.child(field));
    if items.len() > most {
        return [FieldError::too_many(&path, items.len(), most)]
            .into_iter()
            .collect();
    }
    let items = items.iter().enumerate();
    items
        .flat_map(|(i, item)| validate_item(item, &path.index(i)))
        .collect()
}

/// Reports each item whose key is the same as that of an earlier item.
fn duplicates<'a>(
    items: &'a [Value],
    path: &FieldPath,
    key: impl Fn(&'a Value) -> &'a str,
) -> impl Iterator<Item = FieldError> {
    let mut seen = BTreeSet::new();
    let keys = items.iter().map(key).enumerate();
    keys.filter(move |(_, key)| !seen.insert(*key))
        .map(|(i, key)| FieldError::duplicate(&path.index(i), key))
        .collect::<Vec<_>>()
        .into_iter()
}

fn name(holder: &Value, field: &str, path: &FieldPath) -> ErrorList {
    check::label(tree::text(holder, &[field]), &path.child(field))
}

fn claim_spec(spec: &Value, path: &FieldPath) -> ErrorList {
    let (devices, path) = (part(spec, "devices"), path.child("devices"));
    let names = request_names(devices);
    let mut errors = list(devices, "requests", MAX_REQUESTS, &path, request);
    let requests = tree::list(devices, &["requests"]);
    let of_name = |item| tree::text(item, &["name"]);
    errors.extend(duplicates(requests, &path.child("requests"), of_name));
    let constraint = |item: &Value, path: &FieldPath| constraint(item, path, &names);
    errors.extend(list(devices, "constraints", MAX_REQUESTS, &path, constraint));
    errors.extend(list(
        devices,
        "config",
        MAX_CONFIGURATIONS,
        &path,
        |item, path| {
            let mut errors = references(item, path, &names);
            errors.extend(configuration(item, path));
            errors
        },
    ));
    errors
}

/// Returns the names of all requests and subrequests, such as `gpu` and `gpu/large`.
fn request_names(devices: &Value) -> BTreeSet<String> {
    let requests = tree::list(devices, &["requests"]).iter();
    requests
        .flat_map(|request| {
            let name = tree::text(request, &["name"]);
            let alternatives = tree::list(request, &["firstAvailable"]).iter();
            let alternatives = alternatives.map(move |one| format!("{name}/{}", tree::text(one, &["name"])));
            alternatives.chain([name.to_owned()])
        })
        .collect()
}

fn references(holder: &Value, path: &FieldPath, names: &BTreeSet<String>) -> ErrorList {
    let mut errors = list(holder, "requests", MAX_REQUESTS, path, |name, path| {
        let name = name.as_str().unwrap_or_default();
        let is_known = names.contains(name);
        (!is_known)
            .then(|| FieldError::invalid(path, name, NOT_A_REQUEST))
            .into_iter()
            .collect()
    });
    let requests = tree::list(holder, &["requests"]);
    let text = |item: &'_ Value| item.as_str().unwrap_or_default().to_owned();
    let mut seen = BTreeSet::new();
    for (i, name) in requests.iter().map(text).enumerate() {
        if !seen.insert(name.clone()) {
            errors.push(FieldError::duplicate(&path.child("requests").index(i), name));
        }
    }
    errors
}

fn request(request: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = name(request, "name", path);
    let alternatives = tree::list(request, &["firstAvailable"]);
    match (tree::at(request, &["exactly"]), alternatives.is_empty()) {
        (None, true) => {
            let why = "exactly one of `exactly` or `firstAvailable` is required";
            errors.push(FieldError::required(path, why));
        }
        (Some(_), false) => {
            let why = "exactly one of `exactly` or `firstAvailable` is required, but multiple fields are set";
            errors.push(FieldError::invalid(path, Value::Null, why));
        }
        (Some(exactly), true) => errors.extend(device_request(exactly, &path.child("exactly"))),
        (None, false) => {
            errors.extend(list(
                request,
                "firstAvailable",
                MAX_ALTERNATIVES,
                path,
                |one, path| {
                    let mut errors = name(one, "name", path);
                    errors.extend(device_request(one, path));
                    errors
                },
            ));
            let of_name = |item| tree::text(item, &["name"]);
            errors.extend(duplicates(alternatives, &path.child("firstAvailable"), of_name));
        }
    }
    errors
}

fn device_request(device_request: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let class = tree::text(device_request, &["deviceClassName"]);
    let class_path = path.child("deviceClassName");
    if class.is_empty() {
        errors.push(FieldError::required(&class_path, ""));
    } else {
        errors.extend(check::subdomain(class, &class_path));
    }
    errors.extend(selectors(device_request, path));
    let count = tree::int(device_request, &["count"]).unwrap_or(0);
    match tree::text(device_request, &["allocationMode"]) {
        "All" if count != 0 => {
            let why = "must not be specified when allocationMode is 'All'";
            errors.push(FieldError::invalid(&path.child("count"), count, why));
        }
        "ExactCount" if count <= 0 => {
            let why = "must be greater than zero";
            errors.push(FieldError::invalid(&path.child("count"), count, why));
        }
        "All" | "ExactCount" => {}
        mode => errors.push(FieldError::not_supported(
            &path.child("allocationMode"),
            mode,
            &MODES,
        )),
    }
    errors
}

fn selectors(holder: &Value, path: &FieldPath) -> ErrorList {
    list(holder, "selectors", MAX_SELECTORS, path, |selector, path| {
        let path = path.child("cel");
        let Some(cel) = tree::at(selector, &["cel"]) else {
            return [FieldError::required(&path, "")].into_iter().collect();
        };
        let expression = tree::text(cel, &["expression"]);
        expression_error(expression, &path.child("expression"))
            .into_iter()
            .collect()
    })
}

fn expression_error(expression: &str, path: &FieldPath) -> Option<FieldError> {
    if expression.len() > MAX_EXPRESSION {
        return Some(FieldError::too_long(path, MAX_EXPRESSION));
    }
    let env = device_env();
    let program = match env.compile(expression) {
        Ok(program) => program,
        Err(error) => {
            return Some(FieldError::invalid(
                path,
                expression,
                format!("compilation failed: {error}"),
            ));
        }
    };
    if !matches!(program.ty(), Type::Bool | Type::Dyn) {
        let why = format!("must evaluate to bool or the unknown type, not {}", program.ty());
        return Some(FieldError::invalid(path, expression, why));
    }
    let is_costly = env.estimate(&program).max > SELECTOR_BUDGET;
    is_costly.then(|| FieldError::forbidden(path, "too complex, exceeds cost limit"))
}

fn constraint(constraint: &Value, path: &FieldPath, names: &BTreeSet<String>) -> ErrorList {
    let mut errors = references(constraint, path, names);
    let fields = ["matchAttribute", "distinctAttribute"];
    match fields.map(|field| tree::text(constraint, &[field])) {
        ["", ""] => {
            let why = "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required";
            errors.push(FieldError::required(path, why));
        }
        [attribute, ""] | ["", attribute] => {
            let path = path.child(fields[usize::from(tree::text(constraint, &[fields[0]]).is_empty())]);
            errors.extend(qualified_name(attribute, &path));
            if !attribute.contains('/') {
                let why = "a fully qualified name must be a domain and a name separated by a slash";
                errors.push(FieldError::invalid(&path, attribute, why));
            }
        }
        [_, _] => {
            let why = "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required, but multiple fields are set";
            errors.push(FieldError::invalid(path, Value::Null, why));
        }
    }
    errors
}

fn configuration(holder: &Value, path: &FieldPath) -> ErrorList {
    let path = path.child("opaque");
    let Some(opaque) = tree::at(holder, &["opaque"]) else {
        return [FieldError::required(&path, "")].into_iter().collect();
    };
    let mut errors = storage::driver_name(tree::text(opaque, &["driver"]), &path.child("driver"));
    let parameters = path.child("parameters");
    match tree::at(opaque, &["parameters"]) {
        None => errors.push(FieldError::required(&parameters, "")),
        Some(value) if !value.is_object() => {
            let why = "must be a valid JSON object";
            errors.push(FieldError::invalid(&parameters, value.clone(), why));
        }
        Some(value) if value.to_string().len() > MAX_PARAMETERS => {
            errors.push(FieldError::too_long(&parameters, MAX_PARAMETERS));
        }
        Some(_) => {}
    }
    errors
}

/// Validates an attribute or capacity name: `ID` or `DOMAIN/ID`.
fn qualified_name(name: &str, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let id = match name.split_once('/') {
        Some(("", _)) => {
            errors.push(FieldError::invalid(path, "", "the domain must not be empty"));
            return errors;
        }
        Some((domain, id)) => {
            errors.extend(storage::driver_name(domain, path));
            id
        }
        None => name,
    };
    if id.len() > MAX_ID {
        errors.push(FieldError::too_long(path, MAX_ID));
    }
    let begins = id.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_');
    if !begins || !id.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
        let why = "a valid C identifier must start with alphabetic character or '_', followed by a string of \
                   alphanumeric characters or '_' (e.g. 'my_name',  or 'MY_NAME',  or 'MyName', regex used for \
                   validation is '[A-Za-z_][A-Za-z0-9_]*')";
        errors.push(FieldError::invalid(path, id, why));
    }
    errors
}

/// Validates a ResourceClaim's status. An allocation can't be modified, and only an allocated claim that isn't being
/// deleted can get new reservations.
pub(super) fn claim_status(new: &Value, old: &Value) -> ErrorList {
    let (status, path) = (part(new, "status"), FieldPath::new("status"));
    let (users, users_path) = (tree::list(status, &["reservedFor"]), path.child("reservedFor"));
    let mut errors = list(status, "reservedFor", MAX_USERS, &path, |user, path| {
        let fields = ["resource", "name", "uid"].iter();
        fields
            .filter_map(|field| check::required(user, field, path))
            .collect()
    });
    errors.extend(duplicates(users, &users_path, tree_uid));
    let allocation = tree::at(status, &["allocation"]);
    let before = tree::at(old, &["status", "allocation"]);
    if !users.is_empty() && allocation.is_none() {
        let why = "may not be specified when `allocated` is not set";
        errors.push(FieldError::forbidden(&users_path, why));
    } else if tree::at(new, &["metadata", "deletionTimestamp"]).is_some() {
        let known = tree::list(old, &["status", "reservedFor"]);
        if users.iter().any(|user| !known.contains(user)) {
            let why =
                "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
            errors.push(FieldError::forbidden(&users_path, why));
        }
    }
    let path = path.child("allocation");
    match (allocation, before) {
        (Some(now), Some(before)) if !tree::same(Some(now), Some(before)) => {
            errors.push(FieldError::invalid(&path, now.clone(), "field is immutable"));
        }
        (Some(allocation), None) => {
            let names = request_names(part(part(new, "spec"), "devices"));
            errors.extend(allocation_errors(allocation, &names, &path));
        }
        _ => {}
    }
    errors
}

fn tree_uid(user: &Value) -> &str {
    tree::text(user, &["uid"])
}

fn allocation_errors(allocation: &Value, names: &BTreeSet<String>, path: &FieldPath) -> ErrorList {
    let (devices, inner) = (part(allocation, "devices"), path.child("devices"));
    let mut errors = list(devices, "results", MAX_RESULTS, &inner, |result, path| {
        let request = tree::text(result, &["request"]);
        let mut errors = ErrorList::new();
        if !names.contains(request) {
            let path = path.child("request");
            errors.push(FieldError::invalid(&path, request, NOT_A_REQUEST));
        }
        errors.extend(storage::driver_name(
            tree::text(result, &["driver"]),
            &path.child("driver"),
        ));
        errors.extend(pool_name(tree::text(result, &["pool"]), &path.child("pool")));
        errors.extend(name(result, "device", path));
        errors
    });
    errors.extend(list(
        devices,
        "config",
        2 * MAX_CONFIGURATIONS,
        &inner,
        |item, path| {
            let mut errors = references(item, path, names);
            let sources = ["FromClaim", "FromClass"];
            errors.extend(check::optional_one_of(item, "source", path, &sources));
            errors.extend(configuration(item, path));
            errors
        },
    ));
    if let Some(selector) = tree::at(allocation, &["nodeSelector"]) {
        errors.extend(pod::node_selector(selector, &path.child("nodeSelector")));
    }
    errors
}

fn pool_name(pool: &str, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if pool.is_empty() {
        errors.push(FieldError::required(path, ""));
        return errors;
    }
    if pool.len() > MAX_POOL {
        errors.push(FieldError::too_long(path, MAX_POOL));
    }
    errors.extend(pool.split('/').flat_map(|part| check::subdomain(part, path)));
    errors
}

pub(super) fn slice(object: &Value) -> ErrorList {
    let (spec, path) = (part(object, "spec"), FieldPath::new("spec"));
    let mut errors = storage::driver_name(tree::text(spec, &["driver"]), &path.child("driver"));
    let (pool, pool_path) = (part(spec, "pool"), path.child("pool"));
    errors.extend(pool_name(tree::text(pool, &["name"]), &pool_path.child("name")));
    let count = tree::int(pool, &["resourceSliceCount"]).unwrap_or(0);
    if count <= 0 {
        let why = "must be greater than zero";
        errors.push(FieldError::invalid(
            &pool_path.child("resourceSliceCount"),
            count,
            why,
        ));
    }
    errors.extend(check::not_negative(pool, &["generation"], &pool_path));
    errors.extend(node_selection(
        spec,
        &path,
        &["nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection"],
        "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required",
    ));
    let devices = tree::list(spec, &["devices"]);
    if !devices.is_empty() && !tree::list(spec, &["sharedCounters"]).is_empty() {
        let why = "only one of `sharedCounters` or `devices` is allowed";
        errors.push(FieldError::invalid(&path, "", why));
    }
    let advanced = ["taints", "consumesCounters"];
    let is_advanced = |device: &Value| {
        advanced
            .iter()
            .any(|field| !tree::list(device, &[field]).is_empty())
    };
    let most = if devices.iter().any(is_advanced) {
        MAX_ADVANCED_DEVICES
    } else {
        MAX_DEVICES
    };
    let by_device = tree::flag(spec, &["perDeviceNodeSelection"]);
    errors.extend(list(spec, "devices", most, &path, |item, path| {
        device(item, path, by_device)
    }));
    let of_name = |item| tree::text(item, &["name"]);
    errors.extend(duplicates(devices, &path.child("devices"), of_name));
    errors
}

/// Checks that exactly one of the node selection `fields` is set, and that it is valid.
fn node_selection(holder: &Value, path: &FieldPath, fields: &[&str], why: &str) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut set = 0;
    for field in fields {
        let Some(value) = tree::at(holder, &[field]) else {
            continue;
        };
        let path = path.child(field);
        match value {
            Value::Bool(false) => {
                let why = "must be either unset or set to true";
                errors.push(FieldError::invalid(&path, false, why));
                continue;
            }
            Value::String(name) if name.is_empty() => {
                let why = "must be either unset or set to a non-empty string";
                errors.push(FieldError::invalid(&path, "", why));
                continue;
            }
            Value::String(name) => errors.extend(check::subdomain(name, &path)),
            Value::Object(_) => {
                errors.extend(pod::node_selector(value, &path));
                let terms = tree::list(value, &["nodeSelectorTerms"]);
                if terms.len() != 1 {
                    let why = "must have exactly one node selector term";
                    let path = path.child("nodeSelectorTerms");
                    errors.push(FieldError::invalid(&path, terms.to_vec(), why));
                }
            }
            _ => {}
        }
        set += 1;
    }
    match set {
        0 => errors.push(FieldError::required(path, why)),
        1 => {}
        _ => errors.push(FieldError::invalid(
            path,
            Value::Null,
            format!("{why}, but multiple fields are set"),
        )),
    }
    errors
}

fn device(device: &Value, path: &FieldPath, selects_nodes: bool) -> ErrorList {
    let mut errors = name(device, "name", path);
    let entries = |field: &str| tree::map(device, &[field]).into_iter().flatten();
    let count = entries("attributes").count() + entries("capacity").count();
    if count > MAX_PROPERTIES {
        let why = format!("the total number of attributes and capacities must not exceed {MAX_PROPERTIES}");
        errors.push(FieldError::invalid(path, count, why));
    }
    for (name, value) in entries("attributes") {
        let path = path.child("attributes");
        errors.extend(qualified_name(name, &path));
        errors.extend(attribute(value, &path.key(name)));
    }
    for (name, value) in entries("capacity") {
        let path = path.child("capacity");
        errors.extend(qualified_name(name, &path));
        let amount = value.get("value").unwrap_or(&Value::Null);
        errors.extend(check::quantity(amount, &path.key(name).child("value")).err());
    }
    for (i, taint) in tree::list(device, &["taints"]).iter().enumerate() {
        let path = path.child("taints").index(i);
        errors.extend(check::qualified_name(
            tree::text(taint, &["key"]),
            &path.child("key"),
        ));
        let effects = ["NoExecute", "NoSchedule", "None"];
        if tree::text(taint, &["effect"]).is_empty() {
            errors.push(FieldError::required(&path.child("effect"), ""));
        }
        errors.extend(check::optional_one_of(taint, "effect", &path, &effects));
    }
    let fields = ["nodeName", "nodeSelector", "allNodes"];
    if selects_nodes {
        let why = "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is \
                   set to true in the ResourceSlice spec";
        errors.extend(node_selection(device, path, &fields, why));
    } else if fields.iter().any(|field| tree::at(device, &[field]).is_some()) {
        let why = "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to true in \
                   the ResourceSlice spec";
        errors.push(FieldError::invalid(path, Value::Null, why));
    }
    errors
}

fn attribute(attribute: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let values = attribute.as_object();
    let set = values.map_or(0, |values| {
        values.values().filter(|value| !value.is_null()).count()
    });
    if set != 1 {
        errors.push(FieldError::invalid(path, attribute.clone(), ONE_VALUE));
    }
    for field in ["string", "version"] {
        if tree::text(attribute, &[field]).len() > MAX_VALUE {
            errors.push(FieldError::too_long(&path.child(field), MAX_VALUE));
        }
    }
    let version = tree::text(attribute, &["version"]);
    if tree::at(attribute, &["version"]).is_some() && !apiserver_cel::is_version(version) {
        let why = "must be a string compatible with semver.org spec 2.0.0";
        errors.push(FieldError::invalid(&path.child("version"), version, why));
    }
    errors
}

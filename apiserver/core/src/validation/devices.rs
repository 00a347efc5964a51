//! Validates the DRA kinds: DeviceClasses, ResourceClaims and ResourceSlices (`pkg/apis/resource/validation`).

use std::collections::BTreeSet;

use apiserver_cel::{SELECTOR_BUDGET, Type, device_env};
use kubeview::core_v1::NodeSelector;
use kubeview::resource_v1::{
    AllocationResult, Device, DeviceAllocationConfiguration, DeviceAttribute, DeviceClaim, DeviceClass,
    DeviceConstraint, DeviceRequest, DeviceSelector, DeviceTaint, ExactDeviceRequest,
    OpaqueDeviceConfiguration, ResourceClaim, ResourceClaimConsumerReference as Consumer, ResourceClaimSpec,
    ResourceClaimStatus, ResourceClaimTemplate, ResourcePool, ResourceSlice, ResourceSliceSpec as SliceSpec,
};
use kubeview::{Field, List, Read, View};
use serde_json::Value;

use super::{check, pod, storage};
use crate::field_error::{ErrorList, FieldError, FieldPath};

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
    let (spec, path) = (DeviceClass::new(object).spec(), FieldPath::new("spec"));
    let mut errors = bounded(
        spec.selectors(),
        MAX_SELECTORS,
        &path.child("selectors"),
        selector,
    );
    let path = path.child("config");
    errors.extend(bounded(
        spec.config(),
        MAX_CONFIGURATIONS,
        &path,
        |config, path| opaque(config.opaque(), path),
    ));
    errors
}

pub(super) fn claim(object: &Value) -> ErrorList {
    claim_spec(ResourceClaim::new(object).spec(), &FieldPath::new("spec"))
}

pub(super) fn template(object: &Value) -> ErrorList {
    let spec = ResourceClaimTemplate::new(object).spec().spec();
    claim_spec(spec, &FieldPath::new("spec.spec"))
}

/// Validates each item of a list, or only reports its length if that is above `max`.
fn bounded<'a, T: Read<'a>, E: IntoIterator<Item = FieldError>>(
    list: List<'a, T>,
    max: usize,
    path: &FieldPath,
    validate: impl Fn(T, &FieldPath) -> E,
) -> ErrorList {
    match check::at_most(list.len(), max, path) {
        Some(error) => vec![error],
        None => check::each(list, path, validate),
    }
}

fn claim_spec(spec: ResourceClaimSpec<'_>, path: &FieldPath) -> ErrorList {
    let (devices, path) = (spec.devices(), path.child("devices"));
    let names = request_names(devices);
    let at = path.child("requests");
    let mut errors = bounded(devices.requests(), MAX_REQUESTS, &at, request);
    errors.extend(check::duplicates(
        devices.requests().iter().map(|request| request.name()),
        &at,
    ));
    let validate = |item, path: &FieldPath| constraint(item, path, &names);
    errors.extend(bounded(
        devices.constraints(),
        MAX_REQUESTS,
        &path.child("constraints"),
        validate,
    ));
    let path = path.child("config");
    errors.extend(bounded(
        devices.config(),
        MAX_CONFIGURATIONS,
        &path,
        |config, path| {
            let mut errors = references(config.requests(), path, &names);
            errors.extend(opaque(config.opaque(), path));
            errors
        },
    ));
    errors
}

/// Returns the names of all requests and subrequests, such as `gpu` and `gpu/large`.
fn request_names(devices: DeviceClaim<'_>) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for request in devices.requests() {
        let name = request.name();
        names.insert(name.to_owned());
        names.extend(
            request
                .first_available()
                .iter()
                .map(|one| format!("{name}/{}", one.name())),
        );
    }
    names
}

fn references(requests: List<'_, &str>, path: &FieldPath, names: &BTreeSet<String>) -> ErrorList {
    let path = path.child("requests");
    let mut errors = bounded(requests, MAX_REQUESTS, &path, |name, path| {
        reference(name, path, names)
    });
    errors.extend(check::duplicates(requests, &path));
    errors
}

fn reference(request: &str, path: &FieldPath, names: &BTreeSet<String>) -> Option<FieldError> {
    (!names.contains(request)).then(|| FieldError::invalid(path, request, NOT_A_REQUEST))
}

fn request(request: DeviceRequest<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::label(request.name(), &path.child("name"));
    let alternatives = request.first_available();
    match (request.exactly().present(), alternatives.is_empty()) {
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
            let path = path.child("firstAvailable");
            errors.extend(bounded(alternatives, MAX_ALTERNATIVES, &path, |one, path| {
                let mut errors = check::label(one.name(), &path.child("name"));
                errors.extend(device_request(one.cast(), path));
                errors
            }));
            errors.extend(check::duplicates(
                alternatives.iter().map(|one| one.name()),
                &path,
            ));
        }
    }
    errors
}

fn device_request(request: ExactDeviceRequest<'_>, path: &FieldPath) -> ErrorList {
    let class = request.device_class_name();
    let mut errors = check::non_empty(class, &path.child("deviceClassName"), check::subdomain);
    errors.extend(bounded(
        request.selectors(),
        MAX_SELECTORS,
        &path.child("selectors"),
        selector,
    ));
    let count = request.count();
    match request.allocation_mode() {
        "All" if count != 0 => {
            let why = "must not be specified when allocationMode is 'All'";
            errors.push(FieldError::invalid(&path.child("count"), count, why));
        }
        "ExactCount" if count <= 0 => {
            let why = "must be greater than zero";
            errors.push(FieldError::invalid(&path.child("count"), count, why));
        }
        mode => errors.extend(check::supported(mode, &path.child("allocationMode"), &MODES)),
    }
    errors
}

fn selector(selector: DeviceSelector<'_>, path: &FieldPath) -> Option<FieldError> {
    match selector.cel().present() {
        Some(cel) => expression_error(cel.expression(), &path.child("cel.expression")),
        None => Some(FieldError::required(&path.child("cel"), "")),
    }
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

fn constraint(constraint: DeviceConstraint<'_>, path: &FieldPath, names: &BTreeSet<String>) -> ErrorList {
    let mut errors = references(constraint.requests(), path, names);
    match [constraint.match_attribute(), constraint.distinct_attribute()].map(Option::unwrap_or_default) {
        ["", ""] => {
            let why = "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required";
            errors.push(FieldError::required(path, why));
        }
        [attribute, ""] => errors.extend(fully_qualified_name(attribute, &path.child("matchAttribute"))),
        ["", attribute] => errors.extend(fully_qualified_name(attribute, &path.child("distinctAttribute"))),
        [_, _] => {
            let why = "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required, but multiple fields are set";
            errors.push(FieldError::invalid(path, Value::Null, why));
        }
    }
    errors
}

fn opaque(opaque: OpaqueDeviceConfiguration<'_>, path: &FieldPath) -> ErrorList {
    let path = path.child("opaque");
    if !opaque.is_set() {
        return vec![FieldError::required(&path, "")];
    }
    let mut errors = storage::driver_name(opaque.driver(), &path.child("driver"));
    let parameters = path.child("parameters");
    match opaque.parameters() {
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

fn fully_qualified_name(name: &str, path: &FieldPath) -> ErrorList {
    let mut errors = qualified_name(name, path);
    if !name.contains('/') {
        let why = "a fully qualified name must be a domain and a name separated by a slash";
        errors.push(FieldError::invalid(path, name, why));
    }
    errors
}

/// Validates an attribute or capacity name: `ID` or `DOMAIN/ID`.
fn qualified_name(name: &str, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let id = match name.split_once('/') {
        Some(("", _)) => return vec![FieldError::invalid(path, "", "the domain must not be empty")],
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
    let (new, old) = (ResourceClaim::new(new), ResourceClaim::new(old));
    let (users, path) = (new.status().reserved_for(), FieldPath::new("status.reservedFor"));
    let mut errors = bounded(users, MAX_USERS, &path, |user, path| {
        check::all_required(user, &[Consumer::RESOURCE, Consumer::NAME, Consumer::UID], path)
    });
    errors.extend(check::duplicates(users.iter().map(|user| user.uid()), &path));
    let (allocation, known) = (new.status().allocation(), old.status().reserved_for().as_slice());
    let is_deleted = new.metadata().deletion_timestamp().is_some();
    if !users.is_empty() && !allocation.is_set() {
        let why = "may not be specified when `allocated` is not set";
        errors.push(FieldError::forbidden(&path, why));
    } else if is_deleted && users.as_slice().iter().any(|user| !known.contains(user)) {
        let why = "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
        errors.push(FieldError::forbidden(&path, why));
    }
    let (field, path) = (ResourceClaimStatus::ALLOCATION, FieldPath::new("status"));
    if allocation.is_set() {
        errors.extend(if old.status().has(field) {
            check::immutable(new.status(), old.status(), &[field], &path)
        } else {
            allocation_errors(
                allocation,
                &request_names(new.spec().devices()),
                &path.child(field),
            )
        });
    }
    errors
}

fn allocation_errors(
    allocation: AllocationResult<'_>,
    names: &BTreeSet<String>,
    path: &FieldPath,
) -> ErrorList {
    let (devices, at) = (allocation.devices(), path.child("devices.results"));
    let mut errors = bounded(devices.results(), MAX_RESULTS, &at, |result, path| {
        let mut errors = Vec::from_iter(reference(result.request(), &path.child("request"), names));
        errors.extend(storage::driver_name(result.driver(), &path.child("driver")));
        errors.extend(check::non_empty(result.pool(), &path.child("pool"), pool_name));
        errors.extend(check::label(result.device(), &path.child("device")));
        errors
    });
    let (max, at) = (2 * MAX_CONFIGURATIONS, path.child("devices.config"));
    errors.extend(bounded(devices.config(), max, &at, |config, path| {
        let mut errors = references(config.requests(), path, names);
        let field = DeviceAllocationConfiguration::SOURCE;
        errors.extend(check::optional_one_of(
            config,
            field,
            path,
            &["FromClaim", "FromClass"],
        ));
        errors.extend(opaque(config.opaque(), path));
        errors
    }));
    if let Some(selector) = allocation.node_selector().raw() {
        errors.extend(pod::node_selector(selector, &path.child("nodeSelector")));
    }
    errors
}

fn pool_name(pool: &str, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if pool.len() > MAX_POOL {
        errors.push(FieldError::too_long(path, MAX_POOL));
    }
    errors.extend(pool.split('/').flat_map(|part| check::subdomain(part, path)));
    errors
}

pub(super) fn slice(object: &Value) -> ErrorList {
    let (spec, path) = (ResourceSlice::new(object).spec(), FieldPath::new("spec"));
    let mut errors = storage::driver_name(spec.driver(), &path.child("driver"));
    let (pool, at) = (spec.pool(), path.child("pool"));
    errors.extend(check::non_empty(pool.name(), &at.child("name"), pool_name));
    if let count @ ..=0 = pool.resource_slice_count() {
        let why = "must be greater than zero";
        errors.push(FieldError::invalid(&at.child("resourceSliceCount"), count, why));
    }
    errors.extend(check::not_negative(pool, &[ResourcePool::GENERATION], &at));
    let fields = [
        SliceSpec::NODE_NAME,
        SliceSpec::NODE_SELECTOR,
        SliceSpec::ALL_NODES,
        SliceSpec::PER_DEVICE_NODE_SELECTION,
    ];
    let why = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
    errors.extend(node_selection(spec, &path, &fields, why));
    let devices = spec.devices();
    if !devices.is_empty() && !spec.shared_counters().is_empty() {
        let why = "only one of `sharedCounters` or `devices` is allowed";
        errors.push(FieldError::invalid(&path, "", why));
    }
    let is_plain = |device: Device<'_>| device.taints().is_empty() && device.consumes_counters().is_empty();
    let max = if devices.iter().all(is_plain) {
        MAX_DEVICES
    } else {
        MAX_ADVANCED_DEVICES
    };
    let by_device = spec.per_device_node_selection() == Some(true);
    let path = path.child("devices");
    errors.extend(bounded(devices, max, &path, |item, path| {
        device(item, path, by_device)
    }));
    errors.extend(check::duplicates(
        devices.iter().map(|device| device.name()),
        &path,
    ));
    errors
}

/// Checks that exactly one of the node selection `fields` is set, and that it is valid.
fn node_selection<'a, V: View<'a>>(holder: V, path: &FieldPath, fields: &[Field<V>], why: &str) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut set = 0;
    for &field in fields {
        let Some(value) = holder.get(field) else {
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
                let terms = NodeSelector::new(value).node_selector_terms().as_slice();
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

fn device(device: Device<'_>, path: &FieldPath, selects_nodes: bool) -> ErrorList {
    let mut errors = check::label(device.name(), &path.child("name"));
    let count = device.attributes().len() + device.capacity().len();
    if count > MAX_PROPERTIES {
        let why = format!("the total number of attributes and capacities must not exceed {MAX_PROPERTIES}");
        errors.push(FieldError::invalid(path, count, why));
    }
    for (name, value) in device.attributes().iter() {
        let path = path.child("attributes");
        errors.extend(qualified_name(name, &path));
        errors.extend(attribute(value, &path.key(name)));
    }
    for (name, capacity) in device.capacity().iter() {
        let path = path.child("capacity");
        errors.extend(qualified_name(name, &path));
        let amount = capacity.value().unwrap_or(&Value::Null);
        errors.extend(check::quantity(amount, &path.key(name).child("value")).err());
    }
    for (taint, path) in check::items(device.taints(), &path.child("taints")) {
        errors.extend(check::qualified_name(taint.key(), &path.child("key")));
        let effects = ["NoExecute", "NoSchedule", "None"];
        errors.extend(check::required(taint, DeviceTaint::EFFECT, &path));
        errors.extend(check::optional_one_of(
            taint,
            DeviceTaint::EFFECT,
            &path,
            &effects,
        ));
    }
    let fields = [Device::NODE_NAME, Device::NODE_SELECTOR, Device::ALL_NODES];
    if selects_nodes {
        let why = "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is \
                   set to true in the ResourceSlice spec";
        errors.extend(node_selection(device, path, &fields, why));
    } else if fields.iter().any(|&field| device.has(field)) {
        let why = "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to true in \
                   the ResourceSlice spec";
        errors.push(FieldError::invalid(path, Value::Null, why));
    }
    errors
}

fn attribute(attribute: DeviceAttribute<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let values = attribute.raw().and_then(Value::as_object).into_iter().flatten();
    if values.filter(|(_, value)| !value.is_null()).count() != 1 {
        errors.push(FieldError::invalid(path, attribute.raw().cloned(), ONE_VALUE));
    }
    for field in [DeviceAttribute::STRING, DeviceAttribute::VERSION] {
        if attribute.get_as::<&str>(field).len() > MAX_VALUE {
            errors.push(FieldError::too_long(&path.child(field), MAX_VALUE));
        }
    }
    if let Some(version) = attribute
        .version()
        .filter(|version| !apiserver_cel::is_version(version))
    {
        let why = "must be a string compatible with semver.org spec 2.0.0";
        errors.push(FieldError::invalid(&path.child("version"), version, why));
    }
    errors
}

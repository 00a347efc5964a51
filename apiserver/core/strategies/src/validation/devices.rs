//! Validates DeviceClasses and the specs of ResourceClaims, and has the checks that all DRA kinds share
//! (`pkg/apis/resource/validation`).

mod capacity;
mod slice;
mod status;

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::names;
use jsontree::Value;
use kubecel::{CompileError, Env, Program, SELECTOR_BUDGET, Type, device_env};
use kuberules::well_known::POD_CLAIM_NAME;
use kubeview::resource_v1::{
    DeviceClaim, DeviceClass, DeviceConstraint, DeviceRequest, DeviceSelector, DeviceToleration,
    ExactDeviceRequest, OpaqueDeviceConfiguration, ResourceClaim, ResourceClaimSpec, ResourceClaimTemplate,
};
use kubeview::{List, Read, View};

use super::{check, storage};

pub(super) use slice::{slice, slice_update};
pub(crate) use status::device_id;
pub(super) use status::{claim_status, claim_status_update};

const MAX_REQUESTS: usize = 32;
const MAX_SELECTORS: usize = 32;
const MAX_ALTERNATIVES: usize = 8;
const MAX_CONFIGURATIONS: usize = 32;
const MAX_EXPRESSION: usize = 10 * 1024;
const MAX_PARAMETERS: usize = 10 * 1024;
const MAX_BINDING_CONDITIONS: usize = 4;
const MAX_POOL: usize = 253;
const MAX_ID: usize = 32;
const MODES: [&str; 2] = ["All", "ExactCount"];
const NOT_A_REQUEST: &str =
    "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";
const EFFECTS: [&str; 3] = ["NoExecute", "NoSchedule", "None"];

/// Compiles a selector, as a new expression or as a stored one.
type Compile = fn(&Env, &str) -> Result<Program, CompileError>;

pub(super) fn class(object: &Value) -> ErrorList {
    let spec = DeviceClass::new(object).spec();
    let path = FieldPath::new("spec");
    let mut errors = bounded(
        spec.selectors(),
        MAX_SELECTORS,
        &path.child("selectors"),
        |item, path| selector(item, path, Env::compile_new),
    );
    let path = path.child("config");
    errors.extend(bounded(
        spec.config(),
        MAX_CONFIGURATIONS,
        &path,
        |config, path| opaque(config.opaque(), path),
    ));
    if let Some(name) = spec
        .extended_resource_name()
        .filter(|name| !names::is_extended_resource(name))
    {
        let path = FieldPath::new("spec.extendedResourceName");
        errors.push(FieldError::invalid(
            &path,
            name,
            "must be a valid extended resource name",
        ));
    }
    errors
}

pub(super) fn claim(object: &Value) -> ErrorList {
    let claim = ResourceClaim::new(object);
    // A generated claim has the selectors of a stored template, which may break newer rules.
    let is_generated = claim.metadata().annotations().get(POD_CLAIM_NAME).is_some();
    let compile: Compile = if is_generated {
        Env::compile
    } else {
        Env::compile_new
    };
    claim_spec(claim.spec(), &FieldPath::new("spec"), compile)
}

pub(super) fn template(object: &Value) -> ErrorList {
    let template = ResourceClaimTemplate::new(object).spec();
    let mut errors = check::template_metadata(template.metadata(), &FieldPath::new("spec.metadata"));
    errors.extend(claim_spec(
        template.spec(),
        &FieldPath::new("spec.spec"),
        Env::compile_new,
    ));
    errors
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

/// Like [`bounded`], and also checks that the items have different keys.
fn bounded_set<'a, T: Read<'a>, E: IntoIterator<Item = FieldError>>(
    list: List<'a, T>,
    max: usize,
    path: &FieldPath,
    key: impl Fn(T) -> &'a str,
    validate: impl Fn(T, &FieldPath) -> E,
) -> ErrorList {
    let mut errors = bounded(list, max, path, validate);
    if list.len() <= max {
        errors.extend(check::duplicates(list.iter().map(key), path));
    }
    errors
}

fn claim_spec(spec: ResourceClaimSpec<'_>, path: &FieldPath, compile: Compile) -> ErrorList {
    let devices = spec.devices();
    let path = path.child("devices");
    let names = request_names(devices);
    let at = path.child("requests");
    let mut errors = bounded_set(
        devices.requests(),
        MAX_REQUESTS,
        &at,
        DeviceRequest::name,
        |item, path| request(item, path, compile),
    );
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
    bounded_set(
        requests,
        MAX_REQUESTS,
        &path.child("requests"),
        |name| name,
        |name, path| reference(name, path, names),
    )
}

fn reference(request: &str, path: &FieldPath, names: &BTreeSet<String>) -> Option<FieldError> {
    (!names.contains(request)).then(|| FieldError::invalid(path, request, NOT_A_REQUEST))
}

fn request(request: DeviceRequest<'_>, path: &FieldPath, compile: Compile) -> ErrorList {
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
        (Some(exactly), true) => errors.extend(device_request(exactly, &path.child("exactly"), compile)),
        (None, false) => {
            let path = path.child("firstAvailable");
            errors.extend(bounded_set(
                alternatives,
                MAX_ALTERNATIVES,
                &path,
                |one| one.name(),
                |one, path| {
                    let mut errors = check::label(one.name(), &path.child("name"));
                    errors.extend(device_request(one.cast(), path, compile));
                    errors
                },
            ));
        }
    }
    errors
}

fn device_request(request: ExactDeviceRequest<'_>, path: &FieldPath, compile: Compile) -> ErrorList {
    let class = request.device_class_name();
    let mut errors = check::non_empty(class, &path.child("deviceClassName"), check::subdomain);
    errors.extend(bounded(
        request.selectors(),
        MAX_SELECTORS,
        &path.child("selectors"),
        |item, path| selector(item, path, compile),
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
    errors.extend(check::each(
        request.tolerations(),
        &path.child("tolerations"),
        toleration,
    ));
    errors
}

fn toleration(toleration: DeviceToleration<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::unless_empty(toleration.key(), &path.child("key"), check::qualified_name);
    errors.extend(check::one_of(
        toleration,
        DeviceToleration::OPERATOR,
        path,
        &["Equal", "Exists"],
    ));
    let value = toleration.value();
    let at = path.child("value");
    match toleration.operator() {
        "Exists" if !value.is_empty() => errors.push(FieldError::invalid(
            &at,
            value,
            "must be empty for operator `Exists`",
        )),
        "Equal" => errors.extend(check::label_value(value, &at)),
        _ => {}
    }
    if !toleration.effect().is_empty() {
        errors.extend(check::supported(
            toleration.effect(),
            &path.child("effect"),
            &EFFECTS,
        ));
    }
    errors
}

/// Validates `bindingConditions` and `bindingFailureConditions` of a device or an allocation.
fn binding_conditions(ready: List<'_, &str>, failed: List<'_, &str>, path: &FieldPath) -> ErrorList {
    const FIELDS: [&str; 2] = ["bindingConditions", "bindingFailureConditions"];
    let mut errors = ErrorList::new();
    for (list, field, other, other_field) in [
        (ready, FIELDS[0], failed, FIELDS[1]),
        (failed, FIELDS[1], ready, FIELDS[0]),
    ] {
        let path = path.child(field);
        errors.extend(bounded(
            list,
            MAX_BINDING_CONDITIONS,
            &path,
            check::qualified_name,
        ));
        errors.extend(check::duplicates(list, &path));
        if list.is_empty() && !other.is_empty() {
            errors.push(FieldError::invalid(
                &path,
                Value::Null,
                format!("{field} are required to use {other_field}"),
            ));
        }
    }
    let ready: BTreeSet<_> = ready.into_iter().collect();
    errors.extend(check::each(failed, &path.child(FIELDS[1]), |name, path| {
        let why = "bindingFailureConditions must not overlap with bindingConditions";
        ready.contains(name).then(|| FieldError::invalid(path, name, why))
    }));
    errors
}

fn selector(selector: DeviceSelector<'_>, path: &FieldPath, compile: Compile) -> Option<FieldError> {
    match selector.cel().present() {
        Some(cel) => expression_error(cel.expression(), &path.child("cel.expression"), compile),
        None => Some(FieldError::required(&path.child("cel"), "")),
    }
}

fn expression_error(expression: &str, path: &FieldPath, compile: Compile) -> Option<FieldError> {
    if expression.len() > MAX_EXPRESSION {
        return Some(FieldError::too_long(path, MAX_EXPRESSION));
    }
    let env = device_env();
    let program = match compile(&env, expression) {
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
    match (constraint.match_attribute(), constraint.distinct_attribute()) {
        (Some(attribute), _) => errors.extend(fully_qualified_name(attribute, &path.child("matchAttribute"))),
        (None, Some(attribute)) => {
            errors.extend(fully_qualified_name(attribute, &path.child("distinctAttribute")))
        }
        (None, None) => {
            let why = "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required";
            errors.push(FieldError::required(path, why));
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
    errors.extend(raw_object(opaque.parameters(), &path.child("parameters")));
    errors
}

/// Validates a driver's own data, which must be a JSON object (`validateRawExtension`).
fn raw_object(value: Option<&Value>, path: &FieldPath) -> Option<FieldError> {
    let Some(value) = value else {
        return Some(FieldError::required(path, ""));
    };
    check::max_bytes(&value.to_string(), MAX_PARAMETERS, path).or_else(|| {
        (!value.is_object())
            .then(|| FieldError::invalid(path, "<value omitted>", "must be a valid JSON object"))
    })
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
        // Upstream doesn't check names with several slashes.
        Some((_, id)) if id.contains('/') => return errors,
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

fn pool_name(pool: &str, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if pool.len() > MAX_POOL {
        errors.push(FieldError::too_long(path, MAX_POOL));
    }
    errors.extend(pool.split('/').flat_map(|part| check::subdomain(part, path)));
    errors
}

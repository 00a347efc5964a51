//! Validates ResourceSlices (`validateResourceSliceSpec`).

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::resource_v1::{
    Counter, CounterSet, Device, DeviceAttribute, DeviceCounterConsumption, DeviceTaint, ResourcePool,
    ResourceSlice, ResourceSliceSpec as SliceSpec,
};
use kubeview::{Field, Map, View};

use super::{EFFECTS, binding_conditions, bounded, bounded_set, capacity, pool_name, qualified_name};
use crate::validation::{check, pod, storage};

const MAX_DEVICES: usize = 128;
/// The most devices in a ResourceSlice if any of them has taints or consumes counters.
const MAX_ADVANCED_DEVICES: usize = 64;
const MAX_PROPERTIES: usize = 32;
const MAX_VALUE: usize = 64;
const MAX_TAINTS: usize = 16;
const MAX_COUNTER_SETS: usize = 8;
const MAX_CONSUMPTIONS: usize = 2;
const MAX_COUNTERS: usize = 32;
const ONE_VALUE: &str = "exactly one value must be specified";

pub(in crate::validation) fn slice(object: &Value) -> ErrorList {
    let spec = ResourceSlice::new(object).spec();
    let path = FieldPath::new("spec");
    let mut errors = storage::driver_name(spec.driver(), &path.child("driver"));
    let pool = spec.pool();
    let at = path.child("pool");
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
    let terms = spec.node_selector().node_selector_terms();
    if spec.node_selector().is_set() && terms.len() != 1 {
        let why = "must have exactly one node selector term";
        errors.push(FieldError::invalid(
            &path.child("nodeSelector.nodeSelectorTerms"),
            terms.as_slice(),
            why,
        ));
    }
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
    errors.extend(bounded_set(
        devices,
        max,
        &path.child("devices"),
        Device::name,
        |item, path| device(item, path, by_device),
    ));
    let sets = spec.shared_counters();
    let path = path.child("sharedCounters");
    errors.extend(bounded_set(
        sets,
        MAX_COUNTER_SETS,
        &path,
        CounterSet::name,
        counter_set,
    ));
    errors
}

pub(in crate::validation) fn slice_update(new: &Value, old: &Value) -> ErrorList {
    let [new, old] = [new, old].map(|slice| ResourceSlice::new(slice).spec());
    let path = FieldPath::new("spec");
    let mut errors = check::immutable(new.pool(), old.pool(), &[ResourcePool::NAME], &path.child("pool"));
    errors.extend(check::immutable(
        new,
        old,
        &[SliceSpec::DRIVER, SliceSpec::NODE_NAME],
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
            Value::Object(_) => errors.extend(pod::node_selector(value, &path)),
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
    let is_shared = device.allow_multiple_allocations() == Some(true);
    for (name, amount) in device.capacity().iter() {
        let path = path.child("capacity");
        errors.extend(qualified_name(name, &path));
        errors.extend(capacity::request_policy(
            amount,
            is_shared,
            &path.key(name).child("requestPolicy"),
        ));
    }
    errors.extend(bounded(device.taints(), MAX_TAINTS, &path.child("taints"), taint));
    let list = device.consumes_counters();
    let at = path.child("consumesCounters");
    errors.extend(bounded_set(
        list,
        MAX_CONSUMPTIONS,
        &at,
        DeviceCounterConsumption::counter_set,
        |used, path| {
            let mut errors = check::non_empty(used.counter_set(), &path.child("counterSet"), check::label);
            errors.extend(counters(used.counters(), &path.child("counters")));
            errors
        },
    ));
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
    errors.extend(binding_conditions(
        device.binding_conditions(),
        device.binding_failure_conditions(),
        path,
    ));
    errors
}

fn taint(taint: DeviceTaint<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::qualified_name(taint.key(), &path.child("key"));
    errors.extend(check::label_value(taint.value(), &path.child("value")));
    errors.extend(check::one_of(taint, DeviceTaint::EFFECT, path, &EFFECTS));
    errors
}

fn counter_set(set: CounterSet<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::non_empty(set.name(), &path.child("name"), check::label);
    errors.extend(counters(set.counters(), &path.child("counters")));
    errors
}

fn counters(counters: Map<'_, Counter<'_>>, path: &FieldPath) -> ErrorList {
    match counters.len() {
        0 => vec![FieldError::required(path, "")],
        1..=MAX_COUNTERS => counters
            .keys()
            .flat_map(|name| check::label(name, path))
            .collect(),
        count => vec![FieldError::too_many(path, count, MAX_COUNTERS)],
    }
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
        .filter(|version| !kubecel::is_version(version))
    {
        let why = "must be a string compatible with semver.org spec 2.0.0";
        errors.push(FieldError::invalid(&path.child("version"), version, why));
    }
    errors
}

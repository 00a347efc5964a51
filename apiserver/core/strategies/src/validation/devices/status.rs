//! Validates the status of ResourceClaims (`validateResourceClaimStatusUpdate`).

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::View;
use kubeview::resource_v1::{
    AllocatedDeviceStatus, AllocationResult, DeviceAllocationConfiguration, NetworkDeviceData, ResourceClaim,
    ResourceClaimConsumerReference as Consumer, ResourceClaimStatus,
};

use super::{
    MAX_CONFIGURATIONS, binding_conditions, bounded, bounded_set, opaque, pool_name, raw_object, reference,
    references, request_names,
};
use crate::validation::{check, pod, storage};

const MAX_USERS: usize = 256;
const MAX_RESULTS: usize = 32;
const MAX_CONDITIONS: usize = 8;
const MAX_INTERFACE_NAME: usize = 256;
const MAX_HARDWARE_ADDRESS: usize = 128;
const MAX_IPS: usize = 16;

/// Returns the driver, pool, name and share ID of a device. An allocation result has the same fields.
pub(crate) fn device_id(device: AllocatedDeviceStatus<'_>) -> [&str; 4] {
    [
        device.driver(),
        device.pool(),
        device.device(),
        device.share_id().unwrap_or(""),
    ]
}

pub(in crate::validation) fn claim_status(object: &Value) -> ErrorList {
    let claim = ResourceClaim::new(object);
    let status = claim.status();
    let path = FieldPath::new("status.reservedFor");
    let mut errors = bounded_set(
        status.reserved_for(),
        MAX_USERS,
        &path,
        Consumer::uid,
        |user, path| check::all_required(user, &[Consumer::RESOURCE, Consumer::NAME, Consumer::UID], path),
    );
    if !status.allocation().is_set() && !status.reserved_for().is_empty() {
        errors.push(FieldError::forbidden(
            &path,
            "may not be specified when `allocated` is not set",
        ));
    }
    let results = status.allocation().devices().results().iter();
    let allocated: BTreeSet<_> = results.map(|result| device_id(result.cast())).collect();
    let mut seen = BTreeSet::new();
    for (device, path) in check::items(status.devices(), &FieldPath::new("status.devices")) {
        errors.extend(device_status(device, &path));
        let id = device_id(device);
        if !allocated.contains(&id) {
            errors.push(FieldError::invalid(
                &path,
                id[..3].join("/"),
                "must be an allocated device in the claim",
            ));
        }
        if !seen.insert(id) {
            errors.push(FieldError::duplicate(&path, id[..3].join("/")));
        }
    }
    errors
}

/// Validates a new allocation. An existing one can't be modified, and a claim that is being deleted can't get
/// new reservations.
pub(in crate::validation) fn claim_status_update(new: &Value, old: &Value) -> ErrorList {
    let claim = ResourceClaim::new(new);
    let is_deleted = claim.metadata().deletion_timestamp().is_some();
    let [new, old] = [new, old].map(|claim| ResourceClaim::new(claim).status());
    let mut errors = ErrorList::new();
    let path = FieldPath::new("status");
    if !new.allocation().is_set() {
        return errors;
    }
    let known = old.reserved_for().as_slice();
    if is_deleted
        && new
            .reserved_for()
            .as_slice()
            .iter()
            .any(|user| !known.contains(user))
    {
        let why = "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
        errors.push(FieldError::forbidden(&path.child("reservedFor"), why));
    }
    if old.allocation().is_set() {
        errors.extend(check::immutable(
            new,
            old,
            &[ResourceClaimStatus::ALLOCATION],
            &path,
        ));
    } else {
        let names = request_names(claim.spec().devices());
        errors.extend(allocation_errors(
            new.allocation(),
            &names,
            &path.child("allocation"),
        ));
    }
    errors
}

fn identity(device: AllocatedDeviceStatus<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = storage::driver_name(device.driver(), &path.child("driver"));
    errors.extend(check::non_empty(device.pool(), &path.child("pool"), pool_name));
    errors.extend(check::label(device.device(), &path.child("device")));
    if let Some(id) = device.share_id().filter(|id| !is_uuid(id)) {
        let why = "uid must be in RFC 4122 normalized form, `xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx` with lowercase \
                   hexadecimal characters";
        errors.push(FieldError::invalid(&path.child("shareID"), id, why));
    }
    errors
}

fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text
            .bytes()
            .all(|c| matches!(c, b'0'..=b'9' | b'a'..=b'f' | b'-'))
}

fn device_status(device: AllocatedDeviceStatus<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = identity(device, path);
    let at = path.child("conditions");
    errors.extend(check::at_most(device.conditions().len(), MAX_CONDITIONS, &at));
    errors.extend(check::conditions(device.conditions(), &at));
    if device.data().is_some() {
        errors.extend(raw_object(device.data(), &path.child("data")));
    }
    errors.extend(network(device.network_data(), &path.child("networkData")));
    errors
}

fn network(data: NetworkDeviceData<'_>, path: &FieldPath) -> ErrorList {
    let mut errors: Vec<_> = check::max_bytes(
        data.interface_name(),
        MAX_INTERFACE_NAME,
        &path.child("interfaceName"),
    )
    .into_iter()
    .collect();
    errors.extend(check::max_bytes(
        data.hardware_address(),
        MAX_HARDWARE_ADDRESS,
        &path.child("hardwareAddress"),
    ));
    errors.extend(bounded_set(
        data.ips(),
        MAX_IPS,
        &path.child("ips"),
        |ip| ip,
        check::interface_address,
    ));
    errors
}

fn allocation_errors(
    allocation: AllocationResult<'_>,
    names: &BTreeSet<String>,
    path: &FieldPath,
) -> ErrorList {
    let devices = allocation.devices();
    let at = path.child("devices.results");
    let mut errors = bounded(devices.results(), MAX_RESULTS, &at, |result, path| {
        let mut errors: Vec<_> = reference(result.request(), &path.child("request"), names)
            .into_iter()
            .collect();
        errors.extend(identity(result.cast(), path));
        errors.extend(binding_conditions(
            result.binding_conditions(),
            result.binding_failure_conditions(),
            path,
        ));
        errors
    });
    let max = 2 * MAX_CONFIGURATIONS;
    let at = path.child("devices.config");
    errors.extend(bounded(devices.config(), max, &at, |config, path| {
        let mut errors = references(config.requests(), path, names);
        let field = DeviceAllocationConfiguration::SOURCE;
        errors.extend(check::one_of(config, field, path, &["FromClaim", "FromClass"]));
        errors.extend(opaque(config.opaque(), path));
        errors
    }));
    if let Some(selector) = allocation.node_selector().raw() {
        errors.extend(pod::node_selector(selector, &path.child("nodeSelector")));
    }
    errors
}

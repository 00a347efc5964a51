//! Defaults of DRA ResourceClaims and ResourceSlices (`pkg/apis/resource/v1/defaults.go`, 1.36).

use jsontree::Value;
use kubeview::resource_v1::{
    Counter, CounterSet, Device, DeviceCounterConsumption, DeviceToleration, ExactDeviceRequest,
    ResourceClaim, ResourceClaimSpec, ResourceSlice,
};
use kubeview::{Edit, Items, View};

pub(super) fn claim(object: &mut Value) {
    let mut claim = ResourceClaim::edit(object);
    claim_spec(claim.spec());
    for mut result in claim.status().allocation().devices().results() {
        tolerations(result.tolerations());
    }
}

fn tolerations(list: Items<'_, DeviceToleration<'static>>) {
    for mut toleration in list {
        toleration.operator().set_if_zero("Equal");
    }
}

/// Defaults the spec of a ResourceClaim, which may be inside a template.
pub(super) fn claim_spec(mut spec: Edit<'_, ResourceClaimSpec<'static>>) {
    for mut request in spec.devices().requests() {
        request.exactly().present().into_iter().for_each(amount);
        request.first_available().map(Edit::cast).for_each(amount);
    }
}

/// Defaults a device request to exactly one device.
fn amount(mut request: Edit<'_, ExactDeviceRequest<'static>>) {
    tolerations(request.tolerations());
    request.allocation_mode().set_if_zero("ExactCount");
    if request.view().allocation_mode() == "ExactCount" {
        request.count().set_if_zero(1);
    }
}

/// Sets missing capacities and counters to zero, as Go does when it decodes them.
pub(super) fn slice(object: &mut Value) {
    // A capacity has the field of a counter.
    let fill = |amounts: Option<&mut Value>| {
        for amount in amounts
            .and_then(Value::as_object_mut)
            .into_iter()
            .flat_map(|amounts| amounts.values_mut())
        {
            Counter::edit(amount).value().set_default("0");
        }
    };
    let mut slice = ResourceSlice::edit(object);
    let mut spec = slice.spec();
    for mut set in spec.shared_counters() {
        fill(set.raw_mut(CounterSet::COUNTERS));
    }
    for mut device in spec.devices() {
        fill(device.raw_mut(Device::CAPACITY));
        for mut used in device.consumes_counters() {
            fill(used.raw_mut(DeviceCounterConsumption::COUNTERS));
        }
    }
}

/// Sets `timeAdded` on the device taints of a ResourceSlice that lack it.
pub fn set_taint_times(slice: &mut Value, now: &str) {
    for mut device in ResourceSlice::edit(slice).spec().devices() {
        for mut taint in device.taints() {
            taint.time_added().set_if_zero(now);
        }
    }
}

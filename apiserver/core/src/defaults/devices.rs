//! Defaults of DRA ResourceClaims and ResourceSlices (`pkg/apis/resource/v1/defaults.go`, 1.36).

use serde_json::Value;

use crate::tree;

/// Defaults the ResourceClaim spec at `path`, which may be inside a template.
pub(super) fn claim_spec(object: &mut Value, path: &[&str]) {
    let path = [path, &["devices", "requests"]].concat();
    for request in tree::list_mut(object, &path) {
        if let Some(exactly) = tree::at_mut(request, &["exactly"]) {
            amount(exactly);
        }
        tree::list_mut(request, &["firstAvailable"])
            .iter_mut()
            .for_each(amount);
    }
}

/// Defaults a device request to exactly one device.
fn amount(request: &mut Value) {
    tree::set_default_text(request, "allocationMode", "ExactCount");
    let is_counted = tree::text(request, &["allocationMode"]) == "ExactCount";
    if is_counted && tree::int(request, &["count"]).unwrap_or(0) == 0 {
        tree::set(request, &["count"], 1);
    }
}

/// Sets `timeAdded` on the device taints of a ResourceSlice that lack it.
pub(crate) fn set_taint_times(slice: &mut Value, now: &str) {
    for device in tree::list_mut(slice, &["spec", "devices"]) {
        for taint in tree::list_mut(device, &["taints"]) {
            tree::set_default_text(taint, "timeAdded", now);
        }
    }
}

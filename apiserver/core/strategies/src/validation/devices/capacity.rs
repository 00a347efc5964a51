//! Validates the policies for requests of a shared device's capacity (`validateRequestPolicy`).

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::View;
use kubeview::resource_v1::{CapacityRequestPolicy, CapacityRequestPolicyRange, DeviceCapacity};
use quantity::Quantity;

use crate::validation::check;

const MAX_VALUES: usize = 10;

/// Decoding has rejected malformed quantities.
fn amount(value: Option<&Value>) -> Option<Quantity> {
    Quantity::from_value(value?).ok()
}

pub(super) fn request_policy(capacity: DeviceCapacity<'_>, is_shared: bool, path: &FieldPath) -> ErrorList {
    let Some(policy) = capacity.request_policy().present() else {
        return ErrorList::new();
    };
    if !is_shared {
        return vec![FieldError::forbidden(
            path,
            "allowMultipleAllocations must be true",
        )];
    }
    let total = amount(capacity.value()).unwrap_or_default();
    let missing = |field| {
        vec![FieldError::required(
            &path.child("default"),
            format!("required when {field} is defined"),
        )]
    };
    match (
        !policy.valid_values().is_empty(),
        policy.valid_range().present(),
        amount(policy.default()),
    ) {
        (true, Some(_), _) => {
            let why = "exactly one policy can be specified, cannot specify \"validValues\" and \"validRange\" at the same time";
            vec![FieldError::forbidden(path, why)]
        }
        (true, None, Some(default)) => values(policy, default, total, &path.child("validValues")),
        (true, None, None) => missing("validValues"),
        (false, Some(given), Some(default)) => range(given, default, total, &path.child("validRange")),
        (false, Some(_), None) => missing("validRange"),
        (false, None, _) => ErrorList::new(),
    }
}

fn values(
    policy: CapacityRequestPolicy<'_>,
    default: Quantity,
    total: Quantity,
    path: &FieldPath,
) -> ErrorList {
    let values = policy.valid_values().as_slice().iter();
    let values: Vec<_> = values
        .map(|value| amount(Some(value)).unwrap_or_default())
        .collect();
    if let Some(error) = check::at_most(values.len(), MAX_VALUES, path) {
        return vec![error];
    }
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    for (i, value) in values.iter().enumerate() {
        let path = path.index(i);
        if i > 0 && values[i - 1] > *value {
            errors.push(FieldError::invalid(
                &path,
                value.to_string(),
                "values must be sorted in ascending order",
            ));
        }
        if *value > total {
            errors.push(FieldError::invalid(
                &path,
                value.to_string(),
                format!("option is larger than capacity value: {total}"),
            ));
        }
        if !seen.insert(value.value()) {
            errors.push(FieldError::duplicate(&path, value.value().to_string()));
        }
    }
    if !values.contains(&default) {
        errors.push(FieldError::invalid(
            path,
            default.to_string(),
            "default value is not valid according to the requestPolicy",
        ));
    }
    errors
}

fn range(
    range: CapacityRequestPolicyRange<'_>,
    default: Quantity,
    total: Quantity,
    path: &FieldPath,
) -> ErrorList {
    let Some(min) = amount(range.min()) else {
        return vec![FieldError::required(
            &path.child("min"),
            "required when validRange is defined",
        )];
    };
    let mut errors = ErrorList::new();
    let mut fail = |field: &str, value: Quantity, why: String| {
        errors.push(FieldError::invalid(&path.child(field), value.to_string(), why));
    };
    if min > total {
        fail("min", min, format!("min is larger than capacity value: {total}"));
    }
    if default < min {
        fail("min", default, format!("default is less than min: {min}"));
    }
    let max = amount(range.max());
    if let Some(max) = max {
        if min > max {
            fail("max", min, format!("min is larger than max: {max}"));
        }
        if max > total {
            fail("max", max, format!("max is larger than capacity value: {total}"));
        }
        if default > max {
            fail("max", default, format!("default is more than max: {max}"));
        }
    }
    if let Some(step) = amount(range.step()) {
        if min + step > total {
            fail(
                "step",
                step,
                format!("one step {} is larger than capacity value: {total}", min + step),
            );
        }
        for value in [default].into_iter().chain(max) {
            // Nothing is a multiple of a step of zero.
            if (value - min).value().checked_rem(step.value()) != Some(0) {
                fail(
                    "step",
                    value,
                    format!("value is not a multiple of a given step ({step}) from ({min})"),
                );
            }
        }
    }
    errors
}

//! Validates LimitRanges (`ValidateLimitRange` in `pkg/apis/core/validation`).

use std::collections::{BTreeMap, BTreeSet};

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::core_v1::{LimitRange, LimitRangeItem as Limit};
use kubeview::{Field, Map, View};
use quantity::Quantity;

use super::{check, pod};

/// One of the maps of quantities in an item of a LimitRange.
type Side = Field<Limit<'static>>;

const MIN: Side = Limit::MIN;
const MAX: Side = Limit::MAX;
const DEFAULT: Side = Limit::DEFAULT;
const REQUEST: Side = Limit::DEFAULT_REQUEST;
const RATIO: Side = Limit::MAX_LIMIT_REQUEST_RATIO;

pub(super) fn limit_range(object: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut kinds = BTreeSet::new();
    for (limit, path) in check::items(
        LimitRange::new(object).spec().limits(),
        &FieldPath::new("spec.limits"),
    ) {
        let kind = limit.type_();
        let problems = check::qualified_name(kind, &path.child("type"));
        let known = ["Pod", "Container", "PersistentVolumeClaim"];
        if problems.is_empty() && !kind.contains('/') && !known.contains(&kind) {
            let why = "must be a standard limit type or fully qualified";
            errors.push(FieldError::invalid(&path.child("type"), kind, why));
        }
        errors.extend(problems);
        errors.extend(check::unique(&mut kinds, kind, &path.child("type")));
        for (side, amounts) in [(DEFAULT, limit.default()), (REQUEST, limit.default_request())] {
            if kind == "Pod" && !amounts.is_empty() {
                let why = "may not be specified when `type` is 'Pod'";
                errors.push(FieldError::forbidden(&path.child(side), why));
            }
        }
        let bounded = limit.min().contains_key("storage") || limit.max().contains_key("storage");
        if kind == "PersistentVolumeClaim" && !bounded {
            let why = "either minimum or maximum storage value is required, but neither was provided";
            errors.push(FieldError::required(&path.child("limits"), why));
        }
        errors.extend(limit_amounts(limit, kind, &path));
    }
    errors
}

fn limit_amounts(limit: Limit<'_>, kind: &str, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut by_name: BTreeMap<&str, BTreeMap<&str, Quantity>> = BTreeMap::new();
    for side in [MAX, MIN, DEFAULT, REQUEST, RATIO] {
        if kind == "Pod" && [DEFAULT, REQUEST].contains(&side) {
            continue;
        }
        for (name, value) in limit.get_as::<Map<'_, &Value>>(side).iter() {
            let at = path.child(side).key(name);
            errors.extend(if matches!(kind, "Pod" | "Container") {
                pod::container_name(name, &at)
            } else {
                pod::resource_name(name, &at)
            });
            match check::quantity(value, &at) {
                Ok(amount) => drop(by_name.entry(name).or_default().insert(side.name(), amount)),
                Err(error) => errors.push(error),
            }
        }
    }
    for (name, amounts) in by_name {
        errors.extend(limit_order(name, &amounts, path));
    }
    errors
}

/// Checks that `min <= defaultRequest <= default <= max` for one resource, and validates its ratio.
fn limit_order(name: &str, amounts: &BTreeMap<&str, Quantity>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let get = |side: Side| amounts.get(side.name());
    // Each row lists: the field that must be smaller, the field that must be larger, the field to report, the
    // field whose value to report, and the names of the first two fields in the message.
    let orders = [
        (MIN, MAX, MIN, MIN, "min", "max"),
        (MIN, REQUEST, REQUEST, REQUEST, "min", "default request"),
        (REQUEST, MAX, REQUEST, REQUEST, "default request", "max"),
        (
            REQUEST,
            DEFAULT,
            REQUEST,
            REQUEST,
            "default request",
            "default limit",
        ),
        (MIN, DEFAULT, DEFAULT, MIN, "min", "default"),
        (DEFAULT, MAX, DEFAULT, MAX, "default", "max"),
    ];
    for (small, large, side, shown, small_word, large_word) in orders {
        if let (Some(a), Some(b)) = (get(small), get(large))
            && a > b
        {
            let why = format!("{small_word} value {a} is greater than {large_word} value {b}");
            let at = path.child(side).key(name);
            errors.push(FieldError::invalid(&at, amounts[shown.name()].to_string(), why));
        }
    }
    if let Some(ratio) = get(RATIO) {
        let at = path.child(RATIO).key(name);
        if *ratio < Quantity::from_int(1) {
            let why = format!("ratio {ratio} is less than 1");
            errors.push(FieldError::invalid(&at, ratio.to_string(), why));
        }
        if let (Some(min), Some(max)) = (get(MIN), get(MAX))
            && let Some(most) = quotient(*max, *min)
            && quotient(*ratio, Quantity::from_int(1)).is_some_and(|ratio| ratio > most)
        {
            let why = format!("ratio {ratio} is greater than max/min = {most:.6}");
            errors.push(FieldError::invalid(&at, ratio.to_string(), why));
        }
    }
    if let (Some(limit), Some(request)) = (get(DEFAULT), get(REQUEST))
        && limit != request
        && !pod::allows_overcommit(name)
    {
        let why = format!("default value {limit} must equal to defaultRequest value {request} in {name}");
        let at = path.child("defaultRequest").key(name);
        errors.push(FieldError::invalid(&at, request.to_string(), why));
    }
    errors
}

/// Divides two quantities as floats, as upstream does. The result is only compared and printed.
#[expect(
    clippy::cast_precision_loss,
    reason = "a ratio of amounts is an estimate, as upstream"
)]
fn quotient(a: Quantity, b: Quantity) -> Option<f64> {
    (!b.is_zero()).then(|| a.milli_value() as f64 / b.milli_value() as f64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validation::tests::texts;
    use jsontree::json;

    #[test]
    fn limits_come_in_order() {
        let limits = |limit: Value| texts(limit_range(&json!({"spec": {"limits": [limit]}})));
        let good = json!({"type": "Container", "min": {"cpu": "100m"}, "max": {"cpu": "2"}, "default": {"cpu": "1"},
            "defaultRequest": {"cpu": "500m"}, "maxLimitRequestRatio": {"cpu": "10"}});
        assert_eq!(limits(good), Vec::<String>::new());
        assert_eq!(
            limits(json!({"type": "Container", "min": {"cpu": "2"}, "max": {"cpu": "1"}})),
            ["spec.limits[0].min[cpu]: Invalid value: \"2\": min value 2 is greater than max value 1"]
        );
        assert_eq!(
            limits(json!({"type": "Pod", "default": {"cpu": "1"}})),
            ["spec.limits[0].default: Forbidden: may not be specified when `type` is 'Pod'"]
        );
    }
}

//! The LimitRanger plugin: applies default requests and limits, and enforces the bounds of LimitRanges.
//! Follows `plugin/pkg/admission/limitranger/admission.go`.

use super::pod_resources::{Amounts, Side, amounts, specified};
use super::{Context, Operation, Request};
use crate::status::ApiError;
use crate::tree;
use serde_json::Value;

/// The pod annotation that records which defaults were applied.
const ANNOTATION: &str = "kubernetes.io/limit-ranger";

pub(super) fn mutate(
    request: &Request<'_>,
    pod: &mut Value,
    context: &mut Context<'_>,
) -> Result<(), ApiError> {
    if !request.creates("", "pods") {
        return Ok(());
    }
    for range in context.objects.list("", "limitranges", request.namespace) {
        let mut filled = Vec::new();
        for (list, kind) in [("containers", "container"), ("initContainers", "init container")] {
            for container in tree::list_mut(pod, &["spec", list]) {
                for (field, defaults, word) in [
                    ("requests", "defaultRequest", "request"),
                    ("limits", "default", "limit"),
                ] {
                    let names = fill(container, field, &range, defaults);
                    if !names.is_empty() {
                        let name = tree::text(container, &["name"]);
                        filled.push(format!("{} {word} for {kind} {name}", names.join(", ")));
                    }
                }
            }
        }
        if !filled.is_empty() {
            let text = format!("LimitRanger plugin set: {}", filled.join("; "));
            tree::set(pod, &["metadata", "annotations", ANNOTATION], text);
        }
    }
    Ok(())
}

/// Applies default resources to a container and returns their names. If there are several defaults, the last one wins.
fn fill(container: &mut Value, field: &str, range: &Value, defaults: &str) -> Vec<String> {
    let defaults: std::collections::BTreeMap<&String, &Value> = items(range, "Container")
        .filter_map(|limit| tree::map(limit, &[defaults]))
        .flatten()
        .collect();
    let mut filled = Vec::new();
    for (name, amount) in defaults {
        if tree::at(container, &["resources", field, name]).is_none() {
            tree::set(container, &["resources", field, name], amount.clone());
            filled.push(name.clone());
        }
    }
    filled
}

pub(super) fn validate(
    request: &Request<'_>,
    object: Option<&Value>,
    context: &mut Context<'_>,
) -> Result<(), ApiError> {
    let Some(object) = object else { return Ok(()) };
    let resize = request.concerns("", "pods") && request.subresource == "resize";
    let pod = request.creates("", "pods") || resize;
    let claim = request.is("", "persistentvolumeclaims")
        && matches!(request.operation, Operation::Create | Operation::Update);
    let is_terminating = request
        .old
        .is_some_and(|old| tree::at(old, &["metadata", "deletionTimestamp"]).is_some());
    if !(pod || claim) || is_terminating {
        return Ok(());
    }
    let mut errors = Vec::new();
    for range in context.objects.list("", "limitranges", request.namespace) {
        if claim {
            let requested = amounts(object, &["spec", "resources", "requests"]);
            for limit in items(&range, "PersistentVolumeClaim") {
                check_claim_bounds(limit, &requested, &mut errors);
            }
            continue;
        }
        for limit in items(&range, "Container") {
            for container in ["containers", "initContainers"]
                .into_iter()
                .flat_map(|list| tree::list(object, &["spec", list]))
            {
                let requests = amounts(container, &["resources", "requests"]);
                let limits = amounts(container, &["resources", "limits"]);
                check_bounds("Container", limit, &requests, &limits, &mut errors);
            }
        }
        for limit in items(&range, "Pod") {
            let (requests, limits) = (specified(object, Side::Requests), specified(object, Side::Limits));
            check_bounds("Pod", limit, &requests, &limits, &mut errors);
        }
    }
    match errors.as_slice() {
        [] => Ok(()),
        [one] => Err(request.forbidden(one)),
        many => Err(request.forbidden(format!("[{}]", many.join(", ")))),
    }
}

fn items<'a>(range: &'a Value, kind: &'a str) -> impl Iterator<Item = &'a Value> {
    tree::list(range, &["spec", "limits"])
        .iter()
        .filter(move |limit| tree::text(limit, &["type"]) == kind)
}

/// Checks a PVC's requests against the minimum and maximum. Its limits are ignored.
fn check_claim_bounds(limit: &Value, requests: &Amounts, errors: &mut Vec<String>) {
    const KIND: &str = "PersistentVolumeClaim";
    for (name, min) in amounts(limit, &["min"]) {
        errors.extend(check_minimum(KIND, &name, min, requests, &Amounts::new()));
    }
    for (name, max) in amounts(limit, &["max"]) {
        let bound = format!("maximum {name} usage per {KIND} is {max}");
        match requests.get(&name) {
            None => errors.push(format!("{bound}.  No request is specified")),
            Some(requested) if *requested > max => {
                errors.push(format!("{bound}, but request is {requested}"))
            }
            Some(_) => {}
        }
    }
}

fn check_minimum(
    kind: &str,
    name: &str,
    min: quantity::Quantity,
    requests: &Amounts,
    limits: &Amounts,
) -> Option<String> {
    let bound = format!("minimum {name} usage per {kind} is {min}");
    match (requests.get(name), limits.get(name)) {
        (None, _) => Some(format!("{bound}.  No request is specified")),
        (Some(requested), _) if *requested < min => Some(format!("{bound}, but request is {requested}")),
        (_, Some(given)) if *given < min => Some(format!("{bound}, but limit is {given}")),
        _ => None,
    }
}

fn check_bounds(kind: &str, limit: &Value, requests: &Amounts, limits: &Amounts, errors: &mut Vec<String>) {
    for (name, min) in amounts(limit, &["min"]) {
        errors.extend(check_minimum(kind, &name, min, requests, limits));
    }
    for (name, max) in amounts(limit, &["max"]) {
        let bound = format!("maximum {name} usage per {kind} is {max}");
        errors.extend(match (limits.get(&name), requests.get(&name)) {
            (None, _) => Some(format!("{bound}.  No limit is specified")),
            (Some(given), _) if *given > max => Some(format!("{bound}, but limit is {given}")),
            (_, Some(requested)) if *requested > max => Some(format!("{bound}, but request is {requested}")),
            _ => None,
        });
    }
    for (name, ratio) in amounts(limit, &["maxLimitRequestRatio"]) {
        let bound = format!("{name} max limit to request ratio per {kind} is {ratio}");
        let some = |amounts: &Amounts| amounts.get(&name).copied().filter(|amount| !amount.is_zero());
        let (requested, given) = match (some(requests), some(limits)) {
            (None, _) => {
                errors.push(format!("{bound}, but no request is specified or request is 0"));
                continue;
            }
            (_, None) => {
                errors.push(format!("{bound}, but no limit is specified or limit is 0"));
                continue;
            }
            (Some(requested), Some(given)) => (requested, given),
        };
        // Milli-values saturate at about 8Pi, so compare larger amounts in whole units.
        let (given, requested) = match (given.milli_value(), requested.milli_value()) {
            (i64::MAX, _) | (_, i64::MAX) => (given.value(), requested.value()),
            exact => exact,
        };
        // Tests limit / request > ratio by multiplying. The product of two 64-bit numbers fits in an i128.
        let (given, requested) = (i128::from(given), i128::from(requested));
        if given * 1000 > requested * i128::from(ratio.milli_value()) {
            // Print the ratio with six decimal places, as upstream does.
            let millionths = given * 1_000_000 / requested;
            errors.push(format!(
                "{bound}, but provided ratio is {}.{:06}",
                millionths / 1_000_000,
                millionths % 1_000_000
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{check_bounds, fill};
    use crate::admission::pod_resources::{Amounts, amounts};
    use serde_json::{Value, json};

    fn judged(limit: &Value, resources: &Value) -> Vec<String> {
        let of = |side: &str| -> Amounts { amounts(resources, &[side]) };
        let mut errors = Vec::new();
        check_bounds("Container", limit, &of("requests"), &of("limits"), &mut errors);
        errors
    }

    #[test]
    fn every_bound_is_told_in_upstreams_words() {
        let bound = |field: &str, amount: &str| json!({field: {"cpu": amount}});
        let of = |request: &str, limit: &str| json!({"requests": {"cpu": request}, "limits": {"cpu": limit}});
        for (limit, resources, wanted) in [
            (
                bound("min", "1"),
                json!({}),
                "minimum cpu usage per Container is 1.  No request is specified",
            ),
            (
                bound("min", "1"),
                of("500m", "2"),
                "minimum cpu usage per Container is 1, but request is 500m",
            ),
            (
                bound("max", "1"),
                json!({}),
                "maximum cpu usage per Container is 1.  No limit is specified",
            ),
            (
                bound("max", "1"),
                of("1", "2"),
                "maximum cpu usage per Container is 1, but limit is 2",
            ),
            (
                bound("maxLimitRequestRatio", "2"),
                of("200m", "500m"),
                "cpu max limit to request ratio per Container is 2, but provided ratio is 2.500000",
            ),
            (
                bound("maxLimitRequestRatio", "2"),
                json!({"requests": {"cpu": "1"}}),
                "cpu max limit to request ratio per Container is 2, but no limit is specified or limit is 0",
            ),
        ] {
            assert_eq!(judged(&limit, &resources), [wanted]);
        }
        assert_eq!(
            judged(&bound("maxLimitRequestRatio", "2"), &of("1", "2")),
            [""; 0]
        );
    }

    #[test]
    fn defaults_fill_in_only_what_is_missing() {
        let range = json!({"spec": {"limits": [{"type": "Pod", "default": {"cpu": "9"}},
            {"type": "Container", "default": {"cpu": "1", "memory": "1Gi"}}]}});
        let mut container = json!({"name": "c", "resources": {"limits": {"cpu": "2"}}});
        assert_eq!(fill(&mut container, "limits", &range, "default"), ["memory"]);
        assert_eq!(
            container["resources"]["limits"],
            json!({"cpu": "2", "memory": "1Gi"})
        );
    }
}

//! Validates HorizontalPodAutoscalers (`pkg/apis/autoscaling/validation/validation.go`).

use std::borrow::Cow;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::{GroupVersionKind, conversion};
use jsontree::Value;
use kubeview::autoscaling_v2::{
    ContainerResourceMetricSource, CrossVersionObjectReference, HPAScalingRules, HorizontalPodAutoscaler,
    HorizontalPodAutoscalerBehavior as Behavior, HorizontalPodAutoscalerStatus as Status, MetricIdentifier,
    MetricSpec, MetricTarget, ObjectMetricSource,
};
use kubeview::{Field, View};
use quantity::Quantity;

use super::{check, pod};
use crate::validation::check::{items, supported};

const AT_LEAST_ONE: &str = "must be greater than or equal to 1";

/// Returns the autoscaler in v2, to which the paths of errors refer.
fn in_v2(object: &Value) -> Cow<'_, Value> {
    let mut object = Cow::Borrowed(object);
    if HorizontalPodAutoscaler::new(&object).api_version() == "autoscaling/v1" {
        let v2 = GroupVersionKind::new("autoscaling", "v2", "HorizontalPodAutoscaler");
        conversion::convert(object.to_mut(), &v2);
    }
    object
}

pub(super) fn status(object: &Value) -> ErrorList {
    let numbers = [Status::CURRENT_REPLICAS, Status::DESIRED_REPLICAS];
    check::not_negative(
        HorizontalPodAutoscaler::new(object).status(),
        &numbers,
        &FieldPath::new("status"),
    )
}

pub(super) fn autoscaler(object: &Value) -> ErrorList {
    let object = in_v2(object);
    let path = FieldPath::new("spec");
    let spec = HorizontalPodAutoscaler::new(&object).spec();
    let mut errors = ErrorList::new();
    let min = spec.min_replicas();
    let max = spec.max_replicas();
    if let Some(min @ ..1) = min {
        errors.push(FieldError::invalid(&path.child("minReplicas"), min, AT_LEAST_ONE));
    }
    match max {
        0 => errors.push(FieldError::required(
            &path.child("maxReplicas"),
            "must be set and greater than 0",
        )),
        ..0 => errors.push(FieldError::invalid(&path.child("maxReplicas"), max, AT_LEAST_ONE)),
        _ => {}
    }
    if Some(max) < min {
        let why = "must be greater than or equal to `minReplicas`";
        errors.push(FieldError::invalid(&path.child("maxReplicas"), max, why));
    }
    let target = spec.scale_target_ref();
    let needs_group = target.kind() != "ReplicationController";
    errors.extend(reference(target, needs_group, &path.child("scaleTargetRef")));
    let works_without_pods = |metric: MetricSpec<'_>| matches!(metric.type_(), "Object" | "External");
    if min == Some(0) && !spec.metrics().iter().any(works_without_pods) {
        let why = "must specify at least one Object or External metric to support scaling to zero replicas";
        errors.push(FieldError::forbidden(&path.child("metrics"), why));
    }
    errors.extend(check::each(spec.metrics(), &path.child("metrics"), metric_spec));
    for direction in [Behavior::SCALE_UP, Behavior::SCALE_DOWN] {
        if let Some(rules) = spec.behavior().get_as(direction) {
            errors.extend(scaling_rules(rules, &path.child("behavior").child(direction)));
        }
    }
    errors
}

fn reference(target: CrossVersionObjectReference<'_>, needs_group: bool, path: &FieldPath) -> ErrorList {
    let mut errors = check::non_empty(target.kind(), &path.child("kind"), check::path_segment);
    errors.extend(check::non_empty(
        target.name(),
        &path.child("name"),
        check::path_segment,
    ));
    let version = target.api_version();
    let why = match version.split_once('/') {
        Some((_, rest)) if rest.contains('/') => format!("unexpected GroupVersion string: {version}"),
        None | Some(("", _)) if needs_group => "apiVersion must specify API group".to_owned(),
        _ => return errors,
    };
    errors.push(FieldError::invalid(&path.child("apiVersion"), version, why));
    errors
}

/// Each metric type with its source field, in the order in which upstream checks them.
const METRICS: [(&str, Field<MetricSpec>); 5] = [
    ("Object", MetricSpec::OBJECT),
    ("External", MetricSpec::EXTERNAL),
    ("Pods", MetricSpec::PODS),
    ("Resource", MetricSpec::RESOURCE),
    ("ContainerResource", MetricSpec::CONTAINER_RESOURCE),
];

fn metric_spec(metric: MetricSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if metric.type_().is_empty() {
        errors.push(FieldError::required(
            &path.child("type"),
            "must specify a metric source type",
        ));
    }
    let mut kinds = METRICS.map(|(kind, _)| kind);
    kinds.sort_unstable();
    errors.extend(supported(metric.type_(), &path.child("type"), &kinds));
    let mut sources = METRICS.into_iter().filter(|&(_, field)| metric.has(field));
    if let Some((kind, field)) = sources.next() {
        errors.extend(metric_source(metric.get_as(field), kind, &path.child(field)));
    }
    let has_several = sources.next().is_some();
    for (kind, field) in METRICS {
        match (metric.has(field), kind == metric.type_()) {
            (true, false) if has_several => {
                errors.push(FieldError::forbidden(
                    &path.child(field),
                    "must populate the given metric source only",
                ));
            }
            (false, true) => {
                let why = "must populate information for the given metric source";
                errors.push(FieldError::required(&path.child(field), why));
            }
            _ => {}
        }
    }
    errors
}

/// Validates the source of a metric of the type `kind`.
fn metric_source(source: &Value, kind: &str, path: &FieldPath) -> ErrorList {
    use ContainerResourceMetricSource as Resource;
    // Read every metric source as an object source or a resource source: these two types cover
    // the other three's fields.
    let object = ObjectMetricSource::new(source);
    let resource = Resource::new(source);
    let mut errors = ErrorList::new();
    if kind == "Object" {
        let path = path.child("describedObject");
        errors.extend(reference(object.described_object(), false, &path));
    }
    if !matches!(kind, "Resource" | "ContainerResource") {
        errors.extend(metric_identifier(object.metric(), &path.child("metric")));
    } else if resource.name().is_empty() {
        let why = "must specify a resource name";
        errors.push(FieldError::required(&path.child("name"), why));
    }
    if kind == "ContainerResource" {
        errors.extend(check::unless_empty(
            resource.name(),
            &path.child("name"),
            pod::container_name,
        ));
        match resource.container() {
            "" => errors.push(FieldError::required(
                &path.child("container"),
                "must specify a container",
            )),
            name => errors.extend(check::label(name, &path.child("container"))),
        }
    }
    errors.extend(metric_target(object.target(), kind, &path.child("target")));
    errors
}

fn metric_identifier(metric: MetricIdentifier<'_>, path: &FieldPath) -> ErrorList {
    let at = path.child("name");
    match metric.name() {
        "" => vec![FieldError::required(&at, "must specify a metric name")],
        name => check::path_segment(name, &at),
    }
}

fn metric_target(target: MetricTarget<'_>, kind: &str, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if target.type_().is_empty() {
        errors.push(FieldError::required(
            &path.child("type"),
            "must specify a metric target type",
        ));
    }
    if !matches!(target.type_(), "Utilization" | "Value" | "AverageValue") {
        let why = "must be either Utilization, Value, or AverageValue";
        errors.push(FieldError::invalid(&path.child("type"), target.type_(), why));
    }
    for field in [MetricTarget::VALUE, MetricTarget::AVERAGE_VALUE] {
        let path = path.child(field);
        match target.get(field).map(|value| check::quantity(value, &path)) {
            Some(Ok(amount)) if amount <= Quantity::default() => {
                errors.push(FieldError::invalid(&path, amount.to_string(), "must be positive"));
            }
            Some(Err(error)) => errors.push(error),
            _ => {}
        }
    }
    if let Some(percent @ ..1) = target.average_utilization() {
        let path = path.child("averageUtilization");
        errors.push(FieldError::invalid(&path, percent, "must be greater than 0"));
    }
    if target.average_value().is_some() {
        let (field, why) = match kind {
            "Resource" | "ContainerResource" if target.average_utilization().is_some() => (
                "averageValue",
                "may not set both a target raw value and a target utilization",
            ),
            "External" if target.value().is_some() => (
                "value",
                "may not set both a target value for metric and a per-pod target",
            ),
            _ => return errors,
        };
        errors.push(FieldError::forbidden(&path.child(field), why));
        return errors;
    }
    let (field, why) = match kind {
        "Resource" | "ContainerResource" if target.average_utilization().is_none() => (
            "averageUtilization",
            "must set either a target raw value or a target utilization",
        ),
        "Pods" => ("averageValue", "must specify a positive target averageValue"),
        "Object" if target.value().is_none() => {
            ("averageValue", "must set either a target value or averageValue")
        }
        "External" if target.value().is_none() => (
            "averageValue",
            "must set either a target value for metric or a per-pod target",
        ),
        _ => return errors,
    };
    errors.push(FieldError::required(&path.child(field), why));
    errors
}

const MAX_PERIOD_SECONDS: i64 = 1800;
const MAX_WINDOW_SECONDS: i64 = 3600;

fn scaling_rules(rules: HPAScalingRules<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if let Some(seconds) = rules.stabilization_window_seconds() {
        let at = path.child("stabilizationWindowSeconds");
        if seconds < 0 {
            let why = "must be greater than or equal to zero";
            errors.push(FieldError::invalid(&at, seconds, why));
        } else if seconds > MAX_WINDOW_SECONDS {
            let why = format!("must be less than or equal to {MAX_WINDOW_SECONDS}");
            errors.push(FieldError::invalid(&at, seconds, why));
        }
    }
    let field = HPAScalingRules::SELECT_POLICY;
    let choices = ["Disabled", "Max", "Min"];
    errors.extend(check::optional_one_of(rules, field, path, &choices));
    let tolerance = rules
        .tolerance()
        .and_then(|amount| Quantity::from_value(amount).ok());
    if let Some(amount) = tolerance.filter(Quantity::is_negative) {
        errors.push(FieldError::invalid(
            &path.child("tolerance"),
            amount.to_string(),
            check::NEGATIVE,
        ));
    }
    let policies = rules.policies();
    let path = path.child("policies");
    if policies.is_empty() {
        errors.push(FieldError::required(&path, "must specify at least one Policy"));
    }
    for (policy, path) in items(policies, &path) {
        let kinds = ["Percent", "Pods"];
        errors.extend(supported(policy.type_(), &path.child("type"), &kinds));
        for (field, number) in [
            ("value", policy.value()),
            ("periodSeconds", policy.period_seconds()),
        ] {
            if number <= 0 {
                let why = "must be greater than zero";
                errors.push(FieldError::invalid(&path.child(field), number, why));
            } else if field == "periodSeconds" && number > MAX_PERIOD_SECONDS {
                let why = format!("must be less than or equal to {MAX_PERIOD_SECONDS}");
                errors.push(FieldError::invalid(&path.child(field), number, why));
            }
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use jsontree::json;

    #[test]
    fn a_metric_has_only_one_target() {
        let target = json!({"type": "Value", "value": "1", "averageValue": "1", "averageUtilization": 1});
        let object = json!({"spec": {"maxReplicas": 1, "scaleTargetRef": {"apiVersion": "g/v", "kind": "K", "name": "n"}, "metrics": [
            {"type": "Resource", "resource": {"name": "cpu", "target": target}},
            {"type": "External", "external": {"metric": {"name": "m"}, "target": target}}]}});
        let errors: Vec<_> = super::autoscaler(&object)
            .iter()
            .map(ToString::to_string)
            .collect();
        let expected = [
            "spec.metrics[0].resource.target.averageValue: Forbidden: may not set both a target raw value and a \
             target utilization",
            "spec.metrics[1].external.target.value: Forbidden: may not set both a target value for metric and a \
             per-pod target",
        ];
        assert_eq!(errors, expected);
    }
}

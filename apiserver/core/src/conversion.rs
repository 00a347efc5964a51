//! Converts built-in objects between API versions that share the same storage.
//!
//! Two pairs exist in 1.36: `events` (core and events.k8s.io) and `horizontalpodautoscalers` (v1 and v2). Follows
//! `pkg/apis/events/v1/conversion.go` and `pkg/apis/autoscaling/v1/conversion.go`.

use kubeview::autoscaling_v2::{
    HorizontalPodAutoscaler as Hpa, HorizontalPodAutoscalerSpec as HpaSpec,
    HorizontalPodAutoscalerStatus as HpaStatus, MetricSpec, MetricStatus,
};
use kubeview::meta_v1::ObjectMeta;
use kubeview::{Field, Object, View, autoscaling_v1 as v1, core_v1, events_v1};
use serde_json::{Value, json};

use crate::GroupVersionKind;

/// Converts an object in place. Always sets `apiVersion` and `kind`, even if no other field differs.
pub fn convert(object: &mut Value, to: &GroupVersionKind) {
    let given = Object::new(object);
    let from = GroupVersionKind::from_api_version(given.api_version(), given.kind());
    match (
        from.group.as_str(),
        from.version.as_str(),
        to.group.as_str(),
        to.version.as_str(),
        to.kind.as_str(),
    ) {
        ("", _, "events.k8s.io", _, "Event") => event_to_new(object),
        ("events.k8s.io", _, "", _, "Event") => event_to_core(object),
        ("autoscaling", "v1", "autoscaling", "v2", _) => autoscaler_to_v2(object),
        ("autoscaling", "v2", "autoscaling", "v1", _) => autoscaler_to_v1(object),
        _ => {}
    }
    let mut object = Object::edit(object);
    object.set(Object::API_VERSION, to.api_version());
    object.set(Object::KIND, to.kind.as_str());
}

/// The Event fields that are named differently in the core group and in `events.k8s.io`.
const EVENT_FIELDS: [(Field<core_v1::Event>, Field<events_v1::Event>); 7] = {
    use {core_v1::Event as Core, events_v1::Event as New};
    [
        (Core::INVOLVED_OBJECT, New::REGARDING),
        (Core::MESSAGE, New::NOTE),
        (Core::SOURCE, New::DEPRECATED_SOURCE),
        (Core::FIRST_TIMESTAMP, New::DEPRECATED_FIRST_TIMESTAMP),
        (Core::LAST_TIMESTAMP, New::DEPRECATED_LAST_TIMESTAMP),
        (Core::COUNT, New::DEPRECATED_COUNT),
        (Core::REPORTING_COMPONENT, New::REPORTING_CONTROLLER),
    ]
};

fn event_to_new(event: &mut Value) {
    for (core, new) in EVENT_FIELDS {
        if let Some(value) = core_v1::Event::edit(event).remove(core) {
            events_v1::Event::edit(event).set(new, value);
        }
    }
}

fn event_to_core(event: &mut Value) {
    for (core, new) in EVENT_FIELDS {
        if let Some(value) = events_v1::Event::edit(event).remove(new) {
            core_v1::Event::edit(event).set(core, value);
        }
    }
}

const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
const CURRENT_METRICS: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";
const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";

const TARGET_CPU: Field<v1::HorizontalPodAutoscalerSpec> =
    v1::HorizontalPodAutoscalerSpec::TARGET_CPU_UTILIZATION_PERCENTAGE;
const CURRENT_CPU: Field<v1::HorizontalPodAutoscalerStatus> =
    v1::HorizontalPodAutoscalerStatus::CURRENT_CPU_UTILIZATION_PERCENTAGE;

fn into_list(value: Option<Value>) -> Vec<Value> {
    match value {
        Some(Value::Array(items)) => items,
        _ => Vec::new(),
    }
}

fn non_empty(items: Vec<Value>) -> Option<Value> {
    (!items.is_empty()).then(|| items.into())
}

/// Fields that don't exist in v1 are stored as annotations, so that nothing is lost when the object is converted
/// back.
fn autoscaler_to_v1(object: &mut Value) {
    let mut hpa = Hpa::edit(object);
    let mut metrics = into_list(hpa.spec().remove(HpaSpec::METRICS));
    let target = metrics
        .iter()
        .map(MetricSpec::new)
        .enumerate()
        .find_map(|(at, metric)| {
            let is_cpu = metric.type_() == "Resource" && metric.resource().name() == "cpu";
            is_cpu.then_some((at, metric.resource().target().average_utilization()?))
        });
    if let Some((at, percent)) = target {
        metrics.remove(at);
        hpa.spec().cast().set(TARGET_CPU, percent);
    }
    let mut current = into_list(hpa.status().remove(HpaStatus::CURRENT_METRICS));
    current.retain(|metric| {
        let metric = MetricStatus::new(metric);
        let is_cpu = metric.type_() == "Resource" && metric.resource().name() == "cpu";
        let percent = metric
            .resource()
            .current()
            .average_utilization()
            .filter(|_| is_cpu);
        if let Some(percent) = percent {
            hpa.status().cast().set(CURRENT_CPU, percent);
        }
        percent.is_none()
    });
    let annotations = [
        (METRICS, non_empty(metrics)),
        (BEHAVIOR, hpa.spec().remove(HpaSpec::BEHAVIOR)),
        (CURRENT_METRICS, non_empty(current)),
        (CONDITIONS, hpa.status().remove(HpaStatus::CONDITIONS)),
    ];
    let mut metadata = hpa.metadata();
    for (key, value) in annotations
        .into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
    {
        let annotations = metadata.map_mut(ObjectMeta::ANNOTATIONS);
        annotations.insert(key.to_owned(), value.to_string().into());
    }
}

fn autoscaler_to_v2(object: &mut Value) {
    let mut hpa = Hpa::edit(object);
    let mut metadata = hpa.metadata();
    let mut take_annotation = |key: &str, part: Field<Hpa>, field: &str| {
        let text = metadata
            .raw_mut(ObjectMeta::ANNOTATIONS)?
            .as_object_mut()?
            .remove(key)?;
        let value = kubeschema::json::parse(text.as_str()?.as_bytes()).ok()?;
        // Ignore a value of the wrong type, as upstream does: a typed client would fail to decode the whole list.
        let schema = kubeschema::schema_for("autoscaling", "v2", "HorizontalPodAutoscaler")?;
        crate::field_validation::normalize(&mut json!({part.name(): {field: value}}), schema).ok()?;
        Some(value)
    };
    let mut metrics = into_list(take_annotation(METRICS, Hpa::SPEC, HpaSpec::METRICS.name()));
    let behavior = take_annotation(BEHAVIOR, Hpa::SPEC, HpaSpec::BEHAVIOR.name());
    let current = take_annotation(CURRENT_METRICS, Hpa::STATUS, HpaStatus::CURRENT_METRICS.name());
    let conditions = take_annotation(CONDITIONS, Hpa::STATUS, HpaStatus::CONDITIONS.name());
    if metadata.view().annotations().is_empty() {
        metadata.remove(ObjectMeta::ANNOTATIONS);
    }
    if let Some(percent) = hpa.spec().cast().remove(TARGET_CPU) {
        let target = json!({"type": "Utilization", "averageUtilization": percent});
        let cpu = json!({"type": "Resource", "resource": {"name": "cpu", "target": target}});
        metrics.insert(0, cpu);
    }
    let mut current = into_list(current);
    if let Some(percent) = hpa.status().cast().remove(CURRENT_CPU) {
        let now = json!({"averageUtilization": percent, "averageValue": "0"});
        let cpu = json!({"type": "Resource", "resource": {"name": "cpu", "current": now}});
        current.insert(0, cpu);
    }
    if let Some(metrics) = non_empty(metrics) {
        hpa.spec().set(HpaSpec::METRICS, metrics);
    }
    if let Some(current) = non_empty(current) {
        hpa.status().set(HpaStatus::CURRENT_METRICS, current);
    }
    if let Some(conditions) = conditions {
        hpa.status().set(HpaStatus::CONDITIONS, conditions);
    }
    if let Some(behavior) = behavior {
        hpa.spec().set(HpaSpec::BEHAVIOR, behavior);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_the_same_in_both_groups() {
        let core = json!({"apiVersion": "v1", "kind": "Event", "involvedObject": {"name": "a"}, "message": "m",
            "reportingComponent": "c", "reason": "r", "count": 2});
        let mut new = core.clone();
        convert(&mut new, &GroupVersionKind::new("events.k8s.io", "v1", "Event"));
        assert_eq!(
            new,
            json!({"apiVersion": "events.k8s.io/v1", "kind": "Event", "regarding": {"name": "a"}, "note": "m",
                "reportingController": "c", "reason": "r", "deprecatedCount": 2})
        );
        convert(&mut new, &GroupVersionKind::new("", "v1", "Event"));
        assert_eq!(new, core);
    }

    #[test]
    fn an_autoscaler_survives_the_older_version() {
        let v2 = json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "a"},
            "spec": {"maxReplicas": 3, "behavior": {"scaleUp": {}}, "metrics": [
                {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 70}}},
                {"type": "Pods", "pods": {"metric": {"name": "x"}}}]}});
        let mut object = v2.clone();
        convert(
            &mut object,
            &GroupVersionKind::new("autoscaling", "v1", "HorizontalPodAutoscaler"),
        );
        assert_eq!(
            object["spec"],
            json!({"maxReplicas": 3, "targetCPUUtilizationPercentage": 70})
        );
        convert(
            &mut object,
            &GroupVersionKind::new("autoscaling", "v2", "HorizontalPodAutoscaler"),
        );
        assert_eq!(object, v2);
    }
}

//! Converts HorizontalPodAutoscalers between v1 and v2 (`pkg/apis/autoscaling/v1/conversion.go`).
//!
//! v1 has fields only for CPU utilization. The rest is in annotations, as JSON in a format of its own.

use jsontree::{Value, json};
use kubeview::autoscaling_v2::{
    HorizontalPodAutoscaler as Hpa, HorizontalPodAutoscalerSpec as HpaSpec,
    HorizontalPodAutoscalerStatus as HpaStatus, MetricSpec, MetricStatus,
};
use kubeview::meta_v1::ObjectMeta;
use kubeview::{Field, View, autoscaling_v1 as v1};

use crate::tree;

const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
const CURRENT_METRICS: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";
const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";

/// The annotations that hold parts of the spec in v1.
pub const SPEC_ANNOTATIONS: [&str; 2] = [METRICS, BEHAVIOR];
/// The annotations that hold parts of the status in v1.
pub const STATUS_ANNOTATIONS: [&str; 2] = [CURRENT_METRICS, CONDITIONS];

const TARGET_CPU: Field<v1::HorizontalPodAutoscalerSpec> =
    v1::HorizontalPodAutoscalerSpec::TARGET_CPU_UTILIZATION_PERCENTAGE;
const CURRENT_CPU: Field<v1::HorizontalPodAutoscalerStatus> =
    v1::HorizontalPodAutoscalerStatus::CURRENT_CPU_UTILIZATION_PERCENTAGE;

/// The fields of each source of a metric, in upstream's order.
type Sources = [(&'static str, &'static [SourceField]); 5];

struct SourceField {
    /// The name in v1.
    name: &'static str,
    /// The path in v2.
    path: &'static [&'static str],
    /// Whether it is a quantity that v1 always writes, as zero if v2 lacks it.
    is_zeroed: bool,
}

const fn optional(name: &'static str, path: &'static [&'static str]) -> SourceField {
    SourceField {
        name,
        path,
        is_zeroed: false,
    }
}

const fn zeroed(name: &'static str, path: &'static [&'static str]) -> SourceField {
    SourceField {
        name,
        path,
        is_zeroed: true,
    }
}

const METRIC_NAME: SourceField = optional("metricName", &["metric", "name"]);
const SELECTOR: &[&str] = &["metric", "selector"];

const SPEC_SOURCES: Sources = {
    const RESOURCE: &[SourceField] = &[
        optional("name", &["name"]),
        optional("targetAverageUtilization", &["target", "averageUtilization"]),
        optional("targetAverageValue", &["target", "averageValue"]),
        optional("container", &["container"]),
    ];
    [
        (
            "object",
            &[
                optional("target", &["describedObject"]),
                METRIC_NAME,
                zeroed("targetValue", &["target", "value"]),
                optional("selector", SELECTOR),
                optional("averageValue", &["target", "averageValue"]),
            ],
        ),
        (
            "pods",
            &[
                METRIC_NAME,
                zeroed("targetAverageValue", &["target", "averageValue"]),
                optional("selector", SELECTOR),
            ],
        ),
        ("resource", RESOURCE),
        ("containerResource", RESOURCE),
        (
            "external",
            &[
                METRIC_NAME,
                optional("metricSelector", SELECTOR),
                optional("targetValue", &["target", "value"]),
                optional("targetAverageValue", &["target", "averageValue"]),
            ],
        ),
    ]
};

const STATUS_SOURCES: Sources = {
    const RESOURCE: &[SourceField] = &[
        optional("name", &["name"]),
        optional("currentAverageUtilization", &["current", "averageUtilization"]),
        zeroed("currentAverageValue", &["current", "averageValue"]),
        optional("container", &["container"]),
    ];
    [
        (
            "object",
            &[
                optional("target", &["describedObject"]),
                METRIC_NAME,
                zeroed("currentValue", &["current", "value"]),
                optional("selector", SELECTOR),
                optional("averageValue", &["current", "averageValue"]),
            ],
        ),
        (
            "pods",
            &[
                METRIC_NAME,
                zeroed("currentAverageValue", &["current", "averageValue"]),
                optional("selector", SELECTOR),
            ],
        ),
        ("resource", RESOURCE),
        ("containerResource", RESOURCE),
        (
            "external",
            &[
                METRIC_NAME,
                optional("metricSelector", SELECTOR),
                zeroed("currentValue", &["current", "value"]),
                optional("currentAverageValue", &["current", "averageValue"]),
            ],
        ),
    ]
};

fn into_list(value: Option<Value>) -> Vec<Value> {
    match value {
        Some(Value::Array(items)) => items,
        _ => Vec::new(),
    }
}

/// Writes a JSON object with its fields in the given order, as Go does. The values are already JSON.
fn object_text<'a>(fields: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let fields = fields
        .into_iter()
        .map(|(name, value)| format!("\"{name}\":{value}"));
    format!("{{{}}}", fields.into_iter().collect::<Vec<_>>().join(","))
}

fn list_text(items: &[Value], text: impl Fn(&Value) -> String) -> Option<String> {
    (!items.is_empty()).then(|| format!("[{}]", items.iter().map(text).collect::<Vec<_>>().join(",")))
}

/// Writes the fields `names` of an object, if it has them.
fn ordered_text(object: &Value, names: &[&str]) -> String {
    object_text(
        names
            .iter()
            .filter_map(|name| Some((*name, object.get(name)?.to_string()))),
    )
}

fn metric_text(metric: &Value, sources: &Sources) -> String {
    let sources = sources.iter().filter_map(|(kind, fields)| {
        let source = metric.get(kind)?;
        let fields = fields.iter().filter_map(|field| {
            let text = match (field.name, tree::at(source, field.path)) {
                ("target", Some(reference)) => ordered_text(reference, &["kind", "name", "apiVersion"]),
                (_, Some(value)) => value.to_string(),
                (_, None) if field.is_zeroed => "\"0\"".to_owned(),
                (_, None) => return None,
            };
            Some((field.name, text))
        });
        Some((*kind, object_text(fields)))
    });
    let kind = Value::from(tree::text(metric, &["type"]));
    object_text([("type", kind.to_string())].into_iter().chain(sources))
}

/// Writes `behavior` with the names of the fields in Go, because upstream encodes its internal type.
fn behavior_text(behavior: &Value) -> String {
    let policy = |policy: &Value| {
        let fields = [
            ("Type", "type"),
            ("Value", "value"),
            ("PeriodSeconds", "periodSeconds"),
        ];
        object_text(fields.map(|(shown, name)| (shown, policy[name].to_string())))
    };
    let rules = |rules: &Value| {
        let policies = rules["policies"]
            .as_array()
            .and_then(|all| list_text(all, policy));
        object_text([
            (
                "StabilizationWindowSeconds",
                rules["stabilizationWindowSeconds"].to_string(),
            ),
            ("SelectPolicy", rules["selectPolicy"].to_string()),
            ("Policies", policies.unwrap_or_else(|| "null".to_owned())),
            ("Tolerance", rules["tolerance"].to_string()),
        ])
    };
    let directions = [("ScaleUp", "scaleUp"), ("ScaleDown", "scaleDown")];
    object_text(
        directions.map(|(shown, name)| (shown, behavior.get(name).map_or_else(|| "null".to_owned(), rules))),
    )
}

pub(super) fn to_v1(object: &mut Value) {
    let mut hpa = Hpa::edit(object);
    let mut metrics = into_list(hpa.spec().remove(HpaSpec::METRICS));
    let cpu_target = |metric: &Value| {
        let resource = MetricSpec::new(metric).resource();
        resource
            .target()
            .average_utilization()
            .filter(|_| resource.name() == "cpu")
    };
    if let Some(percent) = metrics.iter().find_map(cpu_target) {
        let mut spec = hpa.spec().cast::<v1::HorizontalPodAutoscalerSpec>();
        spec.target_cpu_utilization_percentage().set(percent);
    }
    metrics.retain(|metric| cpu_target(metric).is_none());
    let current = into_list(hpa.status().remove(HpaStatus::CURRENT_METRICS));
    for resource in current.iter().map(|metric| MetricStatus::new(metric).resource()) {
        if let Some(percent) = resource
            .current()
            .average_utilization()
            .filter(|_| resource.name() == "cpu")
        {
            let mut status = hpa.status().cast::<v1::HorizontalPodAutoscalerStatus>();
            status.current_cpu_utilization_percentage().set(percent);
        }
    }
    // v2 omits a zero, but generated clients require the field in v1.
    let status = hpa.view().status();
    if status.get(HpaStatus::DESIRED_REPLICAS).is_some() && status.get(HpaStatus::CURRENT_REPLICAS).is_none()
    {
        hpa.status().current_replicas().set(0);
    }
    let conditions = into_list(hpa.status().remove(HpaStatus::CONDITIONS));
    let condition_fields = ["type", "status", "lastTransitionTime", "reason", "message"];
    let annotations = [
        (
            METRICS,
            list_text(&metrics, |metric| metric_text(metric, &SPEC_SOURCES)),
        ),
        (
            BEHAVIOR,
            hpa.spec().remove(HpaSpec::BEHAVIOR).as_ref().map(behavior_text),
        ),
        (
            CURRENT_METRICS,
            list_text(&current, |metric| metric_text(metric, &STATUS_SOURCES)),
        ),
        (
            CONDITIONS,
            list_text(&conditions, |condition| {
                ordered_text(condition, &condition_fields)
            }),
        ),
    ];
    let mut metadata = hpa.metadata();
    for (key, text) in annotations {
        match (text, metadata.raw_mut(ObjectMeta::ANNOTATIONS)) {
            (Some(text), _) => drop(
                metadata
                    .map_mut(ObjectMeta::ANNOTATIONS)
                    .insert(key.to_owned(), text.into()),
            ),
            (None, Some(Value::Object(stale))) => drop(stale.remove(key)),
            (None, _) => {}
        }
    }
}

/// Converts a list of metrics in place. Stored annotations may have a source in the format of v2, which is
/// kept.
fn metrics_to_v2(metrics: &mut Value, sources: &Sources) {
    for metric in tree::list_mut(metrics, &[]) {
        for (kind, fields) in sources {
            let Some(source) = metric.get_mut(kind).filter(|source| source.is_object()) else {
                continue;
            };
            if source.get("current").is_some() || tree::at(source, &["target", "type"]).is_some() {
                continue;
            }
            let given = std::mem::replace(source, json!({}));
            for field in *fields {
                if let Some(value) = tree::at(&given, &[field.name]) {
                    tree::set(source, field.path, value.clone());
                }
            }
        }
    }
}

/// Sets the types of targets, which v1 lacks, from the values that they have.
fn set_target_types(metrics: &mut Value) {
    for metric in tree::list_mut(metrics, &[]) {
        for (kind, _) in SPEC_SOURCES {
            let source = metric.get_mut(kind).and_then(Value::as_object_mut);
            let target = source.map(|source| source.entry("target").or_insert_with(|| json!({})));
            let Some(Value::Object(target)) = target.filter(|target| target.get("type").is_none()) else {
                continue;
            };
            let has = |field: &str| target.contains_key(field);
            let name = match kind {
                _ if has("averageUtilization") => "Utilization",
                "object" if !has("averageValue") => "Value",
                "external" if has("value") => "Value",
                _ => "AverageValue",
            };
            if name == "AverageValue" && target.get("value").is_some_and(|value| value == "0") {
                target.remove("value");
            }
            target.insert("type".to_owned(), name.into());
        }
    }
}

/// Starts every field name with a small letter. Go ignores the case when it decodes.
fn lower_names(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(lower_names),
        Value::Object(fields) => {
            for (mut name, mut value) in std::mem::take(fields) {
                if let Some(first) = name.get_mut(..1) {
                    first.make_ascii_lowercase();
                }
                lower_names(&mut value);
                fields.insert(name, value);
            }
        }
        _ => {}
    }
}

pub(super) fn to_v2(object: &mut Value) {
    let mut hpa = Hpa::edit(object);
    let mut metadata = hpa.metadata();
    let mut take_annotation = |key: &str, path: [&str; 2], convert: fn(&mut Value)| {
        let text = metadata
            .raw_mut(ObjectMeta::ANNOTATIONS)?
            .as_object_mut()?
            .remove(key)?;
        let mut value = jsontree::parse(text.as_str()?.as_bytes()).ok()?;
        convert(&mut value);
        let mut holder = Value::Null;
        tree::set(&mut holder, &path, value);
        // Ignore a value of the wrong type, as upstream does: a typed client would fail to decode
        // the whole list.
        let schema = kubeschema::schema_for("autoscaling", "v2", "HorizontalPodAutoscaler")?;
        crate::field_validation::normalize(&mut holder, schema).ok()?;
        tree::remove(&mut holder, &path).filter(|value| !tree::is_empty(value))
    };
    let mut metrics = into_list(take_annotation(METRICS, ["spec", "metrics"], |metrics| {
        metrics_to_v2(metrics, &SPEC_SOURCES);
        set_target_types(metrics);
    }));
    let behavior = take_annotation(BEHAVIOR, ["spec", "behavior"], lower_names);
    let current = take_annotation(CURRENT_METRICS, ["status", "currentMetrics"], |metrics| {
        metrics_to_v2(metrics, &STATUS_SOURCES);
    });
    let conditions = take_annotation(CONDITIONS, ["status", "conditions"], |_| {});
    if metadata.view().annotations().is_empty() {
        metadata.remove(ObjectMeta::ANNOTATIONS);
    }
    if let Some(percent) = hpa.spec().cast().remove(TARGET_CPU) {
        let target = json!({"type": "Utilization", "averageUtilization": percent});
        metrics.push(json!({"type": "Resource", "resource": {"name": "cpu", "target": target}}));
    }
    let current_cpu = hpa.status().cast().remove(CURRENT_CPU).map(|percent| {
        json!([{"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": percent}}}])
    });
    if hpa.view().status().current_replicas() == 0 {
        hpa.status().remove(HpaStatus::CURRENT_REPLICAS);
    }
    if !metrics.is_empty() {
        hpa.spec().metrics().set(metrics);
    }
    if let Some(current) = current.or(current_cpu) {
        hpa.status().current_metrics().set(current);
    }
    if let Some(conditions) = conditions {
        hpa.status().conditions().set(conditions);
    }
    if let Some(behavior) = behavior {
        hpa.spec().behavior().set(behavior);
    }
}

#[cfg(test)]
mod tests {
    use jsontree::json;

    use super::{METRICS, to_v1, to_v2};

    #[test]
    fn only_the_older_version_writes_a_replica_count_of_zero() {
        let mut object = json!({"metadata": {}, "spec": {}, "status": {"desiredReplicas": 0}});
        to_v1(&mut object);
        assert_eq!(
            object["status"],
            json!({"currentReplicas": 0, "desiredReplicas": 0})
        );
        to_v2(&mut object);
        assert_eq!(object["status"], json!({"desiredReplicas": 0}));
    }

    #[test]
    fn an_autoscaler_survives_the_older_version() {
        let each = json!({"type": "AverageValue", "averageValue": "2"});
        let metric = json!({"name": "x", "selector": {"matchLabels": {"a": "b"}}});
        let v2 = json!({"metadata": {"name": "a"},
            "spec": {"maxReplicas": 3,
                "behavior": {"scaleUp": {"policies": [{"type": "Pods", "value": 1, "periodSeconds": 5}]}},
                "metrics": [
                    {"type": "Pods", "pods": {"metric": metric, "target": each}},
                    {"type": "External", "external": {"metric": metric, "target": {"type": "Value", "value": "1"}}},
                    {"type": "Object", "object": {"metric": metric, "target": each,
                        "describedObject": {"kind": "Service", "name": "s"}}},
                    {"type": "Resource", "resource": {"name": "cpu",
                        "target": {"type": "Utilization", "averageUtilization": 70}}}]},
            "status": {"currentMetrics": [{"type": "Resource", "resource": {"name": "cpu",
                "current": {"averageUtilization": 5, "averageValue": "1m"}}}]}});
        let mut object = v2.clone();
        to_v1(&mut object);
        assert_eq!(
            object["spec"],
            json!({"maxReplicas": 3, "targetCPUUtilizationPercentage": 70})
        );
        assert_eq!(object["status"], json!({"currentCPUUtilizationPercentage": 5}));
        to_v2(&mut object);
        assert_eq!(object, v2);
    }

    #[test]
    fn annotations_of_earlier_releases_are_understood() {
        let target = json!({"type": "AverageValue", "averageValue": "2"});
        let metrics = json!([{"type": "Pods", "pods": {"metric": {"name": "x"}, "target": target}}]);
        let mut object = json!({"metadata": {"annotations": {METRICS: metrics.to_string()}}});
        to_v2(&mut object);
        assert_eq!(object["spec"]["metrics"], metrics);
    }
}

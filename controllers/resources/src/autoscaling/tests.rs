use super::history::History;
use super::limits::Bounds;
use super::metrics::{Reading, Sample, Samples};
use super::plan::{Observed, Target, plan};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::ResourceType;
use controllers_runtime::testing::{ago, flat, merged, now, object, pod, story};
use jiff::SignedDuration;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::autoscaling::v1::Scale;
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerBehavior};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use std::sync::Arc;

/// An autoscaler for one to ten pods with a target of half of the requested CPU.
fn autoscaler(over: Value) -> Arc<HorizontalPodAutoscaler> {
    let metric = json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}});
    object(merged(
        json!({"metadata": {"name": "web", "namespace": "default"},
            "spec": {"minReplicas": 1, "maxReplicas": 10, "metrics": [metric],
                "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}}}),
        over,
    ))
}

fn pods(count: usize, over: &Value) -> Vec<Arc<Pod>> {
    let busy = json!({"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "100m"}}}]},
        "status": {"startTime": ago(500)}});
    let one = |at: usize| pod(&format!("p{at}"), None, merged(busy.clone(), over.clone()));
    (0..count).map(one).collect()
}

/// The same CPU usage for each of the first pods, in thousandths.
fn using(milli: i64, count: usize) -> Reading {
    let sample = Sample {
        value: milli,
        at: now(),
        window: SignedDuration::from_secs(15),
    };
    Reading::Pods(
        (0..count)
            .map(|at| (format!("p{at}"), sample))
            .collect::<Samples>(),
    )
}

fn look(
    autoscaler: &Arc<HorizontalPodAutoscaler>,
    pods: Vec<Arc<Pod>>,
    reading: anyhow::Result<Reading>,
    history: &mut History,
) -> Plan {
    plan(&observed(autoscaler, pods, reading), history)
}

fn observed(
    autoscaler: &Arc<HorizontalPodAutoscaler>,
    pods: Vec<Arc<Pod>>,
    reading: anyhow::Result<Reading>,
) -> Observed {
    let replicas = pods.len();
    let scale = object::<Scale>(
        json!({"metadata": {"name": "web", "namespace": "default", "resourceVersion": "4"},
        "spec": {"replicas": replicas}, "status": {"replicas": replicas, "selector": "app=web"}}),
    );
    let target = Target {
        resource: ResourceType::for_kind::<Deployment>(),
        scale: scale.as_ref().clone(),
    };
    Observed {
        autoscaler: Arc::clone(autoscaler),
        target: Ok(target),
        pods: Ok(pods),
        readings: vec![reading],
        failed: None,
        now: now(),
    }
}

/// The new size, if there is one.
fn size(plan: &Plan) -> Option<i64> {
    flat(&plan.actions).into_iter().find_map(|action| match action {
        Action::UpdateSubresource(body, "scale") => body.value["spec"]["replicas"].as_i64(),
        _ => None,
    })
}

fn status(plan: &Plan) -> Value {
    let status = flat(&plan.actions).into_iter().find_map(|action| match action {
        Action::UpdateStatus(body) => Some(body.value["status"].clone()),
        _ => None,
    });
    status.expect("a status")
}

fn condition(plan: &Plan, kind: &str) -> (String, String) {
    let all = status(plan)["conditions"]
        .as_array()
        .cloned()
        .expect("conditions");
    let found = all
        .iter()
        .find(|condition| condition["type"] == kind)
        .expect(kind);
    let text = |field: &str| found[field].as_str().unwrap_or_default().to_owned();
    (text("status"), text("reason"))
}

#[test]
fn the_size_follows_the_load_within_a_tolerance() {
    for (milli, expected) in [(50, None), (54, None), (100, Some(4)), (75, Some(3)), (10, None)] {
        let plan = look(
            &autoscaler(json!({})),
            pods(2, &json!({})),
            Ok(using(milli, 2)),
            &mut History::default(),
        );
        assert_eq!(size(&plan), expected, "{milli}m of 100m");
    }
    let plan = look(
        &autoscaler(json!({})),
        pods(2, &json!({})),
        Ok(using(100, 2)),
        &mut History::default(),
    );
    assert_eq!(
        story(&plan).last().map(String::as_str),
        Some(
            "event SuccessfulRescale: New size: 4; reason: cpu resource utilization (percentage of request) above target"
        )
    );
    assert_eq!(
        condition(&plan, "AbleToScale"),
        ("True".into(), "SucceededRescale".into())
    );
}

#[test]
fn a_target_shrinks_only_after_five_quiet_minutes() {
    let mut history = History::default();
    let quiet = look(
        &autoscaler(json!({})),
        pods(4, &json!({})),
        Ok(using(10, 4)),
        &mut history,
    );
    assert_eq!(size(&quiet), None);
    assert_eq!(condition(&quiet, "AbleToScale").1, "ScaleDownStabilized");
    let mut long_ago = History::default();
    long_ago.begin(4, now() - SignedDuration::from_secs(301));
    let later = look(
        &autoscaler(json!({})),
        pods(4, &json!({})),
        Ok(using(10, 4)),
        &mut long_ago,
    );
    assert_eq!(size(&later), Some(1));
}

#[test]
fn pods_that_are_not_measured_count_against_the_change() {
    // Two of three use 100%: with the third at 0% that is 66%, still above 50%.
    let plan = look(
        &autoscaler(json!({})),
        pods(3, &json!({})),
        Ok(using(100, 2)),
        &mut History::default(),
    );
    assert_eq!(size(&plan), Some(4));
    // One of three uses 100%: with the others at 0%, no more are needed.
    let plan = look(
        &autoscaler(json!({})),
        pods(3, &json!({})),
        Ok(using(100, 1)),
        &mut History::default(),
    );
    assert_eq!(size(&plan), None);
    let pending = json!({"status": {"phase": "Pending"}});
    let plan = look(
        &autoscaler(json!({})),
        pods(2, &pending),
        Ok(using(100, 0)),
        &mut History::default(),
    );
    assert_eq!(condition(&plan, "ScalingActive").1, "FailedGetResourceMetric");
}

#[test]
fn what_can_not_be_measured_is_told_and_changes_nothing() {
    let missing = Err(anyhow::anyhow!("no node responds").context("unable to get metrics for resource cpu"));
    let plan = look(
        &autoscaler(json!({})),
        pods(2, &json!({})),
        missing,
        &mut History::default(),
    );
    assert_eq!(size(&plan), None);
    assert_eq!(
        story(&plan)[0],
        "event FailedGetResourceMetric: failed to get cpu utilization: unable to get metrics for resource cpu: no node responds"
    );
    let silent = json!({"spec": {"containers": [{"name": "c"}]}});
    let plan = look(
        &autoscaler(json!({})),
        pods(1, &silent),
        Ok(using(100, 1)),
        &mut History::default(),
    );
    assert!(
        story(&plan)[0].ends_with("missing request for cpu in container c of Pod p0"),
        "{:?}",
        story(&plan)
    );
}

#[test]
fn sizes_outside_of_the_range_are_brought_back_and_zero_is_left_alone() {
    let large = autoscaler(json!({"spec": {"minReplicas": 3}}));
    let one = look(
        &large,
        pods(1, &json!({})),
        Ok(using(1, 1)),
        &mut History::default(),
    );
    assert_eq!(size(&one), Some(3));
    let many = look(
        &large,
        pods(12, &json!({})),
        Ok(using(1, 12)),
        &mut History::default(),
    );
    assert_eq!(size(&many), Some(10));
    let none = look(&large, Vec::new(), Ok(using(1, 0)), &mut History::default());
    assert_eq!(size(&none), None);
    assert_eq!(condition(&none, "ScalingActive").1, "ScalingDisabled");
}

#[test]
fn policies_limit_how_fast_a_target_changes() {
    let behavior =
        |value: Value| -> HorizontalPodAutoscalerBehavior { serde_json::from_value(value).unwrap() };
    let rules = behavior(json!({
        "scaleUp": {"stabilizationWindowSeconds": 0, "selectPolicy": "Max", "policies": [
            {"type": "Pods", "value": 4, "periodSeconds": 60}, {"type": "Percent", "value": 50, "periodSeconds": 60}]},
        "scaleDown": {"stabilizationWindowSeconds": 0, "selectPolicy": "Min", "policies": [
            {"type": "Pods", "value": 1, "periodSeconds": 60}, {"type": "Percent", "value": 50, "periodSeconds": 60}]}}));
    let bounds = |current| Bounds {
        min: 1,
        max: 100,
        current,
        behavior: Some(&rules),
        now: now(),
    };
    let mut history = History::default();
    let up = bounds(10).apply(50, &mut history);
    assert_eq!((up.replicas, up.limited.1.0), (15, "ScaleUpLimit"));
    // Pods that were added within this minute count.
    history.written = Some((now(), 10, 15));
    history.observe(15);
    assert_eq!(bounds(15).apply(50, &mut history).replicas, 15);
    let down = bounds(10).apply(2, &mut History::default());
    assert_eq!((down.replicas, down.limited.1.0), (9, "ScaleDownLimit"));
    let frozen =
        behavior(json!({"scaleDown": {"stabilizationWindowSeconds": 0, "selectPolicy": "Disabled"}}));
    let bounds = Bounds {
        behavior: Some(&frozen),
        ..bounds(10)
    };
    assert_eq!(bounds.apply(2, &mut History::default()).replicas, 10);
}

#[test]
fn any_time_window_and_amount_gives_a_result() {
    let measure = |over: Value, value, window| {
        let sample = Sample {
            value,
            at: now(),
            window,
        };
        let reading = Reading::Pods([("p0".into(), sample), ("p1".into(), sample)].into());
        size(&look(
            &autoscaler(json!({})),
            pods(2, &over),
            Ok(reading),
            &mut History::default(),
        ))
    };
    let late = json!({"status": {"startTime": jiff::Timestamp::MAX}});
    assert_eq!(measure(late.clone(), 100, SignedDuration::ZERO), Some(4));
    assert_eq!(measure(late.clone(), 100, SignedDuration::MIN), Some(4));
    assert_eq!(
        measure(late, 100, SignedDuration::MAX),
        None,
        "the window begins before the pods were ready"
    );
    let huge = json!({"name": "c", "resources": {"requests": {"cpu": "9E"}}});
    let huge = json!({"spec": {"containers": [huge, huge]}});
    assert_eq!(measure(huge, i64::MAX, SignedDuration::ZERO), Some(4));
    assert_eq!(measure(json!({}), i64::MIN, SignedDuration::ZERO), None);
}

#[test]
fn a_metric_with_an_invalid_selector_is_not_read() {
    let check = |operator: &str| {
        let selector = json!({"matchExpressions": [{"key": "a", "operator": operator}]});
        let metric = serde_json::from_value(json!({"name": "queue", "selector": selector})).unwrap();
        super::metrics::check_selector(&metric)
    };
    assert!(check("Exists").is_ok() && check("Near").is_err());
}

#[test]
fn overhead_counts_only_for_pods_with_pod_level_requests() {
    let cpu = |pod_level: serde_json::Value| {
        let spec = json!({"overhead": {"cpu": "10m"}, "resources": {"requests": pod_level},
            "containers": [{"name": "c", "resources": {"requests": {"cpu": "100m"}}}]});
        let pods = [controllers_runtime::testing::pod(
            "a",
            None,
            json!({"spec": spec}),
        )];
        super::replicas::requests(&pods, None, "cpu").expect("requests")["a"]
    };
    assert_eq!(cpu(json!({"cpu": "200m"})), 210);
    assert_eq!(cpu(json!({"memory": "1Gi"})), 110);
    assert_eq!(cpu(json!({})), 100);
}

/// A metric of an object with a target of 10, and an `averageValue` that its type doesn't choose.
fn for_object() -> Value {
    json!({"type": "Object", "object": {"metric": {"name": "hits"},
        "describedObject": {"kind": "Service", "name": "web"},
        "target": {"type": "Value", "value": "10", "averageValue": "1k"}}})
}

#[test]
fn a_value_target_scales_the_ready_pods_and_fails_without_pods() {
    let scaler = autoscaler(json!({"spec": {"metrics": [for_object()]}}));
    let mut seen = observed(&scaler, pods(2, &json!({})), Ok(Reading::Value(20_000)));
    assert_eq!(size(&plan(&seen, &mut History::default())), Some(4));
    seen.pods = Ok(Vec::new());
    let blind = plan(&seen, &mut History::default());
    assert_eq!(condition(&blind, "ScalingActive").1, "FailedGetObjectMetric");
}

#[test]
fn the_only_value_of_a_target_counts_whatever_its_type_says() {
    let metric = merged(
        for_object(),
        json!({"object": {"target": {"value": null, "averageValue": "5"}}}),
    );
    let scaler = autoscaler(json!({"spec": {"metrics": [metric]}}));
    let seen = observed(&scaler, pods(2, &json!({})), Ok(Reading::Value(20_000)));
    assert_eq!(size(&plan(&seen, &mut History::default())), Some(4));
}

#[test]
fn a_metric_that_fails_keeps_its_place_in_the_status() {
    let scaler = autoscaler(json!({"spec": {"metrics": [for_object(), for_object()]}}));
    let mut seen = observed(&scaler, pods(2, &json!({})), Err(anyhow::anyhow!("no adapter")));
    seen.readings.push(Ok(Reading::Value(20_000)));
    let written = status(&plan(&seen, &mut History::default()));
    assert_eq!(written["currentMetrics"][1]["object"]["current"]["value"], "20");
}

#[test]
fn a_scale_event_counts_from_its_write() {
    let mut history = History::default();
    history.written = Some((now() - SignedDuration::from_secs(16), 2, 4));
    history.observe(4);
    assert_eq!(
        [15, 60].map(|period| history.size_before(period, 4, now())),
        [4, 2]
    );
}

#[test]
fn a_rescale_that_fails_is_reported_as_done_only_once_the_target_shows_it() {
    let scaler = autoscaler(json!({}));
    let mut history = History::default();
    let mut seen = observed(&scaler, pods(2, &json!({})), Ok(using(100, 2)));
    seen.failed = Some("denied".into());
    let retry = plan(&seen, &mut history);
    assert_eq!(size(&retry), Some(4));
    assert_eq!(status(&retry)["lastScaleTime"], Value::Null);
    let next = look(&scaler, pods(4, &json!({})), Ok(using(50, 4)), &mut history);
    assert_eq!(status(&next)["lastScaleTime"], ago(0));
}

#[test]
fn a_query_has_the_selectors_that_are_set() {
    use super::metrics::query;
    assert_eq!(query(&[("a", "")]), "");
    assert_eq!(
        query(&[("a", ""), ("b", "app=web"), ("c", "x")]),
        "?b=app%3Dweb&c=x"
    );
}

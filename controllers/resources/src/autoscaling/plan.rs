//! The plan for one autoscaler.
//! Source: `pkg/controller/podautoscaler/horizontal.go` `reconcileAutoscaler`,
//! `computeReplicasForMetrics` (1.36).

use super::history::History;
use super::limits::Bounds;
use super::metrics::{Reading, selector_text};
use super::replicas::{PodTarget, Proposal, Replicas, Tolerances, requests};
use super::status::Status;
use anyhow::{Context as _, bail};
use controllers_runtime::action::{Action, Body, Plan};
use controllers_runtime::object::{Key, MetaView, ResourceType};
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v1::Scale;
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, ExternalMetricStatus, HorizontalPodAutoscaler,
    HorizontalPodAutoscalerSpec, MetricSpec, MetricStatus, MetricTarget, MetricValueStatus,
    ObjectMetricStatus, PodsMetricStatus, ResourceMetricStatus,
};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use quantity::Quantity;
use std::sync::Arc;

/// The default tolerance around a metric's target. Source: `--horizontal-pod-autoscaler-tolerance`.
const TOLERANCE: f64 = 0.1;

/// The workload that the HPA scales.
pub struct Target {
    pub resource: ResourceType,
    pub scale: Scale,
}

impl Target {
    /// The selector of the workload's pods. It is empty if the scale has none.
    pub fn selector(&self) -> &str {
        let status = self.scale.status.as_ref();
        status
            .and_then(|status| status.selector.as_deref())
            .unwrap_or_default()
    }
}

/// Why the target's pods can't be determined. The messages are upstream's.
#[derive(Debug, thiserror::Error)]
pub enum SelectorError {
    #[error("the HPA target's scale is missing a selector")]
    Missing,
    #[error("couldn't convert selector into a corresponding internal selector object: {0}")]
    Invalid(kuberules::selector::ParseError),
    #[error("pods by selector {selector} are controlled by multiple HPAs: [{autoscalers}]")]
    Ambiguous { selector: String, autoscalers: String },
}

pub struct Observed {
    pub autoscaler: Arc<HorizontalPodAutoscaler>,
    /// The target, or why it can't be read.
    pub target: anyhow::Result<Target>,
    /// The target's pods, or why they can't be determined.
    pub pods: Result<Vec<Arc<Pod>>, SelectorError>,
    /// One reading for each metric in the spec.
    pub readings: Vec<anyhow::Result<Reading>>,
    /// The error from executing the previous plan for this object, if that failed.
    pub failed: Option<String>,
    pub now: Timestamp,
}

/// A recommended replica count, and the reason for it.
struct Recommendation {
    replicas: i32,
    reason: String,
}

pub fn plan(observed: &Observed, history: &mut History) -> Plan {
    let autoscaler = observed.autoscaler.as_ref();
    let spec = &autoscaler.spec;
    let mut status = Status::new(autoscaler, observed.now);
    let mut actions = Vec::new();
    let target = match &observed.target {
        Ok(target) => target,
        Err(error) => {
            let cause = format!("{error:#}");
            actions.push(Action::record(autoscaler, true, "FailedGetScale", cause));
            let message =
                format!("the HPA controller was unable to get the target's current scale: {error:#}");
            status.condition("AbleToScale", false, "FailedGetScale", message);
            actions.extend(status.write());
            return actions.into();
        }
    };
    let message = "the HPA controller was able to get the target's current scale";
    status.condition("AbleToScale", true, "SucceededGetScale", message.to_owned());
    let current = target
        .scale
        .spec
        .as_ref()
        .and_then(|spec| spec.replicas)
        .unwrap_or(0);
    if let Some(at) = history.observe(current) {
        status.scaled(at);
    }
    history.begin(current, observed.now);
    let min = spec.min_replicas.unwrap_or(1);
    let recommendation = if current == 0 {
        let message = "scaling is disabled since the replica count of the target is zero";
        status.condition("ScalingActive", false, "ScalingDisabled", message.to_owned());
        status.measured(current, Vec::new());
        None
    } else if current > spec.max_replicas {
        status.measured(current, Vec::new());
        Some(Recommendation {
            replicas: spec.max_replicas,
            reason: "Current number of replicas above Spec.MaxReplicas".to_owned(),
        })
    } else if current < min {
        status.measured(current, Vec::new());
        Some(Recommendation {
            replicas: min,
            reason: "Current number of replicas below Spec.MinReplicas".to_owned(),
        })
    } else {
        let recommendation = by_metrics(observed, spec, target, current, &mut status, &mut actions);
        let Some(mut recommendation) = recommendation else {
            actions.extend(status.write());
            return actions.into();
        };
        let bounds = Bounds {
            min,
            max: spec.max_replicas,
            current,
            behavior: spec.behavior.as_ref(),
            now: observed.now,
        };
        let limited = bounds.apply(recommendation.replicas, history);
        let (reason, message) = limited.able;
        status.condition("AbleToScale", true, reason, message.to_owned());
        let (is_limited, (reason, message)) = limited.limited;
        status.condition("ScalingLimited", is_limited, reason, message.to_owned());
        recommendation.replicas = limited.replicas;
        Some(recommendation)
    };
    let recommendation = recommendation.filter(|recommendation| recommendation.replicas != current);
    let Some(recommendation) = recommendation else {
        status.desired(current);
        actions.extend(status.write());
        return actions.into();
    };
    let size = recommendation.replicas;
    let reason = &recommendation.reason;
    if let Some(error) = &observed.failed {
        let message = format!("New size: {size}; reason: {reason}; error: {error}");
        let mut attempt = vec![Action::record(autoscaler, true, "FailedRescale", message)];
        let message = format!("the HPA controller was unable to update the target scale: {error}");
        status.condition("AbleToScale", false, "FailedUpdateScale", message);
        // Either write may be the one that fails. As the second batch of a sweep, they run together.
        attempt.extend(status.write());
        attempt.push(rescale(target, autoscaler, size));
        actions.push(Action::Sweep(attempt));
    } else {
        let message = format!("the HPA controller was able to update the target scale to {size}");
        status.condition("AbleToScale", true, "SucceededRescale", message);
        status.desired(size);
        status.scaled(observed.now);
        actions.push(rescale(target, autoscaler, size));
        actions.extend(status.write());
    }
    history.written = Some((observed.now, current, size));
    let message = format!("New size: {size}; reason: {reason}");
    actions.push(Action::record(autoscaler, false, "SuccessfulRescale", message));
    actions.into()
}

fn rescale(target: &Target, autoscaler: &HorizontalPodAutoscaler, replicas: i32) -> Action {
    let mut scale = target.scale.clone();
    scale.spec.get_or_insert_default().replicas = Some(replicas);
    let body = Body {
        resource: target.resource.clone(),
        key: Key::new(autoscaler.metadata.namespace(), scale.metadata.name()),
        ..Body::for_object(&scale)
    };
    Action::UpdateSubresource(body, "scale")
}

/// The highest replica count that any metric recommends. Returns `None` if no metric could be read, or if
/// some failed and the others would scale down.
fn by_metrics(
    observed: &Observed,
    spec: &HorizontalPodAutoscalerSpec,
    target: &Target,
    current: i32,
    status: &mut Status<'_>,
    actions: &mut Vec<Action>,
) -> Option<Recommendation> {
    let autoscaler = observed.autoscaler.as_ref();
    let mut warn = |reason: &str, message: String| {
        actions.push(Action::record(autoscaler, true, reason.to_owned(), message));
    };
    let pods = match &observed.pods {
        Ok(pods) => pods,
        Err(error) => {
            let reason = match error {
                SelectorError::Missing | SelectorError::Invalid(_) => "InvalidSelector",
                SelectorError::Ambiguous { .. } => "AmbiguousSelector",
            };
            status.condition("ScalingActive", false, reason, error.to_string());
            status.measured(current, Vec::new());
            let (reason, message) = match error {
                SelectorError::Missing => ("SelectorRequired", "selector is required".to_owned()),
                _ => (reason, error.to_string()),
            };
            warn(reason, message.clone());
            warn("FailedComputeMetricsReplicas", message);
            return None;
        }
    };
    let replicas = Replicas {
        pods,
        current,
        tolerances: tolerances(spec),
        now: observed.now,
    };
    let status_replicas = target.scale.status.as_ref().map_or(0, |status| status.replicas);
    let metrics = spec.metrics.as_deref().unwrap_or_default();
    let mut measured = Vec::new();
    let mut best: Option<(i32, String)> = None;
    let mut failures: Vec<(String, String, &MetricSpec)> = Vec::new();
    for (metric, reading) in metrics.iter().zip(&observed.readings) {
        match propose(metric, reading, &replicas, status_replicas) {
            Ok((proposal, name, value)) => {
                measured.push(value);
                if best.as_ref().is_none_or(|(best, _)| proposal.replicas > *best) {
                    best = Some((proposal.replicas, name));
                }
            }
            Err(error) => {
                let reason = format!("FailedGet{}Metric", metric.type_);
                let message = format!("{error:#}");
                warn(&reason, message.clone());
                failures.push((reason, message, metric));
                // Clients match the statuses with the metrics by their position.
                measured.push(MetricStatus::default());
            }
        }
    }
    status.measured(current, measured);
    let known = best.filter(|(size, _)| failures.is_empty() || *size >= current);
    let Some((size, name)) = known else {
        if let Some((reason, error, metric)) = failures.first() {
            let message = format!("the HPA was unable to compute the replica count: {error}");
            status.condition("ScalingActive", false, reason, message);
            let wrong = failures.len();
            let all = metrics.len();
            let kind = kind_of(metric);
            let message = format!(
                "invalid metrics ({wrong} invalid out of {all}), first error is: failed to get {kind} metric value: {error}"
            );
            warn("FailedComputeMetricsReplicas", message);
        }
        return None;
    };
    let message = format!("the HPA was able to successfully calculate a replica count from {name}");
    status.condition("ScalingActive", true, "ValidMetricFound", message);
    Some(Recommendation {
        replicas: size,
        reason: if size > current {
            format!("{name} above target")
        } else {
            "All metrics below target".to_owned()
        },
    })
}

/// How upstream's errors name a metric.
fn kind_of(metric: &MetricSpec) -> String {
    if let Some(source) = &metric.resource {
        format!("{} resource", source.name)
    } else if let Some(source) = &metric.container_resource {
        format!("{} container", source.container)
    } else if let Some(source) = &metric.external {
        format!("{} external", source.metric.name)
    } else {
        metric.type_.to_lowercase()
    }
}

fn tolerances(spec: &HorizontalPodAutoscalerSpec) -> Tolerances {
    let behavior = spec.behavior.as_ref();
    let own = |tolerance: Option<&Text>| {
        tolerance.map_or(TOLERANCE, |text| quantity::milli(&text.0) as f64 / 1000.0)
    };
    Tolerances {
        down: own(behavior.and_then(|behavior| behavior.scale_down.as_ref()?.tolerance.as_ref())),
        up: own(behavior.and_then(|behavior| behavior.scale_up.as_ref()?.tolerance.as_ref())),
    }
}

type Proposed = (Proposal, String, MetricStatus);

fn propose(
    metric: &MetricSpec,
    reading: &anyhow::Result<Reading>,
    replicas: &Replicas<'_>,
    status_replicas: i32,
) -> anyhow::Result<Proposed> {
    let mut status = MetricStatus {
        type_: metric.type_.clone(),
        ..MetricStatus::default()
    };
    if let Some(source) = &metric.resource {
        let (proposal, current) =
            propose_for_resource(&source.name, None, &source.target, reading, replicas)?;
        let name = named(&source.name, "resource", &source.target);
        status.resource = Some(ResourceMetricStatus {
            name: source.name.clone(),
            current,
        });
        return Ok((proposal, name, status));
    }
    if let Some(source) = &metric.container_resource {
        let container = Some(source.container.as_str());
        let (proposal, current) =
            propose_for_resource(&source.name, container, &source.target, reading, replicas)?;
        let name = named(&source.name, "container resource", &source.target);
        status.container_resource = Some(ContainerResourceMetricStatus {
            name: source.name.clone(),
            container: source.container.clone(),
            current,
        });
        return Ok((proposal, name, status));
    }
    if let Some(source) = &metric.pods {
        let pod_target = PodTarget::Value(milli(source.target.average_value.as_ref()));
        let proposal = propose_for_pods(&pod_target, false, reading, replicas)?;
        status.pods = Some(PodsMetricStatus {
            metric: source.metric.clone(),
            current: average(proposal.value),
        });
        return Ok((proposal, format!("pods metric {}", source.metric.name), status));
    }
    if let Some(source) = &metric.object {
        // An object's target may have both values, and its type chooses.
        let mut target = source.target.clone();
        if target.type_ == "Value" && target.value.is_some() {
            target.average_value = None;
        }
        let (proposal, current) = propose_for_value(&target, reading, replicas, status_replicas)?;
        status.object = Some(ObjectMetricStatus {
            metric: source.metric.clone(),
            described_object: source.described_object.clone(),
            current,
        });
        let name = format!("{} metric {}", source.described_object.kind, source.metric.name);

        return Ok((proposal, name, status));
    }
    let Some(source) = &metric.external else {
        bail!("unknown metric source type \"{}\"", metric.type_);
    };
    let (proposal, current) = propose_for_value(&source.target, reading, replicas, status_replicas)?;
    status.external = Some(ExternalMetricStatus {
        metric: source.metric.clone(),
        current,
    });
    let selector = selector_text(&source.metric);
    let name = format!("external metric {}({selector})", source.metric.name);
    Ok((proposal, name, status))
}

fn named(resource: &str, kind: &str, target: &MetricTarget) -> String {
    if target.average_value.is_some() {
        format!("{resource} resource")
    } else {
        format!("{resource} {kind} utilization (percentage of request)")
    }
}

fn propose_for_pods(
    target: &PodTarget,
    cpu: bool,
    reading: &anyhow::Result<Reading>,
    replicas: &Replicas<'_>,
) -> anyhow::Result<Proposal> {
    match reading {
        Ok(Reading::Pods(samples)) => Ok(replicas.for_pod_target(samples.clone(), target, cpu)?),
        Ok(Reading::Value(_)) => bail!("expected per-pod metrics, got a single value"),
        Err(error) => bail!("{error:#}"),
    }
}

fn propose_for_resource(
    resource: &str,
    container: Option<&str>,
    target: &MetricTarget,
    reading: &anyhow::Result<Reading>,
    replicas: &Replicas<'_>,
) -> anyhow::Result<(Proposal, MetricValueStatus)> {
    let cpu = resource == "cpu";
    let (pod_target, what) = match (&target.average_value, target.average_utilization) {
        (Some(value), _) => (PodTarget::Value(milli(Some(value))), "usage"),
        (None, Some(percent)) => {
            let requests = requests(replicas.pods, container, resource)
                .with_context(|| format!("failed to get {resource} utilization"))?;
            (PodTarget::Utilization { percent, requests }, "utilization")
        }
        (None, None) => bail!(
            "invalid resource metric source: neither an average utilization target nor an average value \
                       (usage) target was set"
        ),
    };
    let proposal = propose_for_pods(&pod_target, cpu, reading, replicas)
        .with_context(|| format!("failed to get {resource} {what}"))?;
    let current = MetricValueStatus {
        average_utilization: proposal.utilization,
        average_value: Some(amount(proposal.value, resource == "memory")),
        value: None,
    };
    Ok((proposal, current))
}

fn propose_for_value(
    target: &MetricTarget,
    reading: &anyhow::Result<Reading>,
    replicas: &Replicas<'_>,
    status_replicas: i32,
) -> anyhow::Result<(Proposal, MetricValueStatus)> {
    let value = match reading {
        Ok(Reading::Value(value)) => *value,
        Ok(Reading::Pods(_)) => bail!("expected a single value, got per-pod metrics"),
        Err(error) => bail!("{error:#}"),
    };
    if let Some(each) = &target.average_value {
        let proposal = replicas.for_average_value_target(value, milli(Some(each)), status_replicas);
        return Ok((proposal, average(proposal.value)));
    }
    let Some(all) = &target.value else {
        bail!("neither a value target nor an average value target was set");
    };
    let proposal = replicas
        .for_value_target(value, milli(Some(all)))
        .context("unable to calculate ready pods")?;
    let current = MetricValueStatus {
        value: Some(amount(proposal.value, false)),
        ..MetricValueStatus::default()
    };
    Ok((proposal, current))
}

fn average(value: i64) -> MetricValueStatus {
    MetricValueStatus {
        average_value: Some(amount(value, false)),
        ..MetricValueStatus::default()
    }
}

fn milli(text: Option<&Text>) -> i64 {
    text.map_or(0, |text| quantity::milli(&text.0))
}

/// Formats milli-units as a quantity, with binary suffixes (Ki, Mi) for bytes.
fn amount(value: i64, bytes: bool) -> Text {
    let mut amount = Quantity::from_milli(value);
    if bytes && let Ok(one) = "1Ki".parse::<Quantity>() {
        // A sum has the format of its first operand, so adding and subtracting `1Ki` switches to
        // binary suffixes.
        amount = one + amount - one;
    }
    Text(amount.to_string())
}

//! The objects that bound a workload: autoscalers, disruption budgets, quotas and the server's budgets.

use super::service::workload_for;
use crate::context::{Context, GRACE_PERIOD, condition, holds, is_deleted, metadata, selects, workload_of};
use crate::finding::Finding;
use crate::kind;
use crate::references::{needs, pod_selector};
use crate::report::Reference;
use crate::source::Attempt;
use crate::words::{Meaning, count, explain, scalar, span};
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::ResourceQuota;
use kubeview::policy_v1::PodDisruptionBudget;

#[rustfmt::skip]
const SCALING: &[Meaning] = &[
    ("missing request", "its pods lack the request that a utilization refers to", "Set resources.requests in every container of the target."),
    ("failedgetscale", "its target can't be found", "Correct the apiVersion, kind and name in scaleTargetRef."),
    ("ambiguousselector", "another autoscaler controls the same pods", "Keep only one of them."),
    ("externalmetric|podsmetric|objectmetric", "its metric isn't served", "Install or repair the metrics adapter, or correct the metric's name."),
    ("metric", "it gets no metrics", "Check that the target's pods are ready, and that `kubectl top pods` works."),
];

pub(super) fn autoscaler(context: &Context<'_>, scaler: &Value) -> Option<Finding> {
    for one in ["AbleToScale", "ScalingActive"].map(|name| condition(scaler, name)) {
        let text = format!("{}: {}", one.reason(), one.message());
        // New pods have no metrics for a while.
        let lacks_samples = one.reason().ends_with("ResourceMetric") && !text.contains("missing request");
        let grace_period = if lacks_samples {
            3 * GRACE_PERIOD
        } else {
            GRACE_PERIOD
        };
        if one.status() == "False"
            && one.reason() != "ScalingDisabled"
            && context.lasted(scaler, one) >= grace_period
        {
            let (cause, remedy) = explain("It can't scale", SCALING, &text, "Correct what it reports.");
            return Some(
                Finding::failing("autoscaler", &cause, remedy)
                    .evidence(&text)
                    .vague()
                    .suspect(needs(scaler).0.into_keys().filter(|_| lacks_samples)),
            );
        }
    }
    let limited = condition(scaler, "ScalingLimited");
    (limited.status() == "True"
        && limited.reason() == "TooManyReplicas"
        && !is_within_targets(scaler)
        && context.lasted(scaler, limited) >= 2 * GRACE_PERIOD)
        .then(|| {
            Finding::warning(
                "autoscaler",
                "It needs more pods than maxReplicas allows.",
                "Raise maxReplicas, or the pods' requests.",
            )
            .evidence(limited.message())
        })
}

/// Whether every metric is a utilization that meets its target. `ScalingLimited` outlasts the load by the
/// stabilization window. `ScaleDownStabilized` can't tell, because an overload that varies has it too.
fn is_within_targets(scaler: &Value) -> bool {
    scaler["spec"]["metrics"].as_array().is_some_and(|metrics| {
        metrics.iter().enumerate().all(|(index, metric)| {
            let status = &scaler["status"]["currentMetrics"][index];
            let current = status["resource"]["current"]["averageUtilization"].as_i64();
            let target = metric["resource"]["target"]["averageUtilization"].as_i64();
            current.is_some() && current <= target
        })
    })
}

pub(super) fn disruption_budget(context: &Context<'_>, budget: &Value) -> Option<Finding> {
    const RULE: &str = "disruption-budget";
    if context.age(budget) < GRACE_PERIOD {
        return None;
    }
    let status = PodDisruptionBudget::new(budget).status();
    let own = Reference::to(budget);
    let allowed = condition(budget, "DisruptionAllowed");
    if allowed.reason() == "SyncFailed" && context.lasted(budget, allowed) >= GRACE_PERIOD {
        return Some(
            Finding::warning(
                RULE,
                "Its pods can't be counted, so it allows no eviction.",
                "Use a number for minAvailable, or select pods whose owner has a scale.",
            )
            .evidence(allowed.message()),
        );
    }
    let selector = pod_selector(budget)?;
    let mut pods = context.pods(&own.namespace, &selector)?.peekable();
    let Some(first) = pods.peek() else {
        return workload_for(context, &own.namespace, &selector)
            .is_none()
            .then(|| {
                Finding::warning(
                    RULE,
                    "It selects no pod, so it protects nothing.",
                    "Correct its selector.",
                )
                .evidence(&format!("Its selector is {selector}"))
            });
    };
    let overlaps = |other: &Value| {
        metadata(other).name() < own.name.as_str()
            && pod_selector(other).is_some_and(|pods| selects(&pods, metadata(first)))
    };
    if let Some(other) = context
        .visible(kind::DISRUPTION_BUDGET, &own.namespace)
        .take(32)
        .find(overlaps)
    {
        return Some(
            Finding::warning(
                RULE,
                "Another budget selects the same pods, so they can't be evicted.",
                "Let only one budget select each pod.",
            )
            .evidence(&format!("The other is {}", metadata(&other).name())),
        );
    }
    if status.disruptions_allowed() > 0 {
        return None;
    }
    let refusals = context.source.failures(&own, Attempt::Eviction).pop();
    let finding = if status.expected_pods() > 0
        && status.desired_healthy() >= status.expected_pods()
        && context.unchanged_for(budget) >= GRACE_PERIOD
    {
        Finding::failing(
            RULE,
            "It never allows an eviction, so it blocks drains.",
            "Run more replicas, lower minAvailable or raise maxUnavailable.",
        )
        .warning_if(refusals.is_none())
    } else if refusals.as_ref()?.seconds >= 2 * GRACE_PERIOD {
        let unready = pods.find(|pod| !holds(pod, "Ready") && !is_deleted(pod));
        Finding::failing(
            RULE,
            "It blocks a drain, because too few of its pods are ready.",
            "Repair its pods, or set unhealthyPodEvictionPolicy to AlwaysAllow.",
        )
        .see(unready.as_ref().map(workload_of))
    } else {
        return None;
    };
    let figures = format!(
        "It needs {} of {} ready, and {} are",
        status.desired_healthy(),
        count(status.expected_pods(), "pod"),
        status.current_healthy()
    );
    Some(finding.evidence(&figures).all_evidence(
        refusals.map(|refusals| format!("It has refused {}", count(refusals.count, "eviction"))),
    ))
}

/// A quota that is merely used up is no problem until something is refused.
pub(super) fn quota(quota: &Value) -> Option<Finding> {
    let status = ResourceQuota::new(quota).status();
    let exceeded: Vec<_> = status
        .hard()
        .iter()
        .filter_map(|(name, hard)| {
            let hard = scalar(hard);
            let used = scalar(status.used().get(name)?);
            (quantity::milli(&used) > quantity::milli(&hard)).then(|| format!("{name}: {used} of {hard}"))
        })
        .collect();
    (!exceeded.is_empty()).then(|| {
        Finding::warning(
            "quota",
            "The namespace uses more than it allows, so nothing can be replaced.",
            "Raise the quota, or use less.",
        )
        .all_evidence(exceeded)
    })
}

pub(super) fn budget(context: &Context<'_>, namespace: &Value) -> Option<Finding> {
    let refusals = context
        .source
        .failures(&Reference::to(namespace), Attempt::Write)
        .pop()?;
    let objects = if refusals.what.is_empty() {
        "objects"
    } else {
        &refusals.what
    };
    let finding = Finding::failing(
        "budget",
        &format!("The API server refuses writes to it, because its {objects} have used up its budget."),
        &format!("Delete {objects} that it doesn't need, or give the servers more memory or disk space."),
    );
    Some(finding.evidence(&refusals.error).evidence(&format!(
        "{} in {}",
        count(refusals.count, "refusal"),
        span(refusals.seconds)
    )))
}

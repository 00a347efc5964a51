//! Why a workload is incomplete when its pods don't explain it.

use super::scheduling::node_rules;
use crate::context::{
    APPLY_WINDOW, Context, GRACE_PERIOD, LONG_GRACE_PERIOD, condition, holds, is_deleted, metadata,
};
use crate::finding::Finding;
use crate::kind::{self, Kind};
use crate::plane::{CONTROLLERS, lease_of};
use crate::references::pod_selector;
use crate::report::Reference;
use crate::source::Lookup;
use crate::words::{Meaning, explain};
use jsontree::Value;
use kubeview::View;
use kubeview::admissionregistration_v1::ValidatingWebhookConfiguration;
use kubeview::apps_v1::{DaemonSet, Deployment, StatefulSet};
use kubeview::core_v1::Service;

#[rustfmt::skip]
const REFUSALS: &[Meaning] = &[
    ("namespace is held", "its namespace is held, because this cluster is a restored copy", "To let the namespace's workloads run, use `trireme release NAMESPACE`."),
    ("failed calling webhook", "an admission webhook can't be called", "Repair the webhook, or delete its configuration."),
    ("admission webhook|admissionpolicy", "an admission webhook or policy denies them", "Change the template as the message demands."),
    ("has used up its share", "the namespace has used up its budget", "Delete objects of the resource that takes most of it, or give the servers more memory or disk space."),
    ("is written too fast", "the namespace is written too fast", "The controller tries again. If this lasts, slow down what writes most there, or give the servers more memory or disk space."),
    ("database space exceeded|--store-quota", "the store is full", "Run `trireme status`, and free space on the disks that it names. If the store's own data fills them or its quota, delete objects."),
    ("please try again later", "it is overloaded", "The controller tries again. If this lasts, look for the client that sends most requests."),
    ("exceeded quota", "they exceed a quota", "Raise the namespace's quota, or set lower requests and limits. A rolling update needs room for its surge."),
    ("failed quota", "a quota demands requests or limits that they lack", "Set them in the template, or create a LimitRange with defaults."),
    ("violates podsecurity", "they violate the namespace's Pod Security level", "Correct the securityContext, or change the label pod-security.kubernetes.io/enforce."),
    ("usage per |limit to request ratio", "they violate a LimitRange", "Set requests and limits within the LimitRange, or change it."),
    ("service account|serviceaccount \"", "their service account doesn't exist", "Create the ServiceAccount, or correct serviceAccountName."),
    ("no priorityclass", "their PriorityClass doesn't exist", "Create it, or correct priorityClassName."),
    ("runtimeclass", "their RuntimeClass doesn't exist or doesn't fit", "Create it, or correct runtimeClassName."),
    ("is invalid", "they are invalid", "Correct the template."),
];

pub(super) fn examine(context: &Context<'_>, workload: &Value) -> Option<Finding> {
    let kind = Kind::from_object(workload);
    let view = Deployment::new(workload);
    let daemons = DaemonSet::new(workload).status();
    let (present, wanted) = match kind {
        kind::DAEMON_SET => (
            daemons.current_number_scheduled(),
            daemons.desired_number_scheduled(),
        ),
        _ => (view.status().replicas(), view.spec().replicas().unwrap_or(1)),
    };
    let failure = condition(workload, "ReplicaFailure");
    if failure.status() == "True" {
        return refused(context, "pods", failure.message())
            .filter(|_| context.lasted(workload, failure) >= APPLY_WINDOW);
    }
    let is_unobserved = view.status().observed_generation() < view.metadata().generation();
    if (present < wanted || is_unobserved)
        && let Some(finding) = failed_creation(context, workload, "pods")
    {
        return Some(finding);
    }
    let progress = condition(workload, "Progressing");
    if progress.status() == "False" {
        return Some(
            Finding::failing(
                "rollout",
                "Its rollout has stalled.",
                "Repair the new pods, or roll back.",
            )
            .evidence(progress.message())
            .vague(),
        );
    }
    let idle = context.unchanged_for(workload);
    if idle < GRACE_PERIOD || is_unobserved {
        return None;
    }
    if let Some(finding) = held_rollout(workload, wanted) {
        return Some(finding);
    }
    if kind == kind::DAEMON_SET && wanted == 0 {
        return Some(
            Finding::warning(
                "workload",
                "No node matches it, so it runs no pod.",
                "Label a node to match, correct its nodeSelector, or tolerate the nodes' taints.",
            )
            .all_evidence(node_rules(view.spec().template().spec()))
            .evidence("Its desiredNumberScheduled is 0"),
        );
    }
    if present < wanted && idle >= LONG_GRACE_PERIOD && !waits_for_a_pod(context, workload) {
        return Some(
            Finding::failing(
                "workload",
                "Some of its pods haven't been created.",
                "Look at its Events, and at the log of the controllers.",
            )
            .evidence(&format!("{present} of {wanted} pods exist"))
            .suspect([lease_of(CONTROLLERS)])
            .vague(),
        );
    }
    (kind == kind::STATEFUL_SET).then(|| governing_service(context, workload))?
}

/// Reports outdated pods that the workload's own settings keep. That may be intended, so it is a warning.
fn held_rollout(workload: &Value, wanted: i64) -> Option<Finding> {
    let set = StatefulSet::new(workload);
    let daemons = DaemonSet::new(workload).status();
    let (present, updated) = match Kind::from_object(workload) {
        kind::DAEMON_SET => (
            daemons.current_number_scheduled(),
            daemons.updated_number_scheduled(),
        ),
        _ => (set.status().replicas(), set.status().updated_replicas()),
    };
    let strategy = set.spec().update_strategy();
    let partition = strategy.rolling_update().partition().unwrap_or(0);
    let finding = if Deployment::new(workload).spec().paused() && updated < wanted {
        Finding::warning(
            "rollout",
            "Its rollout is paused.",
            &format!(
                "Continue it with `kubectl rollout resume deployment/{} -n {}`.",
                metadata(workload).name(),
                metadata(workload).namespace()
            ),
        )
    } else if updated >= present.min(wanted) {
        return None;
    } else if strategy.type_() == "OnDelete" {
        Finding::warning(
            "rollout",
            "Its pods keep an old template, because its update strategy is OnDelete.",
            "Delete the old pods, or set updateStrategy.type to RollingUpdate.",
        )
        .explains_nothing()
    } else if updated >= wanted.saturating_sub(partition) {
        Finding::warning(
            "rollout",
            &format!("Its rollout stops at the partition {partition}."),
            "Lower updateStrategy.rollingUpdate.partition; 0 updates all pods.",
        )
        .explains_nothing()
    } else {
        return None;
    };
    Some(finding.evidence(&format!("{updated} of {wanted} pods are up to date")))
}

/// Whether a StatefulSet has a newer template for a pod. Its rollout waits for a pod that isn't ready.
pub(super) fn has_newer_template(workload: &Value, pod: &Value) -> bool {
    let strategy = StatefulSet::new(workload).spec().update_strategy();
    let own = metadata(pod).labels().get("controller-revision-hash");
    let newest = workload["status"]["updateRevision"].as_str();
    Kind::from_object(workload) == kind::STATEFUL_SET
        && strategy.rolling_update().partition().unwrap_or(0) == 0
        && own.zip(newest).is_some_and(|(own, newest)| own != newest)
}

/// Whether a workload that is meant to keep running has no ready pod.
pub(super) fn is_down(workload: &Value) -> bool {
    match Kind::from_object(workload) {
        kind::DAEMON_SET => DaemonSet::new(workload).status().number_ready() == 0,
        kind::DEPLOYMENT | kind::REPLICA_SET | kind::STATEFUL_SET | kind::REPLICATION_CONTROLLER => {
            Deployment::new(workload).status().ready_replicas() == 0
        }
        _ => false,
    }
}

/// Whether a workload wants pods, and has no ready one apart from those that are deleted, such as `pod`.
pub(super) fn is_down_without(context: &Context<'_>, workload: &Value, pod: &Value) -> bool {
    let kind = Kind::from_object(workload);
    let wanted = match kind {
        kind::DAEMON_SET => DaemonSet::new(workload).status().desired_number_scheduled(),
        _ => Deployment::new(workload).spec().replicas().unwrap_or(1),
    };
    // These kinds count a deleted pod as ready for as long as it has that condition.
    let is_counted = matches!(kind, kind::STATEFUL_SET | kind::DAEMON_SET) && holds(pod, "Ready");
    let has_no_other = || {
        pod_selector(workload).is_some_and(|selector| {
            context
                .pods(metadata(workload).namespace(), &selector)
                .is_some_and(|mut pods| pods.all(|other| is_deleted(&other) || !holds(&other, "Ready")))
        })
    };
    wanted > 0 && !is_deleted(workload) && (is_down(workload) || (is_counted && has_no_other()))
}

/// Reports the last refusal of what the workload creates, unless its status has changed since.
pub(super) fn failed_creation(context: &Context<'_>, workload: &Value, what: &str) -> Option<Finding> {
    let event = context
        .events(workload)
        .into_iter()
        .find(|event| event.reason == "FailedCreate")?;
    let still_holds = event.age <= context.unchanged_for(workload) + 1;
    refused(context, what, &event.message)
        .filter(|_| still_holds && event.age + event.seconds >= APPLY_WINDOW)
}

fn refused(context: &Context<'_>, what: &str, message: &str) -> Option<Finding> {
    // The workload is about to go with its namespace.
    if message.contains("because it is being terminated") {
        return None;
    }
    let (cause, remedy) = explain(
        &format!("The API server refuses its {what}"),
        REFUSALS,
        message,
        "Correct its template, or create what is missing.",
    );
    let mut finding = Finding::failing("workload", &cause, remedy).evidence(message);
    if let Some((name, _)) = message
        .split_once("failed calling webhook \"")
        .and_then(|(_, rest)| rest.split_once('"'))
    {
        let all = context
            .visible(kind::MUTATING_WEBHOOKS, "")
            .chain(context.visible(kind::VALIDATING_WEBHOOKS, ""));
        let has_it = |one: &Value| {
            ValidatingWebhookConfiguration::new(one)
                .webhooks()
                .iter()
                .any(|webhook| webhook.name() == name)
        };
        finding = finding.suspect(all.filter(has_it).map(|one| Reference::to(&one)));
    }
    Some(finding)
}

/// Whether one of its pods is starting or stopping, or may be. The rules for pods say if that takes too long.
fn waits_for_a_pod(context: &Context<'_>, workload: &Value) -> bool {
    let selector = pod_selector(workload).unwrap_or_default();
    context
        .pods(metadata(workload).namespace(), &selector)
        .is_none_or(|mut pods| pods.any(|pod| is_deleted(&pod) || !holds(&pod, "Ready")))
}

fn governing_service(context: &Context<'_>, set: &Value) -> Option<Finding> {
    let name = Some(StatefulSet::new(set).spec().service_name()).filter(|name| !name.is_empty())?;
    let why = match context
        .source
        .get(&kind::SERVICE.named(metadata(set).namespace(), name))
    {
        Lookup::Absent => "doesn't exist",
        // A single pod is often meant to be reached through the Service's own address.
        Lookup::Found(service)
            if Service::new(&service).spec().cluster_ip() != "None"
                && StatefulSet::new(set).spec().replicas() > Some(1) =>
        {
            "isn't headless"
        }
        _ => return None,
    };
    let cause = format!("Its pods have no DNS names, because its Service {name} {why}.");
    Some(
        Finding::warning("reference", &cause, "Create that Service with `clusterIP: None`.")
            .evidence(&format!("Its serviceName is {name}"))
            .explains_nothing(),
    )
}

//! Table printers for ReplicaSets, Deployments, StatefulSets, DaemonSets, HPAs and PodDisruptionBudgets.

use super::age::age;
use super::cell::{
    NONE, UNKNOWN, UNSET, cells, containers, images, label_selector, labels, name, or, scalar,
};
use super::{AGE, NAME, Printer, column, integer, wide};
use crate::{GroupVersionKind, conversion};
use jiff::Timestamp;
use jsontree::Value;
use kubeview::View;
use kubeview::apps_v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use kubeview::autoscaling_v1::Scale;
use kubeview::autoscaling_v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerSpec, MetricSpec, MetricStatus,
};
use kubeview::core_v1::ReplicationController;
use kubeview::meta_v1::OwnerReference;
use kubeview::policy_v1::PodDisruptionBudget;

pub const REPLICA_SETS: Printer = Printer {
    columns: &[
        NAME,
        integer("Desired"),
        integer("Current"),
        integer("Ready"),
        AGE,
        wide("Containers"),
        wide("Images"),
        wide("Selector"),
    ],
    cells: |object, now| {
        let selector = ReplicaSet::new(object).spec().selector();
        replica_set(object, label_selector(selector), now)
    },
};

/// A ReplicationController has the same fields as a ReplicaSet, but its selector is a plain map.
pub const REPLICATION_CONTROLLERS: Printer = Printer {
    columns: REPLICA_SETS.columns,
    cells: |object, now| {
        let selector = ReplicationController::new(object).spec().selector();
        replica_set(object, labels(selector), now)
    },
};

pub const DEPLOYMENTS: Printer = Printer {
    columns: &[
        NAME,
        column("Ready"),
        column("Up-to-date"),
        column("Available"),
        AGE,
        wide("Containers"),
        wide("Images"),
        wide("Selector"),
    ],
    cells: |object, now| {
        let spec = Deployment::new(object).spec();
        let status = Deployment::new(object).status();
        cells![
            name(object),
            format!("{}/{}", status.ready_replicas(), spec.replicas().unwrap_or(0)),
            status.updated_replicas(),
            status.available_replicas(),
            age(object, now),
            containers(spec.template().spec()),
            images(spec.template().spec()),
            label_selector(spec.selector()),
        ]
    },
};

pub const STATEFUL_SETS: Printer = Printer {
    columns: &[NAME, column("Ready"), AGE, wide("Containers"), wide("Images")],
    cells: |object, now| {
        let spec = StatefulSet::new(object).spec();
        let status = StatefulSet::new(object).status();
        let ready = format!("{}/{}", status.ready_replicas(), spec.replicas().unwrap_or(0));
        let pod = spec.template().spec();
        cells![
            name(object),
            ready,
            age(object, now),
            containers(pod),
            images(pod)
        ]
    },
};

pub const DAEMON_SETS: Printer = Printer {
    columns: &[
        NAME,
        integer("Desired"),
        integer("Current"),
        integer("Ready"),
        integer("Up-to-date"),
        integer("Available"),
        column("Node Selector"),
        AGE,
        wide("Containers"),
        wide("Images"),
        wide("Selector"),
    ],
    cells: |object, now| {
        let spec = DaemonSet::new(object).spec();
        let status = DaemonSet::new(object).status();
        let pod = spec.template().spec();
        cells![
            name(object),
            status.desired_number_scheduled(),
            status.current_number_scheduled(),
            status.number_ready(),
            status.updated_number_scheduled(),
            status.number_available(),
            labels(pod.node_selector()),
            age(object, now),
            containers(pod),
            images(pod),
            label_selector(spec.selector()),
        ]
    },
};

pub const CONTROLLER_REVISIONS: Printer = Printer {
    columns: &[NAME, column("Controller"), column("Revision"), AGE],
    cells: |object, now| {
        let revision = ControllerRevision::new(object);
        let mut owners = revision.metadata().owner_references().iter();
        let owner = owners.find(|owner| owner.controller() == Some(true));
        let controller = owner.map_or_else(|| NONE.to_owned(), controller_name);
        cells![name(object), controller, revision.revision(), age(object, now)]
    },
};

pub const AUTOSCALERS: Printer = Printer {
    columns: &[
        NAME,
        column("Reference"),
        column("Targets"),
        column("MinPods"),
        column("MaxPods"),
        column("Replicas"),
        AGE,
    ],
    cells: autoscaler,
};

/// Prints the `scale` subresource of any workload.
pub const SCALES: Printer = Printer {
    columns: &[column("Name"), integer("Desired"), integer("Available"), AGE],
    cells: |object, now| {
        let scale = Scale::new(object);
        cells![
            name(object),
            scale.spec().replicas(),
            scale.status().replicas(),
            age(object, now)
        ]
    },
};

pub const DISRUPTION_BUDGETS: Printer = Printer {
    columns: &[
        NAME,
        column("Min Available"),
        column("Max Unavailable"),
        integer("Allowed Disruptions"),
        AGE,
    ],
    cells: |object, now| {
        let budget = PodDisruptionBudget::new(object);
        cells![
            name(object),
            scalar(budget.spec().min_available(), "N/A"),
            scalar(budget.spec().max_unavailable(), "N/A"),
            budget.status().disruptions_allowed(),
            age(object, now),
        ]
    },
};

fn replica_set(object: &Value, selector: String, now: Timestamp) -> Vec<Value> {
    let spec = ReplicaSet::new(object).spec();
    let status = ReplicaSet::new(object).status();
    cells![
        name(object),
        spec.replicas().unwrap_or(0),
        status.replicas(),
        status.ready_replicas(),
        age(object, now),
        containers(spec.template().spec()),
        images(spec.template().spec()),
        selector,
    ]
}

/// Formats an owner reference as `kind.group/name`, such as `deployment.apps/web`.
fn controller_name(owner: OwnerReference<'_>) -> String {
    let kind = owner.kind().to_lowercase();
    match owner.api_version().split_once('/') {
        Some((group, _)) => format!("{kind}.{group}/{}", owner.name()),
        None => format!("{kind}/{}", owner.name()),
    }
}

fn autoscaler(object: &Value, now: Timestamp) -> Vec<Value> {
    let mut newest = object.clone();
    conversion::convert(
        &mut newest,
        &GroupVersionKind::new("autoscaling", "v2", "HorizontalPodAutoscaler"),
    );
    let autoscaler = HorizontalPodAutoscaler::new(&newest);
    let spec = autoscaler.spec();
    let status = autoscaler.status();
    let metrics = spec.metrics().iter().enumerate();
    let targets =
        metrics.map(|(i, metric)| target(metric, status.current_metrics().get(i).unwrap_or_default()));
    let shown = targets.take(2).collect::<Vec<_>>().join(", ");
    let targets = match spec.metrics().len() {
        0 => NONE.to_owned(),
        1 | 2 => shown,
        count => format!("{shown} + {} more...", count - 2),
    };
    let reference = spec.scale_target_ref();
    cells![
        name(object),
        format!("{}/{}", reference.kind(), reference.name()),
        targets,
        scalar(spec.get(HorizontalPodAutoscalerSpec::MIN_REPLICAS), UNSET),
        spec.max_replicas(),
        status.current_replicas(),
        age(object, now),
    ]
}

/// Formats a metric as `current/target`.
fn target(metric: MetricSpec<'_>, status: MetricStatus<'_>) -> String {
    let (target, current) = match metric.type_() {
        "Resource" => (metric.resource().target(), status.resource().current()),
        "ContainerResource" => (
            metric.container_resource().target(),
            status.container_resource().current(),
        ),
        "Pods" => (metric.pods().target(), status.pods().current()),
        "Object" => (metric.object().target(), status.object().current()),
        _ => (metric.external().target(), status.external().current()),
    };
    let label = match or(metric.resource().name(), metric.container_resource().name()) {
        "" => String::new(),
        resource => format!("{resource}: "),
    };
    let text = |value: Option<&Value>| scalar(value, UNKNOWN);
    let percent = |value: Option<i64>, blank: &str| value.map_or(blank.to_owned(), |n| format!("{n}%"));
    match (metric.type_(), target.average_value()) {
        ("Object" | "External", None) => format!("{}/{}", text(current.value()), text(target.value())),
        ("Object" | "External", average) => {
            format!("{}/{} (avg)", text(current.average_value()), text(average))
        }
        ("Resource" | "ContainerResource", None) => {
            let current = percent(current.average_utilization(), UNKNOWN);
            format!(
                "{label}{current}/{}",
                percent(target.average_utilization(), "<auto>")
            )
        }
        (_, average) => format!("{label}{}/{}", text(current.average_value()), text(average)),
    }
}

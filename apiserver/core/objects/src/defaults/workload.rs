//! Defaults of workloads (`pkg/apis/apps/v1/defaults.go`, `pkg/apis/autoscaling/v2/defaults.go`, 1.36).

use jsontree::{Value, json};
use kubeview::apps_v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use kubeview::autoscaling_v2::{HPAScalingRules, HorizontalPodAutoscaler};
use kubeview::core_v1::{PodTemplate, ReplicationController};
use kubeview::{Edit, View};

use super::{batch, inherited, pod, storage};
use crate::{GroupVersionKind, conversion};

pub(super) fn apply(group: &str, plural: &str, object: &mut Value) {
    match (group, plural) {
        ("", "pods") => pod::pod(object),
        ("", "podtemplates") => pod::template(PodTemplate::edit(object).template()),
        ("", "replicationcontrollers") => replication_controller(object),
        ("apps", "deployments") => deployment(object),
        ("apps", "replicasets") => replica_set(object),
        ("apps", "statefulsets") => stateful_set(object),
        ("apps", "daemonsets") => daemon_set(object),
        ("batch", "jobs") => batch::job(object),
        ("batch", "cronjobs") => batch::cron_job(object),
        ("autoscaling", "horizontalpodautoscalers") => autoscaler(object),
        _ => {}
    }
}

fn deployment(object: &mut Value) {
    let mut deployment = Deployment::edit(object);
    let mut spec = deployment.spec();
    pod::template(spec.template());
    spec.replicas().set_default(1);
    spec.revision_history_limit().set_default(10);
    spec.progress_deadline_seconds().set_default(600);
    let mut strategy = spec.strategy();
    strategy.type_().set_if_zero("RollingUpdate");
    if strategy.view().type_() == "RollingUpdate" {
        let mut rolling = strategy.rolling_update();
        rolling.max_unavailable().set_default("25%");
        rolling.max_surge().set_default("25%");
    }
}

fn replica_set(object: &mut Value) {
    let mut set = ReplicaSet::edit(object);
    let mut spec = set.spec();
    pod::template(spec.template());
    spec.replicas().set_default(1);
}

fn replication_controller(object: &mut Value) {
    let mut controller = ReplicationController::edit(object);
    let given = controller.view();
    let labels = given.spec().template().metadata().labels();
    let selector = inherited(labels, given.spec().selector());
    if let Some(labels) = inherited(labels, given.metadata().labels()) {
        controller.metadata().labels().set(labels);
    }
    let mut spec = controller.spec();
    if let Some(selector) = selector {
        spec.selector().set(selector);
    }
    if let Some(template) = spec.template().present() {
        pod::template(template);
    }
    spec.replicas().set_default(1);
}

fn stateful_set(object: &mut Value) {
    let mut set = StatefulSet::edit(object);
    let mut spec = set.spec();
    pod::template(spec.template());
    spec.replicas().set_default(1);
    spec.revision_history_limit().set_default(10);
    spec.pod_management_policy().set_if_zero("OrderedReady");
    let mut strategy = spec.update_strategy();
    if strategy.view().type_().is_empty() {
        strategy.type_().set("RollingUpdate");
        strategy.rolling_update().ensure();
    }
    if strategy.view().type_() == "RollingUpdate"
        && let Some(mut rolling) = strategy.rolling_update().present()
    {
        rolling.partition().set_default(0);
    }
    let mut retention = spec.persistent_volume_claim_retention_policy();
    retention.when_deleted().set_if_zero("Retain");
    retention.when_scaled().set_if_zero("Retain");
    for mut claim in spec.volume_claim_templates() {
        storage::claim(&mut claim);
        // As in upstream, stored claim templates have a `kind` and an `apiVersion`.
        claim.kind().set("PersistentVolumeClaim");
        claim.api_version().set("v1");
        claim.status().phase().set_if_zero("Pending");
    }
}

fn daemon_set(object: &mut Value) {
    let mut set = DaemonSet::edit(object);
    let mut spec = set.spec();
    pod::template(spec.template());
    spec.revision_history_limit().set_default(10);
    let mut strategy = spec.update_strategy();
    strategy.type_().set_if_zero("RollingUpdate");
    if strategy.view().type_() == "RollingUpdate" {
        let mut rolling = strategy.rolling_update();
        rolling.max_unavailable().set_default(1);
        rolling.max_surge().set_default(0);
    }
}

/// Defaults an HPA. Most fields of v2 are annotations in v1, so a v1 object is converted and back.
fn autoscaler(object: &mut Value) {
    if HorizontalPodAutoscaler::new(object).api_version() == "autoscaling/v1" {
        let version = |name| GroupVersionKind::new("autoscaling", name, "HorizontalPodAutoscaler");
        conversion::convert(object, &version("v2"));
        autoscaler(object);
        return conversion::convert(object, &version("v1"));
    }
    let mut autoscaler = HorizontalPodAutoscaler::edit(object);
    let mut spec = autoscaler.spec();
    spec.min_replicas().set_default(1);
    if spec.view().metrics().is_empty() {
        let target = json!({"type": "Utilization", "averageUtilization": 80});
        let metrics = json!([{"type": "Resource", "resource": {"name": "cpu", "target": target}}]);
        spec.metrics().set(metrics);
    }
    if let Some(mut behavior) = spec.behavior().present() {
        let mut up = behavior.scale_up();
        up.stabilization_window_seconds().set_default(0);
        scaling_rules(up, &[("Pods", 4), ("Percent", 100)]);
        scaling_rules(behavior.scale_down(), &[("Percent", 100)]);
    }
}

/// Defaults one direction of an HPA's behavior. `policies` has the type and value of each default policy.
fn scaling_rules(mut rules: Edit<'_, HPAScalingRules<'static>>, policies: &[(&str, i32)]) {
    rules.select_policy().set_default("Max");
    if !rules.view().has(HPAScalingRules::POLICIES) {
        let policy = |(kind, value): &(&str, i32)| json!({"type": kind, "value": value, "periodSeconds": 15});
        rules
            .policies()
            .set(policies.iter().map(policy).collect::<Value>());
    }
}

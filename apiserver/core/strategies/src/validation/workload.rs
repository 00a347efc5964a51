//! Validates long-running workloads (`pkg/apis/apps/validation/validation.go`, and ReplicationControllers in
//! `pkg/apis/core/validation`).

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::label_selector::LabelSelector;
use apiserver_objects_core::tree;
use jsontree::{Value, json};
use kubeview::View;
use kubeview::apps_v1::{
    ControllerRevision, DaemonSet, DaemonSetSpec, Deployment, DeploymentSpec, DeploymentStrategy, ReplicaSet,
    ReplicaSetSpec, ReplicaSetStatus, RollingUpdateDaemonSet, RollingUpdateDeployment,
    RollingUpdateStatefulSetStrategy, StatefulSet, StatefulSetSpec, StatefulSetUpdateStrategy,
};
use kubeview::core_v1::{PodSpec, PodTemplateSpec, ReplicationController, ReplicationControllerSpec};

use super::{check, pod, storage};
use crate::validation::check::{items, supported, tree_of};

/// Validates the selector and the pod template of the spec at `path`. Any `apps` workload can be passed as a
/// ReplicaSet, because all of them have `selector` and `template`. `kind` names the workload in messages.
fn selected_template(
    spec: ReplicaSetSpec<'_>,
    pod: PodTemplateSpec<'_>,
    kind: &str,
    path: &FieldPath,
) -> ErrorList {
    let selector = spec.selector();
    let at = path.child("selector");
    let mut errors = check::selector(spec, ReplicaSetSpec::SELECTOR, path);
    let is_valid = errors.is_empty();
    if !selector.is_set() && kind != "DaemonSet" {
        errors.push(FieldError::required(&at, ""));
    }
    if selector.is_set() && selector.match_labels().is_empty() && selector.match_expressions().is_empty() {
        let shown = if kind == "ReplicaSet" {
            "deployment".to_owned()
        } else {
            kind.to_lowercase()
        };
        let why = format!("empty selector is invalid for {shown}");
        errors.push(FieldError::invalid(&at, selector.raw().cloned(), why));
    }
    if is_valid {
        errors.extend(template_matches(
            &LabelSelector::from_object(selector.raw()),
            pod,
            path,
        ));
    } else if kind != "DaemonSet" {
        // As in upstream, the template isn't validated without a valid selector.
        errors.push(FieldError::invalid(
            &at,
            selector.raw().cloned(),
            "invalid label selector",
        ));
        return errors;
    }
    errors.extend(template(pod, kind, path));
    errors
}

/// Checks that `selector` matches the pod template of the spec at `path`.
pub(super) fn template_matches(
    selector: &LabelSelector,
    template: PodTemplateSpec<'_>,
    path: &FieldPath,
) -> Option<FieldError> {
    let labels = template.metadata().labels().raw();
    (!selector.matches_map(labels)).then(|| {
        let shown = labels.cloned().unwrap_or_else(|| json!({}));
        let why = "`selector` does not match template `labels`";
        FieldError::invalid(&path.child("template.metadata.labels"), shown, why)
    })
}

/// Validates the pod template of the spec at `path`. It must have `restartPolicy: Always` and no
/// `activeDeadlineSeconds`.
fn template(template: PodTemplateSpec<'_>, kind: &str, path: &FieldPath) -> ErrorList {
    let path = path.child("template");
    let Some(tree) = template.raw() else {
        return vec![FieldError::required(&path, "")];
    };
    let mut errors = pod::template(tree, &path);
    let spec = template.spec();
    let path = path.child("spec");
    let policy = spec.restart_policy();
    errors.extend(supported(policy, &path.child("restartPolicy"), &["Always"]));
    if spec.active_deadline_seconds().is_some() {
        let why = format!("activeDeadlineSeconds in {kind} is not Supported");
        errors.push(FieldError::forbidden(&path.child("activeDeadlineSeconds"), why));
    }
    errors
}

pub(super) fn deployment(object: &Value) -> ErrorList {
    let spec = Deployment::new(object).spec();
    let path = FieldPath::new("spec");
    let numbers = [
        DeploymentSpec::REPLICAS,
        DeploymentSpec::MIN_READY_SECONDS,
        DeploymentSpec::REVISION_HISTORY_LIMIT,
        DeploymentSpec::PROGRESS_DEADLINE_SECONDS,
    ];
    let mut errors = check::not_negative(spec, &numbers, &path);
    errors.extend(selected_template(
        spec.cast(),
        spec.template(),
        "ReplicaSet",
        &path,
    ));
    errors.extend(deployment_strategy(spec.strategy(), &path.child("strategy")));
    if let Some(deadline) = spec.progress_deadline_seconds()
        && deadline <= spec.min_ready_seconds()
    {
        let why = "must be greater than minReadySeconds";
        let path = path.child("progressDeadlineSeconds");
        errors.push(FieldError::invalid(&path, deadline, why));
    }
    errors
}

fn deployment_strategy(strategy: DeploymentStrategy<'_>, path: &FieldPath) -> ErrorList {
    use RollingUpdateDeployment as Rolling;
    let at = path.child("rollingUpdate");
    match (strategy.type_(), strategy.rolling_update().present()) {
        ("Recreate", Some(_)) => {
            let why = "may not be specified when strategy `type` is 'Recreate'";
            vec![FieldError::forbidden(&at, why)]
        }
        ("Recreate", None) => ErrorList::new(),
        ("RollingUpdate", None) => {
            let why = "this should be defaulted and never be nil";
            vec![FieldError::required(&at, why)]
        }
        ("RollingUpdate", Some(rolling)) => {
            let unavailable = Rolling::MAX_UNAVAILABLE;
            let surge = Rolling::MAX_SURGE;
            let mut errors = check::int_or_percent(rolling, unavailable, &at);
            errors.extend(check::int_or_percent(rolling, surge, &at));
            if check::is_zero(rolling, unavailable) && check::is_zero(rolling, surge) {
                let shown = rolling.max_unavailable().cloned().unwrap_or(json!(0));
                let why = "may not be 0 when `maxSurge` is 0";
                errors.push(FieldError::invalid(&at.child(unavailable), shown, why));
            }
            errors.extend(check::at_most_100_percent(rolling, unavailable, &at));
            errors
        }
        _ => {
            let types = ["Recreate", "RollingUpdate"];
            vec![FieldError::not_supported(path, strategy.raw().cloned(), &types)]
        }
    }
}

pub(super) fn replica_set(object: &Value) -> ErrorList {
    let spec = ReplicaSet::new(object).spec();
    let path = FieldPath::new("spec");
    let numbers = [ReplicaSetSpec::REPLICAS, ReplicaSetSpec::MIN_READY_SECONDS];
    let mut errors = check::not_negative(spec, &numbers, &path);
    errors.extend(selected_template(spec, spec.template(), "ReplicaSet", &path));
    errors
}

pub(super) fn replication_controller(object: &Value) -> ErrorList {
    use ReplicationControllerSpec as Spec;
    let spec = ReplicationController::new(object).spec();
    let path = FieldPath::new("spec");
    let mut errors = check::not_negative(spec, &[Spec::MIN_READY_SECONDS, Spec::REPLICAS], &path);
    if let Some(labels) = spec.selector().raw().filter(|labels| !tree::is_empty(labels)) {
        let selector = LabelSelector::from_map(labels);
        errors.extend(
            spec.template()
                .present()
                .and_then(|pod| template_matches(&selector, pod, &path)),
        );
    } else {
        errors.push(FieldError::required(&path.child("selector"), ""));
    }
    errors.extend(template(spec.template(), "ReplicationController", &path));
    errors
}

pub(super) fn daemon_set(object: &Value) -> ErrorList {
    use DaemonSetSpec as Spec;
    let spec = DaemonSet::new(object).spec();
    let path = FieldPath::new("spec");
    let mut errors = selected_template(spec.cast(), spec.template(), "DaemonSet", &path);
    let numbers = [Spec::MIN_READY_SECONDS, Spec::REVISION_HISTORY_LIMIT];
    errors.extend(check::not_negative(spec, &numbers, &path));
    let strategy = spec.update_strategy();
    let path = path.child("updateStrategy");
    match (strategy.type_(), strategy.rolling_update().present()) {
        ("OnDelete", _) => {}
        ("RollingUpdate", Some(rolling)) => errors.extend(daemon_rolling(rolling, &path)),
        ("RollingUpdate", None) => errors.push(FieldError::required(&path.child("rollingUpdate"), "")),
        _ => {
            let types = ["RollingUpdate", "OnDelete"];
            errors.push(FieldError::not_supported(&path, strategy.raw().cloned(), &types));
        }
    }
    errors
}

fn daemon_rolling(rolling: RollingUpdateDaemonSet<'_>, path: &FieldPath) -> ErrorList {
    use RollingUpdateDaemonSet as Rolling;
    let mut errors = ErrorList::new();
    let path = path.child("rollingUpdate");
    let fields = [Rolling::MAX_UNAVAILABLE, Rolling::MAX_SURGE];
    for field in fields {
        errors.extend(check::int_or_percent(rolling, field, &path));
        errors.extend(check::at_most_100_percent(rolling, field, &path));
    }
    match fields.map(|field| check::is_zero(rolling, field)) {
        [false, false] => {
            let shown = rolling.max_surge().cloned();
            let why = "may not be set when maxUnavailable is non-zero";
            errors.push(FieldError::invalid(&path.child("maxSurge"), shown, why));
        }
        [true, true] => {
            let why = "cannot be 0 when maxSurge is 0";
            errors.push(FieldError::required(&path.child("maxUnavailable"), why));
        }
        _ => {}
    }
    errors
}

pub(super) fn stateful_set(object: &Value) -> ErrorList {
    use StatefulSetSpec as Spec;
    let spec = StatefulSet::new(object).spec();
    let path = FieldPath::new("spec");
    let mut errors = stateful_settings(spec, &path);
    let numbers = [Spec::REPLICAS, Spec::MIN_READY_SECONDS];
    errors.extend(check::not_negative(spec, &numbers, &path));
    if let start @ ..0 = spec.ordinals().start() {
        let path = path.child("ordinals.start");
        errors.push(FieldError::invalid(&path, start, check::NEGATIVE));
    }
    errors.extend(check::unless_empty(
        spec.service_name(),
        &path.child("serviceName"),
        check::label,
    ));
    let pod = stateful_pod(spec);
    errors.extend(selected_template(
        spec.cast(),
        PodTemplateSpec::new(&pod),
        "StatefulSet",
        &path,
    ));
    for (claim, path) in items(spec.volume_claim_templates(), &path.child("volumeClaimTemplates")) {
        errors.extend(storage::claim_spec(tree_of(claim.spec()), &path.child("spec")));
    }
    errors
}

/// Returns the pod template as the controller completes it: it chooses the host name and the subdomain, and
/// adds a volume for each claim template, which replaces any volume of the same name.
fn stateful_pod(spec: StatefulSetSpec<'_>) -> Value {
    let claims = spec.volume_claim_templates().iter();
    let names: BTreeSet<&str> = claims.map(|claim| claim.metadata().name()).collect();
    let claimed = |name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
    let own = spec.template().spec().volumes().iter();
    let own = own.filter(|volume| !names.contains(volume.name()));
    let volumes = names
        .iter()
        .map(claimed)
        .chain(own.map(|volume| tree_of(volume).clone()));
    let mut template = tree_of(spec.template()).clone();
    let mut edit = PodTemplateSpec::edit(&mut template);
    edit.spec().volumes().set(volumes.collect::<Value>());
    edit.spec().remove(PodSpec::HOSTNAME);
    edit.spec().remove(PodSpec::SUBDOMAIN);
    template
}

fn stateful_settings(spec: StatefulSetSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let policy_path = path.child("podManagementPolicy");
    match spec.pod_management_policy() {
        "OrderedReady" | "Parallel" => {}
        "" => errors.push(FieldError::required(&policy_path, "")),
        policy => {
            let why = "must be 'OrderedReady' or 'Parallel'";
            errors.push(FieldError::invalid(&policy_path, policy, why));
        }
    }
    let strategy = spec.update_strategy();
    errors.extend(stateful_strategy(strategy, &path.child("updateStrategy")));
    if let Some(policy) = spec.persistent_volume_claim_retention_policy().present() {
        let path = path.child("persistentVolumeClaimRetentionPolicy");
        for (field, action) in [
            ("whenDeleted", policy.when_deleted()),
            ("whenScaled", policy.when_scaled()),
        ] {
            errors.extend(supported(action, &path.child(field), &["Retain", "Delete"]));
        }
    }
    errors
}

fn stateful_strategy(strategy: StatefulSetUpdateStrategy<'_>, path: &FieldPath) -> ErrorList {
    use RollingUpdateStatefulSetStrategy as Rolling;
    let at = path.child("rollingUpdate");
    match (strategy.type_(), strategy.rolling_update().present()) {
        ("", _) => vec![FieldError::required(path, "")],
        ("OnDelete", Some(rolling)) => {
            let why = "only allowed for updateStrategy 'RollingUpdate'";
            vec![FieldError::invalid(&at, rolling.raw().cloned(), why)]
        }
        ("RollingUpdate", Some(rolling)) => {
            let mut errors = check::not_negative(rolling, &[Rolling::PARTITION], &at);
            let field = Rolling::MAX_UNAVAILABLE;
            errors.extend(check::int_or_percent(rolling, field, &at));
            if let Some(most) = rolling.get(field).filter(|_| check::is_zero(rolling, field)) {
                errors.push(FieldError::invalid(&at.child(field), most.clone(), "cannot be 0"));
            }
            errors.extend(check::at_most_100_percent(rolling, field, &at));
            errors
        }
        ("OnDelete" | "RollingUpdate", None) => ErrorList::new(),
        _ => {
            let why = "must be 'RollingUpdate' or 'OnDelete'";
            vec![FieldError::invalid(path, strategy.raw().cloned(), why)]
        }
    }
}

/// Checks what an update of a StatefulSet may change.
pub(super) fn stateful_set_update(new: &Value, old: &Value) -> ErrorList {
    let mut rest = tree_of(StatefulSet::new(new).spec()).clone();
    let before = StatefulSet::new(old).spec();
    for field in [
        StatefulSetSpec::REPLICAS,
        StatefulSetSpec::ORDINALS,
        StatefulSetSpec::TEMPLATE,
        StatefulSetSpec::UPDATE_STRATEGY,
        StatefulSetSpec::REVISION_HISTORY_LIMIT,
        StatefulSetSpec::PERSISTENT_VOLUME_CLAIM_RETENTION_POLICY,
        StatefulSetSpec::MIN_READY_SECONDS,
    ] {
        StatefulSetSpec::edit(&mut rest).copy_from(before, field);
    }
    if apiserver_objects_core::zero_values::same_as(before, Some(&rest)) {
        return ErrorList::new();
    }
    let why = "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', \
               'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and \
               'minReadySeconds' are forbidden";
    vec![FieldError::forbidden(&FieldPath::new("spec"), why)]
}

pub(super) fn controller_revision(object: &Value) -> ErrorList {
    let revision = ControllerRevision::new(object);
    let path = FieldPath::default();
    let mut errors = ErrorList::new();
    match revision.data() {
        None => errors.push(FieldError::required(&path.child("data"), "data is mandatory")),
        Some(Value::Object(_)) => {}
        Some(_) => errors.push(FieldError::required(
            &path.child("data"),
            "data must be a valid JSON object",
        )),
    }
    let numbers = [ControllerRevision::REVISION];
    errors.extend(check::not_negative(revision, &numbers, &path));
    errors
}

/// Validates a workload's status: no counter is negative or greater than `status.replicas`.
pub(super) fn status(plural: &str, new: &Value, old: &Value) -> ErrorList {
    // Read every workload's status as a StatefulSet's, which has all compared counters but
    // `fullyLabeledReplicas`. A counter that a kind lacks reads as 0.
    let status = StatefulSet::new(new).status();
    let path = FieldPath::new("status");
    let mut errors = ErrorList::new();
    let Some(fields) = tree_of(status).as_object() else {
        return errors;
    };
    for (field, value) in fields {
        if let Some(number @ ..0) = value.as_i64() {
            errors.push(FieldError::invalid(&path.child(field), number, check::NEGATIVE));
        }
    }
    let labeled = (
        "fullyLabeledReplicas",
        status.cast::<ReplicaSetStatus>().fully_labeled_replicas(),
    );
    let updated = ("updatedReplicas", status.updated_replicas());
    let current = ("currentReplicas", status.current_replicas());
    let own: &[(&str, i64)] = match plural {
        "deployments" => &[updated],
        "statefulsets" => &[updated, current],
        _ => &[labeled],
    };
    let available = status.available_replicas();
    let shared = [
        ("readyReplicas", status.ready_replicas()),
        ("availableReplicas", available),
    ];
    for &(field, count) in own.iter().chain(&shared) {
        if count > status.replicas() {
            let why = "cannot be greater than status.replicas";
            errors.push(FieldError::invalid(&path.child(field), count, why));
        }
    }
    if available > status.ready_replicas() {
        let path = path.child("availableReplicas");
        let why = "cannot be greater than readyReplicas";
        errors.push(FieldError::invalid(&path, available, why));
    }
    let collisions = status.collision_count().unwrap_or(0);
    if StatefulSet::new(old).status().collision_count() > Some(collisions) {
        let path = path.child("collisionCount");
        errors.push(FieldError::invalid(&path, collisions, "cannot be decremented"));
    }
    errors
}

//! Prepares the writes of pods (`pkg/registry/core/pod/strategy.go`).

use std::collections::{BTreeMap, VecDeque};

use apiserver_objects_core::pod::{app_armor, qos_class};
use jsontree::{Value, json};
use kubeview::core_v1::{
    Container, Pod, PodAffinity, PodAffinityTerm, PodCondition, PodSpec, PodStatus, PodTemplateSpec,
};
use kubeview::meta_v1::LabelSelector;
use kubeview::{Edit, Items, List, Map, View};

use super::super::hooks::{keep_all_but_status, reset};

/// Sets a new pod's phase, QoS class and scheduling gate condition, and applies `matchLabelKeys` and AppArmor
/// annotations.
pub(super) fn create(pod: &mut Value) {
    app_armor_fields(pod);
    let class = qos_class(pod);
    let mut pod = Pod::edit(pod);
    pod.status().set(json!({"phase": "Pending", "qosClass": class}));
    if !pod.view().spec().scheduling_gates().is_empty() {
        let gated = json!([{"type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
            "message": "Scheduling is blocked due to non-empty scheduling gates"}]);
        pod.status().conditions().set(gated);
    }
    let labels = pod.view().metadata().labels().raw().cloned();
    let labels = kubeview::Read::read(labels.as_ref());
    let mut spec = pod.spec();
    for constraint in spec.topology_spread_constraints() {
        label_keys(constraint.cast(), labels);
    }
    let affinity_terms = |mut affinity: Edit<'_, PodAffinity<'static>>| {
        for term in affinity.required_during_scheduling_ignored_during_execution() {
            label_keys(term, labels);
        }
        for mut weighted in affinity.preferred_during_scheduling_ignored_during_execution() {
            label_keys(weighted.pod_affinity_term(), labels);
        }
    };
    affinity_terms(spec.affinity().pod_affinity());
    affinity_terms(spec.affinity().pod_anti_affinity().cast());
}

/// Sets the time of the condition that a new pod with scheduling gates has.
pub(in super::super) fn set_condition_times(pod: &mut Value, now: &str) {
    for mut condition in Pod::edit(pod).status().conditions() {
        condition.last_transition_time().set_default(now);
    }
}

/// Merges the label keys of an affinity term or spread constraint into its selector, with the pod's own label
/// values (`applyMatchLabelKeysAndMismatchLabelKeys`). A missing selector stays missing, and matches no pod.
fn label_keys(mut term: Edit<'_, PodAffinityTerm<'static>>, labels: Map<'_, &str>) {
    let matching = term.view().match_label_keys().iter().map(|key| (key, "In"));
    let differing = term.view().mismatch_label_keys().iter().map(|key| (key, "NotIn"));
    let expression =
        |(key, operator)| Some(json!({"key": key, "operator": operator, "values": [labels.get(key)?]}));
    let added: Vec<Value> = matching.chain(differing).filter_map(expression).collect();
    if let Some(mut selector) = term.label_selector().present().filter(|_| !added.is_empty()) {
        selector.list_mut(LabelSelector::MATCH_EXPRESSIONS).extend(added);
    }
}

/// Copies the profiles in AppArmor annotations to the containers' fields.
fn app_armor_fields(pod: &mut Value) {
    let given = PodTemplateSpec::new(pod);
    if given.spec().os().name() == "windows" {
        return;
    }
    let profiles = given.spec().all_containers().filter_map(|container| {
        let profile = app_armor::profile(app_armor::deciding_annotation(given, container)?)?;
        Some((container.name().to_owned(), profile))
    });
    let mut profiles: BTreeMap<String, Value> = profiles.collect();
    let mut set = |mut container: Edit<'_, Container<'static>>| {
        if let Some(profile) = profiles.remove(container.view().name()) {
            container.security_context().app_armor_profile().set(profile);
        }
    };
    Pod::edit(pod).spec().init_containers().for_each(&mut set);
    Pod::edit(pod).spec().containers().for_each(set);
}

/// Restores the fields that an update of a subresource may not change.
pub(super) fn update_subresource(subresource: &str, new: &mut Value, old: &Value) {
    match subresource {
        "ephemeralcontainers" => {
            let wanted = reset(new, old);
            Pod::edit(new)
                .spec()
                .copy_from(Pod::new(&wanted).spec(), PodSpec::EPHEMERAL_CONTAINERS);
        }
        "resize" => {
            let wanted = reset(new, old);
            let mut pod = Pod::edit(new);
            let wanted = Pod::new(&wanted).spec();
            let stored = Pod::new(old).spec();
            let mut spec = pod.spec();
            spec.copy_from(wanted, PodSpec::RESOURCES);
            if names(wanted.containers()).eq(names(stored.containers()))
                && names(wanted.init_containers()).eq(names(stored.init_containers()))
            {
                resize(spec.containers(), wanted.containers());
                resize(spec.init_containers(), wanted.init_containers());
            } else {
                // Validation rejects other containers.
                spec.copy_from(wanted, PodSpec::CONTAINERS);
                spec.copy_from(wanted, PodSpec::INIT_CONTAINERS);
            }
        }
        // A bound pod no longer needs its nominated node.
        "binding" => drop(Pod::edit(new).status().remove(PodStatus::NOMINATED_NODE_NAME)),
        "status" => {
            keep_all_but_status(new, old);
            keep_omitted(Pod::edit(new).status(), Pod::new(old).status());
        }
        _ => {}
    }
}

fn names<'a>(containers: List<'a, Container<'a>>) -> impl Iterator<Item = &'a str> {
    containers.iter().map(Container::name)
}

/// Gives each container the resources and the resize policy of its counterpart in `wanted`.
fn resize(containers: Items<'_, Container<'static>>, wanted: List<'_, Container<'_>>) {
    for (mut container, wanted) in containers.zip(wanted) {
        container.copy_from(wanted, Container::RESOURCES);
        container.copy_from(wanted, Container::RESIZE_POLICY);
    }
}

/// Keeps the QoS class and the observed generations if the request omits them, as clients do that
/// don't know them.
fn keep_omitted(mut status: Edit<'_, PodStatus<'static>>, old: PodStatus<'_>) {
    if status.view().qos_class().is_empty() {
        status.copy_from(old, PodStatus::QOS_CLASS);
    }
    if status.view().observed_generation() == 0 {
        status.copy_from(old, PodStatus::OBSERVED_GENERATION);
    }
    let mut stored: BTreeMap<&str, VecDeque<PodCondition>> = BTreeMap::new();
    for condition in old.conditions() {
        stored.entry(condition.type_()).or_default().push_back(condition);
    }
    for mut condition in status.conditions() {
        let before = stored
            .get_mut(condition.view().type_())
            .and_then(VecDeque::pop_front);
        if let Some(before) = before.filter(|_| condition.view().observed_generation() == 0) {
            condition.copy_from(before, PodCondition::OBSERVED_GENERATION);
        }
    }
}

//! The strategy hooks of pods, and of the kinds that create, scale and protect them.

use kubeview::batch_v1::Job;
use kubeview::core_v1::{Container, Pod, PodAffinity, PodAffinityTerm, PodSpec, PodStatus};
use kubeview::meta_v1::{LabelSelector, ObjectMeta};
use kubeview::{Edit, Items, List, Map, View};
use serde_json::{Value, json};

use super::hooks::{ALL_METADATA, Hooks, MetadataFields, Resource, keep_all_but_status, reset};
use crate::pod::qos_class;
use crate::{names, tree};

pub(super) struct Workloads;

impl Hooks for Workloads {
    fn has_status(&self, (_, plural): Resource<'_>) -> bool {
        !matches!(plural, "podtemplates" | "controllerrevisions")
    }

    fn counts_generation(&self, (_, plural): Resource<'_>) -> bool {
        !matches!(plural, "controllerrevisions" | "horizontalpodautoscalers")
    }

    fn prepare_create(&self, (_, plural): Resource<'_>, object: &mut Value) {
        match plural {
            "pods" => create_pod(object),
            "jobs" => create_job(object),
            _ => {}
        }
    }

    fn prepare_subresource(
        &self,
        (_, plural): Resource<'_>,
        subresource: &str,
        new: &mut Value,
        old: &Value,
    ) {
        match (plural, subresource) {
            ("pods", "ephemeralcontainers") => {
                let wanted = reset(new, old);
                let wanted = Pod::new(&wanted).spec();
                Pod::edit(new)
                    .spec()
                    .copy_from(wanted, PodSpec::EPHEMERAL_CONTAINERS);
            }
            ("pods", "resize") => {
                let wanted = reset(new, old);
                let (mut pod, wanted) = (Pod::edit(new), Pod::new(&wanted).spec());
                resize(pod.spec().containers(), wanted.containers());
                resize(pod.spec().init_containers(), wanted.init_containers());
                pod.spec().copy_from(wanted, PodSpec::RESOURCES);
            }
            // A bound pod no longer needs its nominated node.
            ("pods", "binding") => drop(Pod::edit(new).status().remove(PodStatus::NOMINATED_NODE_NAME)),
            (_, "status") => {
                keep_all_but_status(new, old);
                if plural == "pods" {
                    Pod::edit(new).status().set(PodStatus::QOS_CLASS, qos_class(old));
                }
            }
            _ => {}
        }
    }

    fn kept_metadata(&self, (_, plural): Resource<'_>, subresource: &str) -> MetadataFields {
        match (plural, subresource) {
            ("pods", "status") => &[ObjectMeta::OWNER_REFERENCES],
            ("pods", "ephemeralcontainers" | "resize") => ALL_METADATA,
            ("deployments", "status") => &[ObjectMeta::LABELS],
            _ => &[],
        }
    }

    fn validate_name(&self, (_, plural): Resource<'_>, name: &str, prefix: bool) -> Vec<String> {
        match plural {
            // A StatefulSet's name must be a DNS label, because it is the prefix of its pods' host names.
            "statefulsets" => names::dns1123_label(name, prefix),
            _ => names::dns1123_subdomain(name, prefix),
        }
    }
}

/// Sets a new pod's phase, QoS class and scheduling gate condition, and applies `matchLabelKeys` (`pod/strategy.go`).
fn create_pod(pod: &mut Value) {
    let class = qos_class(pod);
    let mut pod = Pod::edit(pod);
    pod.set(Pod::STATUS, json!({"phase": "Pending", "qosClass": class}));
    if !pod.view().spec().scheduling_gates().is_empty() {
        let gated = json!([{"type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
            "message": "Scheduling is blocked due to non-empty scheduling gates"}]);
        pod.status().set(PodStatus::CONDITIONS, gated);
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

/// Merges the label keys of an affinity term or spread constraint into its selector, with the pod's own label values
/// (`applyMatchLabelKeysAndMismatchLabelKeys`). A missing selector stays missing, and matches no pod.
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

/// Generates a Job's selector and pod labels from its UID (`generateSelector` in `job/strategy.go`).
fn create_job(job: &mut Value) {
    let (uid, name) = (json!(tree::uid(job)), json!(tree::name(job)));
    let mut job = Job::edit(job);
    let mut spec = job.spec();
    if spec.view().manual_selector() == Some(true) {
        return;
    }
    let labels = [
        ("batch.kubernetes.io/controller-uid", &uid),
        ("controller-uid", &uid),
        ("batch.kubernetes.io/job-name", &name),
        ("job-name", &name),
    ];
    let labels = labels.map(|(key, value)| (key.to_owned(), value.clone()));
    let selected = [labels[0].clone()];
    spec.template()
        .metadata()
        .map_mut(ObjectMeta::LABELS)
        .extend(labels);
    spec.selector()
        .map_mut(LabelSelector::MATCH_LABELS)
        .extend(selected);
}

/// Gives each container the resources and the resize policy of the container of the same name in `wanted`.
fn resize(containers: Items<'_, Container<'static>>, wanted: List<'_, Container<'_>>) {
    for mut container in containers {
        if let Some(wanted) = wanted
            .iter()
            .find(|wanted| wanted.name() == container.view().name())
        {
            container.copy_from(wanted, Container::RESOURCES);
            container.copy_from(wanted, Container::RESIZE_POLICY);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::built_in;
    use super::*;
    use crate::label_selector::LabelSelector;

    #[test]
    fn generation_counts_what_is_asked_not_what_is_reported() {
        let strategy = built_in("apps", "deployments");
        let mut object =
            json!({"metadata": {"name": "a"}, "spec": {"replicas": 1}, "status": {"replicas": 9}});
        strategy.prepare_for_create(&mut object);
        assert_eq!(
            object,
            json!({"metadata": {"name": "a", "generation": 1}, "spec": {"replicas": 1}})
        );
        let mut scaled = object.clone();
        scaled["spec"]["replicas"] = json!(2);
        scaled["status"] = json!({"replicas": 5});
        strategy.prepare_for_update(&mut scaled, &object);
        assert_eq!(scaled["metadata"]["generation"], 2);
        assert!(scaled.get("status").is_none());
        let mut reported = scaled.clone();
        reported["status"] = json!({"replicas": 2});
        reported["spec"]["replicas"] = json!(7);
        reported["metadata"]["labels"] = json!({"a": "b"});
        strategy.prepare_for_subresource_update("status", &mut reported, &scaled);
        assert_eq!(reported["spec"]["replicas"], 2);
        assert_eq!(reported["status"]["replicas"], 2);
        assert_eq!(reported["metadata"], json!({"name": "a", "generation": 2}));
    }

    #[test]
    fn pods_start_pending_with_their_quality_of_service() {
        let full =
            json!({"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"cpu": "1000m", "memory": "1Gi"}});
        let classes = [
            (json!({}), "BestEffort"),
            (json!({"requests": {"cpu": "1"}}), "Burstable"),
            (full, "Guaranteed"),
            (json!({"limits": {"cpu": "1"}}), "Burstable"),
        ];
        for (resources, class) in classes {
            let mut pod =
                json!({"metadata": {}, "spec": {"containers": [{"name": "c", "resources": resources}]}});
            built_in("", "pods").prepare_for_create(&mut pod);
            assert_eq!(pod["status"], json!({"phase": "Pending", "qosClass": class}));
        }
    }

    #[test]
    fn a_pod_that_a_gate_holds_says_so_and_label_keys_become_selectors() {
        let term = json!({"matchLabelKeys": ["tier", "absent"], "mismatchLabelKeys": ["tenant"],
            "labelSelector": {"matchLabels": {"app": "a"}}});
        let mut pod = json!({"metadata": {"labels": {"tier": "front", "tenant": "t"}}, "spec": {
            "schedulingGates": [{"name": "example.com/a"}], "containers": [],
            "topologySpreadConstraints": [{"matchLabelKeys": ["tier"]}],
            "affinity": {"podAntiAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": [term],
                "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": term}]}}}});
        built_in("", "pods").prepare_for_create(&mut pod);
        assert_eq!(pod["status"]["conditions"][0]["reason"], "SchedulingGated");
        let selector = json!({"matchLabels": {"app": "a"}, "matchExpressions": [
            {"key": "tier", "operator": "In", "values": ["front"]},
            {"key": "tenant", "operator": "NotIn", "values": ["t"]}]});
        let anti = &pod["spec"]["affinity"]["podAntiAffinity"];
        assert_eq!(
            anti["requiredDuringSchedulingIgnoredDuringExecution"][0]["labelSelector"],
            selector
        );
        let preferred = &anti["preferredDuringSchedulingIgnoredDuringExecution"][0];
        assert_eq!(preferred["podAffinityTerm"]["labelSelector"], selector);
        assert!(pod["spec"]["topologySpreadConstraints"][0]["labelSelector"].is_null());
    }

    #[test]
    fn binding_a_pod_asks_for_nothing_new() {
        let old = json!({"metadata": {"name": "p", "generation": 1}, "spec": {},
            "status": {"nominatedNodeName": "m"}});
        let mut bound = old.clone();
        bound["spec"]["nodeName"] = json!("n");
        built_in("", "pods").prepare_for_subresource_update("binding", &mut bound, &old);
        let wanted =
            json!({"metadata": {"name": "p", "generation": 1}, "spec": {"nodeName": "n"}, "status": {}});
        assert_eq!(bound, wanted);
        let mut resized = bound.clone();
        resized["spec"]["resources"] = json!({"requests": {"cpu": "1"}});
        built_in("", "pods").prepare_for_subresource_update("resize", &mut resized, &bound);
        assert_eq!(resized["metadata"]["generation"], 2);
    }

    #[test]
    fn a_job_selects_its_pods_by_uid() {
        let mut job = json!({"metadata": {"name": "j", "uid": "u"}, "spec": {"template": {"spec": {}}}});
        built_in("batch", "jobs").prepare_for_create(&mut job);
        let labels = &job["spec"]["template"]["metadata"]["labels"];
        assert!(LabelSelector::from_object(Some(&job["spec"]["selector"])).matches_map(Some(labels)));
        assert_eq!(labels["job-name"], "j");
    }
}

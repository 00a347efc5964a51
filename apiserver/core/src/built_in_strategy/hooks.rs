//! Resource-specific hooks that set, preserve and clear fields on create and update.

use kubeview::batch_v1::Job;
use kubeview::certificates_v1::{
    CertificateSigningRequest as Csr, CertificateSigningRequestSpec as CsrSpec,
    CertificateSigningRequestStatus as CsrStatus,
};
use kubeview::core_v1::{
    Container, Namespace, NamespaceSpec, PersistentVolume, PersistentVolumeStatus, Pod, PodAffinity,
    PodAffinityTerm, PodSpec, PodStatus, Service,
};
use kubeview::meta_v1::{LabelSelector, ObjectMeta};
use kubeview::{Edit, Field, Items, List, Map, Object, View};
use serde_json::{Value, json};

use crate::pod::qos_class;
use crate::tree;

/// Modifies an object before it is created. `resource` is its group and plural name.
pub(super) fn prepare_create(resource: (&str, &str), object: &mut Value) {
    match resource {
        ("", "pods") => create_pod(object),
        ("", "namespaces") => create_namespace(object),
        ("", "persistentvolumes" | "persistentvolumeclaims") => create_volume(object),
        ("", "services") => Service::edit(object).set(Service::STATUS, json!({"loadBalancer": {}})),
        ("batch", "jobs") => create_job(object),
        ("certificates.k8s.io", "certificatesigningrequests") => create_csr(object),
        _ => {}
    }
}

/// Modifies an updated object, given the old one.
pub(super) fn prepare_update(resource: (&str, &str), new: &mut Value, old: &Value) {
    match resource {
        ("", "namespaces") => copy_namespace_finalizers(new, old),
        ("", "services") => super::service::prepare_update(new, old),
        ("certificates.k8s.io", "certificatesigningrequests") => {
            Csr::edit(new).copy_from(Csr::new(old), Csr::SPEC)
        }
        _ => {}
    }
}

/// Sets the phase of a new PersistentVolume or PVC to `Pending`.
fn create_volume(volume: &mut Value) {
    PersistentVolume::edit(volume).set(PersistentVolume::STATUS, json!({"phase": "Pending"}));
}

/// Sets the time of the last phase transition, unless the request contains it (`persistentvolume/strategy.go`).
pub(super) fn set_phase_transition_time(new: &mut Value, old: Option<&Value>, now: &str) {
    let old = old.map(PersistentVolume::new).unwrap_or_default().status();
    let mut volume = PersistentVolume::edit(new);
    let mut status = volume.status();
    let since = status.view().last_phase_transition_time();
    if status.view().phase() != old.phase() && (since.is_none() || since == old.last_phase_transition_time())
    {
        status.set(PersistentVolumeStatus::LAST_PHASE_TRANSITION_TIME, now);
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

/// Makes a new namespace active and adds the `kubernetes` finalizer (`namespace/strategy.go`).
fn create_namespace(namespace: &mut Value) {
    let mut namespace = Namespace::edit(namespace);
    namespace.set(Namespace::STATUS, json!({"phase": "Active"}));
    let mut spec = namespace.spec();
    if !spec.view().finalizers().contains("kubernetes") {
        spec.list_mut(NamespaceSpec::FINALIZERS).push("kubernetes".into());
    }
}

fn copy_namespace_finalizers(to: &mut Value, from: &Value) {
    let from = Namespace::new(from).spec();
    Namespace::edit(to)
        .spec()
        .copy_from(from, NamespaceSpec::FINALIZERS);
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

/// Clears the requester's identity in a new CSR, so that it can't be forged. The server then fills in `username`,
/// `uid`, `groups` and `extra` from the authenticated user.
fn create_csr(csr: &mut Value) {
    for field in [CsrSpec::USERNAME, CsrSpec::UID, CsrSpec::GROUPS, CsrSpec::EXTRA] {
        Csr::edit(csr).spec().remove(field);
    }
}

/// Restores the fields that an update of a subresource may not change.
pub(super) fn prepare_subresource(
    (group, plural): (&str, &str),
    subresource: &str,
    new: &mut Value,
    old: &Value,
) {
    match (plural, subresource) {
        ("certificatesigningrequests", "approval" | "status") => {
            let wanted = reset(new, old);
            let (mut csr, wanted) = (Csr::edit(new), Csr::new(&wanted).status());
            csr.status().copy_from(wanted, CsrStatus::CONDITIONS);
            if subresource == "status" {
                csr.status().copy_from(wanted, CsrStatus::CERTIFICATE);
                keep_decisions(csr.status(), Csr::new(old).status());
            }
        }
        ("namespaces", "finalize") => {
            let wanted = reset(new, old);
            copy_namespace_finalizers(new, &wanted);
        }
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
            let wanted = reset(new, old);
            tree::restore(new, &wanted, &["status"]);
            if plural == "pods" {
                Pod::edit(new).status().set(PodStatus::QOS_CLASS, qos_class(old));
            }
        }
        _ => {}
    }
    for field in kept_metadata(group, plural, subresource) {
        Object::edit(new)
            .metadata()
            .copy_from(Object::new(old).metadata(), *field);
    }
}

/// Resets everything in `new` except the metadata to the values in `old`. Returns the previous contents of `new`.
fn reset(new: &mut Value, old: &Value) -> Value {
    let mut wanted = std::mem::replace(new, old.clone());
    if let Some(metadata) = Object::edit(&mut wanted).remove(Object::METADATA) {
        Object::edit(new).set(Object::METADATA, metadata);
    }
    wanted
}

/// Restores the `Approved` and `Denied` conditions, so that a signer can't edit them. Validation rejects adding or
/// removing them.
fn keep_decisions(mut new: Edit<'_, CsrStatus<'static>>, old: CsrStatus<'_>) {
    for kind in ["Approved", "Denied"] {
        let stored = old
            .conditions()
            .iter()
            .filter(|condition| condition.type_() == kind);
        let sent = new
            .conditions()
            .filter(|condition| condition.view().type_() == kind);
        for (mut sent, stored) in sent.zip(stored.filter_map(|stored| stored.raw()?.as_object())) {
            sent.ensure().clone_from(stored);
        }
    }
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

/// Returns the metadata fields that an update of a subresource may not change. Most kinds have none: agents, CSI
/// drivers and cloud controllers label nodes through `status`. Follows `PrepareForUpdate` of the status strategies, and
/// `ResetObjectMetaForStatus`.
fn kept_metadata(group: &str, plural: &str, subresource: &str) -> &'static [Field<ObjectMeta<'static>>] {
    const ALL: &[Field<ObjectMeta>] = &[
        ObjectMeta::LABELS,
        ObjectMeta::ANNOTATIONS,
        ObjectMeta::FINALIZERS,
        ObjectMeta::OWNER_REFERENCES,
    ];
    match (group, plural, subresource) {
        ("", "pods", "status") => &[ObjectMeta::OWNER_REFERENCES],
        ("", "pods", "ephemeralcontainers" | "resize") => ALL,
        ("apps", "deployments", "status") => &[ObjectMeta::LABELS],
        ("admissionregistration.k8s.io" | "flowcontrol.apiserver.k8s.io", _, "status")
        | ("apiextensions.k8s.io" | "apiregistration.k8s.io", _, "status")
        | ("networking.k8s.io", "servicecidrs", "status")
        | ("resource.k8s.io" | "storage.k8s.io", _, "status") => ALL,
        _ => &[],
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

    /// CSI drivers label a node through its status subresource, and these labels must be kept.
    #[test]
    fn a_status_carries_the_metadata_that_its_kind_lets_it_change() {
        let old = json!({"metadata": {"name": "o", "labels": {"a": "old"}, "annotations": {"a": "old"}}});
        for (group, plural, labels, annotations) in [
            ("", "nodes", "new", "new"),
            ("", "pods", "new", "new"),
            ("apps", "statefulsets", "new", "new"),
            ("apps", "deployments", "old", "new"),
            ("resource.k8s.io", "resourceclaims", "old", "old"),
        ] {
            let mut new = old.clone();
            new["metadata"]["labels"]["a"] = json!("new");
            new["metadata"]["annotations"]["a"] = json!("new");
            built_in(group, plural).prepare_for_subresource_update("status", &mut new, &old);
            assert_eq!(new["metadata"]["labels"]["a"], labels, "{plural}");
            assert_eq!(new["metadata"]["annotations"]["a"], annotations, "{plural}");
        }
    }

    #[test]
    fn a_volume_tells_since_when_it_is_in_its_phase() {
        let strategy = built_in("", "persistentvolumes");
        let since = |object: &Value| object["status"]["lastPhaseTransitionTime"].clone();
        let mut volume = json!({"metadata": {"name": "v"}});
        strategy.prepare_for_create(&mut volume);
        strategy.set_timestamps(&mut volume, None, "t1");
        assert_eq!(since(&volume), "t1");
        let mut same = volume.clone();
        strategy.set_timestamps(&mut same, Some(&volume), "t2");
        assert_eq!(since(&same), "t1");
        let mut bound = volume.clone();
        bound["status"]["phase"] = json!("Bound");
        strategy.set_timestamps(&mut bound, Some(&volume), "t2");
        assert_eq!(since(&bound), "t2");
    }

    #[test]
    fn a_job_selects_its_pods_by_uid() {
        let mut job = json!({"metadata": {"name": "j", "uid": "u"}, "spec": {"template": {"spec": {}}}});
        built_in("batch", "jobs").prepare_for_create(&mut job);
        let labels = &job["spec"]["template"]["metadata"]["labels"];
        assert!(LabelSelector::from_object(Some(&job["spec"]["selector"])).matches_map(Some(labels)));
        assert_eq!(labels["job-name"], "j");
    }

    #[test]
    fn a_namespace_is_active_and_held() {
        let mut namespace = json!({"metadata": {"name": "n"}});
        built_in("", "namespaces").prepare_for_create(&mut namespace);
        assert_eq!(namespace["spec"]["finalizers"], json!(["kubernetes"]));
        let mut emptied = namespace.clone();
        emptied["spec"]["finalizers"] = json!([]);
        built_in("", "namespaces").prepare_for_update(&mut emptied, &namespace);
        assert_eq!(emptied["spec"]["finalizers"], json!(["kubernetes"]));
        emptied["spec"]["finalizers"] = json!([]);
        built_in("", "namespaces").prepare_for_subresource_update("finalize", &mut emptied, &namespace);
        assert_eq!(emptied["spec"]["finalizers"], json!([]));
    }
}

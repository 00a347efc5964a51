//! Resource-specific hooks that set, preserve and clear fields on create and update.

use serde_json::{Value, json};

use crate::pod::qos_class;
use crate::tree;

/// A hook that modifies an object before it is created.
pub(super) type Prepare = fn(&mut Value);
/// A hook that modifies an updated object, given the old one.
pub(super) type PrepareUpdate = fn(&mut Value, &Value);

/// Returns the create and update hooks of a resource.
pub(super) fn for_resource(group: &str, plural: &str) -> (Prepare, PrepareUpdate) {
    match (group, plural) {
        ("", "pods") => (create_pod, keep),
        ("", "namespaces") => (create_namespace, update_namespace),
        ("", "persistentvolumes" | "persistentvolumeclaims") => (|object| set_phase(object, "Pending"), keep),
        ("", "services") => (create_service, super::service::prepare_update),
        ("batch", "jobs") => (create_job, keep),
        ("certificates.k8s.io", "certificatesigningrequests") => (create_csr, update_csr),
        _ => (nothing, keep),
    }
}

fn nothing(_object: &mut Value) {}

fn keep(_new: &mut Value, _old: &Value) {}

fn set_phase(object: &mut Value, phase: &str) {
    tree::set(object, &["status"], json!({"phase": phase}));
}

/// `persistentvolume/strategy.go`: sets the time of the last phase transition, unless the request contains it.
pub(super) fn set_phase_transition_time(new: &mut Value, old: Option<&Value>, now: &str) {
    const SINCE: &[&str] = &["status", "lastPhaseTransitionTime"];
    let of = |path: &[&str]| old.and_then(|old| tree::at(old, path)).cloned();
    let (phase, since) = (tree::at(new, &["status", "phase"]), tree::at(new, SINCE));
    if phase != of(&["status", "phase"]).as_ref() && (since.is_none() || since == of(SINCE).as_ref()) {
        tree::set(new, SINCE, now);
    }
}

/// Sets a new pod's phase, QoS class and scheduling gate condition, and applies `matchLabelKeys` (`pod/strategy.go`).
fn create_pod(pod: &mut Value) {
    let class = qos_class(pod);
    tree::set(pod, &["status"], json!({"phase": "Pending", "qosClass": class}));
    if !tree::list(pod, &["spec", "schedulingGates"]).is_empty() {
        let gated = json!([{"type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
            "message": "Scheduling is blocked due to non-empty scheduling gates"}]);
        tree::set(pod, &["status", "conditions"], gated);
    }
    let labels = tree::at(pod, &["metadata", "labels"])
        .cloned()
        .unwrap_or_default();
    for constraint in tree::list_mut(pod, &["spec", "topologySpreadConstraints"]) {
        label_keys(constraint, &labels);
    }
    for affinity in ["podAffinity", "podAntiAffinity"] {
        let path = ["spec", "affinity", affinity];
        let Some(affinity) = tree::at_mut(pod, &path) else {
            continue;
        };
        for term in tree::list_mut(affinity, &["requiredDuringSchedulingIgnoredDuringExecution"]) {
            label_keys(term, &labels);
        }
        for weighted in tree::list_mut(affinity, &["preferredDuringSchedulingIgnoredDuringExecution"]) {
            if let Some(term) = tree::at_mut(weighted, &["podAffinityTerm"]) {
                label_keys(term, &labels);
            }
        }
    }
}

/// Merges the label keys of an affinity term or spread constraint into its selector, with the pod's own label values
/// (`applyMatchLabelKeysAndMismatchLabelKeys`). A missing selector stays missing, and matches no pod.
fn label_keys(term: &mut Value, labels: &Value) {
    for (field, operator) in [("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")] {
        let added: Vec<Value> = tree::list(term, &[field])
            .iter()
            .filter_map(|key| {
                let value = labels.get(key.as_str()?)?;
                Some(json!({"key": key, "operator": operator, "values": [value]}))
            })
            .collect();
        if added.is_empty() || tree::at(term, &["labelSelector"]).is_none() {
            continue;
        }
        let selector = tree::ensure_map(term, &["labelSelector"]);
        let expressions = selector.entry("matchExpressions").or_insert_with(|| json!([]));
        if let Some(expressions) = expressions.as_array_mut() {
            expressions.extend(added);
        }
    }
}

/// Makes a new namespace active and adds the `kubernetes` finalizer (`namespace/strategy.go`).
fn create_namespace(namespace: &mut Value) {
    set_phase(namespace, "Active");
    let spec = tree::ensure_map(namespace, &["spec"]);
    let finalizers = spec.entry("finalizers").or_insert_with(|| json!([]));
    if let Some(list) = finalizers.as_array_mut()
        && !list.iter().any(|name| name == "kubernetes")
    {
        list.push(json!("kubernetes"));
    }
}

fn update_namespace(new: &mut Value, old: &Value) {
    tree::restore(new, old, &["spec", "finalizers"]);
}

fn create_service(service: &mut Value) {
    tree::set(service, &["status"], json!({"loadBalancer": {}}));
}

/// Generates a Job's selector and pod labels from its UID (`generateSelector` in `job/strategy.go`).
fn create_job(job: &mut Value) {
    if tree::flag(job, &["spec", "manualSelector"]) {
        return;
    }
    let (uid, name) = (tree::uid(job).to_owned(), tree::name(job).to_owned());
    let labels = tree::ensure_map(job, &["spec", "template", "metadata", "labels"]);
    for (key, value) in [
        ("batch.kubernetes.io/controller-uid", &uid),
        ("controller-uid", &uid),
        ("batch.kubernetes.io/job-name", &name),
        ("job-name", &name),
    ] {
        labels.insert(key.to_owned(), json!(value));
    }
    let selector = tree::ensure_map(job, &["spec", "selector", "matchLabels"]);
    selector.insert("batch.kubernetes.io/controller-uid".to_owned(), json!(uid));
}

/// Clears the requester's identity in a new CSR, so that it can't be forged. The server then fills in `username`,
/// `uid`, `groups` and `extra` from the authenticated user.
fn create_csr(csr: &mut Value) {
    for field in ["username", "uid", "groups", "extra"] {
        tree::remove(csr, &["spec", field]);
    }
}

fn update_csr(new: &mut Value, old: &Value) {
    tree::restore(new, old, &["spec"]);
}

/// Restores the `Approved` and `Denied` conditions, so that a signer can't edit them. Validation rejects adding or
/// removing them.
fn keep_decisions(new: &mut Value, old: &Value) {
    let at = ["status", "conditions"];
    for kind in ["Approved", "Denied"] {
        let stored = tree::list(old, &at)
            .iter()
            .filter(|condition| condition["type"] == kind);
        let sent = tree::list_mut(new, &at)
            .iter_mut()
            .filter(|condition| condition["type"] == kind);
        sent.zip(stored)
            .for_each(|(sent, stored)| sent.clone_from(stored));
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
        ("certificatesigningrequests", "approval") => keep_only(new, old, &[&["status", "conditions"]]),
        ("certificatesigningrequests", "status") => {
            keep_only(new, old, &[&["status", "conditions"], &["status", "certificate"]]);
            keep_decisions(new, old);
        }
        ("namespaces", "finalize") => keep_only(new, old, &[&["spec", "finalizers"]]),
        ("pods", "ephemeralcontainers") => keep_only(new, old, &[&["spec", "ephemeralContainers"]]),
        ("pods", "resize") => resize_pod(new, old),
        ("pods", "status") => {
            keep_only(new, old, &[&["status"]]);
            tree::set(new, &["status", "qosClass"], qos_class(old));
        }
        // A bound pod no longer needs its nominated node.
        ("pods", "binding") => drop(tree::remove(new, &["status", "nominatedNodeName"])),
        (_, "status") => keep_only(new, old, &[&["status"]]),
        _ => {}
    }
    for field in kept_metadata(group, plural, subresource) {
        tree::restore(new, old, &["metadata", field]);
    }
}

/// Returns the metadata fields that an update of a subresource may not change. Most kinds have none: agents, CSI
/// drivers and cloud controllers label nodes through `status`. Follows `PrepareForUpdate` of the status strategies, and
/// `ResetObjectMetaForStatus`.
fn kept_metadata(group: &str, plural: &str, subresource: &str) -> &'static [&'static str] {
    const ALL: &[&str] = &["labels", "annotations", "finalizers", "ownerReferences"];
    match (group, plural, subresource) {
        ("", "pods", "status") => &["ownerReferences"],
        ("", "pods", "ephemeralcontainers" | "resize") => ALL,
        ("apps", "deployments", "status") => &["labels"],
        ("admissionregistration.k8s.io" | "flowcontrol.apiserver.k8s.io", _, "status")
        | ("apiextensions.k8s.io" | "apiregistration.k8s.io", _, "status")
        | ("networking.k8s.io", "servicecidrs", "status")
        | ("resource.k8s.io" | "storage.k8s.io", _, "status") => ALL,
        _ => &[],
    }
}

/// Keeps the metadata and `paths` of the new object, and restores everything else from the old one.
fn keep_only(new: &mut Value, old: &Value, paths: &[&[&str]]) {
    let wanted = new.clone();
    let metadata = wanted.get("metadata").cloned();
    *new = old.clone();
    if let Some(metadata) = metadata {
        tree::set(new, &["metadata"], metadata);
    }
    for path in paths {
        tree::restore(new, &wanted, path);
    }
}

/// Keeps only the changes that a resize may make: container resources, resize policies and pod-level resources.
fn resize_pod(new: &mut Value, old: &Value) {
    let wanted = new.clone();
    keep_only(new, old, &[]);
    for list in ["containers", "initContainers"] {
        let asked = tree::list(&wanted, &["spec", list]).to_vec();
        for container in tree::list_mut(new, &["spec", list]) {
            let name = tree::text(container, &["name"]).to_owned();
            if let Some(asked) = asked.iter().find(|asked| tree::text(asked, &["name"]) == name) {
                tree::restore(container, asked, &["resources"]);
                tree::restore(container, asked, &["resizePolicy"]);
            }
        }
    }
    tree::restore(new, &wanted, &["spec", "resources"]);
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

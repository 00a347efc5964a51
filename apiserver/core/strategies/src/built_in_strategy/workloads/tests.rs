use super::super::built_in;
use apiserver_objects_core::label_selector::LabelSelector;
use jsontree::json;

#[test]
fn a_cron_job_remembers_when_its_schedule_last_changed() {
    let strategy = built_in("batch", "cronjobs");
    let mut stored = json!({"metadata": {"name": "a"}, "spec": {"schedule": "0 1 * * *"}});
    for (spec, now, expected) in [
        (
            json!({"schedule": "0 1 * * *", "suspend": true}),
            "t1",
            json!(null),
        ),
        (json!({"schedule": "0 2 * * *"}), "t2", json!("t2")),
        (
            json!({"schedule": "0 2 * * *", "suspend": true}),
            "t3",
            json!("t2"),
        ),
        (
            json!({"schedule": "0 2 * * *", "timeZone": "Asia/Tokyo"}),
            "t4",
            json!("t4"),
        ),
    ] {
        let mut new = json!({"metadata": {"name": "a"}, "spec": spec});
        strategy.set_timestamps(&mut new, Some(&stored), now);
        assert_eq!(
            new["metadata"]["annotations"]["trireme.io/schedule-changed"],
            expected
        );
        stored = new;
    }
}

#[test]
fn generation_counts_what_is_asked_not_what_is_reported() {
    let strategy = built_in("apps", "deployments");
    let mut object = json!({"metadata": {"name": "a"}, "spec": {"replicas": 1}, "status": {"replicas": 9}});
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
    let wanted = json!({"metadata": {"name": "p", "generation": 1}, "spec": {"nodeName": "n"}, "status": {}});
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

#[test]
fn a_stored_workload_keeps_disabled_fields_and_so_do_its_replica_sets() {
    let container = json!({"name": "c", "lifecycle": {"stopSignal": "SIGINT"}});
    let stored = json!({"metadata": {"name": "a", "generation": 1},
            "spec": {"template": {"spec": {"containers": [container]}}}});
    let mut updated = stored.clone();
    built_in("apps", "deployments").prepare_for_update(&mut updated, &stored);
    assert_eq!(updated, stored);
    let created = |mut set: jsontree::Value| {
        built_in("apps", "replicasets").prepare_for_create(&mut set);
        set["spec"]["template"]["spec"]["containers"][0].take()
    };
    assert_eq!(created(stored.clone()), json!({"name": "c"}));
    updated["metadata"]["ownerReferences"] = json!([{"kind": "Deployment", "controller": true}]);
    assert_eq!(created(updated), container);
}

#[test]
fn a_stateful_set_whose_stored_claim_template_has_no_phase_can_be_scaled() {
    let strategy = built_in("apps", "statefulsets");
    let claim = json!({"metadata": {"name": "data"}, "spec": {}});
    let mut stored = json!({"metadata": {"name": "a"}, "spec": {"template": {"spec": {}}, "volumeClaimTemplates": [claim]}});
    strategy.default(&mut stored);
    stored["spec"]["volumeClaimTemplates"][0]["status"] = json!({});
    let mut scaled = stored.clone();
    scaled["spec"]["replicas"] = json!(2);
    strategy.default(&mut scaled);
    let errors = strategy.validate_update(&scaled, &stored);
    assert!(errors.is_empty(), "{errors:?}");
}

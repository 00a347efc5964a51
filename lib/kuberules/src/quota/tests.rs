use super::{CLAIMS, DEVICE_CLAIMS, PODS, SERVICES, Usage, applies_to};
use crate::decode;
use serde_json::{Value, json};

/// Returns the usage as JSON, and checks that a quota with any of its names applies to the resource.
fn used(resource: &str, object: &Value) -> Value {
    let amounts = Usage::from_json(resource, &object.to_string()).unwrap().amounts;
    assert!(
        amounts.keys().all(|name| applies_to(name, resource)),
        "{amounts:?}"
    );
    amounts
        .into_iter()
        .map(|(name, amount)| (name, amount.to_string()))
        .collect()
}

#[test]
fn a_pod_uses_its_requests_and_limits_until_it_finishes() {
    let resources = json!({"requests": {"cpu": "1", "hugepages-2Mi": "4Mi", "example.com/gpu": "2"},
        "limits": {"memory": "2Gi", "example.com/gpu": "2"}});
    let mut pod = json!({"spec": {"overhead": {"cpu": "10m"}, "containers": [{"resources": resources}]}});
    let expected = json!({"count/pods": "1", "pods": "1", "cpu": "1010m", "requests.cpu": "1010m",
        "hugepages-2Mi": "4Mi", "requests.hugepages-2Mi": "4Mi", "requests.example.com/gpu": "2",
        "limits.memory": "2Gi"});
    assert_eq!(used(PODS, &pod), expected);
    pod["status"] = json!({"phase": "Failed"});
    assert_eq!(used(PODS, &pod), json!({"count/pods": "1"}));
}

#[test]
fn an_infeasible_resize_is_not_charged() {
    let of = |cpu: &str| json!([{"name": "c", "resources": {"requests": {"cpu": cpu}}}]);
    let conditions = json!([{"type": "PodResizePending", "reason": "Infeasible"}]);
    let pod = json!({"spec": {"containers": of("64")},
        "status": {"containerStatuses": of("1"), "conditions": conditions}});
    assert_eq!(used(PODS, &pod)["requests.cpu"], "1");
}

#[test]
fn a_service_uses_the_node_ports_that_it_gets() {
    for (kind, allocates, node_ports) in [
        ("ClusterIP", true, Value::Null),
        ("NodePort", true, json!("2")),
        ("LoadBalancer", true, json!("2")),
        ("LoadBalancer", false, json!("1")),
    ] {
        let spec =
            json!({"type": kind, "allocateLoadBalancerNodePorts": allocates, "ports": [{"nodePort": 1}, {}]});
        let used = used(SERVICES, &json!({"spec": spec}));
        assert_eq!(used["services"], "1");
        assert_eq!(used["services.nodeports"], node_ports, "{spec}");
        assert_eq!(used["services.loadbalancers"] == "1", kind == "LoadBalancer");
    }
}

#[test]
fn a_claim_uses_the_larger_of_its_requested_and_allocated_size_in_whole_bytes() {
    for (requested, allocated, expected) in
        [("5Gi", "1Gi", "5Gi"), ("1Gi", "5Gi", "5Gi"), ("1500m", "0", "2")]
    {
        let claim = json!({"spec": {"storageClassName": "gold", "resources": {"requests": {"storage": requested}}},
            "status": {"allocatedResources": {"storage": allocated}}});
        let expected = json!({"count/persistentvolumeclaims": "1", "persistentvolumeclaims": "1",
            "gold.storageclass.storage.k8s.io/persistentvolumeclaims": "1",
            "requests.storage": expected, "gold.storageclass.storage.k8s.io/requests.storage": expected});
        assert_eq!(used(CLAIMS, &claim), expected);
    }
}

#[test]
fn a_device_claim_uses_the_largest_alternative_of_each_class() {
    let of = |class: &str, count: i64| json!({"deviceClassName": class, "count": count});
    let claim = json!({"spec": {"devices": {"requests": [
        {"exactly": {"deviceClassName": "gpu", "allocationMode": "All"}},
        {"firstAvailable": [of("gpu", 4), of("gpu", 1), of("nic", 1)]}]}}});
    let expected = json!({"count/resourceclaims.resource.k8s.io": "1",
        "gpu.deviceclass.resource.k8s.io/devices": "36", "nic.deviceclass.resource.k8s.io/devices": "1"});
    assert_eq!(used(DEVICE_CLAIMS, &claim), expected);
}

#[test]
fn other_objects_are_only_counted() {
    assert_eq!(
        used("secrets", &json!({})),
        json!({"count/secrets": "1", "secrets": "1"})
    );
    let custom = json!({"spec": {"containers": 1}});
    assert_eq!(
        used("pods.example.com", &custom),
        json!({"count/pods.example.com": "1"})
    );
    assert!(Usage::from_json(PODS, &custom.to_string()).is_err());
    for name in [
        "requests.storage",
        "limits.hugepages-2Mi",
        "count/secrets",
        "services",
    ] {
        assert!(!applies_to(name, PODS), "{name}");
    }
}

fn is_in_scope(resource: &str, object: &Value, scope: &str, operator: &str, values: &[&str]) -> bool {
    let expression = json!({"scopeName": scope, "operator": operator, "values": values});
    let quota = decode(json!({"scopeSelector": {"matchExpressions": [expression]}}));
    Usage::from_json(resource, &object.to_string())
        .unwrap()
        .is_in_scope(&quota)
}

#[test]
fn a_claim_is_in_the_scope_of_every_attributes_class_that_it_refers_to() {
    let plain = json!({"spec": {}});
    let changing = json!({"spec": {"volumeAttributesClassName": "gold"},
        "status": {"currentVolumeAttributesClassName": "silver"}});
    for (operator, values, of_plain, of_changing) in [
        ("Exists", &[][..], false, true),
        ("DoesNotExist", &[], true, false),
        ("In", &["gold"], false, true),
        ("In", &["silver"], false, true),
        ("In", &["bronze"], false, false),
        ("NotIn", &["gold"], true, true),
        ("NotIn", &["gold", "silver"], true, false),
    ] {
        let counts = |claim| is_in_scope(CLAIMS, claim, "VolumeAttributesClass", operator, values);
        assert_eq!(
            (counts(&plain), counts(&changing)),
            (of_plain, of_changing),
            "{operator} {values:?}"
        );
    }
}

#[test]
fn a_scope_selects_objects_of_one_kind() {
    let object = json!({"spec": {}});
    for resource in [PODS, CLAIMS, SERVICES] {
        let matches = |scope| is_in_scope(resource, &object, scope, "DoesNotExist", &[]);
        assert_eq!(matches("PriorityClass"), resource == PODS);
        assert_eq!(matches("VolumeAttributesClass"), resource == CLAIMS);
    }
}

#[test]
fn the_recorded_qos_class_wins_over_the_computed_one() {
    let is_best_effort = |pod: Value| is_in_scope(PODS, &pod, "BestEffort", "Exists", &[]);
    assert!(is_best_effort(json!({"spec": {}})));
    assert!(!is_best_effort(
        json!({"spec": {}, "status": {"qosClass": "Burstable"}})
    ));
}

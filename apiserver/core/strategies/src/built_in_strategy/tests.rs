use super::built_in;
use apiserver_objects_core::defaults;
use apiserver_objects_core::zero_values::{same_as, same_field};
use jsontree::{Value, json};
use kubeview::View;
use kubeview::core_v1::PodSpec;

fn created(group: &str, plural: &str, mut object: Value) -> Value {
    let strategy = built_in(group, plural);
    strategy.default(&mut object);
    strategy.prepare_for_create(&mut object);
    object
}

fn updated(group: &str, plural: &str, old: &Value, change: impl FnOnce(&mut Value)) -> Value {
    let strategy = built_in(group, plural);
    let mut new = old.clone();
    change(&mut new);
    strategy.default(&mut new);
    strategy.prepare_for_update(&mut new, old);
    new
}

fn network_policy() -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "p"}})
}

#[test]
fn structs_that_are_not_pointers_always_exist() {
    let ingress = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress"});
    let ingress = created("networking.k8s.io", "ingresses", ingress);
    assert_eq!(
        (&ingress["spec"], &ingress["status"]),
        (&json!({}), &json!({"loadBalancer": {}}))
    );
    let set = created(
        "apps",
        "replicasets",
        json!({"apiVersion": "apps/v1", "kind": "ReplicaSet"}),
    );
    assert_eq!(set["status"], json!({"replicas": 0}));
    let cron = created(
        "batch",
        "cronjobs",
        json!({"apiVersion": "batch/v1", "kind": "CronJob"}),
    );
    assert_eq!(
        cron["spec"]["jobTemplate"]["spec"]["template"]["metadata"],
        json!({})
    );
    let policy = created("networking.k8s.io", "networkpolicies", network_policy());
    assert_eq!(
        policy["spec"],
        json!({"podSelector": {}, "policyTypes": ["Ingress"]})
    );
}

#[test]
fn an_empty_struct_is_a_change_only_behind_a_pointer() {
    let plain = json!({"containers": [{"name": "c"}]});
    let zeros = json!({"containers": [{"name": "c", "resources": {}, "tty": false}], "nodeSelector": {}});
    assert!(same_as(PodSpec::new(&plain), Some(&zeros)));
    let pointer = json!({"containers": [{"name": "c"}], "dnsConfig": {}});
    assert!(!same_as(PodSpec::new(&plain), Some(&pointer)));
    assert!(!same_field(
        PodSpec::new(&plain),
        PodSpec::new(&pointer),
        PodSpec::DNS_CONFIG
    ));

    let mut policy = network_policy();
    policy["spec"] = json!({"ingress": [{"from": [{"podSelector": {}, "namespaceSelector": {}}]}]});
    let policy = created("networking.k8s.io", "networkpolicies", policy);
    let narrowed = updated("networking.k8s.io", "networkpolicies", &policy, |policy| {
        policy["spec"]["ingress"][0]["from"][0] = json!({"podSelector": {}});
    });
    assert_eq!(narrowed["metadata"]["generation"], 2);
}

#[test]
fn an_object_that_was_stored_without_its_empty_structs_does_not_change_by_an_update() {
    let driver = json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": {"name": "d"}});
    for (group, plural, mut stored) in [
        ("networking.k8s.io", "networkpolicies", network_policy()),
        ("storage.k8s.io", "csidrivers", driver),
    ] {
        stored["metadata"]["generation"] = json!(1);
        let manifest = stored.clone();
        assert!(
            defaults::complete(&mut stored, &Value::Null) && !defaults::complete(&mut stored, &Value::Null)
        );
        assert_eq!(updated(group, plural, &stored, |new| *new = manifest), stored);
    }
}

#[test]
fn generations_follow_upstream_in_kinds_without_a_status() {
    let template = json!({"apiVersion": "v1", "kind": "PodTemplate"});
    let driver = json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver"});
    let class = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "description": "a"});
    for (group, plural, object, field, value, generations) in [
        (
            "",
            "podtemplates",
            template,
            "/template/spec/dnsPolicy",
            json!("Default"),
            json!([1, 2]),
        ),
        (
            "storage.k8s.io",
            "csidrivers",
            driver,
            "/spec/seLinuxMount",
            json!(true),
            json!([null, 1]),
        ),
        (
            "scheduling.k8s.io",
            "priorityclasses",
            class,
            "/description",
            json!("b"),
            json!([1, 1]),
        ),
    ] {
        let old = created(group, plural, object);
        let new = updated(group, plural, &old, |new| {
            *new.pointer_mut(field).unwrap() = value
        });
        assert_eq!(
            json!([old["metadata"]["generation"], new["metadata"]["generation"]]),
            generations,
            "{plural}"
        );
    }
}

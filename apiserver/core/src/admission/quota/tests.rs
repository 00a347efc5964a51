use super::{QuotaCharge, QuotaConfig};
use crate::Registry;
use jsontree::{Value, json};
use std::sync::Arc;

/// Returns the new usage or the rejection message, or `None` if the quota ignores the write.
fn charged(
    (group, resource): (&str, &str),
    quota: &Value,
    new: &Value,
    old: Option<&Value>,
) -> Result<Option<Value>, String> {
    let registry = Registry::built_in();
    let resource = registry.lookup(group, "v1", resource).expect("built in");
    let Some(charge) = QuotaCharge::for_write(resource, "", new, old) else {
        return Ok(None);
    };
    let outcome = charge.add_to(quota).map_err(|error| error.message)?;
    Ok(outcome.map(|quota| quota["status"]["used"].clone()))
}

fn quota(hard: &Value, used: &Value) -> Value {
    json!({"metadata": {"name": "q"}, "status": {"hard": hard, "used": used}})
}

fn pod(resources: Value) -> Value {
    json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "resources": resources}]}})
}

const PODS: (&str, &str) = ("", "pods");

#[test]
fn a_quota_counts_what_is_used_and_rejects_the_rest() {
    let quota = quota(
        &json!({"pods": "2", "requests.cpu": "1", "services": "1"}),
        &json!({"pods": "1", "requests.cpu": "600m", "services": "0"}),
    );
    let small = pod(json!({"requests": {"cpu": "400m"}}));
    assert_eq!(
        charged(PODS, &quota, &small, None),
        Ok(Some(json!({"pods": "2", "requests.cpu": "1", "services": "0"})))
    );
    let large = pod(json!({"requests": {"cpu": "600m"}}));
    assert_eq!(
        charged(PODS, &quota, &large, None),
        Err("pods \"p\" is forbidden: exceeded quota: q, requested: requests.cpu=600m, used: requests.cpu=600m, \
             limited: requests.cpu=1"
            .to_owned())
    );
    assert_eq!(
        charged(PODS, &quota, &pod(json!({})), None),
        Err("pods \"p\" is forbidden: failed quota: q: must specify requests.cpu for: c".to_owned())
    );
    // Pod-level resources are charged too.
    let mut whole = pod(json!({}));
    whole["spec"]["resources"] = json!({"requests": {"cpu": "100m"}});
    let used = charged(PODS, &quota, &whole, None)
        .expect("allowed")
        .expect("counted");
    assert_eq!(used["requests.cpu"], "700m");
}

#[test]
fn a_quota_without_a_count_rejects_requests() {
    let fresh = quota(&json!({"pods": "2"}), &json!({}));
    let error = charged(PODS, &fresh, &pod(json!({})), None).expect_err("rejected");
    assert_eq!(
        error,
        "pods \"p\" is forbidden: status unknown for quota: q, resources: pods"
    );
    // The quota ignores other kinds.
    assert_eq!(charged(("", "configmaps"), &fresh, &json!({}), None), Ok(None));
}

#[test]
fn objects_of_every_kind_can_be_counted() {
    for (group, resource, name) in [
        ("apps", "deployments", "count/deployments.apps"),
        ("", "configmaps", "count/configmaps"),
        ("", "configmaps", "configmaps"),
        ("batch", "cronjobs", "count/cronjobs.batch"),
    ] {
        let full = quota(&json!({name: "1"}), &json!({name: "1"}));
        let error = charged(
            (group, resource),
            &full,
            &json!({"metadata": {"name": "o"}}),
            None,
        );
        let error = error.expect_err("rejected");
        assert!(
            error.contains(&format!("requested: {name}=1, used: {name}=1")),
            "{error}"
        );
        // An update isn't charged.
        let object = json!({"metadata": {"name": "o"}});
        assert_eq!(
            charged((group, resource), &full, &object, Some(&object)),
            Ok(None)
        );
    }
}

#[test]
fn every_scope_tells_whom_it_counts() {
    let mut urgent = pod(json!({"requests": {"cpu": "1"}}));
    urgent["spec"]["priorityClassName"] = json!("high");
    urgent["spec"]["activeDeadlineSeconds"] = json!(5);
    urgent["spec"]["affinity"] = json!({"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
        {"weight": 1, "podAffinityTerm": {"namespaceSelector": {}}}]}});
    let plain = pod(json!({}));
    for (scope, counts_urgent) in [
        ("Terminating", true),
        ("NotTerminating", false),
        ("BestEffort", false),
        ("NotBestEffort", true),
        ("PriorityClass", true),
        ("CrossNamespacePodAffinity", true),
    ] {
        let mut quota = quota(&json!({"pods": "9"}), &json!({"pods": "0"}));
        quota["spec"] = json!({"scopes": [scope]});
        let counts = |pod| charged(PODS, &quota, pod, None).expect("allowed").is_some();
        let counts_plain = matches!(scope, "NotTerminating" | "BestEffort");
        assert_eq!(
            (counts(&urgent), counts(&plain)),
            (counts_urgent, counts_plain),
            "{scope}"
        );
    }
    for (operator, values, counts_urgent, counts_plain) in [
        ("In", json!(["high", "low"]), true, false),
        ("In", json!(["low"]), false, false),
        ("NotIn", json!(["high"]), false, true),
        ("Exists", json!([]), true, false),
        ("DoesNotExist", json!([]), false, true),
    ] {
        let mut quota = quota(&json!({"pods": "9"}), &json!({"pods": "0"}));
        quota["spec"] = json!({"scopeSelector": {"matchExpressions": [
            {"scopeName": "PriorityClass", "operator": operator, "values": values}]}});
        let counts = |pod| charged(PODS, &quota, pod, None).expect("allowed").is_some();
        assert_eq!(
            (counts(&urgent), counts(&plain)),
            (counts_urgent, counts_plain),
            "{operator}"
        );
    }
}

#[test]
fn services_and_claims_are_charged_for_what_an_update_adds() {
    let service = |kind: &str| json!({"metadata": {"name": "s"}, "spec": {"type": kind, "ports": [{}, {}]}});
    let hard = json!({"services": "1", "services.nodeports": "1"});
    let quota_of_services = quota(&hard, &json!({"services": "1", "services.nodeports": "0"}));
    let services = ("", "services");
    let plain = service("ClusterIP");
    let open = service("NodePort");
    assert_eq!(
        charged(services, &quota_of_services, &plain, Some(&plain)),
        Ok(None)
    );
    let error = charged(services, &quota_of_services, &open, Some(&plain)).expect_err("rejected");
    assert!(error.ends_with(
        "requested: services.nodeports=2, used: services.nodeports=0, limited: services.nodeports=1"
    ));
    let claim = |size: &str| {
        json!({"metadata": {"name": "c"}, "spec": {"storageClassName": "gold",
            "resources": {"requests": {"storage": size}}}})
    };
    let name = "gold.storageclass.storage.k8s.io/requests.storage";
    let quota = quota(&json!({name: "10Gi"}), &json!({name: "5Gi"}));
    let used = charged(
        ("", "persistentvolumeclaims"),
        &quota,
        &claim("7Gi"),
        Some(&claim("5Gi")),
    );
    assert_eq!(used, Ok(Some(json!({name: "7Gi"}))));
}

#[test]
fn special_resources_of_pods_have_their_names() {
    let pod = pod(json!({"requests": {"hugepages-2Mi": "4Mi", "example.com/gpu": "2"}}));
    let names =
        json!({"hugepages-2Mi": "1Gi", "requests.hugepages-2Mi": "1Gi", "requests.example.com/gpu": "9"});
    let zero = json!({"hugepages-2Mi": "0", "requests.hugepages-2Mi": "0", "requests.example.com/gpu": "0"});
    assert_eq!(
        charged(PODS, &quota(&names, &zero), &pod, None),
        Ok(Some(
            json!({"hugepages-2Mi": "4Mi", "requests.hugepages-2Mi": "4Mi", "requests.example.com/gpu": "2"})
        ))
    );
}

#[test]
fn an_object_that_cannot_be_decoded_is_rejected_but_can_lose_its_finalizers() {
    let claims = ("", "persistentvolumeclaims");
    let quota = quota(
        &json!({"requests.storage": "1Gi"}),
        &json!({"requests.storage": "0"}),
    );
    let claim = json!({"spec": {"resources": {"requests": {"storage": "5Gi"}}},
        "status": {"conditions": [{"lastProbeTime": "never"}]}});
    let error = charged(claims, &quota, &claim, None).expect_err("rejected");
    assert!(error.contains("failed to compute quota usage"), "{error}");
    assert_eq!(charged(claims, &quota, &claim, Some(&claim)), Ok(None));
}

#[test]
fn events_are_never_charged() {
    let name = "count/events";
    let fresh = quota(&json!({name: "0"}), &json!({}));
    assert_eq!(charged(("", "events"), &fresh, &json!({}), None), Ok(None));
}

#[test]
fn a_limited_amount_or_scope_needs_a_quota_that_covers_it() {
    let high = json!({"scopeName": "PriorityClass", "operator": "In", "values": ["high"]});
    let config = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "ResourceQuotaConfiguration",
        "limitedResources": [{"resource": "pods", "matchContains": ["/gpu"], "matchScopes": [high]}]});
    let config = QuotaConfig::read(&config).expect("valid");
    let pods = crate::registry::test_resource("pods");
    let check = |pod: &Value, quotas: &[Arc<Value>]| {
        let charge = QuotaCharge::for_write(&pods, "", pod, None).expect("a charge");
        config.check(&charge, quotas).map_err(|error| error.message)
    };
    assert_eq!(check(&pod(json!({})), &[]), Ok(()));
    let mut demanding = pod(json!({"requests": {"example.com/gpu": "1"}}));
    demanding["spec"]["priorityClassName"] = json!("high");
    let why = check(&demanding, &[]).expect_err("rejected");
    assert!(
        why.ends_with("insufficient quota to consume: requests.example.com/gpu"),
        "{why}"
    );
    let mut covering = quota(&json!({"requests.example.com/gpu": "1"}), &json!({}));
    let why = check(&demanding, &[Arc::new(covering.clone())]).expect_err("rejected");
    assert!(
        why.ends_with("match these scopes: [{PriorityClass In [high]}]"),
        "{why}"
    );
    covering["spec"] = json!({"scopeSelector": {"matchExpressions": [high]}});
    assert_eq!(check(&demanding, &[Arc::new(covering)]), Ok(()));
}

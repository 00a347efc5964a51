//! How the API server handles device classes, device claims, and published devices.

use apiserver_core::{ErrorList, Registry, Resource};
use jsontree::{Value, json};

fn with<T>(plural: &str, check: impl FnOnce(&Resource) -> T) -> T {
    let registry = Registry::built_in();
    let resource = registry.lookup("resource.k8s.io", "v1", plural);
    check(resource.expect("a built-in resource"))
}

fn texts(errors: &ErrorList) -> Vec<String> {
    errors.iter().map(ToString::to_string).collect()
}

/// The errors of a new object after defaulting.
fn errors(plural: &str, mut object: Value) -> Vec<String> {
    with(plural, |resource| {
        resource.strategy.default(&mut object);
        texts(&resource.strategy.validate(&object))
    })
}

fn claim(request: Value) -> Value {
    json!({"metadata": {"name": "c"}, "spec": {"devices": {"requests": [request]}}})
}

fn exactly(more: Value) -> Value {
    let mut request = json!({"name": "r", "exactly": {"deviceClassName": "gpu"}});
    for (field, value) in more.as_object().expect("fields") {
        request["exactly"][field] = value.clone();
    }
    claim(request)
}

fn select(expression: &str) -> Value {
    json!({"selectors": [{"cel": {"expression": expression}}]})
}

#[test]
fn a_claim_asks_for_one_device_by_default() {
    let mut template = json!({"spec": {"spec": exactly(json!({}))["spec"]}});
    let alternative = json!({"name": "all", "deviceClassName": "gpu", "allocationMode": "All"});
    let several =
        json!({"name": "s", "firstAvailable": [alternative, {"name": "one", "deviceClassName": "gpu"}]});
    let requests = template["spec"]["spec"]["devices"]["requests"].as_array_mut();
    requests.expect("a list").push(several);
    with("resourceclaimtemplates", |resource| {
        resource.strategy.default(&mut template);
    });
    let requests = &template["spec"]["spec"]["devices"]["requests"];
    let one = json!({"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 1});
    assert_eq!(requests[0]["exactly"], one);
    assert_eq!(requests[1]["firstAvailable"][0]["count"], Value::Null);
    assert_eq!(requests[1]["firstAvailable"][1]["count"], 1);
}

#[test]
fn claims_are_checked_before_a_pod_waits_for_them() {
    let path = "spec.devices.requests[0]";
    for (object, wanted) in [
        (exactly(json!({})), None),
        (
            exactly(select(
                "cel.bind(gpu, device.attributes['gpu.example.com'], gpu.healthy)",
            )),
            None,
        ),
        (
            exactly(select("device.attributes['gpu.example.com'].healthy")),
            None,
        ),
        (
            claim(json!({"name": "r"})),
            Some(format!("{path}: Required value: exactly one of `exactly`")),
        ),
        (
            exactly(json!({"count": -1})),
            Some(format!(
                "{path}.exactly.count: Invalid value: -1: must be greater than zero"
            )),
        ),
        (
            exactly(json!({"allocationMode": "Some"})),
            Some(format!(
                "{path}.exactly.allocationMode: Unsupported value: \"Some\""
            )),
        ),
        (
            exactly(select("device.model == 'x'")),
            Some(format!(
                "{path}.exactly.selectors[0].cel.expression: Invalid value"
            )),
        ),
        (
            exactly(select("device.driver")),
            Some(format!(
                "{path}.exactly.selectors[0].cel.expression: Invalid value"
            )),
        ),
        (
            exactly(json!({"deviceClassName": ""})),
            Some(format!("{path}.exactly.deviceClassName: Required value")),
        ),
    ] {
        let found = errors("resourceclaims", object.clone());
        match wanted {
            None => assert_eq!(found, [""; 0], "{object}"),
            Some(wanted) => assert!(
                found.len() == 1 && found[0].starts_with(&wanted),
                "{object}: {found:?}"
            ),
        }
    }
    let mut constrained = exactly(json!({}));
    constrained["spec"]["devices"]["constraints"] =
        json!([{"requests": ["other"], "matchAttribute": "root"}]);
    let found = errors("resourceclaims", constrained);
    assert_eq!(found.len(), 2, "an unknown request, and no domain: {found:?}");
}

#[test]
fn only_stored_selectors_may_have_what_upstream_rejects() {
    let selectors = select("device.driver.matches('(?x)a')");
    let mut claim = exactly(selectors.clone());
    for (plural, spec) in [
        ("deviceclasses", selectors),
        ("resourceclaims", claim["spec"].clone()),
        ("resourceclaimtemplates", json!({"spec": claim["spec"]})),
    ] {
        let mut object = json!({"metadata": {"name": "a"}, "spec": spec});
        let found = errors(plural, object.clone());
        assert!(
            found.len() == 1 && found[0].contains("invalid matches argument"),
            "{found:?}"
        );
        with(plural, |resource| {
            resource.strategy.default(&mut object);
            let mut labelled = object.clone();
            labelled["metadata"]["labels"] = json!({"a": "b"});
            assert_eq!(
                texts(&resource.strategy.validate_update(&labelled, &object)),
                [""; 0]
            );
        });
    }
    claim["metadata"]["annotations"] = json!({"resource.kubernetes.io/pod-claim-name": "gpu"});
    assert_eq!(errors("resourceclaims", claim), [""; 0]);
}

#[test]
fn drivers_publish_devices_that_can_be_understood() {
    let slice = |spec: Value| {
        let pool = json!({"name": "n1", "generation": 0, "resourceSliceCount": 1});
        let mut slice = json!({"metadata": {"name": "s"}, "spec": {"driver": "gpu.example.com", "pool": pool,
            "nodeName": "n1", "devices": [{"name": "d", "attributes": {"model": {"string": "a"}},
                "capacity": {"memory": {"value": "1Gi"}}}]}});
        for (field, value) in spec.as_object().expect("fields") {
            slice["spec"][field] = value.clone();
        }
        slice
    };
    let device = |device: Value| slice(json!({"devices": [device]}));
    for (object, count) in [
        (slice(json!({})), 0),
        (slice(json!({"nodeName": null})), 1),
        (slice(json!({"allNodes": true})), 1),
        (slice(json!({"driver": ""})), 1),
        (slice(json!({"devices": [{"name": "d"}, {"name": "d"}]})), 1),
        (device(json!({"name": "D"})), 1),
        (
            device(json!({"name": "d", "attributes": {"a": {"int": 1, "bool": true}}})),
            1,
        ),
        (
            device(json!({"name": "d", "attributes": {"a": {"version": "1"}}})),
            1,
        ),
        (device(json!({"name": "d", "attributes": {"a-b": {"int": 1}}})), 1),
        (device(json!({"name": "d", "allNodes": true})), 1),
        (device(json!({"name": "d", "taints": [{"key": "k"}]})), 1),
    ] {
        let found = errors("resourceslices", object.clone());
        assert_eq!(found.len(), count, "{object}: {found:?}");
    }
    let taint = json!({"key": "k", "effect": "NoSchedule"});
    let mut tainted = device(json!({"name": "d", "taints": [taint]}));
    with("resourceslices", |resource| {
        resource
            .strategy
            .set_timestamps(&mut tainted, None, "2026-01-01T00:00:00Z");
    });
    let since = &tainted["spec"]["devices"][0]["taints"][0]["timeAdded"];
    assert_eq!(since, "2026-01-01T00:00:00Z");
}

#[test]
fn a_claim_is_allocated_once_and_reserved_only_with_devices() {
    let result =
        |device: &str| json!({"request": "r", "driver": "gpu.example.com", "pool": "n", "device": device});
    let allocation = |device: &str| json!({"devices": {"results": [result(device)]}});
    let user = json!({"resource": "pods", "name": "p", "uid": "u"});
    let state = |status: Value| {
        let mut claim = exactly(json!({}));
        claim["status"] = status;
        claim
    };
    let free = state(json!({}));
    let allocated = state(json!({"allocation": allocation("a"), "reservedFor": [user]}));
    let mut deleted = allocated.clone();
    deleted["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    let mut unused = deleted.clone();
    unused["status"]["reservedFor"] = json!([]);
    for (old, new, wanted) in [
        (&free, &allocated, None),
        (&allocated, &free, None),
        (
            &allocated,
            &state(json!({"allocation": allocation("b")})),
            Some("status.allocation: Invalid value"),
        ),
        (
            &free,
            &state(json!({"reservedFor": [user]})),
            Some("status.reservedFor: Forbidden"),
        ),
        (&unused, &deleted, Some("status.reservedFor: Forbidden")),
    ] {
        let found = with("resourceclaims", |resource| {
            texts(&resource.strategy.validate_subresource_update("status", new, old))
        });
        match wanted {
            None => assert_eq!(found, [""; 0], "{new}"),
            Some(wanted) => assert!(
                found.len() == 1 && found[0].starts_with(wanted),
                "{new}: {found:?}"
            ),
        }
    }
}

use super::{Amounts, Options, limits, requests};
use crate::decode;
use k8s_openapi::api::core::v1::Pod;
use quantity::Quantity;
use serde_json::{Value, json};

fn shown(amounts: &Amounts) -> String {
    let entries: Vec<_> = amounts
        .iter()
        .map(|(name, amount)| format!("{name}={amount}"))
        .collect();
    entries.join(",")
}

fn container(name: &str, cpu: &str) -> Value {
    json!({"name": name, "resources": {"requests": {"cpu": cpu}}})
}

fn sidecar(name: &str, cpu: &str) -> Value {
    let mut sidecar = container(name, cpu);
    sidecar["restartPolicy"] = json!("Always");
    sidecar
}

fn options(change: impl FnOnce(&mut Options<'static>)) -> Options<'static> {
    let mut options = Options::default();
    change(&mut options);
    options
}

#[test]
fn an_init_container_counts_with_the_sidecars_before_it() {
    for (init, expected) in [
        (json!([]), "cpu=1"),
        (json!([container("i", "3")]), "cpu=3"),
        (json!([sidecar("s", "500m")]), "cpu=1500m"),
        (json!([container("i", "3"), sidecar("s", "500m")]), "cpu=3"),
        (json!([sidecar("s", "500m"), container("i", "3")]), "cpu=3500m"),
        (json!([sidecar("s", "2"), container("i", "500m")]), "cpu=3"),
    ] {
        let pod: Pod = decode(json!({"spec": {"containers": [container("a", "1")], "initContainers": init}}));
        assert_eq!(shown(&requests(&pod, Options::default())), expected, "{init}");
    }
}

#[test]
fn pod_level_resources_replace_the_containers_and_overhead_is_added() {
    let resources =
        json!({"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"cpu": "0", "memory": "2Gi"}});
    let pod: Pod = decode(
        json!({"spec": {"containers": [{"name": "a", "resources": resources}],
        "resources": {"requests": {"cpu": "4", "ephemeral-storage": "1"}},
        "overhead": {"cpu": "250m", "memory": "1Gi"}}}),
    );
    assert_eq!(shown(&requests(&pod, Options::default())), "cpu=4250m,memory=2Gi");
    assert_eq!(shown(&limits(&pod, Options::default())), "cpu=0,memory=3Gi");
    let without_overhead = options(|options| options.exclude_overhead = true);
    assert_eq!(shown(&requests(&pod, without_overhead)), "cpu=4,memory=1Gi");
    let containers_only = options(|options| options.skip_pod_level = true);
    assert_eq!(shown(&requests(&pod, containers_only)), "cpu=1250m,memory=2Gi");
}

#[test]
fn a_resized_container_counts_with_the_most_that_it_may_have() {
    let of = |cpu: &str| json!({"requests": {"cpu": cpu}, "limits": {"cpu": cpu}});
    for (actual, allocated, reason, request, limit) in [
        (of("3"), "1", "", "cpu=3", "cpu=3"),
        (of("1"), "4", "", "cpu=4", "cpu=2"),
        (of("1"), "1", "Deferred", "cpu=2", "cpu=2"),
        (of("1"), "1500m", "Infeasible", "cpu=1500m", "cpu=1"),
        (Value::Null, "4", "Infeasible", "cpu=2", "cpu=2"),
    ] {
        let status = json!({"name": "a", "resources": actual, "allocatedResources": {"cpu": allocated}});
        let pod: Pod = decode(
            json!({"spec": {"containers": [{"name": "a", "resources": of("2")}]},
            "status": {"containerStatuses": [status],
                "conditions": [{"type": "PodResizePending", "reason": reason}]}}),
        );
        let with_status = options(|options| options.use_status = true);
        assert_eq!(shown(&requests(&pod, with_status)), request, "{status}");
        assert_eq!(shown(&limits(&pod, with_status)), limit, "{status}");
        assert_eq!(shown(&requests(&pod, Options::default())), "cpu=2");
    }
}

#[test]
fn of_the_init_containers_only_sidecars_are_resized() {
    let with_status = options(|options| options.use_status = true);
    for (init, expected) in [(container("i", "1"), "cpu=1"), (sidecar("i", "1"), "cpu=5")] {
        let status = json!({"initContainerStatuses": [container("i", "5")]});
        let pod: Pod = decode(json!({"spec": {"initContainers": [init]}, "status": status}));
        assert_eq!(shown(&requests(&pod, with_status)), expected);
    }
}

#[test]
fn the_pod_level_status_counts_on_request() {
    let pod: Pod = decode(json!({"spec": {"resources": {"requests": {"cpu": "1"}}},
        "status": {"resources": {"requests": {"cpu": "2", "memory": "1Gi"}}}}));
    let mut options = options(|options| options.use_status = true);
    assert_eq!(shown(&requests(&pod, options)), "cpu=1");
    options.use_pod_level_status = true;
    assert_eq!(shown(&requests(&pod, options)), "cpu=2");
}

#[test]
fn defaults_apply_to_missing_requests_but_not_to_zero() {
    let limited = json!({"name": "b", "resources": {"limits": {"cpu": "2"}}});
    let pod: Pod = decode(json!({"spec": {"containers": [container("a", "0"), limited]}}));
    let with_defaults = Options {
        container_defaults: &[("cpu", Quantity::from_milli(100))],
        ..Options::default()
    };
    assert_eq!(shown(&requests(&pod, with_defaults)), "cpu=100m");
    let from_limits = options(|options| options.requests_from_limits = true);
    assert_eq!(shown(&requests(&pod, from_limits)), "cpu=2");
}

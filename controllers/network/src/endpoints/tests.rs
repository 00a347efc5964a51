use super::{legacy, mirror, service_slices};
use controllers_runtime::action::Action;
use controllers_runtime::object::Key;
use controllers_runtime::testing::{ago, merged, object, pod, story};
use k8s_openapi::api::core::v1::{Endpoints, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

fn service(over: Value) -> Arc<Service> {
    object(merged(
        json!({"metadata": {"name": "shop", "namespace": "default", "uid": "uid-shop"},
            "spec": {"clusterIP": "10.96.0.9", "selector": {"app": "web"}, "ports": [{"name": "http", "port": 80, "targetPort": "web"}]}}),
        over,
    ))
}

fn offering(name: &str, ip: &str, over: Value) -> Arc<Pod> {
    pod(
        name,
        None,
        merged(
            json!({"spec": {"containers": [{"name": "c", "ports": [{"name": "web", "containerPort": 8080}]}]}, "status": {"podIP": ip}}),
            over,
        ),
    )
}

fn slices_of(service: &Arc<Service>, pods: &[Arc<Pod>], slices: &[Arc<EndpointSlice>]) -> Vec<Action> {
    service_slices::plan(&observed(service, pods, slices))
        .actions
        .to_vec()
}

fn observed(
    service: &Arc<Service>,
    pods: &[Arc<Pod>],
    slices: &[Arc<EndpointSlice>],
) -> service_slices::Observed {
    service_slices::Observed {
        service: Arc::clone(service),
        pods: pods.to_vec(),
        slices: slices.to_vec(),
        shares: None,
        nodes: BTreeMap::from([("n1".into(), Some("z1".into()))]),
        failure: None,
    }
}

/// The created slice as the server would return it.
fn made(action: &Action, name: &str) -> Arc<EndpointSlice> {
    let Action::Create(body) = action else {
        panic!("a creation: {action:?}")
    };
    object(merged(
        (*body.value).clone(),
        json!({"metadata": {"name": name, "uid": name, "resourceVersion": "1"}}),
    ))
}

fn ips(slice: &EndpointSlice) -> Vec<String> {
    slice
        .endpoints
        .iter()
        .flatten()
        .map(|endpoint| endpoint.addresses[0].clone())
        .collect()
}

#[test]
fn a_slice_tells_readiness_ports_node_and_zone() {
    let pods = [
        offering("a", "10.0.0.1", json!({})),
        offering(
            "b",
            "10.0.0.2",
            json!({"metadata": {"deletionTimestamp": ago(1)}}),
        ),
        offering("c", "10.0.0.3", json!({"status": {"phase": "Succeeded"}})),
        offering("d", "10.0.0.4", json!({"metadata": {"labels": {"app": "db"}}})),
    ];
    let actions = slices_of(&service(json!({})), &pods, &[]);
    assert_eq!(actions.len(), 1);
    let slice = made(&actions[0], "s");
    assert_eq!(
        serde_json::to_value(&slice.ports).unwrap(),
        json!([{"name": "http", "port": 8080, "protocol": "TCP"}])
    );
    assert_eq!(
        serde_json::to_value(&slice.endpoints).unwrap(),
        json!([
            {"addresses": ["10.0.0.1"], "conditions": {"ready": true, "serving": true, "terminating": false}, "nodeName": "n1",
                "targetRef": {"kind": "Pod", "name": "a", "namespace": "default", "uid": "uid-a"}, "zone": "z1"},
            {"addresses": ["10.0.0.2"], "conditions": {"ready": false, "serving": true, "terminating": true}, "nodeName": "n1",
                "targetRef": {"kind": "Pod", "name": "b", "namespace": "default", "uid": "uid-b"}, "zone": "z1"},
        ])
    );
}

#[test]
fn nothing_is_written_when_nothing_changed_and_only_the_touched_slice_otherwise() {
    let service = service(json!({}));
    let pods: Vec<_> = (0..150)
        .map(|n| offering(&format!("p{n:03}"), &format!("10.0.1.{n}"), json!({})))
        .collect();
    let actions = slices_of(&service, &pods, &[]);
    let slices: Vec<_> = actions
        .iter()
        .enumerate()
        .map(|(n, action)| made(action, &format!("s{n}")))
        .collect();
    assert_eq!(
        slices.iter().map(|slice| ips(slice).len()).collect::<Vec<_>>(),
        [100, 50]
    );
    assert!(slices_of(&service, &pods, &slices).is_empty());
    let fewer: Vec<_> = pods.iter().skip(1).cloned().collect();
    let touched = slices_of(&service, &fewer, &slices);
    assert_eq!(
        touched.iter().map(Action::summary).collect::<Vec<_>>(),
        ["update EndpointSlice default/s0"]
    );
}

#[test]
fn a_service_without_pods_keeps_one_empty_slice() {
    let service = service(json!({}));
    let actions = slices_of(&service, &[], &[]);
    let empty = made(&actions[0], "s");
    assert!(ips(&empty).is_empty());
    assert!(slices_of(&service, &[], &[Arc::clone(&empty)]).is_empty());
    let back = slices_of(&service, &[offering("a", "10.0.0.1", json!({}))], &[empty]);
    let told: Vec<String> = back.iter().map(Action::summary).collect();
    assert_eq!(
        told,
        ["update EndpointSlice default/s"],
        "clients never see two slices, one without ports"
    );
}

#[test]
fn endpoints_group_addresses_by_their_ports_and_readiness() {
    let observed = |endpoints| legacy::Observed {
        service: Some(service(json!({}))),
        pods: vec![
            offering("b", "10.0.0.2", json!({})),
            offering("a", "10.0.0.1", json!({})),
            offering("c", "10.0.0.3", json!({"status": {"conditions": []}})),
            offering(
                "leaving",
                "10.0.0.4",
                json!({"metadata": {"deletionTimestamp": ago(1)}}),
            ),
        ],
        endpoints,
        failure: None,
    };
    let plan = legacy::plan(&observed(None));
    let Action::Create(body) = &plan.actions[0] else {
        panic!("a creation")
    };
    let addresses = |field: &str| -> Vec<String> {
        let list = body.value["subsets"][0][field].as_array().unwrap();
        list.iter()
            .map(|address| address["ip"].as_str().unwrap().to_owned())
            .collect()
    };
    assert_eq!(addresses("addresses"), ["10.0.0.1", "10.0.0.2"]);
    assert_eq!(addresses("notReadyAddresses"), ["10.0.0.3"]);
    let current: Arc<Endpoints> = object((*body.value).clone());
    assert!(
        legacy::plan(&observed(Some(Arc::clone(&current))))
            .actions
            .is_empty()
    );
    let orphaned = legacy::Observed {
        service: None,
        ..observed(Some(current))
    };
    assert_eq!(story(&legacy::plan(&orphaned)), ["delete Endpoints default/shop"]);
}

#[test]
fn hand_written_endpoints_are_mirrored_until_the_service_gets_a_selector() {
    let endpoints: Arc<Endpoints> = object(
        json!({"metadata": {"name": "shop", "namespace": "default", "uid": "e"},
        "subsets": [{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 80}]}]}),
    );
    let observed = |selector: Value, slices: Vec<Arc<EndpointSlice>>| mirror::Observed {
        key: Key::new("default", "shop"),
        service: Some(service(json!({"spec": {"selector": selector}}))),
        endpoints: Some(Arc::clone(&endpoints)),
        slices,
    };
    let plan = mirror::plan(&observed(Value::Null, Vec::new()));
    let slice = made(&plan.actions[0], "s");
    assert_eq!(ips(&slice), ["192.0.2.1"]);
    assert!(
        mirror::plan(&observed(Value::Null, vec![Arc::clone(&slice)]))
            .actions
            .is_empty()
    );
    let selected = mirror::plan(&observed(json!({"app": "web"}), vec![slice]));
    assert_eq!(story(&selected), ["delete EndpointSlice default/s"]);
}

#[test]
fn endpoints_are_for_clients_near_them_if_the_service_wants_that() {
    let pods = [
        offering("a", "10.0.0.1", json!({})),
        offering("b", "10.0.0.2", json!({"status": {"conditions": []}})),
    ];
    let hints = |distribution: Value| {
        let service = service(json!({"spec": {"trafficDistribution": distribution}}));
        let slice = made(&slices_of(&service, &pods, &[])[0], "s");
        let endpoints = serde_json::to_value(&slice.endpoints).unwrap();
        assert!(endpoints[1]["hints"].is_null(), "not ready");
        endpoints[0]["hints"].clone()
    };
    let zone = json!([{"name": "z1"}]);
    assert_eq!(hints(Value::Null), Value::Null);
    assert_eq!(hints(json!("PreferClose")), json!({"forZones": zone}));
    assert_eq!(hints(json!("PreferSameZone")), json!({"forZones": zone}));
    assert_eq!(
        hints(json!("PreferSameNode")),
        json!({"forZones": zone, "forNodes": [{"name": "n1"}]})
    );
}

#[test]
fn pods_can_not_multiply_the_ports_of_a_service_without_limit() {
    let port = |at| json!({"name": format!("p{at}"), "port": at, "targetPort": "web"});
    let ports: Value = (1..=10_000).map(port).collect();
    let pod = |at: i32| {
        let container = json!({"name": "c", "ports": [{"name": "web", "containerPort": at}]});
        offering(
            &format!("p{at}"),
            "10.0.0.1",
            json!({"spec": {"containers": [container]}}),
        )
    };
    let pods: Vec<_> = (1..=11).map(pod).collect();
    let actions = slices_of(&service(json!({"spec": {"ports": ports}})), &pods, &[]);
    assert!(actions[0].summary().starts_with("event TooManyPorts"));
    assert_eq!(actions.len(), 3);
}

#[test]
fn a_pod_without_the_named_port_is_in_a_slice_without_ports() {
    let slice = made(
        &slices_of(&service(json!({})), &[pod("a", None, json!({}))], &[])[0],
        "s",
    );
    assert_eq!(
        (ips(&slice), slice.ports.clone()),
        (vec!["10.0.0.1".to_owned()], Some(Vec::new()))
    );
}

#[test]
fn the_slices_of_an_earlier_service_are_replaced() {
    let pods = [offering("a", "10.0.0.1", json!({}))];
    let slice = made(&slices_of(&service(json!({})), &pods, &[])[0], "s");
    let actions = slices_of(&service(json!({"metadata": {"uid": "again"}})), &pods, &[slice]);
    std::assert_matches!(actions[..], [Action::Create(_), Action::Delete(_)]);
}

#[test]
fn a_mirrored_slice_follows_the_annotations_of_its_endpoints() {
    let plan = |value: &str, slices| {
        mirror::plan(&mirror::Observed {
            key: Key::new("default", "shop"),
            service: Some(service(json!({"spec": {"selector": null}}))),
            endpoints: Some(object(json!({"subsets": [{"addresses": [{"ip": "192.0.2.1"}]}],
                "metadata": {"name": "shop", "namespace": "default", "uid": "e", "annotations": {"a": value}}}))),
            slices,
        })
    };
    let slice = made(&plan("1", Vec::new()).actions[0], "s");
    assert_eq!(story(&plan("2", vec![slice])), ["update EndpointSlice default/s"]);
}

#[test]
fn a_slice_has_canonical_addresses() {
    let six = service(json!({"spec": {"ipFamilies": ["IPv6"]}}));
    let actions = slices_of(&six, &[offering("a", "FD00:0::1", json!({}))], &[]);
    assert_eq!(ips(&made(&actions[0], "s")), ["fd00::1"]);
}

/// Changes pods step by step, and checks the trigger time of each write that `plan` makes for the
/// stored object.
fn check_trigger_times(plan: impl Fn(&Arc<Service>, &[Arc<Pod>], Option<Value>) -> Vec<Action>) {
    let service = service(json!({"metadata": {"creationTimestamp": ago(500)}}));
    let since = |name: &str, ip: &str, status: &str, seconds: i64| {
        let ready = json!({"type": "Ready", "status": status, "lastTransitionTime": ago(seconds)});
        offering(name, ip, json!({"status": {"conditions": [ready]}}))
    };
    let a = since("a", "10.0.0.1", "True", 90);
    let b = since("b", "10.0.0.2", "True", 30);
    let c = since("c", "10.0.0.3", "True", 20);
    let failing = since("a", "10.0.0.1", "False", 10);
    let mut stored = None;
    for (pods, seconds) in [
        (vec![a.clone()], Some(500)),
        (vec![a, b.clone(), c.clone()], Some(30)),
        (vec![failing, b.clone(), c], Some(10)),
        (vec![b], None),
    ] {
        let actions = plan(&service, &pods, stored);
        let [Action::Create(body) | Action::Update(body)] = &actions[..] else {
            panic!("one write: {actions:?}")
        };
        let time = &body.value["metadata"]["annotations"]["endpoints.kubernetes.io/last-change-trigger-time"];
        assert_eq!(*time, json!(seconds.map(ago)));
        stored = Some(merged(
            (*body.value).clone(),
            json!({"metadata": {"name": "shop", "uid": "u", "resourceVersion": "1"}}),
        ));
        assert!(plan(&service, &pods, stored.clone()).is_empty());
    }
}

#[test]
fn slices_tell_the_time_of_the_change_that_caused_their_write() {
    check_trigger_times(|service, pods, stored| {
        slices_of(service, pods, &stored.map(object).into_iter().collect::<Vec<_>>())
    });
}

#[test]
fn endpoints_tell_the_time_of_the_change_that_caused_their_write() {
    check_trigger_times(|service, pods, stored| {
        let observed = legacy::Observed {
            service: Some(Arc::clone(service)),
            pods: pods.to_vec(),
            endpoints: stored.map(object),
            failure: None,
        };
        legacy::plan(&observed).actions.to_vec()
    });
}

#[test]
fn the_end_of_a_terminating_pod_waits_only_if_it_gets_no_traffic() {
    let deleted = || json!({"metadata": {"deletionTimestamp": ago(0)}});
    let listed = ["a", "b"].map(|name| json!({"addresses": [], "targetRef": {"name": name}}));
    let slices: [Arc<EndpointSlice>; 1] = [object(
        json!({"metadata": {}, "addressType": "IPv4", "endpoints": listed}),
    )];
    let waits = |spec: Value, gone: Value, other: Value| {
        let service = service(json!({"spec": spec}));
        let gone = pod("a", None, gone);
        let cached = |name: &str| (name == "b").then(|| pod("b", None, other.clone()));
        let change = kubeclient::Change {
            key: String::new(),
            old: Some(Arc::clone(&gone)),
            new: None,
        };
        super::moves_no_traffic(&change, &service, || {
            service_slices::is_bypassed(&service, &gone, &slices, cached)
        })
    };
    assert!(waits(json!({}), deleted(), json!({})));
    assert!(!waits(json!({}), json!({}), json!({})));
    for other in [deleted(), json!({"status": {"conditions": []}})] {
        assert!(!waits(json!({}), deleted(), other));
    }
    for spec in [
        json!({"publishNotReadyAddresses": true}),
        json!({"internalTrafficPolicy": "Local"}),
        json!({"externalTrafficPolicy": "Local"}),
        json!({"ports": [{"port": 53, "protocol": "UDP"}]}),
    ] {
        assert!(!waits(spec.clone(), deleted(), json!({})), "{spec}");
    }
}

#[test]
fn a_terminating_pod_gets_traffic_until_its_replacement_is_published_as_ready() {
    let gone = pod("a", None, json!({"metadata": {"deletionTimestamp": ago(0)}}));
    for is_published in [false, true] {
        let listed = [("a", false), ("b", is_published)].map(|(name, ready)| {
            json!({"addresses": [], "targetRef": {"name": name}, "conditions": {"ready": ready}})
        });
        let slice = object(json!({"metadata": {}, "addressType": "IPv4", "endpoints": listed}));
        let cached = |name: &str| (name == "b").then(|| pod("b", None, json!({})));
        let is_bypassed = service_slices::is_bypassed(&service(json!({})), &gone, &[slice], cached);
        assert_eq!(is_bypassed, is_published);
    }
}

/// The body of the only action, which must be a write.
fn written(actions: &[Action]) -> Value {
    let [Action::Create(body) | Action::Update(body)] = actions else {
        panic!("one write: {actions:?}")
    };
    (*body.value).clone()
}

#[test]
fn the_slices_of_a_terminating_service_stay_current_but_are_not_created() {
    let pods = [
        offering("a", "10.0.0.1", json!({})),
        offering("b", "10.0.0.2", json!({})),
    ];
    let slices = [made(&slices_of(&service(json!({})), &pods, &[])[0], "s")];
    let held = service(json!({"metadata": {"deletionTimestamp": ago(1)}}));
    let left = written(&slices_of(&held, &pods[1..], &slices));
    assert_eq!(ips(&object::<EndpointSlice>(left)), ["10.0.0.2"]);
    assert!(slices_of(&held, &pods, &[]).is_empty());
    let mut orphan = EndpointSlice::clone(&slices[0]);
    orphan.metadata.owner_references = None;
    assert!(slices_of(&held, &pods, &[Arc::new(orphan)]).is_empty());
}

#[test]
fn a_slice_is_reused_when_its_port_changes_or_its_last_pod_goes() {
    let pods = [offering("a", "10.0.0.1", json!({}))];
    let slices = [made(&slices_of(&service(json!({})), &pods, &[])[0], "s")];
    let moved = service(json!({"spec": {"ports": [{"name": "http", "port": 80, "targetPort": 81}]}}));
    let slice = written(&slices_of(&moved, &pods, &slices));
    assert_eq!(slice["metadata"]["name"], "s");
    assert_eq!(slice["ports"][0]["port"], 81);
    let slice = written(&slices_of(&moved, &[], &slices));
    assert_eq!(slice["metadata"]["name"], "s");
    assert_eq!(slice["endpoints"], json!([]));
}

#[test]
fn a_pod_without_its_node_is_listed_only_if_unready_pods_are() {
    let pods = [
        offering("a", "10.0.0.1", json!({})),
        offering("b", "10.0.0.2", json!({"spec": {"nodeName": "deleted"}})),
    ];
    for (publishes, count) in [(false, 1), (true, 2)] {
        let service = service(json!({"spec": {"publishNotReadyAddresses": publishes}}));
        let plan = service_slices::plan(&observed(&service, &pods, &[]));
        assert_eq!(ips(&made(&plan.actions[0], "s")).len(), count);
        assert!(plan.requeue_after.is_some(), "the Node may register again");
    }
}

#[test]
fn an_empty_zone_label_gives_no_zone_and_no_hint() {
    let service = service(json!({"spec": {"trafficDistribution": "PreferSameZone"}}));
    let mut observed = observed(&service, &[offering("a", "10.0.0.1", json!({}))], &[]);
    observed.nodes.insert("n1".to_owned(), Some(String::new()));
    let slice = written(&service_slices::plan(&observed).actions);
    let endpoint = &slice["endpoints"][0];
    assert!(
        endpoint["zone"].is_null() && endpoint["hints"].is_null(),
        "{endpoint}"
    );
}

#[test]
fn a_slice_that_loses_its_labels_requeues_its_former_service() {
    let slice = made(&slices_of(&service(json!({})), &[], &[])[0], "s");
    let change = kubeclient::Change {
        key: String::new(),
        old: Some(slice),
        new: Some(Arc::new(EndpointSlice::default())),
    };
    let keys = super::services_of_slice(&change, "endpointslice-controller.k8s.io");
    assert_eq!(keys, [Key::new("default", "shop")]);
}

fn legacy_observed(service: Arc<Service>, pods: Vec<Arc<Pod>>) -> legacy::Observed {
    legacy::Observed {
        service: Some(service),
        pods,
        endpoints: None,
        failure: None,
    }
}

#[test]
fn a_rejected_write_is_told() {
    let service = service(json!({}));
    let mut slices = observed(&service, &[], &[]);
    slices.failure = Some("denied".to_owned());
    assert_eq!(
        story(&service_slices::plan(&slices))[0],
        "event FailedToUpdateEndpointSlices: Error updating Endpoint Slices for Service default/shop: denied"
    );
    let mut endpoints = legacy_observed(service, Vec::new());
    endpoints.failure = Some("denied".to_owned());
    assert_eq!(
        story(&legacy::plan(&endpoints))[0],
        "event FailedToCreateEndpoint: Failed to create endpoint for service default/shop: denied"
    );
}

#[test]
fn full_endpoints_drop_the_unready_addresses_first() {
    let numbered = |n: u32| {
        let ready = json!({"type": "Ready", "status": if n < 30 { "False" } else { "True" }});
        let ip = format!("10.0.{}.{}", n / 200, n % 200);
        offering(
            &format!("p{n:04}"),
            &ip,
            json!({"status": {"conditions": [ready]}}),
        )
    };
    let observed = legacy_observed(service(json!({})), (0..1020).map(numbered).collect());
    let endpoints = written(&legacy::plan(&observed).actions);
    let count = |field: &str| endpoints["subsets"][0][field].as_array().unwrap().len();
    assert_eq!((count("addresses"), count("notReadyAddresses")), (990, 10));
    let annotations = &endpoints["metadata"]["annotations"];
    assert_eq!(annotations["endpoints.kubernetes.io/over-capacity"], "truncated");
}

#[test]
fn endpoints_list_each_port_once_and_accept_any_order() {
    let ports = json!([{"name": "admin", "port": 90}, {"name": "debug", "port": 91},
        {"name": "http", "port": 80, "targetPort": "web"}]);
    let pods = vec![
        offering("a", "10.0.0.2", json!({})),
        pod("without-web", None, json!({})),
    ];
    let mut observed = legacy_observed(service(json!({"spec": {"ports": ports}})), pods);
    let mut endpoints = written(&legacy::plan(&observed).actions);
    let subsets = endpoints["subsets"].as_array_mut().unwrap();
    let sizes = |subset: &Value| ["ports", "addresses"].map(|field| subset[field].as_array().unwrap().len());
    assert_eq!(subsets.iter().map(sizes).collect::<Vec<_>>(), [[2, 2], [1, 1]]);
    subsets[0]["ports"].as_array_mut().unwrap().reverse();
    subsets.reverse();
    observed.endpoints = Some(object(endpoints));
    assert!(legacy::plan(&observed).actions.is_empty());
}

fn mirrored(over: Value, slices: Vec<Arc<EndpointSlice>>) -> Vec<Action> {
    let base = json!({"metadata": {"name": "shop", "namespace": "default", "uid": "e"},
        "subsets": [{"addresses": [{"ip": "192.0.2.1"}]}]});
    let observed = mirror::Observed {
        key: Key::new("default", "shop"),
        service: Some(service(json!({"spec": {"selector": null}}))),
        endpoints: Some(object(merged(base, over))),
        slices,
    };
    mirror::plan(&observed).actions.to_vec()
}

#[test]
fn subsets_with_the_same_addresses_share_a_mirrored_slice_unless_their_ports_clash() {
    let slices = |ip: &str, name: &str| {
        let subsets = json!([{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"name": "sql", "port": 5432}]},
            {"addresses": [{"ip": ip}], "ports": [{"name": name, "port": 9187}]}]);
        mirrored(json!({"subsets": subsets}), Vec::new())
    };
    let shared = written(&slices("192.0.2.1", "metrics"));
    assert_eq!(shared["ports"].as_array().unwrap().len(), 2);
    assert_eq!(slices("192.0.2.2", "metrics").len(), 2);
    assert_eq!(slices("192.0.2.1", "sql").len(), 2);
}

#[test]
fn a_subset_is_mirrored_into_one_slice_with_its_ready_addresses_first() {
    let address = |n: u32| json!({"ip": format!("10.0.{}.{}", n / 200, n % 200)});
    let unready: Value = (0..1000).map(address).collect();
    let subsets = json!([{"addresses": [{"ip": "192.0.2.1"}], "notReadyAddresses": unready}]);
    let actions = mirrored(json!({"subsets": subsets}), Vec::new());
    let listed = ips(&made(&actions[0], "s"));
    assert!(listed.len() == 1000 && listed.iter().any(|ip| ip == "192.0.2.1"));
    assert!(actions[1].summary().starts_with("event TooManyAddressesToMirror"));
}

#[test]
fn terminating_endpoints_keep_their_mirrored_slice() {
    let slice = made(&mirrored(json!({}), Vec::new())[0], "s");
    for slices in [vec![slice], Vec::new()] {
        assert!(mirrored(json!({"metadata": {"deletionTimestamp": ago(1)}}), slices).is_empty());
    }
}

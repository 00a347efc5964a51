use crate::core_v1::{Container, Node, Pod, PodSpec, Probe, Volume};
use crate::{Field, Object, View};
use jsontree::json;

#[test]
fn absent_differs_from_empty_only_where_go_has_a_pointer() {
    let absent = json!({"dnsConfig": null});
    let empty =
        json!({"dnsConfig": {}, "nodeName": "", "runtimeClassName": "", "priority": 0, "volumes": []});
    let absent = PodSpec::new(&absent);
    let empty = PodSpec::new(&empty);
    assert_eq!((absent.node_name(), empty.node_name()), ("", ""));
    assert_eq!((absent.volumes().len(), empty.volumes().len()), (0, 0));
    assert_eq!(
        (absent.runtime_class_name(), empty.runtime_class_name()),
        (None, Some(""))
    );
    assert_eq!((absent.priority(), empty.priority()), (None, Some(0)));
    assert_eq!(
        (absent.dns_config().is_set(), empty.dns_config().is_set()),
        (false, true)
    );
}

#[test]
fn embedded_structs_and_acronyms_have_their_json_names() {
    let volume = json!({"name": "v", "hostPath": {"path": "/x"}});
    assert_eq!(Volume::new(&volume).host_path().path(), "/x");
    let node =
        json!({"metadata": {"labels": {"a": "b"}}, "spec": {"podCIDRs": ["10.0.0.0/24"], "providerID": "p"}});
    assert!(Node::new(&node).spec().pod_cidrs().contains("10.0.0.0/24"));
    assert_eq!(Node::new(&node).spec().provider_id(), "p");
    assert_eq!(Object::new(&node).metadata().labels().get("a"), Some("b"));
}

#[test]
fn a_constant_list_of_fields_reads_any_view() {
    const PROBES: [Field<Container>; 2] = [Container::LIVENESS_PROBE, Container::STARTUP_PROBE];
    let container = json!({"startupProbe": {"periodSeconds": 3}});
    let periods = PROBES.map(|field| Container::new(&container).get_as::<Probe>(field).period_seconds());
    assert_eq!(periods, [0, 3]);
}

#[test]
fn only_writes_create_absent_structs() {
    let mut tree = json!({});
    let mut pod = Pod::edit(&mut tree);
    assert!(pod.spec().security_context().present().is_none());
    assert_eq!(pod.spec().containers().count(), 0);
    assert_eq!(pod.spec().remove(PodSpec::NODE_NAME), None);
    assert_eq!(pod.view().raw(), Some(&json!({})));

    let mut spec = pod.spec();
    spec.security_context().run_as_user().set(0);
    assert_eq!(spec.view().security_context().run_as_user(), Some(0));
    spec.list_mut(PodSpec::CONTAINERS).push(json!({}));
    spec.map_mut(PodSpec::NODE_SELECTOR)
        .insert("a".into(), "b".into());
    let spec = json!({"securityContext": {"runAsUser": 0}, "containers": [{}], "nodeSelector": {"a": "b"}});
    assert_eq!(tree, json!({"spec": spec}));
}

#[test]
fn structs_lists_and_maps_are_replaced_whole() {
    let old =
        json!({"securityContext": {"runAsGroup": 1}, "containers": [{}, {}], "nodeSelector": {"x": "y"}});
    let new = json!({"securityContext": {"runAsUser": 0}, "containers": [{}], "nodeSelector": {"a": "b"}});
    for mut tree in [json!({}), json!({"spec": null}), json!({"spec": old})] {
        let mut pod = Pod::edit(&mut tree);
        let mut spec = pod.spec();
        spec.security_context().set(json!({"runAsUser": 0}));
        spec.containers().set([json!({})]);
        spec.node_selector().set(json!({"a": "b"}));
        assert_eq!(spec.containers().count(), 1);
        assert_eq!(spec.view().raw(), Some(&new));
    }
}

#[test]
fn a_default_replaces_a_zero_only_on_request() {
    let mut tree = json!({"priority": 0, "dnsPolicy": "", "hostname": "kept", "nodeName": "n"});
    let old = json!({"subdomain": "s"});
    let mut spec = PodSpec::edit(&mut tree);
    spec.priority().set_default(7);
    spec.dns_policy().set_if_zero("ClusterFirst");
    spec.hostname().set_if_zero("other");
    spec.copy_from(PodSpec::new(&old), PodSpec::SUBDOMAIN);
    spec.copy_from(PodSpec::new(&old), PodSpec::NODE_NAME);
    assert_eq!(
        tree,
        json!({"priority": 0, "dnsPolicy": "ClusterFirst", "hostname": "kept", "subdomain": "s"})
    );
}

#[test]
fn a_condition_is_found_by_its_type_and_status() {
    let all = json!([{"type": "Initialized", "status": "True"}, {"type": "Ready", "status": "False"}]);
    let pod = json!({"status": {"conditions": all}});
    let conditions = Pod::new(&pod).status().conditions();
    assert_eq!(conditions.find_type("Ready").unwrap().status(), "False");
    assert!(conditions.find_type("PodScheduled").is_none());
    assert!(conditions.find_true("Ready").is_none());
    assert!(conditions.find_true("Initialized").is_some());
}

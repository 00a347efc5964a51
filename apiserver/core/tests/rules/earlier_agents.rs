//! The API server accepts what the node agents of earlier releases write, because nodes are upgraded last.

use apiserver_core::Registry;
use jsontree::{Value, json};

#[test]
fn the_status_of_a_mirror_pod_is_accepted_with_the_stored_qos_class() {
    let registry = Registry::built_in();
    let strategy = &registry.lookup("", "v1", "pods").expect("pods").strategy;
    let report = |annotations: Value| {
        let old = json!({"metadata": {"name": "p", "annotations": annotations},
            "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]},
            "status": {"phase": "Pending", "qosClass": "Burstable"}});
        let mut new = old.clone();
        new["status"] = json!({"phase": "Running", "qosClass": "BestEffort"});
        strategy.prepare_for_subresource_update("status", &mut new, &old);
        let errors = strategy.validate_subresource_update("status", &new, &old);
        errors.is_empty().then(|| new["status"].clone())
    };
    let status = report(json!({"kubernetes.io/config.mirror": "u"})).expect("accepted");
    assert_eq!(status["phase"], "Running");
    assert_eq!(status["qosClass"], "Burstable");
    assert_eq!(report(json!({})), None);
}

#[test]
fn only_an_agents_csi_node_may_change_a_driver_in_place() {
    let registry = Registry::built_in();
    let resource = registry
        .lookup("storage.k8s.io", "v1", "csinodes")
        .expect("csinodes");
    for (manager, is_accepted) in [("trireme-agent", true), ("kubelet", false)] {
        let old = json!({"metadata": {"name": "n", "managedFields": [{"manager": manager, "operation": "Update"}]},
            "spec": {"drivers": [{"name": "a.b", "nodeID": "one"}]}});
        let mut new = old.clone();
        new["spec"]["drivers"][0] = json!({"name": "a.b", "nodeID": "two", "topologyKeys": ["a.b/zone"]});
        assert_eq!(
            resource.strategy.validate_update(&new, &old).is_empty(),
            is_accepted,
            "{manager}"
        );
    }
}

//! What the runtime is told about a pod.

use super::{Story, one};
use nodeagent_pod_core::{
    DnsSettings, EnvironmentSources, NodeInfo, ResolvConf, VolumePaths, annotation, container_config,
    dns_warnings, linux_resources, sandbox_config,
};
use serde_json::json;

#[test]
fn a_sandbox_has_the_pods_size_ports_and_origin() {
    let mut story = Story::new(json!({"overhead": {"memory": "1Mi"}, "containers": [
        {"ports": [{"containerPort": 80}], "resources": {"limits": {"memory": "8Mi"}}}]}));
    story.pod["metadata"]["creationTimestamp"] = json!("2026-01-01T00:00:00Z");
    let sandbox = sandbox_config(
        &story.model(),
        0,
        &ResolvConf::default(),
        "",
        "n",
        &NodeInfo::default(),
    );
    assert_eq!(sandbox.resources.memory_limit_bytes, 8 << 20);
    assert_eq!(sandbox.overhead.memory_limit_bytes, 1 << 20);
    assert_eq!(sandbox.port_mappings[0].container_port, 80);
    assert_eq!(
        sandbox.annotations.into_values().collect::<Vec<_>>(),
        ["2026-01-01T00:00:00.000000000Z", "api"]
    );
}

#[test]
fn a_containers_annotations_have_its_ports_and_its_hook() {
    let spec = json!({"containers": [{"ports": [{"containerPort": 80, "name": "web"}],
        "lifecycle": {"preStop": {"httpGet": {"host": "h", "path": "/?a&b", "port": 80}}}}]});
    let model = Story::new(spec).model();
    let sources = EnvironmentSources::default();
    let paths = VolumePaths::default();
    let config = container_config(
        &model,
        &model.containers[0],
        0,
        &sources,
        &paths,
        &NodeInfo::default(),
    );
    let all = config.expect("a container").annotations;
    assert_eq!(all[annotation::PORTS], r#"[{"name":"web","containerPort":80}]"#);
    assert_eq!(
        all[annotation::PRE_STOP],
        r#"{"httpGet":{"path":"/?a\u0026b","port":80,"host":"h"}}"#
    );
}

#[test]
fn only_a_node_critical_pod_is_spared_by_the_oom_killer() {
    for (class, score) in [("system-node-critical", -997), ("system-cluster-critical", 1000)] {
        let model = Story::new(one(
            json!({"priority": 2_000_000_000, "priorityClassName": class}),
        ))
        .model();
        assert_eq!(
            linux_resources(&model, &model.containers[0], &NodeInfo::default()).oom_score_adj,
            score
        );
    }
}

#[test]
fn a_name_server_that_is_left_out_causes_a_warning() {
    for (last, count) in [("a", 0), ("d", 1)] {
        let model = Story::new(json!({"dnsConfig": {"nameservers": ["a", "b", "c", last]}})).model();
        assert_eq!(dns_warnings(&model, &DnsSettings::default()).len(), count);
    }
}

#[test]
fn a_container_gets_no_swap_where_cgroups_can_limit_it() {
    let model = Story::new(json!({"containers": [{"resources": {"limits": {"memory": "8Mi"}}}]})).model();
    for (has_cgroup_v2, limits_swap, expected) in [
        (true, true, (true, 0)),
        (false, true, (false, 8 << 20)),
        (true, false, (false, 0)),
        (false, false, (false, 0)),
    ] {
        let node = NodeInfo {
            has_cgroup_v2,
            limits_swap,
            ..NodeInfo::default()
        };
        let resources = linux_resources(&model, &model.containers[0], &node);
        assert_eq!(
            (resources.forbids_swap, resources.memory_and_swap_bytes),
            expected
        );
    }
}

use super::{Configuration, Score};
use crate::{Cluster, NodeInfo, PodInfo, Volumes, schedule};
use serde_json::{Value, from_value, json};
use std::sync::Arc;

fn read(profiles: &Value) -> Result<Configuration, String> {
    let document = json!({"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration", "profiles": profiles});
    parse(&document.to_string())
}

fn parse(text: &str) -> Result<Configuration, String> {
    let document = yaml::Document::parse(text.as_bytes()).expect("YAML");
    Configuration::read(&document.root).map_err(|error| error.to_string())
}

fn fit(name: &str, strategy: &Value) -> Value {
    json!({"schedulerName": name, "pluginConfig": [{"name": "NodeResourcesFit", "args": {"scoringStrategy": strategy}}]})
}

/// A pod that requests `size` cores and as many GiB.
fn pod(name: &str, scheduler: &str, node: &str, size: u8, gpus: u8) -> Arc<PodInfo> {
    let requests =
        json!({"cpu": size.to_string(), "memory": format!("{size}Gi"), "example.com/gpu": gpus.to_string()});
    let spec = json!({"schedulerName": scheduler, "nodeName": node, "containers": [{"name": "c", "resources": {"requests": requests}}]});
    Arc::new(PodInfo::new(
        &from_value(json!({"metadata": {"name": name, "uid": name}, "spec": spec})).expect("a pod"),
    ))
}

#[test]
fn each_profile_places_its_pods_by_its_own_strategy() {
    let shape = json!([{"utilization": 0, "score": 0}, {"utilization": 50, "score": 10}, {"utilization": 100, "score": 0}]);
    let resources = json!([{"name": "cpu"}, {"name": "example.com/gpu", "weight": 5}]);
    let profiles = json!([
        {"schedulerName": "default-scheduler"},
        fit("packing", &json!({"type": "MostAllocated"})),
        fit("half", &json!({"type": "RequestedToCapacityRatio", "requestedToCapacityRatio": {"shape": shape}})),
        fit("gpus", &json!({"type": "MostAllocated", "resources": resources})),
    ]);
    let mut cluster = Cluster::with_profiles(read(&profiles).expect("valid").profiles);
    for (name, size, gpus) in [("low", 1, 3), ("middle", 4, 0), ("high", 8, 0)] {
        let allocatable = json!({"cpu": "10", "memory": "10Gi", "pods": "9", "example.com/gpu": "4"});
        let node = from_value(json!({"status": {"allocatable": allocatable}})).expect("a node");
        cluster.set_node(name, NodeInfo::new(&node));
        cluster.observe_pod(pod(name, "other", name, size, gpus));
    }
    for (scheduler, gpus, node) in [
        ("default-scheduler", 0, "low"),
        ("packing", 0, "high"),
        ("half", 0, "middle"),
        ("gpus", 1, "low"),
        // A resource that the pod doesn't request isn't scored.
        ("gpus", 0, "high"),
    ] {
        let pod = pod("new", scheduler, "", 1, gpus);
        let chosen = schedule(&mut cluster, &Volumes::default(), &pod, None, |_| 0);
        assert_eq!(chosen.expect("room"), node, "{scheduler}");
    }
    assert!(cluster.profiles().serves("half") && !cluster.profiles().serves("other"));
}

#[test]
fn a_sample_of_equal_nodes_is_scored_and_a_rare_node_is_still_found() {
    let document = json!({
        "apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration", "percentageOfNodesToScore": 30,
        "profiles": [
            {"schedulerName": "shared"},
            {"schedulerName": "adaptive", "percentageOfNodesToScore": 0},
            {"schedulerName": "all", "percentageOfNodesToScore": 100},
        ],
    });
    let mut cluster = Cluster::with_profiles(parse(&document.to_string()).expect("valid").profiles);
    for number in 0..1000 {
        let gpus = if number == 77 { "1" } else { "0" };
        let allocatable = json!({"cpu": "10", "memory": "10Gi", "pods": "9", "example.com/gpu": gpus});
        let node = from_value(json!({"status": {"allocatable": allocatable}})).expect("a node");
        cluster.set_node(&format!("n{number}"), NodeInfo::new(&node));
    }
    let volumes = Volumes::default();
    for (scheduler, expected) in [("shared", 300), ("adaptive", 420), ("all", 1000)] {
        let mut scored = 0;
        let pick = |ties| {
            scored = ties;
            0
        };
        schedule(
            &mut cluster,
            &volumes,
            &pod("new", scheduler, "", 1, 0),
            None,
            pick,
        )
        .expect("room");
        assert_eq!(scored, expected, "{scheduler}");
        let rare = schedule(
            &mut cluster,
            &volumes,
            &pod("new", scheduler, "", 1, 1),
            None,
            |_| 0,
        );
        assert_eq!(rare.expect("room"), "n77", "{scheduler}");
    }
}

#[test]
fn the_score_point_overrides_the_multi_point() {
    let plugins = json!({
        "multiPoint": {"enabled": [{"name": "NodeAffinity", "weight": 7}, {"name": "TaintToleration", "weight": 7}],
            "disabled": [{"name": "ImageLocality"}]},
        "score": {"enabled": [{"name": "TaintToleration"}], "disabled": [{"name": "PodTopologySpread"}]},
    });
    let profiles = read(&json!([{"plugins": plugins}])).expect("valid").profiles;
    let scores = [
        Score::NodeAffinity,
        Score::TaintToleration,
        Score::ImageLocality,
        Score::PodTopologySpread,
        Score::InterPodAffinity,
    ];
    assert_eq!(
        scores.map(|score| profiles.named("default-scheduler").weight(score)),
        [7, 1, 0, 0, 2]
    );
}

#[test]
fn preemption_can_be_disabled_and_not_every_score_needs_its_pre_score() {
    let preemption = json!([{"name": "DefaultPreemption"}]);
    let all = json!([{"name": "*"}]);
    let images = json!({"disabled": all, "enabled": [{"name": "ImageLocality"}]});
    for (plugins, preempts) in [
        (json!({"postFilter": {"disabled": preemption}}), false),
        (json!({"multiPoint": {"disabled": preemption}}), false),
        (
            json!({"postFilter": {"disabled": all, "enabled": preemption}}),
            true,
        ),
        (json!({"preScore": {"disabled": all}, "score": images}), true),
    ] {
        let profiles = read(&json!([{"plugins": plugins}])).expect("valid").profiles;
        assert_eq!(
            profiles.named("default-scheduler").preempts,
            preempts,
            "{plugins}"
        );
    }
}

#[test]
fn what_cannot_be_honoured_is_refused_by_name() {
    let shape = json!({"shape": [{"utilization": 5}, {"utilization": 5}]});
    for (profiles, name) in [
        (
            json!([{"percentageOfNodesToScore": 101}]),
            "profiles[0].percentageOfNodesToScore",
        ),
        (
            json!([{"plugins": {"filter": {"disabled": [{"name": "NodePorts"}]}}}]),
            "filter.disabled: NodePorts",
        ),
        (
            json!([{"plugins": {"preFilter": {"enabled": [{"name": "Coscheduling"}]}}}]),
            "no such filter",
        ),
        (
            json!([{"pluginConfig": [{"name": "VolumeBinding", "args": {"shape": [{"score": 1}]}}]}]),
            "shape",
        ),
        (
            json!([{"plugins": {"multiPoint": {"disabled": [{"name": "NodeAffinity"}]}}}]),
            "NodeAffinity",
        ),
        (
            json!([{"plugins": {"score": {"enabled": [{"name": "Coscheduling"}]}}}]),
            "Coscheduling",
        ),
        (
            json!([{"plugins": {"preScore": {"disabled": [{"name": "*"}]}}}]),
            "preScore",
        ),
        (
            json!([{"pluginConfig": [{"name": "PodTopologySpread", "args": {"defaultingType": "List"}}]}]),
            "PodTopologySpread",
        ),
        (
            json!([{"pluginConfig": [{"name": "NodeResourcesFit", "args": {"ignoredResources": ["a.io/b"]}}]}]),
            "ignoredResources",
        ),
        (
            json!([fit(
                "a",
                &json!({"type": "RequestedToCapacityRatio", "requestedToCapacityRatio": shape})
            )]),
            "ascending",
        ),
        (
            json!([{"schedulerName": "a"}, {"schedulerName": "a"}]),
            "profiles[1].schedulerName",
        ),
    ] {
        let error = read(&profiles).expect_err(name);
        assert!(error.contains(name), "{error}");
    }
}

#[test]
fn empty_fields_and_spelled_out_defaults_change_nothing() {
    let enabled = json!([{"name": "PrioritySort", "weight": 0}, {"name": "TaintToleration", "weight": 3}]);
    let configured = json!([
        {"name": "VolumeBinding", "args": {"kind": "VolumeBindingArgs", "bindTimeoutSeconds": 600}},
        {"name": "NodeResourcesFit", "args": {"ignoredResources": []}},
    ]);
    for profile in [
        json!({"plugins": {"score": {"disabled": null}, "bind": {}, "filter": {"enabled": []}}}),
        json!({"plugins": {"filter": {"enabled": [{"name": "VolumeRestrictions"}]}}}),
        json!({"plugins": {"multiPoint": {"enabled": enabled}}, "pluginConfig": configured}),
    ] {
        assert_eq!(read(&json!([profile])), read(&json!([])));
    }
}

#[test]
fn each_profile_has_its_timeout_for_volumes() {
    let quick = json!([{"name": "VolumeBinding", "args": {"bindTimeoutSeconds": 30}}]);
    let given = json!([{"schedulerName": "a"}, {"schedulerName": "b", "pluginConfig": quick}]);
    let profiles = read(&given).expect("accepted").profiles;
    let seconds = ["a", "b"].map(|name| profiles.volume_timeout(name).as_secs());
    assert_eq!(seconds, [600, 30]);
}

#[test]
fn a_mistake_has_its_line_and_key() {
    let head = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\nprofiles:\n- schedulerName: a";
    for (rest, place) in [
        (
            "plugins:\n    score: {disabled: all}",
            "line 6: profiles[0].plugins.score.disabled: expected a list",
        ),
        (
            "percentageOfNodesToScore: 101",
            "line 5: profiles[0].percentageOfNodesToScore: not in",
        ),
        (
            "pluginConfig:\n  - name: NodeResourcesFit\n    args: {scoringStrategy: {type: Most}}",
            "line 7: profiles[0].pluginConfig[0].args.scoringStrategy.type: unknown",
        ),
    ] {
        let error = parse(&format!("{head}\n  {rest}")).expect_err(place);
        assert!(error.starts_with(place), "{error}");
    }
}

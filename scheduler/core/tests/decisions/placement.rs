//! Filters and scores.

use super::{cluster, decide, info, node, pod};
use scheduler_core::{NodeInfo, Selector, Volumes, schedule};
use serde_json::{Value, json};

#[test]
fn each_filter_refuses_with_upstreams_words() {
    let plain = || vec![node("n1", json!({}))];
    let refused = |what: &str| Err(format!("0/1 nodes are available: 1 {what}."));
    /// A case's name, its nodes, the existing pods, the incoming pod, and the expected node or error.
    type Case<'a> = (&'a str, Vec<Value>, Vec<Value>, Value, Result<String, String>);
    let cases: Vec<Case<'_>> = vec![
        ("fits", plain(), vec![], json!({}), Ok("n1".to_owned())),
        (
            "no nodes",
            vec![],
            vec![],
            json!({}),
            Err("no nodes available to schedule pods".to_owned()),
        ),
        (
            "cordoned",
            vec![node("n1", json!({"spec": {"unschedulable": true}}))],
            vec![],
            json!({}),
            refused("node(s) were unschedulable"),
        ),
        (
            "cordoned but tolerated",
            vec![node("n1", json!({"spec": {"unschedulable": true}}))],
            vec![],
            json!({"tolerations": [{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}]}),
            Ok("n1".to_owned()),
        ),
        (
            "tainted",
            vec![node(
                "n1",
                json!({"spec": {"taints": [{"key": "k", "value": "v", "effect": "NoSchedule"}]}}),
            )],
            vec![],
            json!({}),
            refused("node(s) had untolerated taint(s)"),
        ),
        (
            "selector",
            plain(),
            vec![],
            json!({"nodeSelector": {"disk": "ssd"}}),
            refused("node(s) didn't match Pod's node affinity/selector"),
        ),
        (
            "other node by name",
            plain(),
            vec![],
            json!({"affinity": {"nodeAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{"matchFields": [
                {"key": "metadata.name", "operator": "In", "values": ["n2"]}]}]}}}}),
            refused("node(s) didn't satisfy plugin(s) [NodeAffinity]"),
        ),
        (
            "port",
            plain(),
            vec![pod(
                "p",
                json!({"nodeName": "n1", "containers": [{"name": "c", "ports": [{"containerPort": 1, "hostPort": 80}]}]}),
            )],
            json!({"containers": [{"name": "c", "ports": [{"containerPort": 1, "hostPort": 80, "hostIP": "10.0.0.1"}]}]}),
            refused("node(s) didn't have free ports for the requested pod ports"),
        ),
        (
            "cpu and memory",
            plain(),
            vec![],
            json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": "5", "memory": "9Gi"}}}]}),
            Err("0/1 nodes are available: 1 Insufficient cpu, 1 Insufficient memory.".to_owned()),
        ),
        (
            "pods",
            vec![node("n1", json!({"status": {"allocatable": {"pods": "0"}}}))],
            vec![],
            json!({}),
            refused("Too many pods"),
        ),
        (
            "extended",
            plain(),
            vec![],
            json!({"containers": [{"name": "c", "resources": {"requests": {"example.com/gpu": "1"}}}]}),
            refused("Insufficient example.com/gpu"),
        ),
        (
            "claim",
            plain(),
            vec![],
            json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]}),
            Err("0/1 nodes are available: persistentvolumeclaim \"c\" not found.".to_owned()),
        ),
        (
            "affinity",
            plain(),
            vec![],
            json!({"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
            {"labelSelector": {"matchLabels": {"app": "b"}}, "topologyKey": "kubernetes.io/hostname"}]}}}),
            refused("node(s) didn't match pod affinity rules"),
        ),
        (
            "affinity to itself",
            plain(),
            vec![],
            json!({"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
            {"labelSelector": {"matchLabels": {"app": "a"}}, "topologyKey": "kubernetes.io/hostname"}]}}}),
            Ok("n1".to_owned()),
        ),
        (
            "anti-affinity",
            plain(),
            vec![pod("p", json!({"nodeName": "n1"}))],
            json!({"affinity": {"podAntiAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": [
            {"labelSelector": {"matchLabels": {"app": "a"}}, "topologyKey": "kubernetes.io/hostname"}]}}}),
            refused("node(s) didn't match pod anti-affinity rules"),
        ),
        (
            "anti-affinity of another",
            plain(),
            vec![pod(
                "p",
                json!({"nodeName": "n1", "affinity": {"podAntiAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": [
            {"labelSelector": {"matchLabels": {"app": "a"}}, "topologyKey": "kubernetes.io/hostname"}]}}}),
            )],
            json!({}),
            refused("node(s) didn't satisfy existing pods anti-affinity rules"),
        ),
        (
            "spread without label",
            plain(),
            vec![],
            json!({"topologySpreadConstraints": [
            {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}}]}),
            refused("node(s) didn't match pod topology spread constraints (missing required label)"),
        ),
    ];
    for (name, nodes, pods, spec, expected) in cases {
        assert_eq!(
            decide(&mut cluster(nodes, pods), pod("new", spec)),
            expected,
            "{name}"
        );
    }
}

#[test]
fn reasons_of_many_nodes_are_counted_and_sorted() {
    let tainted = json!({"spec": {"taints": [{"key": "role", "effect": "NoSchedule"}]}});
    let nodes = vec![node("a", tainted), node("b", json!({})), node("c", json!({}))];
    let spec = json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": "5"}}}]});
    assert_eq!(
        decide(&mut cluster(nodes, vec![]), pod("new", spec)),
        Err("0/3 nodes are available: 1 node(s) had untolerated taint(s), 2 Insufficient cpu.".to_owned())
    );
}

#[test]
fn spreading_keeps_the_skew_and_counts_only_matching_pods() {
    let zone = |name: &str, zone: &str| node(name, json!({"metadata": {"labels": {"zone": zone}}}));
    let spread = json!({"topologySpreadConstraints": [
        {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {"matchLabels": {"app": "a"}}}]});
    let mut cluster = cluster(vec![zone("n1", "x"), zone("n2", "y")], vec![]);
    for (round, other) in [("p1", "p2"), ("p3", "p4")] {
        let mut nodes = Vec::new();
        for name in [round, other] {
            let info = info(pod(name, spread.clone()));
            let chosen = schedule(&mut cluster, &Volumes::default(), &info, None, |_| 0).expect("room");
            cluster.assume(&info, &chosen);
            nodes.push(chosen);
        }
        nodes.sort();
        assert_eq!(nodes, ["n1", "n2"]);
    }
}

#[test]
fn scores_prefer_the_emptier_the_untainted_the_wished_for_and_the_spread() {
    let two = |extra: Value| vec![node("n1", extra), node("n2", json!({}))];
    let wish = |key: &str| {
        json!({"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
        {"weight": 5, "preference": {"matchExpressions": [{"key": key, "operator": "Exists"}]}}]}}})
    };
    let near = |kind: &str| {
        json!({"affinity": {kind: {"preferredDuringSchedulingIgnoredDuringExecution": [
        {"weight": 100, "podAffinityTerm": {"labelSelector": {"matchLabels": {"app": "a"}}, "topologyKey": "kubernetes.io/hostname"}}]}}})
    };
    let busy = || vec![pod("p", json!({"nodeName": "n1"}))];
    let soft = json!({"topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": {"matchLabels": {"app": "a"}}}]});
    for (name, extra, pods, spec, expected) in [
        ("emptier", json!({}), busy(), json!({}), "n2"),
        (
            "untainted",
            json!({"spec": {"taints": [{"key": "k", "effect": "PreferNoSchedule"}]}}),
            vec![],
            json!({}),
            "n2",
        ),
        (
            "wished",
            json!({"metadata": {"labels": {"ssd": ""}}}),
            busy(),
            wish("ssd"),
            "n1",
        ),
        ("near", json!({}), busy(), near("podAffinity"), "n1"),
        ("far", json!({}), busy(), near("podAntiAffinity"), "n2"),
        (
            "spread",
            json!({"status": {"allocatable": {"cpu": "64", "memory": "128Gi"}}}),
            busy(),
            soft,
            "n2",
        ),
        (
            "image",
            json!({"status": {"images": [{"names": ["i:1"], "sizeBytes": 1_000_000_000}]}}),
            vec![],
            json!({"containers": [{"name": "c", "image": "i:1"}]}),
            "n1",
        ),
        (
            "image of an init container",
            json!({"status": {"images": [{"names": ["i:1"], "sizeBytes": 2_000_000_000}]}}),
            vec![],
            json!({"initContainers": [{"name": "i", "image": "i:1"}]}),
            "n1",
        ),
    ] {
        assert_eq!(
            decide(&mut cluster(two(extra), pods), pod("new", spec)),
            Ok(expected.to_owned()),
            "{name}"
        );
    }
}

#[test]
fn default_spreading_applies_to_the_pods_of_a_group() {
    let pods = vec![pod("p", json!({"nodeName": "n1"}))];
    // n1 is so large that it would win but for the spreading.
    let large = json!({"status": {"allocatable": {"cpu": "64", "memory": "128Gi"}}});
    let mut cluster = cluster(vec![node("n1", large), node("n2", json!({}))], pods);
    let group = Selector::from_labels([(&"app".to_owned(), &"a".to_owned())]);
    let new = info(pod("new", json!({})));
    let mut with = |group| schedule(&mut cluster, &Volumes::default(), &new, group, |_| 0).expect("room");
    assert_eq!(with(None), "n1");
    assert_eq!(with(Some(&group)), "n2");
}

#[test]
fn a_pod_whose_rules_would_hold_up_the_scheduler_is_refused() {
    let mut cluster = cluster(
        (0..100).map(|at| node(&format!("n{at}"), json!({}))).collect(),
        vec![],
    );
    let mut spread = |count| {
        let rule = |at| {
            json!({"maxSkew": i32::MAX, "topologyKey": format!("k{at}"),
                "whenUnsatisfiable": "ScheduleAnyway"})
        };
        let rules: Value = (0..count).map(rule).collect();
        decide(
            &mut cluster,
            pod("p", json!({"topologySpreadConstraints": rules})),
        )
    };
    assert!(spread(100).is_ok());
    assert!(
        spread(1000)
            .expect_err("too many")
            .ends_with("more than 50000000 comparisons.")
    );
}

#[test]
fn anti_affinity_applies_once_a_node_gets_its_topology_label() {
    let term = json!({"topologyKey": "rack", "labelSelector": {}});
    let away = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    let mut cluster = cluster(
        vec![],
        vec![pod("old", json!({"nodeName": "n1", "affinity": away}))],
    );
    for key in ["other", "rack", "other", "rack"] {
        let labelled = node("n1", json!({"metadata": {"labels": {key: "r"}}}));
        cluster.set_node(
            "n1",
            NodeInfo::new(&serde_json::from_value(labelled).expect("a node")),
        );
        assert_eq!(
            decide(&mut cluster, pod("new", json!({}))).is_err(),
            key == "rack"
        );
    }
}

#[test]
fn a_node_selector_follows_the_labels_of_nodes() {
    let mut cluster = cluster(vec![node("plain", json!({}))], vec![]);
    for (name, labels, expected) in [
        ("a", json!({"disk": "hdd", "os": "linux"}), None),
        ("b", json!({"disk": "ssd"}), None),
        ("a", json!({"disk": "ssd", "os": "linux"}), Some("a")),
        ("a", json!({"disk": "hdd", "os": "linux"}), None),
        ("a", json!({}), None),
        ("b", json!({"disk": "ssd", "os": "linux"}), Some("b")),
    ] {
        let labeled = node(name, json!({"metadata": {"labels": labels}}));
        cluster.set_node(name, NodeInfo::new(&serde_json::from_value(labeled).unwrap()));
        let selecting = pod("p", json!({"nodeSelector": {"disk": "ssd", "os": "linux"}}));
        assert_eq!(
            decide(&mut cluster, selecting).ok().as_deref(),
            expected,
            "{name}: {labels}"
        );
    }
}

#[test]
fn a_pod_goes_only_to_a_node_that_declares_its_features() {
    let rules = json!([{"action": "RestartAllContainers"}]);
    let spec = json!({"containers": [{"name": "c", "restartPolicyRules": rules}]});
    let refused = "0/1 nodes are available: 1 node(s) didn't match Pod's required features.";
    for (status, expected) in [
        (
            json!({"declaredFeatures": ["RestartAllContainersOnContainerExits"]}),
            "n1",
        ),
        (
            json!({"declaredFeatures": ["ExtendWebSocketsToKubelet"]}),
            refused,
        ),
        (json!({"nodeInfo": {"kubeletVersion": "v1.34.3"}}), refused),
    ] {
        let mut cluster = cluster(vec![node("n1", json!({"status": status}))], vec![]);
        let decision = decide(&mut cluster, pod("new", spec.clone()));
        assert_eq!(decision.unwrap_or_else(|why| why), expected, "{status}");
        assert!(decide(&mut cluster, pod("plain", json!({}))).is_ok());
    }
}

#[test]
fn only_readers_share_a_disk_on_a_node() {
    let iscsi = |iqn: &str, reads: bool| json!({"name": "v", "iscsi": {"iqn": iqn, "readOnly": reads}});
    let rbd = |monitors: &[&str]| json!({"name": "v", "rbd": {"image": "i", "monitors": monitors}});
    let ebs = json!({"name": "v", "awsElasticBlockStore": {"volumeID": "a", "readOnly": true}});
    for (placed, new, fits) in [
        (iscsi("a", true), iscsi("a", true), true),
        (iscsi("a", true), iscsi("a", false), false),
        (iscsi("a", false), iscsi("b", false), true),
        (rbd(&["x", "y"]), rbd(&["y", "z"]), false),
        (rbd(&["x"]), rbd(&["z"]), true),
        (ebs.clone(), ebs, false),
    ] {
        let old = pod("old", json!({"nodeName": "n1", "volumes": [placed]}));
        let mut cluster = cluster(vec![node("n1", json!({}))], vec![old]);
        let decision = decide(&mut cluster, pod("new", json!({"volumes": [new]})));
        assert_eq!(decision.is_ok(), fits, "{placed} {new}");
    }
}

#[test]
fn a_spread_constraint_with_an_empty_selector_counts_no_pod() {
    let cordoned = node("n2", json!({"spec": {"unschedulable": true}}));
    let old = pod("old", json!({"nodeName": "n1"}));
    let mut cluster = cluster(vec![node("n1", json!({})), cordoned], vec![old]);
    let rule = json!({"maxSkew": 1, "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}});
    let new = pod("new", json!({"topologySpreadConstraints": [rule]}));
    assert_eq!(decide(&mut cluster, new), Ok("n1".to_owned()));
}

#[test]
fn soft_spreading_counts_no_pod_on_a_node_without_one_of_the_labels() {
    let labelled = |name: &str, labels: Value| node(name, json!({"metadata": {"labels": labels}}));
    let nodes = vec![
        labelled("n1", json!({"zone": "x", "rack": "1"})),
        labelled("n2", json!({"zone": "y", "rack": "1"})),
        labelled("n3", json!({"zone": "x"})),
    ];
    let mut cluster = cluster(nodes, vec![pod("old", json!({"nodeName": "n3"}))]);
    let rules = ["zone", "rack"].map(|key| {
        json!({"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": {"matchLabels": {"app": "a"}}})
    });
    // n1 and n2 tie, and the first is picked.
    let new = pod("new", json!({"topologySpreadConstraints": rules}));
    assert_eq!(decide(&mut cluster, new), Ok("n1".to_owned()));
}

//! Decisions of the scheduler, case by case and at random.

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use scheduler_core::{
    Budget, Claim, Class, Cluster, NodeInfo, PodInfo, Selector, Volume, VolumeAction, Volumes, preempt,
    schedule,
};
use serde_json::{Value, json};
use std::sync::Arc;

fn node(name: &str, extra: Value) -> Value {
    let mut node = json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
        "status": {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110", "ephemeral-storage": "100Gi"}},
    });
    merge(&mut node, extra);
    node
}

fn pod(name: &str, spec: Value) -> Value {
    let mut pod = json!({
        "metadata": {"name": name, "namespace": "default", "uid": name, "labels": {"app": "a"}},
        "spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "1", "memory": "1Gi"}}}]},
    });
    merge(&mut pod, json!({"spec": spec}));
    pod
}

fn merge(into: &mut Value, from: Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (key, value) in from {
                merge(into.entry(key).or_insert(Value::Null), value);
            }
        }
        (into, from) => *into = from,
    }
}

fn info(pod: Value) -> Arc<PodInfo> {
    let pod: Pod = serde_json::from_value(pod).expect("a pod");
    Arc::new(PodInfo::new(&pod))
}

fn cluster(nodes: Vec<Value>, pods: Vec<Value>) -> Cluster {
    let mut cluster = Cluster::default();
    for node in nodes {
        let node: Node = serde_json::from_value(node).expect("a node");
        cluster.set_node(
            node.metadata.name.as_deref().expect("a name"),
            NodeInfo::new(&node),
        );
    }
    for pod in pods {
        cluster.observe_pod(info(pod));
    }
    cluster
}

fn decide(cluster: &mut Cluster, pod: Value) -> Result<String, String> {
    schedule(cluster, &Volumes::default(), &info(pod), None, |_| 0)
        .map_err(|no_fit| no_fit.diagnosis.message())
}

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
            refused("node(s) had untolerated taint {k: v}"),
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
        Err(
            "0/3 nodes are available: 1 node(s) had untolerated taint {role: }, 2 Insufficient cpu."
                .to_owned()
        )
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
fn volumes_restrict_nodes_and_are_reserved_or_asked_for() {
    let claim =
        |value: Value| Claim::new(&serde_json::from_value::<PersistentVolumeClaim>(value).expect("a claim"));
    let on_n2 = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [
        {"key": "kubernetes.io/hostname", "operator": "In", "values": ["n2"]}]}]}});
    let volume: PersistentVolume = serde_json::from_value(json!({"spec": {"capacity": {"storage": "2Gi"},
        "accessModes": ["ReadWriteOnce"], "storageClassName": "local", "nodeAffinity": on_n2},
        "status": {"phase": "Available"}}))
    .expect("a volume");
    let class: StorageClass = serde_json::from_value(
        json!({"metadata": {}, "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer"}),
    )
    .expect("a class");
    let mut volumes = Volumes::default();
    volumes.volumes.insert("v".to_owned(), Volume::new(&volume));
    volumes.classes.insert("local".to_owned(), Class::new(&class));
    let unbound = json!({"spec": {"storageClassName": "local", "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}}}});
    volumes
        .claims
        .insert("default/c".to_owned(), claim(unbound.clone()));
    let mut cluster = cluster(vec![node("n1", json!({})), node("n2", json!({}))], vec![]);
    let user = info(pod(
        "new",
        json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]}),
    ));
    let decision = schedule(&mut cluster, &volumes, &user, None, |_| 0).expect("room on n2");
    assert_eq!(decision, "n2");
    let actions = volumes.actions(&user, "n2", cluster.node("n2").expect("known"));
    assert_eq!(
        actions,
        [VolumeAction::Reserve {
            claim: "default/c".to_owned(),
            volume: "v".to_owned()
        }]
    );

    let mut bound = unbound;
    merge(
        &mut bound,
        json!({"spec": {"volumeName": "v"}, "status": {"phase": "Bound"}}),
    );
    volumes.claims.insert("default/c".to_owned(), claim(bound));
    assert!(volumes.are_bound(&user));
    assert!(
        volumes
            .actions(&user, "n2", cluster.node("n2").expect("known"))
            .is_empty()
    );
    assert_eq!(
        schedule(&mut cluster, &volumes, &user, None, |_| 0).expect("room on n2"),
        "n2"
    );
}

/// A claim of 1Gi and a volume of 2Gi, both of class `slow`, changed as told; and the class.
fn matched(claim: Value, volume: Value, class: Value) -> Volumes {
    let mut volumes = Volumes::default();
    let spec = |storage: Value| {
        let mut spec = json!({"spec": {"storageClassName": "slow", "accessModes": ["ReadWriteOnce"]}});
        merge(&mut spec, storage);
        spec
    };
    let mut wanted = spec(json!({"spec": {"resources": {"requests": {"storage": "1Gi"}}}}));
    merge(&mut wanted, claim);
    let mut offered =
        spec(json!({"spec": {"capacity": {"storage": "2Gi"}}, "status": {"phase": "Available"}}));
    merge(&mut offered, volume);
    let mut slow = json!({"metadata": {}, "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer"});
    merge(&mut slow, class);
    let wanted: PersistentVolumeClaim = serde_json::from_value(wanted).expect("a claim");
    let offered: PersistentVolume = serde_json::from_value(offered).expect("a volume");
    let slow: StorageClass = serde_json::from_value(slow).expect("a class");
    volumes.claims.insert("default/c".to_owned(), Claim::new(&wanted));
    volumes.volumes.insert("v".to_owned(), Volume::new(&offered));
    volumes.classes.insert("slow".to_owned(), Class::new(&slow));
    volumes
}

fn with_claim(name: &str, claim: &str) -> Arc<PodInfo> {
    info(pod(
        name,
        json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]}),
    ))
}

#[test]
fn a_volume_must_be_what_the_claim_asks_for() {
    let nothing = || json!({});
    let provisions = |more: Value| {
        let mut class = json!({"provisioner": "example.com/disks"});
        merge(&mut class, more);
        class
    };
    let in_zone = |zone: &str| json!({"allowedTopologies": [{"matchLabelExpressions": [{"key": "zone", "values": [zone]}]}]});
    let block = json!({"spec": {"volumeMode": "Block"}});
    let gold = json!({"spec": {"volumeAttributesClassName": "gold"}});
    let old_name = json!({"metadata": {"annotations": {"volume.beta.kubernetes.io/storage-class": "other"}}});
    let reserved = json!({"spec": {"claimRef": {"namespace": "default", "name": "d"}}});
    let selected =
        |node: &str| json!({"metadata": {"annotations": {"volume.kubernetes.io/selected-node": node}}});
    for (why, volumes, fits) in [
        ("same", matched(nothing(), nothing(), nothing()), true),
        ("block claim", matched(block.clone(), nothing(), nothing()), false),
        (
            "block volume",
            matched(nothing(), block.clone(), nothing()),
            false,
        ),
        ("both block", matched(block.clone(), block, nothing()), true),
        ("attributes", matched(gold.clone(), nothing(), nothing()), false),
        ("old class name", matched(nothing(), old_name, nothing()), false),
        ("reserved", matched(nothing(), reserved.clone(), nothing()), false),
        (
            "provisioned",
            matched(nothing(), reserved.clone(), provisions(json!({}))),
            true,
        ),
        (
            "here",
            matched(nothing(), reserved.clone(), provisions(in_zone("a"))),
            true,
        ),
        (
            "elsewhere",
            matched(nothing(), reserved, provisions(in_zone("b"))),
            false,
        ),
        (
            "being made here",
            matched(selected("n1"), nothing(), provisions(json!({}))),
            true,
        ),
        (
            "being made elsewhere",
            matched(selected("n2"), nothing(), provisions(json!({}))),
            false,
        ),
    ] {
        let mut cluster = cluster(
            vec![node("n1", json!({"metadata": {"labels": {"zone": "a"}}}))],
            vec![],
        );
        let decision = schedule(&mut cluster, &volumes, &with_claim("new", "c"), None, |_| 0);
        assert_eq!(decision.is_ok(), fits, "{why}: {decision:?}");
    }
}

#[test]
fn a_volume_that_was_decided_for_one_claim_is_not_given_to_another() {
    let mut volumes = matched(json!({}), json!({}), json!({}));
    let other = volumes.claims["default/c"].clone();
    volumes.claims.insert("default/d".to_owned(), other);
    let mut cluster = cluster(vec![node("n1", json!({}))], vec![]);
    let (first, second) = (with_claim("a", "c"), with_claim("b", "d"));
    let n1 = cluster.node("n1").expect("known").clone();
    let actions = volumes.actions(&first, "n1", &n1);
    assert_eq!(actions.len(), 1);
    volumes.assume(&actions, "n1");
    let decision = schedule(&mut cluster, &volumes, &second, None, |_| 0);
    assert_eq!(
        decision.expect_err("taken").diagnosis.message(),
        "0/1 nodes are available: 1 node(s) didn't find available persistent volumes to bind."
    );
    volumes.forget(&actions);
    assert!(schedule(&mut cluster, &volumes, &second, None, |_| 0).is_ok());
}

#[test]
fn a_claim_for_one_pod_is_used_by_one_pod() {
    let once = json!({"spec": {"accessModes": ["ReadWriteOncePod"], "volumeName": "v"}, "status": {"phase": "Bound"}});
    let volumes = matched(once.clone(), once, json!({}));
    let mut cluster = cluster(vec![node("n1", json!({})), node("n2", json!({}))], vec![]);
    cluster.assume(&with_claim("first", "c"), "n1");
    let second = with_claim("second", "c");
    let refused = schedule(&mut cluster, &volumes, &second, None, |_| 0).expect_err("in use");
    assert_eq!(
        refused.diagnosis.message(),
        "0/2 nodes are available: 2 node has pod using PersistentVolumeClaim with the same name and \
         ReadWriteOncePod access mode."
    );
    cluster.remove_pod("default/first");
    assert!(schedule(&mut cluster, &volumes, &second, None, |_| 0).is_ok());
}

#[test]
fn preemption_takes_the_least_important_and_spares_whom_it_can() {
    let on = |name: &str, node: &str, priority: i32, cpu: &str| {
        pod(
            name,
            json!({"nodeName": node, "priority": priority,
        "containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]}),
        )
    };
    let mut cluster = cluster(
        vec![node("n1", json!({})), node("n2", json!({}))],
        vec![
            on("a", "n1", 5, "4"),
            on("b", "n2", 1, "2"),
            on("c", "n2", 2, "1"),
            on("d", "n2", 1, "1"),
        ],
    );
    let before = cluster.usage("n2");
    let new = info(pod(
        "new",
        json!({"priority": 10, "containers": [{"name": "c", "resources": {"requests": {"cpu": "2"}}}]}),
    ));
    let no_fit = schedule(&mut cluster, &Volumes::default(), &new, None, |_| 0).expect_err("full");
    let found = preempt(&mut cluster, &Volumes::default(), &new, &[], &no_fit.candidates).expect("victims");
    let victims: Vec<_> = found.victims.iter().map(|victim| victim.name.as_str()).collect();
    assert_eq!((found.node.as_str(), victims), ("n2", vec!["b"]));
    assert_eq!(cluster.usage("n2"), before, "everything is back in its place");
    // With a budget over all of n2, n1 is less harm although its pod is more important.
    let budget = Budget {
        namespace: "default".to_owned(),
        selector: Selector::from_labels([(&"app".to_owned(), &"a".to_owned())]),
        allowed: 1,
    };
    let found = preempt(
        &mut cluster,
        &Volumes::default(),
        &new,
        &[budget],
        &no_fit.candidates,
    )
    .expect("victims");
    assert_eq!(found.victims.len(), 1);
    // Pods don't preempt others of the same priority.
    let equal = info(pod(
        "equal",
        json!({"priority": 1, "containers": [{"name": "c", "resources": {"requests": {"cpu": "2"}}}]}),
    ));
    assert!(preempt(&mut cluster, &Volumes::default(), &equal, &[], &no_fit.candidates,).is_none());
}

/// Guards against all preemptors choosing the same node and then taking one grace period each.
#[test]
fn many_urgent_pods_each_find_victims_of_their_own() {
    let sized = |priority: i32| json!({"priority": priority, "containers": [{"name": "c", "resources": {"requests": {"cpu": "4"}}}]});
    let nodes = ["n1", "n2", "n3"];
    let there = nodes.map(|node| {
        let mut spec = sized(1);
        spec["nodeName"] = json!(node);
        pod(&format!("on-{node}"), spec)
    });
    let mut cluster = cluster(nodes.map(|name| node(name, json!({}))).to_vec(), there.to_vec());
    let mut chosen = Vec::new();
    for urgent in ["a", "b", "c", "d"] {
        let urgent = info(pod(urgent, sized(10)));
        let no_fit = schedule(&mut cluster, &Volumes::default(), &urgent, None, |_| 0).expect_err("full");
        let found = preempt(
            &mut cluster,
            &Volumes::default(),
            &urgent,
            &[],
            &no_fit.candidates,
        );
        if let Some(found) = found {
            cluster.nominate(&urgent, &found.node);
            chosen.push(found.node);
        }
    }
    chosen.sort_unstable();
    assert_eq!(chosen, nodes);
}

#[test]
fn room_made_for_one_pod_is_not_given_to_another() {
    let mut cluster = cluster(vec![node("n1", json!({}))], vec![]);
    let large =
        json!({"priority": 5, "containers": [{"name": "c", "resources": {"requests": {"cpu": "4"}}}]});
    let promised = info(pod("promised", large));
    cluster.nominate(&promised, "n1");
    let mut try_one =
        |pod: &Arc<PodInfo>| schedule(&mut cluster, &Volumes::default(), pod, None, |_| 0).is_ok();
    assert!(!try_one(&info(pod("other", json!({})))));
    assert!(try_one(&promised));
    assert!(try_one(&info(pod("more important", json!({"priority": 6})))));
    cluster.assume(&promised, "n1");
    let (used, _) = cluster.usage("n1").expect("a node");
    assert_eq!(used.milli_cpu, 4000, "the promise and the pod itself both count");
    cluster.remove_pod(&promised.key);
    assert_eq!(cluster.usage("n1").expect("a node").0.milli_cpu, 0);
}

/// A small generator, so that the cases are the same on every run.
struct Lcg(u64);
impl Lcg {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

#[test]
fn no_sequence_of_events_over_commits_a_node_or_loses_count() {
    for seed in 0..60 {
        let mut random = Lcg(seed);
        let mut cluster = Cluster::default();
        let mut placed: Vec<(Arc<PodInfo>, String)> = Vec::new();
        for step in 0..150 {
            match random.below(10) {
                0 | 1 => {
                    let name = format!("n{}", random.below(4));
                    let node: Node = serde_json::from_value(node(&name, json!({}))).expect("a node");
                    cluster.set_node(&name, NodeInfo::new(&node));
                }
                2 if !placed.is_empty() => {
                    let index = usize::try_from(random.below(placed.len() as u64)).expect("small");
                    let (pod, _) = placed.swap_remove(index);
                    cluster.remove_pod(&pod.key);
                }
                3 if !placed.is_empty() => {
                    // The informer confirms an assumption, or repeats what is known.
                    let index = usize::try_from(random.below(placed.len() as u64)).expect("small");
                    let (pod, node) = &placed[index];
                    let mut bound = PodInfo::clone(pod);
                    bound.node_name.clone_from(node);
                    bound.resource_version = 1;
                    cluster.observe_pod(Arc::new(bound));
                }
                4 if random.below(4) == 0 => cluster.remove_node(&format!("n{}", random.below(4))),
                _ => {
                    let cpu = format!("{}m", 100 + random.below(2500));
                    let memory = format!("{}Mi", 100 + random.below(5000));
                    let spec = json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu, "memory": memory}}}]});
                    let info = info(pod(&format!("p{step}"), spec));
                    let decision = schedule(&mut cluster, &Volumes::default(), &info, None, |count| {
                        random.below(count)
                    });
                    if let Ok(node) = decision {
                        cluster.assume(&info, &node);
                        placed.push((info, node));
                    }
                }
            }
            assert_eq!(cluster.pod_count(), placed.len(), "seed {seed} step {step}");
            let names: Vec<String> = cluster.node_names().map(str::to_owned).collect();
            for name in names {
                let (requested, allocatable) = cluster.usage(&name).expect("known");
                let mine = placed.iter().filter(|(_, node)| *node == name);
                let sum: i64 = mine.map(|(pod, _)| pod.requests.milli_cpu).sum();
                assert_eq!(requested.milli_cpu, sum, "seed {seed} step {step} node {name}");
                assert!(
                    requested.milli_cpu <= allocatable.milli_cpu && requested.memory <= allocatable.memory,
                    "seed {seed} step {step}: {name} is over-committed"
                );
            }
        }
    }
}

#[test]
fn nobody_follows_a_pod_that_room_is_only_kept_for() {
    let mut cluster = cluster(vec![node("n1", json!({})), node("n2", json!({}))], vec![]);
    let mut leader = pod("leader", json!({}));
    leader["metadata"]["labels"]["app"] = json!("leader");
    let leader = info(leader);
    cluster.nominate(&leader, "n1");
    let term =
        json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "leader"}}});
    let follower = pod(
        "follower",
        json!({"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}),
    );
    assert_eq!(
        decide(&mut cluster, follower.clone()),
        Err("0/2 nodes are available: 2 node(s) didn't match pod affinity rules.".to_owned())
    );
    cluster.assume(&leader, "n1");
    assert_eq!(decide(&mut cluster, follower), Ok("n1".to_owned()));
}

#[test]
fn huge_requests_leave_no_trace_in_the_usage_of_a_node() {
    let requests = json!({"cpu": "9E", "memory": "9E", "example.com/x": "9E"});
    let huge = json!({"nodeName": "n1", "containers": [{"name": "c", "resources": {"requests": requests}}]});
    let pods = vec![
        pod("plain", json!({"nodeName": "n1"})),
        pod("a", huge.clone()),
        pod("b", huge),
    ];
    let mut cluster = cluster(vec![node("n1", json!({}))], pods);
    assert!(decide(&mut cluster, pod("new", json!({}))).is_err());
    cluster.remove_pod("default/a");
    cluster.remove_pod("default/b");
    let (used, _) = cluster.usage("n1").expect("a node");
    assert_eq!((used.milli_cpu, used.memory), (1000, 1 << 30));
}

#[test]
fn a_node_with_extreme_numbers_does_not_stop_decisions() {
    for (amount, size) in [("-99E", i64::MIN), ("99E", i64::MAX)] {
        let images = json!([{"names": ["a:1"], "sizeBytes": size}]);
        let odd = json!({"status": {"allocatable": {"cpu": amount, "memory": amount}, "images": images}});
        let mut cluster = cluster(
            vec![node("n1", odd), node("n2", json!({}))],
            vec![pod("old", json!({"nodeName": "n1"}))],
        );
        for spec in [
            json!({}),
            json!({"containers": vec![json!({"name": "c", "image": "a:1"}); 3]}),
        ] {
            assert!(decide(&mut cluster, pod("new", spec)).is_ok());
        }
    }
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
fn folders_are_provisioned_only_on_nodes_that_have_a_directory_for_them() {
    let class = json!({"provisioner": "trireme.io/folder", "volumeBindingMode": "WaitForFirstConsumer"});
    let mut volumes = Volumes::default();
    volumes.classes.insert(
        "standard".to_owned(),
        Class::new(&serde_json::from_value(class).expect("a class")),
    );
    volumes.claims.insert(
        "default/c".to_owned(),
        claim(json!({"spec": {"storageClassName": "standard"}})),
    );
    let ours = json!({"metadata": {"annotations": {"trireme.io/volumes-folder": "/data"}}});
    let mut cluster = cluster(vec![node("kubelet", json!({})), node("ours", ours)], vec![]);
    let user = info(pod(
        "new",
        json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]}),
    ));
    assert_eq!(
        schedule(&mut cluster, &volumes, &user, None, |_| 0).expect("room"),
        "ours"
    );
}

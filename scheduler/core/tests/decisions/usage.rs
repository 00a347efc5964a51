//! The usage of nodes, under random events and with extreme numbers.

use super::{cluster, decide, info, node, pod};
use k8s_openapi::api::core::v1::Node;
use scheduler_core::{Cluster, NodeInfo, PodInfo, Volumes, schedule};
use serde_json::json;
use std::sync::Arc;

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

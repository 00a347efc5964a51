//! Victims, and the room that is kept for a nominated pod.

use super::{cluster, decide, info, node, pod};
use scheduler_core::{Budget, PodInfo, Selector, Volumes, preempt, schedule};
use serde_json::json;
use std::sync::Arc;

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
fn an_early_replacement_preempts_no_pod() {
    let preempts = |annotation: &str| {
        let full =
            json!({"nodeName": "n1", "containers": [{"name": "c", "resources": {"requests": {"cpu": "4"}}}]});
        let mut cluster = cluster(vec![node("n1", json!({}))], vec![pod("a", full)]);
        let mut new = pod("new", json!({"priority": 10}));
        new["metadata"]["annotations"] = json!({annotation: ""});
        let new = info(new);
        let no_fit = schedule(&mut cluster, &Volumes::default(), &new, None, |_| 0).expect_err("full");
        preempt(&mut cluster, &Volumes::default(), &new, &[], &no_fit.candidates).is_some()
    };
    assert!(preempts("other") && !preempts("trireme.io/early-replacement"));
}

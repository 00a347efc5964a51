use super::graph::Graph;
use super::orphaned_owners::OrphanedOwners;
use super::plan::{Observed, OwnerState, SharedMeta, plan};
use super::survey::Survey;
use controllers_runtime::object::{MetaView, ResourceType};
use controllers_runtime::testing::{ago, merged, object, story};
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

fn meta(uid: &str, owners: &[&str], over: Value) -> SharedMeta {
    let owners: Vec<Value> = owners
        .iter()
        .map(|owner| json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": owner, "blockOwnerDeletion": true}))
        .collect();
    let base = json!({"name": uid, "namespace": "default", "uid": uid, "resourceVersion": "1", "ownerReferences": owners});
    object::<Pod>(json!({"metadata": merged(base, over)})).into()
}

fn leaving(finalizer: &str) -> Value {
    json!({"deletionTimestamp": ago(1), "finalizers": [finalizer]})
}

fn fate(graph: &Graph, uid: &str) -> Vec<String> {
    story(&plan(&observed(graph, uid)))
}

/// Owners that the graph doesn't know are absent.
fn observed(graph: &Graph, uid: &str) -> Observed {
    let (item, dependents) = graph.item_with_dependents(uid).unwrap();
    let owners = item
        .meta
        .owners()
        .iter()
        .map(|owner| {
            (
                owner.uid.clone(),
                graph
                    .owner_state(owner, item.meta.namespace())
                    .unwrap_or(OwnerState::Absent),
            )
        })
        .collect();
    Observed {
        item,
        dependents,
        unlisted: BTreeSet::new(),
        owners,
        orphaned_owners: OrphanedOwners::default(),
    }
}

fn orphaned(data: Value) -> OrphanedOwners {
    let map =
        object::<ConfigMap>(json!({"metadata": {"name": "o", "namespace": "kube-system"}, "data": data}));
    OrphanedOwners(Some(ConfigMap::clone(&map)))
}

fn sets() -> Arc<ResourceType> {
    Arc::new(ResourceType::for_kind::<ReplicaSet>())
}

fn pods() -> Arc<ResourceType> {
    Arc::new(ResourceType::for_kind::<Pod>())
}

#[test]
fn dependents_follow_an_owner_that_is_gone() {
    let mut graph = Graph::default();
    graph.apply(&sets(), meta("rs", &[], json!({})));
    assert!(
        graph.apply(&pods(), meta("pod", &["rs"], json!({}))).is_empty(),
        "the owner is there"
    );
    assert_eq!(fate(&graph, "pod"), Vec::<String>::new());
    assert_eq!(graph.remove("rs"), ["pod"]);
    assert_eq!(fate(&graph, "pod"), ["delete Pod default/pod"]);
}

#[test]
fn a_dependent_seen_before_its_owner_is_looked_at() {
    let mut graph = Graph::default();
    assert_eq!(graph.apply(&pods(), meta("pod", &["rs"], json!({}))), ["pod"]);
}

#[test]
fn one_owner_left_keeps_the_object_and_drops_the_other_reference() {
    let mut graph = Graph::default();
    graph.apply(&sets(), meta("rs", &[], json!({})));
    graph.apply(&pods(), meta("pod", &["rs", "gone"], json!({})));
    assert_eq!(fate(&graph, "pod"), ["patch Pod default/pod"]);
}

#[test]
fn foreground_deletion_waits_for_every_blocking_dependent() {
    let mut graph = Graph::default();
    graph.apply(&sets(), meta("rs", &[], json!({})));
    graph.apply(&pods(), meta("pod", &["rs"], json!({})));
    assert_eq!(
        graph.apply(&sets(), meta("rs", &[], leaving("foregroundDeletion"))),
        ["rs", "pod"]
    );
    assert_eq!(fate(&graph, "rs"), Vec::<String>::new());
    assert_eq!(fate(&graph, "pod"), ["delete Pod default/pod"]);
    assert_eq!(graph.remove("pod"), ["rs"]);
    assert_eq!(fate(&graph, "rs"), ["patch ReplicaSet default/rs"]);
}

#[test]
fn orphaning_frees_the_dependents_before_the_owner() {
    let mut graph = Graph::default();
    graph.apply(&sets(), meta("rs", &[], json!({})));
    graph.apply(&pods(), meta("pod", &["rs"], json!({})));
    assert_eq!(graph.apply(&sets(), meta("rs", &[], leaving("orphan"))), ["rs"]);
    assert_eq!(
        fate(&graph, "rs"),
        ["patch Pod default/pod", "patch ReplicaSet default/rs"]
    );
}

#[test]
fn the_graph_shares_the_cached_object_and_lets_go_of_its_earlier_versions() {
    let version = |number: &str| object::<Pod>(json!({"metadata": {"uid": "p", "resourceVersion": number}}));
    let mut graph = Graph::default();
    let first = version("1");
    let second = version("2");
    graph.apply(&pods(), Arc::clone(&first).into());
    graph.apply(&pods(), Arc::clone(&second).into());
    assert_eq!([&first, &second].map(Arc::strong_count), [1, 2]);
    graph.remove("p");
    assert_eq!(Arc::strong_count(&second), 1);
}

#[test]
fn the_graph_does_not_keep_a_replica_whole() {
    let owner = controllers_runtime::testing::owned_by("apps/v1", "ReplicaSet", "web");
    let replica = object::<Pod>(json!({"metadata": {"name": "p", "uid": "p", "ownerReferences": [owner]}}));
    let shared = SharedMeta::from(Arc::clone(&replica));
    assert_eq!(Arc::strong_count(&replica), 1);
    assert_eq!(*shared, replica.metadata);
}

#[test]
fn an_owner_in_another_namespace_counts_as_absent() {
    let mut graph = Graph::default();
    graph.apply(&sets(), meta("rs", &[], json!({"namespace": "other"})));
    assert_eq!(graph.apply(&pods(), meta("pod", &["rs"], json!({}))), ["pod"]);
    assert_eq!(fate(&graph, "pod"), ["delete Pod default/pod"]);
}

#[test]
fn an_owner_with_the_right_uid_and_another_name_keeps_its_dependent() {
    let mut graph = Graph::default();
    graph.apply(&sets(), meta("rs", &[], json!({"name": "other"})));
    graph.apply(&pods(), meta("pod", &["rs"], json!({})));
    assert_eq!(fate(&graph, "pod"), Vec::<String>::new());
}

#[test]
fn a_dependent_in_another_namespace_does_not_block_its_owner() {
    let mut graph = Graph::default();
    graph.apply(&sets(), meta("rs", &[], leaving("foregroundDeletion")));
    graph.apply(&pods(), meta("pod", &["rs"], json!({"namespace": "other"})));
    assert!(graph.is_outside("rs", "other") && !graph.is_outside("rs", "default"));
    assert_eq!(fate(&graph, "rs"), ["patch ReplicaSet default/rs"]);
}

#[test]
fn an_owner_of_an_unserved_kind_is_absent_only_if_its_deletion_was_seen() {
    let mut graph = Graph::default();
    graph.apply(&sets(), meta("deleted", &[], json!({})));
    graph.apply(&sets(), meta("hidden", &[], json!({})));
    let pod = meta("pod", &["deleted", "hidden"], json!({}));
    graph.apply(&pods(), pod.clone());
    graph.remove("deleted");
    graph.forget("hidden");
    let state = |graph: &Graph, index: usize| graph.unserved_owner_state(&pod.owners()[index], "default");
    assert_eq!(
        [state(&graph, 0), state(&graph, 1)],
        [Some(OwnerState::Absent), None]
    );
    graph.remove("pod");
    assert_eq!(state(&graph, 0), None, "nothing is kept without dependents");
}

#[test]
fn a_terminating_owner_can_change_to_foreground_deletion() {
    let mut graph = Graph::default();
    graph.apply(&sets(), meta("rs", &[], leaving("example.com/hold")));
    graph.apply(&pods(), meta("pod", &["rs"], json!({})));
    let changed = meta("rs", &[], leaving("foregroundDeletion"));
    assert_eq!(graph.apply(&sets(), changed), ["rs", "pod"]);
}

#[test]
fn an_object_in_a_possible_cycle_stops_blocking_and_is_then_deleted() {
    let mut graph = Graph::default();
    graph.apply(&sets(), meta("top", &[], leaving("foregroundDeletion")));
    graph.apply(&sets(), meta("rs", &["top"], json!({})));
    graph.apply(&pods(), meta("pod", &["rs"], leaving("foregroundDeletion")));
    assert_eq!(fate(&graph, "rs"), ["patch ReplicaSet default/rs"]);
    let top = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "top", "uid": "top"});
    graph.apply(&sets(), meta("rs", &[], json!({"ownerReferences": [top]})));
    assert_eq!(fate(&graph, "rs"), ["delete ReplicaSet default/rs"]);
}

#[test]
fn an_owner_whose_dependents_may_be_unlisted_is_recorded_before_it_goes() {
    let mut graph = Graph::default();
    graph.apply(&sets(), meta("rs", &[], leaving("orphan")));
    let mut blind = observed(&graph, "rs");
    blind.unlisted.insert("boats.example.com".into());
    assert_eq!(
        story(&plan(&blind)),
        [
            "create ConfigMap kube-system/trireme-orphaned-owners",
            "patch ReplicaSet default/rs"
        ]
    );
    blind.orphaned_owners = orphaned(json!({"other": "secrets"}));
    assert_eq!(
        story(&plan(&blind)),
        ["patch ConfigMap kube-system/o", "patch ReplicaSet default/rs"]
    );
    blind.orphaned_owners = orphaned(json!({"other": "x".repeat(256 << 10)}));
    assert_eq!(
        story(&plan(&blind)),
        ["event FailedOrphan: failed to list boats.example.com"]
    );
}

#[test]
fn a_recorded_owner_stays_until_its_resources_are_listed_and_its_dependents_are_free() {
    let mut graph = Graph::default();
    graph.apply(&pods(), meta("pod", &["rs", "gone"], json!({})));
    let mut late = observed(&graph, "pod");
    late.orphaned_owners = orphaned(json!({"rs": "boats.example.com"}));
    assert_eq!(story(&plan(&late)), ["patch Pod default/pod"]);
    let pruned = |survey: Survey| story(&late.orphaned_owners.prune(&survey));
    let without = |name: &str| Survey {
        unlisted: BTreeSet::from([name.to_owned()]),
        ..Survey::default()
    };
    assert!(pruned(without("boats.example.com")).is_empty());
    assert!(pruned(without("*.example.com")).is_empty());
    let with_dependent = Survey {
        dependents: vec![late.item.clone()],
        ..Survey::default()
    };
    assert!(pruned(with_dependent).is_empty());
    assert_eq!(
        pruned(without("cars.example.com")),
        ["delete ConfigMap kube-system/o"]
    );
}

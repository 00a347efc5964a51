//! What the agent does when others change what it has written.

use super::World;
use crate::node::wait::eventually;
use serde_json::json;

#[tokio::test]
async fn a_pod_that_others_keep_marking_as_not_ready_is_reported_each_time() {
    let mut world = World::new().await;
    let _agent = world.start();
    world.pod(json!({"containers": [{"name": "c", "image": "busybox:1"}]}));
    world.ready("True").await;
    for _ in 0..4 {
        let marked = json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}});
        world.api.change("pods", "default", "p", marked);
        world.ready("True").await;
    }
}

#[tokio::test]
async fn a_nodes_overwritten_status_is_repaired_but_a_deleted_node_stays_away() {
    let mut world = World::new().await;
    let agent = world.start();
    let api = world.api.clone();
    let has_address = || {
        api.get("nodes", "", "n1")
            .is_some_and(|node| node["status"]["addresses"].is_array())
    };
    let events = |reason: &str| {
        api.list("events")
            .into_iter()
            .filter(|event| event["reason"] == reason)
            .collect::<Vec<_>>()
    };
    eventually("a ready node", || !events("NodeReady").is_empty()).await;
    api.change("nodes", "", "n1", json!({"status": {"addresses": null}}));
    eventually("the node's address", has_address).await;

    let before = events("NodeNotReady");
    api.delete("nodes", "", "n1", None);
    let mut behaviour = world.runtime.behaviour();
    behaviour.down = true;
    world.runtime.set_behaviour(behaviour);
    eventually("an attempt to report the failure", || {
        events("NodeNotReady") != before
    })
    .await;
    assert!(api.get("nodes", "", "n1").is_none());
    agent.abort();
}

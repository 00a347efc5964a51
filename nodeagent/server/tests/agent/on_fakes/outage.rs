//! Containers restart while no API server responds.

use super::gate::Kernel;
use super::{World, eventually};
use futures::FutureExt as _;
use nodeagent_core::ObservedContainer;
use nodeagent_server::Runtime as _;
use serde_json::json;
use test_api::Faults;

const NO_QUORUM: Faults = Faults {
    without_store: true,
    ..Faults::NONE
};

fn uid(name: &str) -> String {
    name.repeat(32)
}

fn set_password(world: &World, text: &str) {
    let secret =
        json!({"metadata": {"name": "s"}, "data": {"PASSWORD": k8s_openapi::ByteString(text.into())}});
    world.api.put("secrets", "default", "s", secret);
}

/// `name` is a hexadecimal digit.
async fn run(world: &World, name: &str, owner: &str) {
    let owner = json!({"apiVersion": "apps/v1", "kind": owner, "name": "o", "uid": "o"});
    let container = json!({"name": name, "image": "busybox:1", "envFrom": [{"secretRef": {"name": "s"}}]});
    let pod = json!({"metadata": {"name": name, "namespace": "default", "uid": uid(name), "ownerReferences": [owner]},
        "spec": {"nodeName": "n1", "containers": [container]}});
    world.api.put("pods", "default", name, pod);
    eventually("a ready pod", || {
        test_api::ready(&world.api.get("pods", "default", name).expect("a pod"))
    })
    .await;
}

fn running(world: &World, name: &str) -> Option<ObservedContainer> {
    let observed = world
        .runtime
        .observe(&uid(name))
        .now_or_never()
        .expect("in memory");
    observed
        .expect("a runtime")
        .containers
        .into_iter()
        .find(ObservedContainer::is_running)
}

async fn crash(world: &World, name: &str) {
    let id = running(world, name).expect("a container").id;
    world.runtime.stop_container(&id, 0).await.expect("stopped");
}

async fn restarts_with(world: &World, name: &str, password: &str) {
    eventually("a restart", || {
        running(world, name).is_some_and(|container| container.attempt == 1)
    })
    .await;
    let variables = world
        .runtime
        .configuration(name)
        .expect("a container")
        .environment;
    assert!(
        variables.contains(&("PASSWORD".to_owned(), password.to_owned())),
        "{variables:?}"
    );
}

fn records(world: &World) -> usize {
    let directory = world.config.run_dir.join("running-pods");
    world
        .host
        .paths()
        .iter()
        .filter(|path| path.starts_with(&directory))
        .count()
}

#[tokio::test]
async fn no_record_of_a_pod_is_written_to_a_disk() {
    let mut world = World::new().await;
    let _agent = world.start();
    set_password(&world, "old");
    run(&world, "a", "StatefulSet").await;
    assert_eq!(records(&world), 0);
}

#[tokio::test]
async fn a_restarted_agent_restarts_containers_unless_they_may_run_elsewhere() {
    let mut world = World::new().await;
    world.host.keep_records_in_memory();
    let kernel = Kernel::new(&world);
    let agent = tokio::spawn(
        world
            .agent()
            .with_service_rules(kernel.clone())
            .run(world.cancel.clone()),
    );
    set_password(&world, "old");
    for (name, owner) in [("a", "StatefulSet"), ("b", "StatefulSet"), ("c", "ReplicaSet")] {
        run(&world, name, owner).await;
    }
    std::mem::take(&mut world.cancel).cancel();
    agent.await.expect("a task").expect("a clean end");
    world.server.set_faults(NO_QUORUM);
    set_password(&world, "new");
    crash(&world, "a").await;
    crash(&world, "c").await;

    kernel.start_agent(&world);
    restarts_with(&world, "c", "old").await;
    crash(&world, "b").await;
    restarts_with(&world, "b", "old").await;
    assert_eq!(running(&world, "a"), None);

    world.api.delete_pod("default", "c", 0);
    world.server.set_faults(Faults::NONE);
    restarts_with(&world, "a", "new").await;
    eventually("the deleted pod to end", || {
        running(&world, "c").is_none() && records(&world) == 2
    })
    .await;
    eventually("the status", || {
        let pod = world.api.get("pods", "default", "b").expect("a pod");
        pod["status"]["containerStatuses"][0]["restartCount"] == 1
    })
    .await;
}

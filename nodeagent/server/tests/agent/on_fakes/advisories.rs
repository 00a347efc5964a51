//! Regression tests for vulnerabilities of the kubelet. `docs/advisories.md` says which test is for which.

use super::panics::send;
use super::{World, eventually};
use nodeagent_server::{DiskUsage, NodeHost as _};
use serde_json::{Value, json};
use std::time::Duration;

fn containers() -> Value {
    json!([{"name": "c", "image": "busybox:1", "resources": {"limits": {"ephemeral-storage": "1Mi"}}}])
}

#[tokio::test]
async fn the_hosts_file_and_the_termination_message_count_as_ephemeral_storage() {
    for file in ["/etc/hosts", "/dev/termination-log"] {
        let mut world = World::new().await;
        world.config.eviction_interval = Duration::from_millis(50);
        let _agent = world.start();
        let mut containers = containers();
        containers[0]["terminationMessagePath"] = json!("/dev/termination-log");
        world.pod(json!({"containers": containers}));
        world.ready("True").await;
        let mounts = world.runtime.configuration("c").expect("a container").mounts;
        let mount = mounts
            .iter()
            .find(|mount| mount.container_path == file)
            .expect("a mount");
        let path = mount.host_path.as_ref();
        world
            .host
            .write_file(path, &vec![b'x'; 2 << 20], 0o644)
            .await
            .expect("written");
        world.host.fill(
            path,
            DiskUsage {
                bytes: 2 << 20,
                inodes: 1,
            },
        );
        world.warning("Evicted", "ephemeral local storage").await;
    }
}

#[tokio::test]
async fn a_local_seccomp_profile_without_a_name_starts_no_container() {
    for name in [json!(""), Value::Null] {
        let mut world = World::new().await;
        let _agent = world.start();
        let profile = json!({"type": "Localhost", "localhostProfile": name});
        world.pod(json!({"securityContext": {"seccompProfile": profile}, "containers": containers()}));
        world.warning("Failed", "localhostProfile must be set").await;
        assert_eq!(world.runtime.configuration("c"), None);
    }
}

#[tokio::test]
async fn a_git_repository_is_never_cloned() {
    let mut world = World::new().await;
    let _agent = world.start();
    let mut containers = containers();
    containers[0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    world.pod(json!({"volumes": [{"name": "v", "gitRepo": {"repository": "/repository"}}], "containers": containers}));
    world.warning("FailedMount", "not supported").await;
    assert_eq!(world.runtime.configuration("c"), None);
}

#[tokio::test]
async fn a_restarted_container_keeps_the_user_of_its_image() {
    let mut world = World::new().await;
    let _agent = world.start();
    world.pod(json!({"containers": [{"name": "c", "image": "fake/exit-3-after-0:nobody"}]}));
    let restarted = || {
        world
            .runtime
            .configuration("c")
            .filter(|config| config.attempt > 0)
    };
    eventually("a restart", || restarted().is_some()).await;
    assert_eq!(
        restarted().expect("a container").security.run_as_user,
        Some(65534)
    );
}

#[tokio::test]
async fn there_are_no_profiles_or_checkpoints_and_no_metric_names_a_path() {
    let mut world = World::new().await;
    world.config.listen = test_ports::free_address();
    let _agent = world.start();
    world.pod(json!({"containers": containers()}));
    world.ready("True").await;
    eventually("the endpoints", || {
        std::net::TcpStream::connect(&world.config.listen).is_ok()
    })
    .await;
    for (method, path) in [
        ("GET", "/debug/pprof/"),
        ("POST", "/checkpoint/default/p/c"),
        ("typo", "/typo"),
    ] {
        let response = send(&world, method, path).await;
        assert!(response.starts_with("HTTP/1.1 40"), "{path}: {response}");
    }
    let metrics = send(&world, "GET", "/metrics").await;
    assert!(
        metrics.starts_with("HTTP/1.1 200") && !metrics.contains("typo"),
        "{metrics}"
    );
}

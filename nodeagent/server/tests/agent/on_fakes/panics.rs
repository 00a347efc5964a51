//! A panic ends one unit of work. It is counted, and the agent goes on.

use super::{World, eventually};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

async fn get(world: &World, path: &str) -> String {
    send(world, "GET", path).await
}

pub(super) async fn send(world: &World, method: &str, path: &str) -> String {
    let mut stream = tokio::net::TcpStream::connect(&world.config.listen)
        .await
        .expect("a connection");
    let request = format!("{method} {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("a response");
    response
}

#[tokio::test]
async fn a_worker_that_panics_reports_it_and_continues_from_the_observed_state() {
    for method in ["observe", "start_container"] {
        let world = World::new().await;
        world.start_rigged().panic_in(method);
        world.pod(json!({"containers": [{"name": "c", "image": "busybox:1"}]}));
        world.warning("FailedSync", "internal error").await;
        world.ready("True").await;
        assert_eq!(world.runtime.running().len(), 1);
    }
    assert!(support::panics::metrics().contains("unit=\"pod worker\""));
}

#[tokio::test]
async fn a_rejected_pod_stays_rejected_after_a_panic() {
    let world = World::new().await;
    world.start_rigged().panic_in("observe");
    world.pod(json!({"os": {"name": "windows"}, "containers": [{"name": "c", "image": "busybox:1"}]}));
    world.phase("Failed").await;
    assert_eq!(world.runtime.configuration("c"), None);
}

#[tokio::test]
async fn panics_in_requests_probes_and_loops_are_counted_and_pods_keep_running() {
    let mut world = World::new().await;
    world.config.listen = test_ports::free_address();
    let runtime = world.start_rigged();
    runtime.panic_in("exec");
    world.pod(json!({"containers": [{"name": "c", "image": "busybox:1",
        "readinessProbe": {"exec": {"command": ["true"]}, "periodSeconds": 1}}]}));
    world.ready("True").await;
    eventually("the endpoints", || {
        std::net::TcpStream::connect(&world.config.listen).is_ok()
    })
    .await;
    runtime.panic_in("log_path");
    let response = get(&world, "/containerLogs/default/p/c").await;
    assert!(response.starts_with("HTTP/1.1 500"), "{response}");
    // The second round shows that the loops have started again.
    for _ in 0..2 {
        runtime.panic_in("health");
        runtime.panic_in("list_pods");
        eventually("the panics", || runtime.has_panicked()).await;
    }
    let metrics = get(&world, "/metrics").await;
    for unit in ["probe", "request", "node status", "pod manager"] {
        assert!(
            metrics.contains(&format!("trireme_panics_total{{unit=\"{unit}\"}}")),
            "{unit}: {metrics}"
        );
    }
    assert_eq!(world.runtime.running().len(), 1);
    world.api.delete_pod("default", "p", 1);
    eventually("the pod to be gone", || {
        world.api.get("pods", "default", "p").is_none()
    })
    .await;
}

//! The largest numbers and files that a pod or a request can have.

use super::{World, eventually, is_ready, ran_in_a_namespace, streams};
use serde_json::json;
use std::os::unix::fs::FileExt as _;

const NODE: &str = "127.0.0.1:10250";
const IMAGE: &str = "localhost/test/busybox:1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_grace_periods_and_log_parameters_work() {
    if ran_in_a_namespace() {
        return;
    }
    let mut world = World::new().await;
    world.images();
    let agent = world.start();
    world.node_is_ready().await;
    // The probe fails once the first attempt is able to handle the signal.
    let script = "trap 'echo > /w/again; exit 7' TERM; echo hello; echo > /tmp/up; sleep 1000 & wait";
    let alive = json!({"command": ["sh", "-c", "test -f /w/again || test ! -f /tmp/up"]});
    world.pod(json!({
        "terminationGracePeriodSeconds": 999_999_999_999_i64,
        "activeDeadlineSeconds": i64::MAX,
        "containers": [{"name": "c", "image": IMAGE, "command": ["sh", "-c", script],
            "resources": {"limits": {"memory": "1Pi"}, "requests": {"memory": "1Mi"}},
            "lifecycle": {"preStop": {"exec": {"command": ["echo"]}}},
            "livenessProbe": {"exec": alive, "periodSeconds": 1, "timeoutSeconds": i32::MAX,
                "failureThreshold": 1, "terminationGracePeriodSeconds": i64::MAX},
            "readinessProbe": {"exec": {"command": ["echo"]}, "periodSeconds": i32::MAX,
                "timeoutSeconds": i32::MAX},
            "volumeMounts": [{"name": "w", "mountPath": "/w"}]}],
        "volumes": [{"name": "w", "emptyDir": {"sizeLimit": "8Ei"}}],
    }));
    let status = world
        .status("a restart", |status| {
            is_ready(status) && status["containerStatuses"][0]["restartCount"] == 1
        })
        .await;
    assert_eq!(
        status["containerStatuses"][0]["lastState"]["terminated"]["exitCode"], 7,
        "it wasn't killed"
    );
    eventually("the first line", || world.log("c", 1).contains("hello")).await;
    let logs = async |query: &str| streams::get(NODE, &format!("/containerLogs/default/p/c?{query}")).await;
    for name in ["sinceSeconds", "tailLines", "limitBytes"] {
        for value in [999_999_999_999, i64::MAX] {
            let log = logs(&format!("{name}={value}")).await;
            assert!(log.contains("hello"), "{name}={value}: {log}");
        }
    }
    assert!(
        logs(&format!("sinceSeconds={}", i64::MIN))
            .await
            .starts_with("HTTP/1.1 400")
    );
    let future = logs("sinceTime=9999-12-30T22:00:00Z").await;
    assert!(future.starts_with("HTTP/1.1 200") && !future.contains("hello"));
    statistics_cover_the_machine_and_the_limits().await;
    world.delete_pod(i64::MAX).await;
    let metrics = streams::get(NODE, "/metrics").await;
    assert!(
        metrics.contains("kubelet_running_pods") && !metrics.contains("trireme_panics_total"),
        "{metrics}"
    );
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_end_of_a_huge_termination_message_or_log_is_read() {
    const HOLE: u64 = 1 << 40;
    if ran_in_a_namespace() {
        return;
    }
    let mut world = World::new().await;
    world.images();
    let agent = world.start();
    world.node_is_ready().await;
    let write = format!("echo last words | busybox dd of=/dev/termination-log bs=1 seek={HOLE}");
    world.pod(json!({"restartPolicy": "Never", "containers": [
        {"name": "file", "image": IMAGE, "command": ["sh", "-c", write]},
        {"name": "log", "image": IMAGE, "terminationMessagePolicy": "FallbackToLogsOnError",
            "command": ["sh", "-c", "exit 1"]},
    ]}));
    world
        .status("the end", |status| status["phase"] == "Failed")
        .await;

    // The log of a running container would be rotated. A new agent reads the messages again.
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    let pod = world.api.get("pods", "default", "p").expect("a pod");
    let uid = pod["metadata"]["uid"].as_str().expect("a uid");
    let path = world
        .config
        .logs_dir
        .join(format!("pods/default_p_{uid}/log/0.log"));
    let log = std::fs::File::create(path).expect("a log");
    log.write_all_at(b"\nt stdout F one\nt stdout F two\n", HOLE)
        .expect("written");
    let agent = world.start();
    let message = |status: &serde_json::Value, n: usize| {
        let message = &status["containerStatuses"][n]["state"]["terminated"]["message"];
        message.as_str().unwrap_or_default().to_owned()
    };
    let status = world
        .status("the end of the log", |status| message(status, 1) == "one\ntwo\n")
        .await;
    let written = message(&status, 0);
    assert!(
        written.len() == 4096 && written.ends_with("last words\n"),
        "{written}"
    );
    eventually("the endpoints", || std::net::TcpStream::connect(NODE).is_ok()).await;
    let tail = streams::get(NODE, "/containerLogs/default/p/log?tailLines=1").await;
    assert!(tail.contains("two\n") && !tail.contains("one\n"), "{tail}");
    world.delete_pod(1).await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}

async fn statistics_cover_the_machine_and_the_limits() {
    let summary = streams::get(NODE, "/stats/summary").await;
    let (_, body) = summary.split_once("\r\n\r\n").expect("a body");
    let node = &serde_json::from_str::<serde_json::Value>(body).expect("JSON")["node"];
    assert!(
        node["startTime"].is_string() && node["network"]["interfaces"][0]["rxBytes"].is_u64(),
        "{node}"
    );
    for (index, name) in ["kubelet", "pods"].into_iter().enumerate() {
        let one = &node["systemContainers"][index];
        let used = [
            &one["cpu"]["usageCoreNanoSeconds"],
            &one["memory"]["workingSetBytes"],
        ];
        assert!(
            one["name"] == name && used.iter().all(|used| used.as_u64() > Some(0)),
            "{node}"
        );
    }
    let metrics = streams::get(NODE, "/metrics/cadvisor").await;
    let has = |name: &str, value: &str| {
        metrics
            .lines()
            .any(|line| line.starts_with(name) && line.ends_with(value))
    };
    assert!(
        has("container_last_seen{", "") && has("container_spec_memory_limit_bytes{", " 1125899906842624"),
        "{metrics}"
    );
}

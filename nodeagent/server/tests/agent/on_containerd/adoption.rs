//! containerd outlives the agent.

use super::{World, eventually, is_ready, ran_on_both_versions};
use serde_json::json;
use std::fs;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containerd_serves_pods_without_an_agent_and_restarts_only_for_a_valid_change() {
    if ran_on_both_versions() {
        return;
    }
    let mut world = World::new().await;
    let [drop_ins, shared] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    world.config.containerd.drop_ins = Some(drop_ins.path().to_owned());
    let pid_file = world.config.run_dir.join("containerd.pid");
    let pid = || fs::read_to_string(&pid_file).expect("a file");
    let runs = |pid: &str| fs::exists(format!("/proc/{pid}")).expect("/proc");
    world.images();
    let agent = world.start();
    world.node_is_ready().await;
    // This is more output than pipes hold.
    let script = "until [ -e /s/go ]; do sleep 0.1; done; printf '%0500000d\\nend\\n' 0; exit 7";
    world.pod(json!({"restartPolicy": "Never", "volumes": [{"name": "s", "hostPath": {"path": shared.path()}}],
        "containers": [{"name": "c", "image": "localhost/test/busybox:1", "command": ["/bin/sh", "-c", script],
            "volumeMounts": [{"name": "s", "mountPath": "/s"}]}]}));
    world.status("a ready pod", is_ready).await;
    let first = pid();
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    fs::write(shared.path().join("go"), "").expect("a file");
    eventually("the whole log", || world.log("c", 0).ends_with("end\n")).await;

    let agent = world.start();
    let status = world
        .status("the end", |status| status["phase"] == "Failed")
        .await;
    assert_eq!(
        status["containerStatuses"][0]["state"]["terminated"]["exitCode"],
        7
    );
    assert_eq!(pid(), first);
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");

    let drop_in = drop_ins.path().join("mine.toml");
    fs::write(&drop_in, "[plugins").expect("a file");
    world.start().await.expect("a task").expect_err("a broken file");
    assert!(runs(&first));

    fs::write(&drop_in, "version = 2").expect("a file");
    let agent = world.start();
    world.delete_pod(1).await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    assert!(!runs(&first) && runs(&pid()));
    nodeagent_server::stop_daemons(&world.config.data_dir)
        .await
        .expect("stopped");
    assert!(!runs(&pid()));
}

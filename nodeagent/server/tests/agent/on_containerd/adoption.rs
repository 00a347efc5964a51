//! containerd outlives the agent.

use super::{World, eventually, is_ready, path_without_bundle, ran_in_a_namespace, ran_on_both_versions};
use crate::node::streams;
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_outlive_the_change_from_the_machines_containerd_to_the_bundled_one() {
    if ran_in_a_namespace() {
        return;
    }
    let mut world = World::new().await;
    let directory = tempfile::tempdir().expect("a directory");
    let machine_program = directory.path().join("containerd");
    let script = format!(
        "#!/bin/sh\nexport PATH={}\nexec containerd \"$@\"\n",
        path_without_bundle()
    );
    disk::write(&machine_program, script.as_bytes(), 0o755).expect("a file");
    let bundled = std::mem::replace(&mut world.config.containerd.program, machine_program.clone());
    let pid_file = world.config.run_dir.join("containerd.pid");
    let is_bundled = || {
        let pid = fs::read_to_string(&pid_file).unwrap_or_default();
        fs::read_link(format!("/proc/{pid}/exe"))
            .is_ok_and(|program| program.ends_with("trireme/containerd/containerd"))
    };
    world.images();
    let mut agent = world.start();
    world.node_is_ready().await;
    let script = "rm -f /w/stop; echo started; until [ -e /w/stop ]; do sleep 0.1; done";
    world.pod(json!({"terminationGracePeriodSeconds": 1, "volumes": [{"name": "w", "emptyDir": {}}],
        "containers": [{"name": "c", "image": "localhost/test/busybox:1", "command": ["/bin/sh", "-c", script],
            "volumeMounts": [{"name": "w", "mountPath": "/w"}]}]}));
    let before = world.status("a ready pod", is_ready).await;
    assert!(!is_bundled());

    // The second change would be a step back, which the running containers wouldn't survive.
    for (restarts, program) in [(1, bundled), (2, machine_program)] {
        world.cancel.cancel();
        agent.await.expect("a task").expect("a clean end");
        world.config.containerd.program = program;
        agent = world.start();
        serves_the_pod().await;
        assert!(is_bundled());
        let stop = "/exec/default/p/c?command=sh&command=-c&command=echo+%3E/w/stop&output=1";
        streams::exec("127.0.0.1:10250", stop, b"").await;
        let after = world
            .status("a container that runs again", |status| {
                is_ready(status) && status["containerStatuses"][0]["restartCount"] == restarts
            })
            .await;
        let ended = &after["containerStatuses"][0]["lastState"]["terminated"];
        assert_eq!(
            (&after["podIP"], &ended["exitCode"]),
            (&before["podIP"], &json!(0))
        );
    }
    world.delete_pod(1).await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}

async fn serves_the_pod() {
    let node = "127.0.0.1:10250";
    eventually("the agent's port", || std::net::TcpStream::connect(node).is_ok()).await;
    let serving = async {
        while !streams::get(node, "/containerLogs/default/p/c")
            .await
            .contains("started")
        {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    let timeout = tokio::time::timeout(std::time::Duration::from_secs(60), serving);
    timeout.await.expect("the container's log");
}

//! A command gets all of its input.

use super::{World, is_ready, ran_on_both_versions};
use crate::node::streams;
use serde_json::{Value, json};

async fn run(command: &[&str], input: &[u8]) -> (String, String, Value) {
    let mut query = form_urlencoded::Serializer::new("input=1&output=1&error=1".to_owned());
    let query = query
        .extend_pairs(command.iter().map(|word| ("command", word)))
        .finish();
    streams::exec("127.0.0.1:10250", &format!("/exec/default/p/c?{query}"), input).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_gets_all_of_its_input_whatever_it_does_with_its_outputs() {
    if ran_on_both_versions() {
        return;
    }
    let mut world = World::new().await;
    world.images();
    let agent = world.start();
    world.node_is_ready().await;
    world.pod(
        json!({"terminationGracePeriodSeconds": 1, "volumes": [{"name": "w", "emptyDir": {}}],
        "containers": [{"name": "c", "image": "localhost/test/busybox:1", "command": ["sleep", "1000"],
            "env": [{"name": "WORD", "value": "mine"}], "workingDir": "/w",
            "securityContext": {"runAsUser": 1001, "allowPrivilegeEscalation": false},
            "volumeMounts": [{"name": "w", "mountPath": "/w"}]}]}),
    );
    world.status("a ready pod", is_ready).await;

    let dump = vec![b'x'; 900_000];
    for script in [
        "exec cat >dump",
        "exec 2>&-; cat >dump",
        "exec >&- 2>&-; sleep 0.2; cat >dump",
    ] {
        let (_, _, status) = run(&["sh", "-c", script], &dump).await;
        assert_eq!(status["status"], "Success", "{script}: {status}");
        let (size, _, _) = run(&["sh", "-c", "wc -c <dump; rm dump"], b"").await;
        assert_eq!(size.trim(), "900000", "{script}");
    }
    // An empty input ends, and an input that isn't read is no error.
    for _ in 0..10 {
        assert_eq!(run(&["busybox", "wc", "-c"], b"").await.0.trim(), "0");
    }
    let (first, _, status) = run(&["busybox", "head", "-c", "3"], &dump).await;
    assert_eq!((&*first, &status["status"]), ("xxx", &json!("Success")));

    // The command has the container's user, environment and restrictions.
    let script = "id -u; echo $WORD; pwd; grep NoNewPrivs /proc/self/status";
    assert_eq!(
        run(&["sh", "-c", script], b"").await.0,
        "1001\nmine\n/w\nNoNewPrivs:\t1\n"
    );
    let (_, _, status) = run(&["absent"], b"").await;
    assert!(
        status["message"]
            .as_str()
            .expect("a message")
            .contains("not found"),
        "{status}"
    );

    let files = std::fs::read_dir(&world.config.run_dir).expect("a directory");
    let names: Vec<_> = files.map(|file| file.expect("a file").file_name()).collect();
    assert!(
        !names
            .iter()
            .any(|name| name.to_string_lossy().starts_with("exec-")),
        "{names:?}"
    );
    world.delete_pod(1).await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}

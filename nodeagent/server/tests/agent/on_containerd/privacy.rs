//! What belongs to one pod is hidden from other pods and from the machine's users.

use super::{World, image, is_ready, ran_in_a_namespace, registry};
use base64::Engine as _;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

const PRIVATE: &str = "registry.test/private:1";

/// Runs a pod with a container for each image, pull policy and expected state, and deletes it.
async fn check(world: &World, secret: Option<&str>, cases: &[(&str, &str, &str)]) {
    let containers = cases.iter().enumerate().map(|(n, (image, policy, _))| {
        json!({"name": format!("c{n}"), "image": image, "imagePullPolicy": policy,
            "command": ["/bin/sh", "-c", "exit 0"]})
    });
    let secrets = secret.map(|name| json!([{"name": name}]));
    world.pod(json!({"restartPolicy": "Never", "imagePullSecrets": secrets,
        "containers": containers.collect::<Vec<_>>()}));
    for (n, (image, policy, expected)) in cases.iter().enumerate() {
        let state = |status: &Value| {
            let container = &status["containerStatuses"][n];
            match container["state"]["waiting"]["reason"].as_str() {
                Some("ErrImagePull" | "ImagePullBackOff") => Some("denied"),
                Some("ErrImageNeverPull") => Some("absent"),
                _ => container["containerID"].is_string().then_some("created"),
            }
        };
        let status = world.status(image, |status| state(status).is_some()).await;
        assert_eq!(
            state(&status),
            Some(*expected),
            "{image}, {policy}, {secret:?}: {status}"
        );
    }
    world.delete_pod(1).await;
}

fn pull_secret(world: &World, name: &str, auth: &str) {
    let config = json!({"auths": {"registry.test": {"auth": auth}}}).to_string();
    let config = base64::engine::general_purpose::STANDARD.encode(config);
    let secret = json!({"metadata": {"name": name}, "data": {".dockerconfigjson": config}});
    world.api.put("secrets", "default", name, secret);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_private_image_needs_credentials_under_every_name_also_after_a_restart() {
    if ran_in_a_namespace() {
        return;
    }
    let mut world = World::new().await;
    let directory = tempfile::tempdir().expect("a directory");
    let archive = directory.path().join("image.tar");
    image::write_busybox(&archive);
    let (url, digest) = registry::serve(&archive).await;
    world.config.registries.mirrors = [("registry.test".to_owned(), url)].into();
    pull_secret(&world, "right", registry::AUTH);
    pull_secret(&world, "copy", registry::AUTH);
    pull_secret(&world, "wrong", "dXNlcjp4");
    let agent = world.start();
    world.node_is_ready().await;
    let other_tag = "registry.test/private:2";
    let pulls = [PRIVATE, other_tag].map(|image| (image, "IfNotPresent", "created"));
    check(&world, Some("right"), &pulls).await;
    check(&world, Some("wrong"), &[(PRIVATE, "IfNotPresent", "denied")]).await;

    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    let agent = world.start();
    let by_digest = format!("registry.test/private@{digest}");
    let without_credentials = [
        (PRIVATE, "IfNotPresent", "denied"),
        (PRIVATE, "Never", "absent"),
        (other_tag, "Never", "absent"),
        (&by_digest, "IfNotPresent", "denied"),
        (&world.config.containerd.pause_image, "Never", "created"),
    ];
    check(&world, None, &without_credentials).await;
    let known = [PRIVATE, other_tag, &by_digest].map(|image| (image, "Never", "created"));
    check(&world, Some("copy"), &known).await;
    let published = ["IfNotPresent", "Never"].map(|policy| ("registry.test/public:1", policy, "created"));
    check(&world, None, &published).await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}

fn user_nobody_reads(path: &Path) -> bool {
    assert!(path.exists(), "{}", path.display());
    let test = Command::new("test")
        .arg("-r")
        .arg(path)
        .uid(65534)
        .gid(65534)
        .status();
    test.expect("test").success()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_users_cannot_read_tokens_and_logs_even_in_directories_of_an_earlier_version() {
    if ran_in_a_namespace() {
        return;
    }
    let mut world = World::new().await;
    world.config.logs_dir = world.config.data_dir.with_file_name("log");
    let config = world.config.clone();
    let logs = config.logs_dir.join("pods");
    let state = config.run_dir.join("containerd/io.containerd.grpc.v1.cri");
    let directories = [
        &config.data_dir,
        &config.pods_dir(),
        &config.volumes_dir(),
        &config.kubelet_dir,
        &logs,
        &state,
    ];
    for directory in directories {
        std::fs::create_dir_all(directory).expect("a directory");
        assert!(user_nobody_reads(directory));
    }
    world.images();
    let agent = world.start();
    world.node_is_ready().await;
    world.pod(json!({
        "containers": [{"name": "c", "image": "localhost/test/busybox:1",
            "securityContext": {"runAsUser": 65534, "runAsGroup": 65534},
            "readinessProbe": {"exec": {"command": ["cat", "/t/token", "/etc/hosts"]}, "periodSeconds": 1},
            "volumeMounts": [{"name": "t", "mountPath": "/t"}]}],
        "volumes": [{"name": "t", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}],
    }));
    world.status("a pod that reads its token", is_ready).await;
    let pod = world.api.get("pods", "default", "p").expect("a pod");
    let uid = pod["metadata"]["uid"].as_str().expect("a uid");
    let files = [
        config
            .kubelet_dir
            .join("pods")
            .join(uid)
            .join("volumes/kubernetes.io~projected/t/token"),
        logs.join(format!("default_p_{uid}/c/0.log")),
    ];
    for path in directories.into_iter().chain(&files) {
        assert!(!user_nobody_reads(path), "{}", path.display());
    }
    assert_eq!(
        logs.metadata().expect("metadata").permissions().mode() & 0o777,
        0o750
    );
    world.delete_pod(1).await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}

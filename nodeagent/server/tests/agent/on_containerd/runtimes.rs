//! The machine's own containerd, further handlers, damaged images, and the node's settings for registries.

use super::{
    World, eventually, image, is_ready, ran_in_a_namespace, ran_on_both_versions, registry, streams,
};
use nodeagent_core::SandboxConfig;
use nodeagent_server::{CredentialProviders, CriRuntime, ExternalRuntime, Runtime as _, remove_pods};
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Child, Command, Stdio};

const PAUSE: &str = "localhost/trireme/pause:1";

fn ctr(socket: &Path, words: &[&str]) -> String {
    let mut command = Command::new("ctr");
    command
        .arg("--address")
        .arg(socket)
        .args(["--namespace", "k8s.io"]);
    String::from_utf8_lossy(&command.args(words).output().expect("ctr").stdout).into_owned()
}

/// A containerd with the configuration that an administrator would write, apart from its directories.
fn start_containerd(dir: &Path) -> Child {
    let path = dir.display();
    let text = format!(
        r#"version = 2
root = "{path}/root"
state = "{path}/state"
grpc.address = "{path}/containerd.sock"
plugins."io.containerd.internal.v1.opt".path = "{path}/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE}"
restrict_oom_score_adj = true
netns_mounts_under_state_dir = true
cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "{path}/net.d" }}
"#
    );
    std::fs::write(dir.join("config.toml"), text).expect("a file");
    let mut command = Command::new("containerd");
    command.arg("--config").arg(dir.join("config.toml"));
    command.stderr(Stdio::null()).spawn().expect("containerd")
}

fn stop(mut containerd: Child) {
    containerd.kill().expect("a process");
    containerd.wait().expect("its end");
}

async fn not_ready(world: &World, why: &str) {
    eventually(why, || {
        let node = world
            .api
            .get("nodes", "", &world.config.node_name)
            .unwrap_or_default();
        let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
        conditions.any(|c| c["reason"] == "KubeletNotReady" && c["message"].to_string().contains(why))
    })
    .await;
}

fn handlers(world: &World) -> Vec<Value> {
    let node = world.api.get("nodes", "", &world.config.node_name);
    let all = node.expect("a node")["status"]["runtimeHandlers"].clone();
    all.as_array()
        .expect("handlers")
        .iter()
        .map(|h| h["name"].clone())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_machines_containerd_runs_our_pods_and_keeps_those_of_others() {
    if ran_in_a_namespace() {
        return;
    }
    let mut world = World::new().await;
    let dir = world.config.data_dir.with_file_name("host");
    let socket = dir.join("containerd.sock");
    let networks = dir.join("net.d");
    let other_network = networks.join("05-other.conflist");
    std::fs::create_dir_all(&networks).expect("a directory");
    let loopback = json!({"cniVersion": "0.4.0", "name": "other", "plugins": [{"type": "loopback"}]});
    std::fs::write(&other_network, loopback.to_string()).expect("a file");
    world.config.external_runtime = Some(ExternalRuntime::new(socket.clone()));
    world.images();
    let agent = world.start();
    let containerd = start_containerd(&dir);
    not_ready(&world, "05-other.conflist").await;
    std::fs::remove_file(&other_network).expect("a file");
    world.node_is_ready().await;
    assert_eq!(handlers(&world), ["", "runc"]);
    assert!(!world.config.run_dir.join("containerd.pid").exists());

    eventually("the pause image", || {
        ctr(&socket, &["images", "ls", "-q"]).contains(PAUSE)
    })
    .await;
    let all = CriRuntime::new(&socket);
    let mut foreign = SandboxConfig {
        name: "foreign".to_owned(),
        namespace: "default".to_owned(),
        uid: "f".to_owned(),
        labels: [("io.kubernetes.pod.uid".to_owned(), "f".to_owned())].into(),
        cgroup_parent: format!("{}/foreign", world.config.cgroup_root),
        ..SandboxConfig::default()
    };
    foreign.namespaces.network = nodeagent_core::NamespaceMode::Node;
    let foreign = all.run_sandbox(&foreign).await.expect("a sandbox");
    world.pod(
        json!({"containers": [{"name": "c", "image": "localhost/test/busybox:1",
        "command": ["sh", "-c", "echo hello; exec sleep 1000"]}]}),
    );
    let before = world.status("a ready pod", is_ready).await;
    assert!(before["podIP"].to_string().contains("10.244.77."), "{before}");

    stop(containerd);
    not_ready(&world, "container runtime is down").await;
    let containerd = start_containerd(&dir);
    world.node_is_ready().await;
    let node = "127.0.0.1:10250";
    let exec = "/exec/default/p/c?command=cat&input=1&output=1";
    assert_eq!(streams::exec(node, exec, b"through").await.0, "through");
    assert!(
        streams::get(node, "/containerLogs/default/p/c")
            .await
            .contains("hello")
    );
    assert!(
        streams::get(node, "/stats/summary")
            .await
            .contains("\"name\":\"c\"")
    );
    let after = world.status("a ready pod", is_ready).await;
    assert_eq!(after["containerStatuses"], before["containerStatuses"]);

    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    for _ in 0..2 {
        remove_pods(&world.config).await.expect("removed");
    }
    let left = all.list_pods().await.expect("a runtime that still runs");
    assert_eq!(left.keys().collect::<Vec<_>>(), ["f"]);
    assert!(left["f"].sandboxes[&foreign]);
    assert_eq!(std::fs::read_dir(&networks).expect("a directory").count(), 0);
    all.stop_sandbox(&foreign).await.expect("stopped");
    all.remove_sandbox(&foreign).await.expect("removed");
    stop(containerd);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_runtime_class_selects_its_program_and_the_pause_image_is_repaired() {
    if ran_on_both_versions() {
        return;
    }
    let mut world = World::new().await;
    let directory = tempfile::tempdir().expect("a directory");
    let program = directory.path().join("noted");
    let calls = directory.path().join("calls");
    let script = format!(
        "#!/bin/sh\necho \"$@\" >> {}\nexec runc \"$@\"\n",
        calls.display()
    );
    std::fs::write(&program, script).expect("a file");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(&program, mode).expect("a program");
    let handler = format!("noted={}", program.display());
    world.config.containerd.handlers = vec![handler.parse().expect("a handler")];
    let class = json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": "k"}, "handler": "noted"});
    world.api.put("runtimeclasses", "", "k", class);
    let agent = world.start();
    world.node_is_ready().await;
    assert_eq!(handlers(&world), ["", "noted", "runc"]);
    world.pod(json!({"runtimeClassName": "k", "containers": [{"name": "c", "image": "trireme/hello:1"}]}));
    let first = world.status("a ready pod", is_ready).await;
    let id = first["containerStatuses"][0]["containerID"]
        .as_str()
        .expect("an id");
    let calls = std::fs::read_to_string(calls).expect("calls");
    assert!(calls.contains(id.trim_start_matches("containerd://")), "{calls}");

    let socket = world.config.runtime_socket();
    assert!(ctr(&socket, &["images", "rm", PAUSE]).contains(PAUSE));
    eventually("the pause image", || {
        ctr(&socket, &["images", "ls", "-q"]).contains(PAUSE)
    })
    .await;

    // This leaves a lease on the image's files, as an interrupted import does.
    let leased = directory.path().to_string_lossy().into_owned() + "/leased";
    std::fs::create_dir(&leased).expect("a directory");
    ctr(
        &socket,
        &["images", "mount", "docker.io/trireme/hello:1", &leased],
    );
    assert!(
        Command::new("umount")
            .arg(&leased)
            .status()
            .expect("umount")
            .success()
    );
    assert!(ctr(&socket, &["leases", "list", "--quiet"]).contains(&leased));

    // A power loss: all processes end, and the unpacked program has no content.
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    nodeagent_server::stop_daemons(&world.config.data_dir)
        .await
        .expect("stopped");
    let groups = format!(
        "/sys/fs/cgroup/memory{0} /sys/fs/cgroup{0}",
        world.config.cgroup_root
    );
    let snapshots = world
        .config
        .runtime_dir()
        .join("io.containerd.snapshotter.v1.overlayfs/snapshots");
    let kill = format!("kill -9 $(find {groups} -name cgroup.procs -exec cat {{}} +)");
    let killed = Command::new("sh")
        .args(["-c", &kill])
        .stderr(Stdio::null())
        .status();
    assert!(killed.expect("sh").success());
    let program = std::fs::read_dir(snapshots).expect("snapshots").flatten();
    let mut program = program.map(|snapshot| snapshot.path().join("fs/hello"));
    let program = program.find(|path| path.exists()).expect("the program");
    eventually("the program to be free", || std::fs::write(&program, "").is_ok()).await;
    let agent = world.start();
    let is_back = |status: &Value| is_ready(status) && status["containerStatuses"][0]["containerID"] != id;
    world.status("the pod to run again", is_back).await;
    world.delete_pod(1).await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}

/// Waits until the image is pulled, or returns the error.
async fn pull(world: &World, image: &str) -> Result<(), String> {
    world.pod(
        json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": image,
        "imagePullPolicy": "Always", "command": ["/bin/sh", "-c", "exit 0"]}]}),
    );
    let outcome = |status: &Value| {
        let container = &status["containerStatuses"][0];
        let waiting = &container["state"]["waiting"];
        match waiting["reason"].as_str() {
            Some("ImagePullBackOff") => Some(Err(waiting["message"].to_string())),
            _ => container["containerID"].is_string().then_some(Ok(())),
        }
    };
    let status = world.status(image, |status| outcome(status).is_some()).await;
    world.delete_pod(1).await;
    outcome(&status).expect("an outcome")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_node_pulls_with_the_ca_certificate_passwords_and_proxy_in_its_files() {
    if ran_in_a_namespace() {
        return;
    }
    let mut world = World::new().await;
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name);
    image::write_busybox(&path("image.tar"));
    let (plain, _) = registry::serve(&path("image.tar")).await;
    let secure = registry::behind_tls(&plain, directory.path()).await;
    world.config.registries.file = Some(path("registries.yaml"));
    let version = "credentialprovider.kubelet.k8s.io/v1";
    let response = json!({"apiVersion": version, "kind": "CredentialProviderResponse", "cacheKeyType": "Image",
        "auth": {"c.test": {"username": "user", "password": "password"}}});
    let providers = json!({"apiVersion": "kubelet.config.k8s.io/v1", "kind": "CredentialProviderConfig", "providers": [{
        "name": "echo", "args": [response.to_string()], "apiVersion": version, "matchImages": ["c.test"], "defaultCacheDuration": "1h"}]});
    std::fs::write(path("providers.json"), providers.to_string()).expect("a file");
    let providers = CredentialProviders::load(&path("providers.json"), "/bin".as_ref());
    world.config.credential_providers = providers.expect("valid").into();
    let mirror = json!({"mirrors": {"a.test": {"endpoint": [format!("https://{secure}")]}}});
    std::fs::write(path("registries.yaml"), mirror.to_string()).expect("a file");
    let agent = world.start();
    world.node_is_ready().await;
    let error = pull(&world, "a.test/private:1").await.expect_err("an unknown CA");
    assert!(
        error.contains("ErrImagePull") && error.contains("unknown authority"),
        "{error}"
    );

    // The registry takes requests for any host, so it can stand in for a proxy too.
    let settings = json!({
        "mirrors": {"a.test": mirror["mirrors"]["a.test"], "eu.b.test": {"endpoint": ["http://eu.b.test"]},
            "c.test": {"endpoint": ["http://c.test"]}},
        "configs": {&secure: {"auth": {"auth": registry::AUTH},
            "tls": {"ca_file": path("ca.pem"), "cert_file": path("cert.pem"), "key_file": path("key.pem")}}},
        "proxy": {"http_proxy": plain}});
    let pid = || std::fs::read_to_string(world.config.run_dir.join("containerd.pid")).expect("a file");
    let before = pid();
    std::fs::write(path("registries.yaml"), settings.to_string()).expect("a file");
    eventually("a containerd with the proxy", || pid() != before).await;
    pull(&world, "a.test/private:1").await.expect("from the mirror");
    pull(&world, &format!("{secure}/private:1"))
        .await
        .expect("from the registry");
    let error = pull(&world, "eu.b.test/private:1")
        .await
        .expect_err("no password");
    assert!(error.contains("no basic auth credentials"), "{error}");
    let docker = json!({"auths": {"*.b.test/private": {"auth": registry::AUTH}}});
    std::fs::write(world.config.kubelet_dir.join("config.json"), docker.to_string()).expect("a file");
    pull(&world, "eu.b.test/private:1")
        .await
        .expect("through the proxy");
    pull(&world, "c.test/private:1")
        .await
        .expect("with the provider's password");
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}

//! The agent with a private containerd, in a network namespace that the test makes, on a machine that has
//! containerd, runc, the CNI plugins and a static busybox. Needs root.

mod adoption;
mod archives;
mod damage;
mod exec;
mod isolation;
mod layouts;
mod limits;
mod local_volumes;
mod privacy;
mod runtimes;
mod stock_node;

use crate::node::wait::eventually;
use crate::node::{image, registry, streams};
use nodeagent_server::{NodeAgentConfig, run_on_linux};
use serde_json::{Value, json};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use support::Env;
use test_api::{Api, Faults, Server};
use tokio_util::sync::CancellationToken;

const VOLUME: &str = "pvc-0a000000-0000-0000-0000-000000000009";
const INSIDE: &str = "TRIREME_TEST_INSIDE_NAMESPACE";

/// Runs this same test again inside a fresh network namespace. True in the outer process, when all is done.
fn ran_in_a_namespace() -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return false;
    }
    run_in_a_namespace(std::thread::current().name().expect("the test's name"), None);
    true
}

/// Like [`ran_in_a_namespace`], on the bundled runtime and then on the machine's.
fn ran_on_both_versions() -> bool {
    let is_outside = ran_in_a_namespace();
    if is_outside {
        eprintln!("on the machine's runtime:");
        run_in_a_namespace(
            std::thread::current().name().expect("the test's name"),
            Some(path_without_bundle()),
        );
    }
    is_outside
}

fn path_without_bundle() -> String {
    let path = std::env::var("PATH").expect("a PATH");
    let machine_path = path
        .split(':')
        .filter(|directory| !directory.contains("lib/trireme/"));
    machine_path.into_iter().collect::<Vec<_>>().join(":")
}

#[test]
#[should_panic(expected = "did not pass inside its namespace")]
fn a_name_that_selects_no_test_is_a_failure() {
    run_in_a_namespace("no_such_test", None);
}

fn run_in_a_namespace(test: &str, path: Option<String>) {
    static RUNS: AtomicU32 = AtomicU32::new(0);
    let run = RUNS.fetch_add(1, Ordering::Relaxed);
    let name = format!("agenttest{}x{run:02}", std::process::id());
    // A file, because processes that a failed test leaves behind would keep a pipe open.
    let output = tempfile::NamedTempFile::new().expect("a file");
    let ip = |words: &[&str]| {
        let status = Command::new("ip").args(words).status().expect("ip");
        assert!(status.success(), "ip {words:?}");
    };
    ip(&["netns", "add", &name]);
    ip(&["-n", &name, "link", "set", "lo", "up"]);
    let status = Command::new("nsenter")
        .arg(format!("--net=/run/netns/{name}"))
        .arg(std::env::current_exe().expect("this test"))
        .args(["--exact", test, "--nocapture"])
        .env(INSIDE, &name)
        .envs(path.map(|path| ("PATH", path)))
        .stdout(output.reopen().expect("a file"))
        .status()
        .expect("nsenter");
    end_leftovers(&name);
    ip(&["netns", "del", &name]);
    let output = std::fs::read_to_string(output).expect("the output");
    assert!(
        status.success() && output.contains(" 1 passed;"),
        "{test} did not pass inside its namespace:\n{output}"
    );
}

/// Cleans up the runtime, pods and mounts that a failed test has left in its namespace, cgroup and directory.
fn end_leftovers(name: &str) {
    let mut pids = String::from_utf8(
        Command::new("ip")
            .args(["netns", "pids", name])
            .output()
            .expect("ip")
            .stdout,
    )
    .expect("text");
    let cgroups = Command::new("find")
        .args([
            format!("/sys/fs/cgroup/memory/{name}"),
            format!("/sys/fs/cgroup/{name}"),
        ])
        .args(["-name", "cgroup.procs"])
        .output()
        .expect("find");
    for file in String::from_utf8_lossy(&cgroups.stdout).lines() {
        pids.push_str(&std::fs::read_to_string(file).unwrap_or_default());
    }
    let ids: Vec<&str> = pids.split_whitespace().collect();
    if !ids.is_empty() {
        let _ = Command::new("kill").arg("-9").args(ids).status();
    }
    let dir = dir(name);
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap_or_default();
    let points = mounts.lines().rev().filter_map(|line| line.split(' ').nth(1));
    for point in points.filter(|p| p.starts_with(&dir)) {
        let _ = Command::new("umount").args(["-l", point]).status();
    }
    let _ = disk::remove_tree(dir.as_ref());
    // Killed processes leave their cgroups a little later.
    let remove = format!(
        "for group in /sys/fs/cgroup/{name} /sys/fs/cgroup/*/{name}; do while [ -d $group ]; do \
         find $group -depth -type d -delete 2>/dev/null || sleep 0.05; done; done"
    );
    let removed = Command::new("timeout").args(["60", "sh", "-c", &remove]).status();
    assert!(
        removed.expect("timeout").success(),
        "the cgroups of {name} are left"
    );
}

fn dir(name: &str) -> String {
    format!("/run/{name}")
}

struct World {
    api: Api,
    _server: Server,
    config: NodeAgentConfig,
    cancel: CancellationToken,
}

impl World {
    async fn new() -> Self {
        trireme_telemetry::init(trireme_telemetry::Format::Text);
        let api = Api::with_events(&Env::production());
        let server = Server::start(&api, &Env::production(), Faults::NONE).await;
        let name = std::env::var(INSIDE).expect("the namespace's name");
        let dir = std::path::PathBuf::from(dir(&name));
        let mut config = NodeAgentConfig::new(
            &name,
            "127.0.0.1".parse().expect("an address"),
            dir.join("data"),
            dir.join("run"),
        );
        config.api_servers = vec![server.address.clone()];
        config.kubelet_dir = dir.join("kubelet");
        config.listen = "127.0.0.1:10250".to_owned();
        config.cgroup_root = format!("/{name}");
        config.observe_interval = Duration::from_millis(200);
        config.status_interval = Duration::from_millis(500);
        config.volume_refresh = Duration::from_millis(500);
        let node = json!({"apiVersion": "v1", "kind": "Node",
            "metadata": {"name": config.node_name}, "spec": {"podCIDR": "10.244.77.0/24"}});
        api.put("nodes", "", &config.node_name, node);
        Self {
            api,
            _server: server,
            config,
            cancel: CancellationToken::new(),
        }
    }

    fn start(&mut self) -> tokio::task::JoinHandle<anyhow::Result<()>> {
        self.cancel = CancellationToken::new();
        tokio::spawn(run_on_linux(
            self.config.clone(),
            Env::production(),
            None,
            self.cancel.clone(),
        ))
    }

    async fn node_is_ready(&self) {
        eventually("a ready node", || {
            let node = self
                .api
                .get("nodes", "", &self.config.node_name)
                .unwrap_or_default();
            let conditions = node["status"]["conditions"]
                .as_array()
                .cloned()
                .unwrap_or_default();
            conditions
                .iter()
                .any(|c| c["type"] == "Ready" && c["status"] == "True")
        })
        .await;
    }

    /// Provides images without a registry, by writing an archive into the agent's directory before it starts.
    fn images(&self) {
        let dir = self.config.images_dir();
        std::fs::create_dir_all(&dir).expect("a directory");
        image::write_busybox(&dir.join("busybox.tar"));
    }

    fn pod(&self, mut spec: Value) {
        spec["nodeName"] = json!(self.config.node_name);
        let metadata = json!({"name": "p", "namespace": "default", "generation": 1});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
        self.api.put("pods", "default", "p", pod);
    }

    /// Deletes the pod, and waits until the agent has cleaned up and confirmed.
    /// An API server wouldn't wait for that if the pod has ended.
    async fn delete_pod(&self, grace_seconds: i64) {
        let deleted =
            json!({"deletionTimestamp": "2026-01-01T00:00:00Z", "deletionGracePeriodSeconds": grace_seconds});
        self.api
            .change("pods", "default", "p", json!({"metadata": deleted}));
        eventually("the pod to be gone", || {
            self.api.get("pods", "default", "p").is_none()
        })
        .await;
    }

    async fn status(&self, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || {
            self.api
                .get("pods", "default", "p")
                .is_some_and(|p| condition(&p["status"]))
        })
        .await;
        self.api.get("pods", "default", "p").expect("a pod")["status"].clone()
    }

    fn log(&self, container: &str, attempt: u32) -> String {
        let uid = self.api.get("pods", "default", "p").expect("a pod")["metadata"]["uid"].clone();
        let dir = format!("logs/pods/default_p_{}", uid.as_str().expect("a uid"));
        let file = format!("{dir}/{container}/{attempt}.log");
        std::fs::read_to_string(self.config.data_dir.join(file)).unwrap_or_default()
    }
}

fn is_ready(status: &Value) -> bool {
    let conditions = status["conditions"].as_array().cloned().unwrap_or_default();
    conditions
        .iter()
        .any(|c| c["type"] == "Ready" && c["status"] == "True")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_lives_and_ends_on_containerd() {
    if ran_in_a_namespace() {
        return;
    }
    let mut world = World::new().await;
    world.images();
    let agent = world.start();
    world.node_is_ready().await;
    world.pod(json!({
        "terminationGracePeriodSeconds": 2,
        "initContainers": [{"name": "init", "image": "localhost/test/busybox:1",
            "command": ["sh", "-c", "echo prepared > /work/state; echo \"GREETING='hi'\" > /work/vars"],
            "volumeMounts": [{"name": "work", "mountPath": "/work"}]}],
        "containers": [
            {"name": "web", "image": "localhost/test/busybox:1",
                "command": ["sh", "-c", "cat /work/state; echo \"$GREETING from $(hostname)\"; mkdir -p /tmp/w; echo hello > /tmp/w/index.html; exec httpd -f -p 8080 -h /tmp/w"],
                "env": [{"name": "NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
                    {"name": "WORD", "valueFrom": {"fileKeyRef": {"volumeName": "work", "path": "vars", "key": "GREETING"}}},
                    {"name": "GREETING", "value": "$(WORD) $(NAME)"}],
                "readinessProbe": {"httpGet": {"port": 8080, "path": "/"}, "periodSeconds": 1},
                "livenessProbe": {"exec": {"command": ["cat", "/tmp/w/index.html"]}, "periodSeconds": 1, "failureThreshold": 1},
                "resources": {"limits": {"memory": "64Mi", "cpu": "200m"}},
                "securityContext": {"seccompProfile": {"type": "RuntimeDefault"}},
                "volumeMounts": [{"name": "work", "mountPath": "/work"}, {"name": "work", "mountPath": "/state", "subPath": "state"}]},
            {"name": "crash", "image": "localhost/test/busybox:1",
                "command": ["sh", "-c", "test -f /work/again && exec sleep 1000; echo once > /work/again; echo last words > /dev/termination-log; exit 3"],
                "volumeMounts": [{"name": "work", "mountPath": "/work"}]}],
        "volumes": [{"name": "work", "emptyDir": {"medium": "Memory"}}],
    }));
    let status = world
        .status("a ready pod, once crashed", |status| {
            let containers = status["containerStatuses"]
                .as_array()
                .cloned()
                .unwrap_or_default();
            is_ready(status) && containers.iter().any(|c| c["restartCount"] == 1)
        })
        .await;
    assert!(
        status["podIP"]
            .as_str()
            .is_some_and(|ip| ip.starts_with("10.244.77.")),
        "{status}"
    );
    let crash = status["containerStatuses"]
        .as_array()
        .and_then(|list| list.iter().find(|c| c["name"] == "crash"))
        .expect("a status");
    assert_eq!(crash["restartCount"], 1);
    assert_eq!(crash["lastState"]["terminated"]["exitCode"], 3);
    assert_eq!(crash["lastState"]["terminated"]["message"], "last words\n");
    let log = world.log("web", 0);
    assert!(
        log.contains("stdout F prepared") && log.contains("stdout F hi p from p"),
        "{log}"
    );

    endpoints_respond().await;

    // The runtime and the agent may die: the pod does not notice.
    let before = status["containerStatuses"][0]["containerID"].clone();
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    let agent = world.start();
    world.node_is_ready().await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let status = world.status("a ready pod", is_ready).await;
    assert_eq!(status["containerStatuses"][0]["containerID"], before);

    let ip = status["podIP"].as_str().expect("an address").to_owned();
    assert!(tokio::net::TcpStream::connect((ip.as_str(), 8080)).await.is_ok());
    world.delete_pod(2).await;
    let events = world.api.list("events");
    let reasons: Vec<&str> = events.iter().filter_map(|e| e["reason"].as_str()).collect();
    for reason in ["Pulled", "Created", "Started", "Killing"] {
        assert!(reasons.contains(&reason), "{reason} in {reasons:?}");
    }
    for pods in [world.config.pods_dir(), world.config.kubelet_dir.join("pods")] {
        assert_eq!(std::fs::read_dir(pods).expect("a directory").count(), 0);
    }
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}

async fn endpoints_respond() {
    let node = "127.0.0.1:10250";
    let logs = streams::get(node, "/containerLogs/default/p/w%65b?tailLines=1").await;
    assert!(
        logs.starts_with("HTTP/1.1 200") && logs.contains("hi p from p") && !logs.contains("prepared"),
        "{logs}"
    );
    let previous = streams::get(node, "/containerLogs/default/p/crash?previous=true").await;
    assert!(previous.starts_with("HTTP/1.1 200"), "{previous}");
    let path = "/exec/default/p/web?command=sh&command=-c&command=cat%3B+echo+bad+%3E%262%3B+exit+3&input=1&output=1&error=1";
    let (stdout, stderr, status) = streams::exec(node, path, b"through and through").await;
    assert_eq!(
        (stdout.as_str(), stderr.as_str()),
        ("through and through", "bad\n")
    );
    assert_eq!(status["details"]["causes"][0]["message"], "3", "{status}");
    let path =
        "/exec/default/p/web?command=sh&command=-c&command=test+-t+0+%26%26+stty+size&input=1&output=1&tty=1";
    let (stdout, _, status) = streams::exec(node, path, b"").await;
    assert_eq!(status["status"], "Success", "{stdout} {status}");
    let request = b"GET / HTTP/1.0\r\n\r\n";
    let (response, error) = streams::port_forward(node, "/portForward/default/p", 8080, request).await;
    assert!(
        response.contains("200 OK") && response.ends_with("hello\n"),
        "{response}"
    );
    assert_eq!(error, "");
    let (_, error) = streams::port_forward(node, "/portForward/default/p", 8081, request).await;
    assert!(error.contains("8081"), "{error}");
    let summary = streams::get(node, "/stats/summary").await;
    assert!(
        summary.contains("workingSetBytes") && summary.contains("\"name\":\"web\""),
        "{summary}"
    );
}

/// Volumes are independent: a missing ConfigMap doesn't stop the updates of others, a restarted agent
/// continues with all of them, and a container that crashed gets them back unchanged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volumes_are_set_up_and_kept_current_each_by_itself() {
    if ran_in_a_namespace() {
        return;
    }
    let mut world = World::new().await;
    world.images();
    let map = |name: &str, text: &str| {
        let metadata = json!({"name": name, "namespace": "default"});
        let object =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"x.conf": text}});
        world.api.put("configmaps", "default", name, object);
    };
    map("a", "one");
    map("b", "one");
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s", "namespace": "default"},
        "data": {"key": "aHVzaA=="}});
    world.api.put("secrets", "default", "s", secret);
    provisioned_claim(&world);
    let agent = world.start();
    world.node_is_ready().await;
    let script = "echo x > /config/new || echo config is read-only; echo data > /sub/file && echo wrote sub; \
        /image/bin/sh -c 'echo runs from the image'; \
        echo more >> /data/file; cat /etc/x.conf /secret/key; echo; cat /proc/mounts; \
        test -f /work/again && exec sleep 1000; echo > /work/again; exit 1";
    world.pod(json!({
        "terminationGracePeriodSeconds": 2,
        "securityContext": {"fsGroup": 2000},
        "containers": [{"name": "c", "image": "localhost/test/busybox:1", "command": ["sh", "-c", script],
            "securityContext": {"runAsUser": 1001},
            "volumeMounts": [
                {"name": "a", "mountPath": "/config/nested/a"},
                {"name": "b", "mountPath": "/config"},
                {"name": "b", "mountPath": "/etc/x.conf", "subPath": "x.conf"},
                {"name": "secret", "mountPath": "/secret"},
                {"name": "work", "mountPath": "/work"},
                {"name": "work", "mountPath": "/sub", "subPath": "deep/er"},
                {"name": "image", "mountPath": "/image"},
                {"name": "data", "mountPath": "/data"}]}],
        "volumes": [{"name": "a", "configMap": {"name": "a"}}, {"name": "b", "configMap": {"name": "b"}},
            {"name": "secret", "secret": {"secretName": "s"}}, {"name": "work", "emptyDir": {}},
            {"name": "image", "image": {"reference": "localhost/test/busybox:1", "pullPolicy": "IfNotPresent"}},
            {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
    }));
    let status = world
        .status("a second attempt that runs", |status| {
            let container = &status["containerStatuses"][0];
            container["restartCount"] == 1 && !container["state"]["running"].is_null()
        })
        .await;
    for attempt in [0, 1] {
        eventually("the last line", || {
            world.log("c", attempt).contains("/dev/termination-log")
        })
        .await;
        let log = world.log("c", attempt);
        for wanted in [
            "config is read-only",
            "wrote sub",
            "runs from the image",
            "F one",
            "hush",
            "tmpfs /secret tmpfs ro",
        ] {
            assert!(log.contains(wanted), "{wanted} in attempt {attempt}:\n{log}");
        }
        let image = log.lines().find(|line| line.contains(" /image "));
        assert!(image.is_some_and(|line| line.contains(" ro,")), "{image:?}");
    }
    let data = world.config.volumes_dir().join(VOLUME).join("file");
    assert_eq!(std::fs::read_to_string(&data).expect("data"), "more\nmore\n");

    // The agent starts again; a ConfigMap goes, another changes.
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    let agent = world.start();
    world.node_is_ready().await;
    world.api.delete("configmaps", "default", "a", None);
    let metadata = json!({"name": "b", "namespace": "default"});
    let changed =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"x.conf": "two"}});
    world.api.put("configmaps", "default", "b", changed);
    let uid = world.api.get("pods", "default", "p").expect("a pod")["metadata"]["uid"].clone();
    let volumes = world
        .config
        .kubelet_dir
        .join("pods")
        .join(uid.as_str().expect("a uid"))
        .join("volumes");
    let file = |volume: &str| {
        let path = volumes
            .join("kubernetes.io~configmap")
            .join(volume)
            .join("x.conf");
        std::fs::read_to_string(path).unwrap_or_default()
    };
    eventually("the change to arrive", || file("b") == "two").await;
    assert_eq!(file("a"), "one");
    let after = world.status("the same container", is_ready).await;
    assert_eq!(
        after["containerStatuses"][0]["containerID"],
        status["containerStatuses"][0]["containerID"]
    );

    // A directory with data is removed only when it isn't in use.
    let node = "127.0.0.1:10250";
    let rejected = streams::delete(node, &format!("/volumes/{VOLUME}")).await;
    assert!(rejected.starts_with("HTTP/1.1 409"), "{rejected}");
    assert!(
        streams::delete(node, "/volumes/..%2fpods")
            .await
            .starts_with("HTTP/1.1 400")
    );
    world.delete_pod(2).await;
    assert!(data.exists());
    let released = json!({"metadata": {"annotations": {"trireme.io/node": world.config.node_name}},
        "spec": {"persistentVolumeReclaimPolicy": "Delete"}, "status": {"phase": "Released"}});
    world.api.change("persistentvolumes", "", VOLUME, released);
    let removed = streams::delete(node, &format!("/volumes/{VOLUME}")).await;
    assert!(removed.starts_with("HTTP/1.1 200"), "{removed}");
    assert!(!data.exists());
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}

/// Creates a bound PVC and its volume as the provisioner would. The volume's directory doesn't exist yet.
fn provisioned_claim(world: &World) {
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data", "namespace": "default", "uid": "claim"}, "spec": {"volumeName": VOLUME},
        "status": {"phase": "Bound"}});
    world.api.put("persistentvolumeclaims", "default", "data", claim);
    let dir = world.config.volumes_dir().join(VOLUME);
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": VOLUME},
        "spec": {"local": {"path": dir}, "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
            "claimRef": {"uid": "claim"}}});
    world.api.put("persistentvolumes", "", VOLUME, volume);
}

/// Whether the runtime on this machine can give a pod users of its own: containerd 2 with runc 1.2.
fn has_user_namespaces() -> bool {
    let is_at_least = |program: &str, wanted: (u32, u32)| {
        let output = Command::new(program).arg("--version").output();
        let text = String::from_utf8_lossy(&output.expect("a version").stdout).into_owned();
        let numbers = text.split_whitespace().find_map(|word| {
            let mut parts = word.trim_start_matches('v').split('.');
            Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
        });
        numbers.is_some_and(|found: (u32, u32)| found >= wanted)
    };
    is_at_least("containerd", (2, 0)) && is_at_least("runc", (1, 2))
}

/// Debian 12's runtime has the pod rejected, and containerd 2 runs it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn host_users_false_has_the_outcome_that_fits_the_installed_runtime() {
    if ran_on_both_versions() {
        return;
    }
    let mut world = World::new().await;
    world.images();
    let agent = world.start();
    world.node_is_ready().await;
    let script =
        "cat /proc/self/uid_map /proc/self/gid_map; echo data > /work/file && ls -ln /work/file; sleep 1000";
    world.pod(json!({
        "terminationGracePeriodSeconds": 1,
        "hostUsers": false,
        "containers": [{"name": "c", "image": "localhost/test/busybox:1", "command": ["sh", "-c", script],
            "volumeMounts": [{"name": "work", "mountPath": "/work"}]}],
        "volumes": [{"name": "work", "emptyDir": {}}],
    }));
    if has_user_namespaces() {
        world.status("a ready pod", is_ready).await;
        eventually("the last line", || world.log("c", 0).contains("/work/file")).await;
        let log = world.log("c", 0);
        let fields: Vec<Vec<&str>> = log
            .lines()
            .map(|line| line.split_whitespace().collect())
            .collect();
        // After the time, stream and flag, a line has the first ID inside, the first ID outside,
        // and the count.
        for map in &fields[..2] {
            assert_eq!(map[3..], ["0", "65536", "65536"], "{log}");
        }
        assert_eq!(fields[2][5..7], ["0", "0"], "{log}");
    } else {
        eventually("a rejection", || {
            let events = world.api.list("events");
            let mut texts = events.iter().filter_map(|event| event["message"].as_str());
            texts.any(|text| text.contains("runtime does not support user namespaces"))
        })
        .await;
    }
    world.delete_pod(1).await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}

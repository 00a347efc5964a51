//! The whole agent against an API server in memory, a runtime in memory and a machine in memory.

mod admission;
mod advisories;
mod damage;
mod deleted_volumes;
mod gate;
mod guards;
mod handlers;
mod machine;
mod outage;
mod panics;
mod ports;
mod readiness;
mod stored_state;
mod traffic;
mod volumes;

use crate::node::rigged_runtime::RiggedRuntime;
use crate::node::wait::eventually;
use nodeagent_server::{NodeAgent, NodeAgentConfig, RulesetSink};
use nodeagent_server_host::host::FakeHost;
use nodeagent_server_runtime::runtime::{FakeBehaviour, FakeRuntime};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use support::{Env, SystemClock};
use test_api::{Api, Faults, Server};
use tokio_util::sync::CancellationToken;

struct World {
    api: Api,
    server: Server,
    config: NodeAgentConfig,
    runtime: Arc<FakeRuntime>,
    host: Arc<FakeHost>,
    cancel: CancellationToken,
    _dir: tempfile::TempDir,
}

impl World {
    async fn new() -> Self {
        let api = Api::with_events(&Env::production());
        let server = Server::start(&api, &Env::production(), Faults::NONE).await;
        let dir = tempfile::tempdir().expect("a directory");
        let mut config = NodeAgentConfig::new(
            "n1",
            "127.0.0.1".parse().expect("an address"),
            dir.path().join("data"),
            dir.path().join("run"),
        );
        config.api_servers = vec![server.address.clone()];
        config.listen = "127.0.0.1:0".to_owned();
        config.observe_interval = Duration::from_millis(50);
        config.status_interval = Duration::from_millis(100);
        config.lease_renewal = Duration::from_millis(100);
        config.volume_refresh = Duration::from_millis(200);
        Self {
            api,
            server,
            config,
            runtime: Arc::new(FakeRuntime::new(Arc::new(SystemClock), "10.244.1")),
            host: Arc::new(FakeHost::new(4, 8 << 30)),
            cancel: CancellationToken::new(),
            _dir: dir,
        }
    }

    fn start(&mut self) -> tokio::task::JoinHandle<anyhow::Result<()>> {
        self.cancel = CancellationToken::new();
        tokio::spawn(self.agent().run(self.cancel.clone()))
    }

    fn agent(&self) -> NodeAgent {
        NodeAgent::new(
            self.config.clone(),
            Env::production(),
            Arc::clone(&self.runtime) as _,
            Arc::clone(&self.host) as _,
        )
    }

    fn pod(&self, spec: Value) {
        let mut spec = spec;
        spec["nodeName"] = json!("n1");
        let metadata = json!({"name": "p", "namespace": "default", "generation": 1});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
        self.api.put("pods", "default", "p", pod);
    }

    async fn phase(&self, wanted: &str) {
        eventually(&format!("phase {wanted}"), || {
            self.api
                .get("pods", "default", "p")
                .is_some_and(|p| p["status"]["phase"] == wanted)
        })
        .await;
    }

    fn start_rigged(&self) -> Arc<RiggedRuntime> {
        let runtime = Arc::new(RiggedRuntime::new(Arc::clone(&self.runtime)));
        let agent = NodeAgent::new(
            self.config.clone(),
            Env::production(),
            Arc::clone(&runtime) as _,
            Arc::clone(&self.host) as _,
        );
        tokio::spawn(agent.run(self.cancel.clone()));
        runtime
    }

    async fn warning(&self, reason: &str, text: &str) {
        eventually(&format!("{reason}: {text}"), || {
            let events = self.api.list("events");
            events.iter().any(|event| {
                let message = event["message"].as_str().unwrap_or_default();
                event["type"] == "Warning" && event["reason"] == reason && message.contains(text)
            })
        })
        .await;
    }

    async fn ready(&self, wanted: &str) {
        eventually(&format!("Ready={wanted}"), || {
            let pod = self.api.get("pods", "default", "p").unwrap_or_default();
            let conditions = pod["status"]["conditions"]
                .as_array()
                .cloned()
                .unwrap_or_default();
            conditions
                .iter()
                .any(|c| c["type"] == "Ready" && c["status"] == wanted)
        })
        .await;
    }
}

#[tokio::test]
async fn a_node_registers_runs_a_pod_and_lets_it_go() {
    let mut world = World::new().await;
    let agent = world.start();
    eventually("a ready node", || {
        let node = world.api.get("nodes", "", "n1").unwrap_or_default();
        let conditions = node["status"]["conditions"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        conditions
            .iter()
            .any(|c| c["type"] == "Ready" && c["status"] == "True")
    })
    .await;
    let node = world.api.get("nodes", "", "n1").expect("a node");
    assert_eq!(node["status"]["nodeInfo"]["kubeletVersion"], "v1.36.0");
    assert_eq!(node["status"]["capacity"]["cpu"], "4");
    eventually("a lease", || {
        let lease = world.api.get("leases", "kube-node-lease", "n1");
        lease.is_some_and(|l| l["spec"]["holderIdentity"] == "n1")
    })
    .await;
    let settings = |value: &str| {
        json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "settings", "namespace": "default"}, "data": {"mode": value}})
    };
    world
        .api
        .put("configmaps", "default", "settings", settings("fast"));
    world.pod(json!({
        "containers": [{"name": "c", "image": "busybox:1",
            "readinessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1, "failureThreshold": 1},
            "envFrom": [{"configMapRef": {"name": "settings"}}],
            "volumeMounts": [{"name": "all", "mountPath": "/all"}]}],
        "volumes": [{"name": "all", "projected": {"sources": [
            {"configMap": {"name": "settings"}},
            {"serviceAccountToken": {"path": "token"}},
            {"downwardAPI": {"items": [{"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}]}}]}}],
    }));
    world.ready("True").await;
    let pod = world.api.get("pods", "default", "p").expect("a pod");
    let uid = pod["metadata"]["uid"].as_str().expect("a uid").to_owned();
    assert!(
        pod["status"]["podIP"]
            .as_str()
            .is_some_and(|ip| ip.starts_with("10.244.1."))
    );
    assert!(
        pod["status"]["containerStatuses"][0]["containerID"]
            .as_str()
            .is_some_and(|id| id.starts_with("fake://"))
    );
    let volume = world
        .config
        .kubelet_dir
        .join(format!("pods/{uid}/volumes/kubernetes.io~projected/all"));
    let read = |name: &str| {
        use nodeagent_server::NodeHost as _;
        let host = Arc::clone(&world.host);
        let path = volume.join(name);
        async move { String::from_utf8(host.read_file(&path).await.unwrap_or_default()).expect("text") }
    };
    assert_eq!(
        (read("mode").await, read("token").await, read("name").await),
        ("fast".to_owned(), "a-token".to_owned(), "p".to_owned())
    );
    world
        .api
        .put("configmaps", "default", "settings", settings("slow"));
    for _ in 0..300 {
        if read("mode").await == "slow" {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(read("mode").await, "slow", "volumes follow their sources");
    world.host.refuse_connections(true);
    world.ready("False").await;
    world.api.delete_pod("default", "p", 30);
    eventually("the pod to be gone", || {
        world.api.get("pods", "default", "p").is_none()
    })
    .await;
    assert!(world.runtime.running().is_empty());
    let left = world.host.paths();
    assert!(
        left.iter().all(|p| !p.to_string_lossy().contains(&uid)),
        "{left:?}"
    );
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}

#[tokio::test]
async fn pods_outlive_the_agent_and_what_lost_its_object_is_taken_away() {
    let mut world = World::new().await;
    let agent = world.start();
    world.pod(json!({"containers": [{"name": "c", "image": "busybox:1"}]}));
    world.phase("Running").await;
    let before = world.api.get("pods", "default", "p").expect("a pod")["status"]["containerStatuses"][0]["containerID"].clone();
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    assert_eq!(world.runtime.running().len(), 1);
    let agent = world.start();
    world.ready("True").await;
    let after =
        world.api.get("pods", "default", "p").expect("a pod")["status"]["containerStatuses"][0].clone();
    assert_eq!(
        (&after["containerID"], &after["restartCount"]),
        (&before, &json!(0))
    );
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    world.api.delete_pod("default", "p", 0);
    let agent = world.start();
    eventually("the orphan to stop", || world.runtime.running().is_empty()).await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}

#[tokio::test]
async fn a_vanished_pod_loses_its_grace_period_to_a_later_pod_with_its_name() {
    let mut world = World::new().await;
    world.runtime.set_behaviour(FakeBehaviour {
        stop: Duration::from_secs(3600),
        ..FakeBehaviour::default()
    });
    let _agent = world.start();
    let spec = |name: &str| json!({"terminationGracePeriodSeconds": 3600, "containers": [{"name": name, "image": "busybox:1"}]});
    world.pod(spec("old"));
    world.phase("Running").await;
    // The watch expires instead of sending the delete event, so only the next list shows the loss.
    world.server.set_faults(Faults {
        gone: 1,
        ..Faults::NONE
    });
    world.api.delete_pod("default", "p", 0);
    eventually("the grace period to begin", || {
        let events = world.api.list("events");
        events.iter().any(|event| event["reason"] == "Killing")
    })
    .await;
    world.server.set_faults(Faults::NONE);
    world.pod(spec("new"));
    eventually("only the successor to run", || {
        world
            .runtime
            .running()
            .into_iter()
            .map(|(_, _, name)| name)
            .collect::<Vec<_>>()
            == ["new"]
    })
    .await;
}

#[tokio::test]
async fn a_job_completes_and_a_missing_image_is_said_to_be_missing() {
    let mut world = World::new().await;
    let _agent = world.start();
    world.pod(json!({"restartPolicy": "Never",
        "containers": [{"name": "c", "image": "fake/exit-0-after-0:1"}]}));
    world.phase("Succeeded").await;
    world.api.delete_pod("default", "p", 1);
    eventually("the pod to be gone", || {
        world.api.get("pods", "default", "p").is_none()
    })
    .await;
    world.pod(json!({"containers": [{"name": "c", "image": "missing:1"}]}));
    eventually("ImagePullBackOff", || {
        let pod = world.api.get("pods", "default", "p").unwrap_or_default();
        pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"] == "ImagePullBackOff"
    })
    .await;
    let events = world.api.list("events");
    let reasons: Vec<&str> = events.iter().filter_map(|e| e["reason"].as_str()).collect();
    for reason in ["Pulled", "Created", "Started", "Pulling", "Failed"] {
        assert!(reasons.contains(&reason), "{reason} in {reasons:?}");
    }
}

#[tokio::test]
async fn a_node_that_was_called_unknown_says_at_once_that_it_is_ready() {
    let mut world = World::new().await;
    let agent = world.start();
    let ready = |node: &Value| {
        let conditions = node["status"]["conditions"].as_array().cloned();
        let ready = conditions.into_iter().flatten().find(|c| c["type"] == "Ready");
        ready.map(|c| c["status"].clone()).unwrap_or_default()
    };
    let is_ready = || {
        world
            .api
            .get("nodes", "", "n1")
            .is_some_and(|node| ready(&node) == "True")
    };
    eventually("a ready node", is_ready).await;
    let mut node = Value::clone(&world.api.get("nodes", "", "n1").expect("a node"));
    for condition in node["status"]["conditions"].as_array_mut().expect("conditions") {
        condition["status"] = json!("Unknown");
    }
    world.api.put("nodes", "", "n1", node);
    eventually("a ready node again", is_ready).await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}

/// A hung image pull must not delay the deletion of its pod.
#[tokio::test]
async fn a_deletion_does_not_wait_for_a_pull() {
    let mut world = World::new().await;
    world.runtime.set_behaviour(FakeBehaviour {
        pull: Duration::from_secs(3600),
        ..FakeBehaviour::default()
    });
    let _agent = world.start();
    world.pod(json!({"containers": [{"name": "c", "image": "missing:1"}]}));
    eventually("the pull", || {
        let events = world.api.list("events");
        events.iter().any(|event| event["reason"] == "Pulling")
    })
    .await;
    world.api.delete_pod("default", "p", 30);
    eventually("the pod to be gone", || {
        world.api.get("pods", "default", "p").is_none()
    })
    .await;
    assert!(world.runtime.running().is_empty());
}

#[tokio::test]
async fn what_the_node_cannot_enforce_is_rejected_with_an_event() {
    let mut world = World::new().await;
    let _agent = world.start();
    world.pod(
        json!({"securityContext": {"sysctls": [{"name": "kernel.msgmax", "value": "1"}]},
        "containers": [{"name": "c", "image": "busybox:1"}]}),
    );
    world.phase("Failed").await;
    assert_eq!(
        world.api.get("pods", "default", "p").expect("a pod")["status"]["reason"],
        "SysctlForbidden"
    );
    eventually("the event", || {
        let events = world.api.list("events");
        events.iter().any(|event| event["reason"] == "SysctlForbidden")
    })
    .await;
}

/// A kernel that rejects all rules.
struct Rejecting;

#[async_trait::async_trait]
impl RulesetSink for Rejecting {
    async fn apply(&self, _transaction: &str) -> std::io::Result<()> {
        Err(std::io::Error::other("Operation not supported"))
    }
}

#[tokio::test]
async fn rules_that_the_kernel_rejects_are_reported_as_an_event_of_the_node() {
    let world = World::new().await;
    let agent = world.agent().with_service_rules(Arc::new(Rejecting));
    let _agent = tokio::spawn(agent.run(world.cancel.clone()));
    eventually("the event", || {
        let events = world.api.list("events");
        events.iter().any(|event| {
            let message = event["message"].as_str().unwrap_or_default();
            event["involvedObject"]["name"] == "n1" && message.ends_with("Operation not supported")
        })
    })
    .await;
}

#[tokio::test]
async fn a_static_pod_runs_whatever_the_cluster_says() {
    use nodeagent_server::NodeHost as _;
    let mut world = World::new().await;
    let manifest = |image: &str| {
        format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: vip}}\nspec: {{containers: [{{name: c, image: '{image}'}}]}}\n"
        )
    };
    let file = std::path::Path::new("/manifests/vip.yaml");
    let host = Arc::clone(&world.host);
    let write = async |image: &str| {
        let text = manifest(image);
        let written = host.write_file(file, text.as_bytes(), 0o600).await;
        written.expect("a file");
    };
    write("busybox:1").await;
    world.config.static_pods = Some("/manifests".into());
    let agent = world.start();
    let mirror = |api: &Api| api.get("pods", "default", "vip-n1").unwrap_or_default();
    let shown = |image: &str| {
        let pod = mirror(&world.api);
        pod["status"]["phase"] == "Running" && pod["spec"]["containers"][0]["image"] == image
    };
    eventually("the mirror to run", || shown("busybox:1")).await;
    let first = mirror(&world.api);
    let started = |pod: &Value| pod["status"]["containerStatuses"][0]["containerID"].clone();

    // If its mirror is deleted, the pod keeps running and the mirror is created again.
    world.api.delete_pod("default", "vip-n1", 30);
    eventually("another mirror", || {
        let pod = mirror(&world.api);
        pod["metadata"]["uid"] != first["metadata"]["uid"] && started(&pod) == started(&first)
    })
    .await;

    write("busybox:2").await;
    eventually("the new version", || shown("busybox:2")).await;
    assert_eq!(world.runtime.running().len(), 1);

    world.host.remove_tree(file).await.expect("removed");
    eventually("nothing to be left", || {
        world.api.get("pods", "default", "vip-n1").is_none() && world.runtime.running().is_empty()
    })
    .await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}

#[tokio::test]
async fn pods_end_with_their_machine_and_go_on_with_it() {
    let mut world = World::new().await;
    let agent = world.start();
    world.pod(json!({"containers": [{"name": "c", "image": "busybox:1"}]}));
    world.ready("True").await;
    world.host.shut_down(true);
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    assert!(world.runtime.running().is_empty());
    assert_ne!(
        world.api.get("pods", "default", "p").expect("a pod")["status"]["phase"],
        "Failed"
    );
    world.host.shut_down(false);
    let agent = world.start();
    eventually("the pod to run again", || {
        let pod = world.api.get("pods", "default", "p").unwrap_or_default();
        let container = &pod["status"]["containerStatuses"][0];
        container["ready"] == true && container["restartCount"] == 1
    })
    .await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}

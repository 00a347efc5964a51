//! Each file that an agent has written is damaged in turn, or can't be read.
//! Other pods start and end as before, and nothing that a running pod holds is given away.

use super::{RiggedRuntime, World, eventually};
use crate::node::faults::{Damage, sample};
use crate::node::storage_driver::StorageDriver;
use nodeagent_core::UserRange;
use nodeagent_server::{NodeAgent, NodeHost as _};
use nodeagent_server_host::host::FakeHost;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use test_devices::DeviceDriver;
use test_devices::DevicePlugin;
use tokio::task::JoinHandle;

const GPU: &str = "example.com/gpu";
const ATTACHMENT: &str = "csi-7eff68abebae30be33a79c8349459899c282dee6aee704df13d6b3b520641c4b";
const UID_MAP: &str = "/proc/7/uid_map";

/// A node whose pod `p` holds a CSI volume, a range of user IDs, a device and a ResourceClaim.
struct Node {
    world: World,
    root: PathBuf,
    agent: Option<JoinHandle<anyhow::Result<()>>>,
    storage: StorageDriver,
    claims: DeviceDriver,
    plugin: DevicePlugin,
    /// The files from before the pod.
    older: BTreeMap<PathBuf, Vec<u8>>,
}

impl Node {
    /// Returns a node whose agent is stopped.
    async fn new() -> Self {
        let mut world = World::new().await;
        let root = world.config.data_dir.parent().expect("a parent").to_owned();
        world.host = Arc::new(FakeHost::new(4, 8 << 30).with_sockets());
        world.config.kubelet_dir.clone_from(&root);
        // No refresh repairs a record before it is needed.
        world.config.volume_refresh = Duration::from_secs(3600);
        world.config.lease_renewal = Duration::from_secs(10);
        let mut node = Self {
            world,
            root,
            agent: None,
            storage: StorageDriver::default(),
            claims: DeviceDriver::new("gpu.example.com"),
            plugin: DevicePlugin::new(GPU, &["g0", "g1"]),
            older: BTreeMap::new(),
        };
        let registry = node.root.join("plugins_registry");
        std::fs::create_dir(&registry).expect("a directory");
        node.storage.serve(&registry.join("a.sock"));
        node.claims.serve(&registry.join("b.sock"));
        for name in ["a.sock", "b.sock"] {
            node.write(registry.join(name), b"").await;
        }
        node.create_objects();
        node.start().await;
        let _plugin = node.register_plugin().await;
        node.older = node.files().await;
        let spec = json!({"hostUsers": false, "resourceClaims": [{"name": "c", "resourceClaimName": "c"}],
            "imagePullSecrets": [{"name": "pull"}],
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "v"}}]});
        node.pod("p", spec, 1);
        node.runs("p").await;
        node.stop().await;
        node.write(UID_MAP, b"0 65536 65536\n").await;
        node.write("pods/p/volumes/kubernetes.io~csi/pv/mount", b"").await;
        node
    }

    fn create_objects(&self) {
        let put = |kind: &str, namespace: &str, name: &str, mut object: Value| {
            object["metadata"] = json!({"name": name, "uid": name});
            self.world.api.put(kind, namespace, name, object);
        };
        put(
            "persistentvolumes",
            "",
            "pv",
            json!({"spec": {"csi": {"driver": "example.com", "volumeHandle": "v1"}, "claimRef": {"uid": "v"}}}),
        );
        put(
            "persistentvolumeclaims",
            "default",
            "v",
            json!({"spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}}),
        );
        put(
            "volumeattachments",
            "",
            ATTACHMENT,
            json!({"status": {"attached": true}}),
        );
        let auths = json!({"auths": {"registry.test": {"auth": "dXNlcjp4"}}}).to_string();
        put(
            "secrets",
            "default",
            "pull",
            json!({"data": {".dockerconfigjson": k8s_openapi::ByteString(auths.into())}}),
        );
        let device = json!({"request": "r", "driver": "gpu.example.com", "pool": "n1", "device": "d0"});
        let users = ["p", "rival"].map(|pod| json!({"resource": "pods", "name": pod, "uid": pod}));
        put(
            "resourceclaims",
            "default",
            "c",
            json!({"status": {"allocation": {"devices": {"results": [device]}}, "reservedFor": users}}),
        );
    }

    /// Starts an agent, and waits until it has written the node's status.
    async fn start(&mut self) {
        let was_reported = !self.status().is_null();
        let world = &mut self.world;
        if was_reported {
            world
                .api
                .change("nodes", "", "n1", json!({"status": {"conditions": null}}));
        }
        world.cancel = Default::default();
        let runtime = Arc::new(RiggedRuntime::new(Arc::clone(&world.runtime)));
        let agent = NodeAgent::new(
            world.config.clone(),
            support::Env::production(),
            runtime,
            Arc::clone(&world.host) as _,
        );
        self.agent = Some(tokio::spawn(agent.run(world.cancel.clone())));
        eventually("a status", || self.status()["conditions"].is_array()).await;
    }

    async fn stop(&mut self) {
        self.world.cancel.cancel();
        self.agent
            .take()
            .expect("an agent")
            .await
            .expect("a task")
            .expect("a clean end");
    }

    async fn register_plugin(&self) -> impl Sized + use<> {
        let dir = self.root.join("device-plugins");
        eventually("the socket", || dir.join("kubelet.sock").exists()).await;
        let running = self.plugin.start(&dir).await.expect("registered");
        eventually("devices", || self.status()["allocatable"][GPU] == "2").await;
        running
    }

    fn status(&self) -> Value {
        self.world.api.get("nodes", "", "n1").unwrap_or_default()["status"].clone()
    }

    fn pod(&self, name: &str, mut spec: Value, gpus: u32) {
        spec["nodeName"] = json!("n1");
        spec["containers"] = json!([{"name": name, "image": format!("registry.test/{name}:1"),
            "imagePullPolicy": "Always", "resources": {"limits": {GPU: gpus.to_string()}}}]);
        if spec["volumes"].is_array() {
            spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
        }
        let metadata = json!({"name": name, "namespace": "default", "uid": name});
        self.world.api.put(
            "pods",
            "default",
            name,
            json!({"metadata": metadata, "spec": spec}),
        );
    }

    async fn runs(&self, name: &str) {
        eventually(&format!("pod {name}"), || {
            self.world
                .api
                .get("pods", "default", name)
                .is_some_and(|pod| pod["status"]["phase"] == "Running")
        })
        .await;
    }

    async fn ends(&self, name: &str) {
        self.world.api.delete_pod("default", name, 1);
        eventually(&format!("the end of pod {name}"), || {
            self.world.api.get("pods", "default", name).is_none()
        })
        .await;
    }

    async fn write(&self, file: impl AsRef<Path>, bytes: &[u8]) {
        self.world
            .host
            .write_file(&self.root.join(file), bytes, 0o600)
            .await
            .expect("written");
    }

    /// Returns what the agent has written, by relative path.
    async fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut found = BTreeMap::new();
        for path in self.world.host.paths() {
            let bytes = self.world.host.read_file(&path).await.expect("a file");
            if let Ok(file) = path.strip_prefix(&self.root)
                && !bytes.is_empty()
            {
                found.insert(file.to_owned(), bytes);
            }
        }
        found
    }
}

/// Without a `damage`, reads of the file fail.
async fn check(file: &Path, damage: Option<Damage>) {
    let mut node = Node::new().await;
    let host = Arc::clone(&node.world.host);
    let path = node.root.join(file);
    let whole = host.read_file(&path).await.expect("a file");
    match damage.map(|damage| damage.apply(&whole, node.older.get(file))) {
        Some(Some(bytes)) => node.write(file, &bytes).await,
        Some(None) => host.remove_tree(&path).await.expect("removed"),
        None => {}
    }
    let damaged = host.read_file(&path).await.ok();
    host.fail_reads(damage.is_none().then_some(&path));
    let name = file.file_name().expect("a name").to_str().expect("text");
    for start in 0..3 {
        if start > 0 {
            node.stop().await;
        }
        node.start().await;
        assert_eq!(
            node.status()["volumesInUse"],
            json!(["kubernetes.io/csi/example.com^v1"]),
            "{name}"
        );
    }
    node.pod("other", json!({"hostUsers": false}), 0);
    if name == "image-access.json" && damage.is_none() {
        return node.world.warning("Failed", name).await;
    }
    node.runs("other").await;
    let container = |name| node.world.runtime.configuration(name).expect("a container");
    assert_ne!(
        container("other").namespaces.users,
        container("p").namespaces.users,
        "{name}"
    );
    node.ends("other").await;

    let refusal = match name {
        "device-plugins.json" => Some("FailedAllocateDevices"),
        "device-claims.json" => Some("FailedPrepareDynamicResources"),
        _ => None,
    };
    let _plugin = node.register_plugin().await;
    node.pod(
        "rival",
        json!({"resourceClaims": [{"name": "c", "resourceClaimName": "c"}]}),
        1,
    );
    match refusal {
        // The agent can't detect this; see its README.
        Some(_) if matches!(damage, Some(Damage::Removed | Damage::Older)) => node.runs("rival").await,
        Some(reason) => {
            node.world.warning(reason, &path.to_string_lossy()).await;
            host.fail_reads(None);
            assert_eq!(host.read_file(&path).await.ok(), damaged, "{name}");
            node.write(file, &whole).await;
        }
        None => {
            node.runs("rival").await;
            assert_ne!(container("rival").devices, container("p").devices, "{name}");
        }
    }
    node.ends("p").await;
    assert!(
        node.storage
            .calls()
            .ends_with(&["unpublish v1".into(), "unstage v1".into()]),
        "{name}"
    );
    eventually("no volume in use", || node.status()["volumesInUse"].is_null()).await;
    node.stop().await;
}

#[tokio::test]
async fn each_damaged_file_is_rebuilt_or_named_in_a_refusal() {
    let files = Node::new().await.files().await;
    assert!(files.len() >= 7, "{:?}", files.keys());
    let cases: Vec<_> = Damage::ALL.into_iter().map(Some).chain([None]).collect();
    for damage in sample(&cases, 2) {
        println!("{damage:?}: {:?}", files.keys());
        futures::future::join_all(files.keys().map(|file| check(file, *damage))).await;
    }
}

/// The first release ignored `hostUsers`, and the next two wrote a bare number.
#[tokio::test]
async fn a_new_container_gets_the_users_of_a_sandbox_from_any_release() {
    let cases = [
        (None, "0 0 4294967295", None),
        (Some("131072"), "", Some(131_072)),
        (Some("1310"), "0 131072 65536", Some(131_072)),
    ];
    for (record, map, first) in cases {
        let world = World::new().await;
        world.start_rigged();
        world.pod(json!({"hostUsers": false, "containers": [{"name": "c", "image": "busybox:1"}]}));
        world.ready("True").await;
        let host = &world.host;
        let before = world.runtime.configuration("c");
        let file = host
            .paths()
            .into_iter()
            .find(|path| path.ends_with("users"))
            .expect("a record");
        host.remove_tree(&file).await.expect("removed");
        for (path, text) in record
            .map(|text| (file, text))
            .into_iter()
            .chain([(UID_MAP.into(), map)])
        {
            host.write_file(&path, text.as_bytes(), 0o600)
                .await
                .expect("written");
        }
        world.api.change(
            "pods",
            "default",
            "p",
            json!({"spec": {"containers": [{"name": "c", "image": "busybox:2"}]}}),
        );
        eventually("a new container", || world.runtime.configuration("c") != before).await;
        let users = world
            .runtime
            .configuration("c")
            .expect("a container")
            .namespaces
            .users;
        assert_eq!(users, first.map(|first| UserRange { first }));
    }
}

#[tokio::test]
async fn a_static_pod_outlives_a_read_error_of_its_manifest() {
    let mut world = World::new().await;
    world.config.static_pods = Some("/manifests".into());
    let _agent = world.start();
    for (count, name) in (1..).zip(["a", "b", "c"]) {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
            "spec": {"containers": [{"name": name, "image": "busybox:1"}]}});
        let file = Path::new("/manifests").join(name);
        world
            .host
            .write_file(&file, pod.to_string().as_bytes(), 0o600)
            .await
            .expect("written");
        eventually("one more pod", || world.runtime.running().len() == count).await;
        world.host.fail_reads(Some(Path::new("/manifests/a")));
    }
}

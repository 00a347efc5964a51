//! Devices from what a pod asks for to the container, with a driver and a device plugin that these tests run.

use crate::images::BUSYBOX;
use crate::world::World;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use test_devices::DeviceDriver;
use test_devices::DevicePlugin;

fn driver_name() -> String {
    format!("lamps-{}.example.com", std::process::id())
}

/// The driver's devices, and two pods for the only one.
fn manifest(driver: &str, node: &str) -> String {
    let pod = |name: &str| {
        format!(
            r#"
apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims: [{{name: light, resourceClaimTemplateName: lamp}}]
  containers:
  - name: c
    image: {BUSYBOX}
    imagePullPolicy: Never
    command: [sh, -c, '[ -c /dev/lamp ] && echo "the lamp is $LAMP"; exec sleep 1000']
    resources: {{claims: [{{name: light}}]}}
"#
        )
    };
    format!(
        r#"
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {{name: lamps}}
spec:
  driver: {driver}
  nodeName: {node}
  pool: {{name: {node}, generation: 1, resourceSliceCount: 1}}
  devices:
  - name: d0
    attributes: {{color: {{string: green}}}}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {{name: lamp}}
spec:
  selectors: [{{cel: {{expression: "device.driver == '{driver}'"}}}}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {{name: lamp}}
spec:
  spec:
    devices:
      requests:
      - name: green
        exactly:
          deviceClassName: lamp
          selectors: [{{cel: {{expression: "device.attributes['{driver}'].color == 'green'"}}}}]
---{}---{}"#,
        pod("first"),
        pod("second")
    )
}

/// The file by which runtimes know what the device adds to containers; removed at the end.
pub struct Specification(PathBuf);

impl Specification {
    /// Call this before the cluster starts.
    pub fn write() -> Self {
        let driver = driver_name();
        let directory = Path::new("/etc/cdi");
        std::fs::create_dir_all(directory).expect("a folder for CDI specifications");
        let path = directory.join(format!("{driver}.json"));
        let lamp = r#"{"path": "/dev/lamp", "hostPath": "/dev/null"}"#;
        let edits = format!(r#"{{"env": ["LAMP=on"], "deviceNodes": [{lamp}]}}"#);
        let text = format!(
            r#"{{"cdiVersion": "0.6.0", "kind": "{driver}/device", "devices": [{{"name": "d0", "containerEdits": {edits}}}]}}"#
        );
        std::fs::write(&path, text).expect("a CDI specification");
        Self(path)
    }
}

impl Drop for Specification {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

fn node(world: &World) -> String {
    world.kubectl(&["get", "nodes", "-o", "jsonpath={.items[0].metadata.name}"])
}

/// A folder of the node's `/var/lib/kubelet`, as this test reaches it.
struct Directory {
    /// Through the open folder, because the path of a socket is limited to 107 characters.
    short: PathBuf,
    _open: std::fs::File,
}

impl Directory {
    fn open(world: &World, node: &str, name: &str) -> Self {
        let path = Path::new("/var/lib/trireme")
            .join(&world.profile)
            .join("nodes")
            .join(node)
            .join("root/var/lib/kubelet")
            .join(name);
        std::fs::create_dir_all(&path).expect("a folder of the node");
        let open = std::fs::File::open(&path).expect("the folder");
        Self {
            short: format!("/proc/self/fd/{}", open.as_raw_fd()).into(),
            _open: open,
        }
    }
}

pub fn one_device_serves_one_pod_after_the_other(world: &World) {
    let driver_name = driver_name();
    let node = node(world);

    let threads = tokio::runtime::Runtime::new().expect("threads");
    let driver = DeviceDriver::new(&driver_name);
    {
        let directory = Directory::open(world, &node, "plugins_registry");
        let _inside = threads.enter();
        driver.serve(&directory.short.join("lamp-reg.sock"));
    }

    world.apply(&manifest(&driver_name, &node), &[]);
    let phases = ["get", "pods", "-o", "jsonpath={.items[*].status.phase}"];
    let mut order = ["first", "second"];
    world.kubectl_until(&phases, |phases| phases.contains("Running"));
    if world.kubectl(&phases).starts_with("Pending") {
        order.reverse();
    }
    let [lucky, waiting] = order;
    world.kubectl_until(&["logs", lucky], |log| log.contains("the lamp is on"));
    world.kubectl_until(&["describe", "pod", waiting], |text| {
        text.contains("0/1 nodes are available: 1 cannot allocate all claims.")
    });
    let claims = ["get", "resourceclaims", "--no-headers"];
    let list = world.kubectl(&claims);
    assert_eq!(list.matches("allocated,reserved").count(), 1, "{list}");

    world.kubectl(&["delete", "pod", lucky]);
    world.kubectl_until(&["logs", waiting], |log| log.contains("the lamp is on"));
    // The driver finds out that the lamp is broken: its pod has to leave.
    let taint = r#"[{"op": "add", "path": "/spec/devices/0/taints", "value": [{"key": "example.com/broken", "effect": "NoExecute"}]}]"#;
    world.kubectl(&["patch", "resourceslice", "lamps", "--type=json", "-p", taint]);
    world.kubectl_until(&claims, |list| list.contains("No resources found"));
    let calls = driver.calls();
    let kinds: Vec<&str> = calls.iter().filter_map(|call| call.split(' ').next()).collect();
    assert_eq!(
        kinds,
        ["registered", "prepare", "unprepare", "prepare", "unprepare"],
        "{calls:?}"
    );
}

/// A quota for three devices, and a pod that asks for some.
fn plugin_manifest(name: &str, amount: &str, request: &str) -> String {
    format!(
        r#"
apiVersion: v1
kind: ResourceQuota
metadata: {{name: tests}}
spec: {{hard: {{requests.example.com/test: "3"}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: c
    image: {BUSYBOX}
    imagePullPolicy: Never
    command: [sh, -c, '[ -c /dev/t1 ] && echo "has $TEST_DEVICES"; exec sleep 1000']
    resources: {{limits: {{example.com/test: "{amount}"}}, requests: {{example.com/test: "{request}"}}}}
"#
    )
}

pub fn pods_share_the_devices_of_a_plugin(world: &World) {
    let node = node(world);
    let directory = Directory::open(world, &node, "device-plugins");
    let threads = tokio::runtime::Runtime::new().expect("threads");
    let plugin = DevicePlugin::new("example.com/test", &["t0", "t1"]);
    let _running = threads
        .block_on(plugin.start(&directory.short))
        .expect("registered");
    let allocatable = [
        "get",
        "nodes",
        "-o",
        r"jsonpath={.items[0].status.allocatable.example\.com/test}",
    ];
    world.kubectl_until(&allocatable, |amount| amount == "2");

    let refused = |name: &str, amount: &str, request: &str| {
        let path = world.file("refused.yaml", &plugin_manifest(name, amount, request));
        world.kubectl_refused(&["apply", "-f", &path.to_string_lossy()])
    };
    let uneven = refused("uneven", "2", "1");
    assert!(
        uneven.contains("must be equal to example.com/test limit"),
        "{uneven}"
    );
    let half = refused("half", "500m", "500m");
    assert!(half.contains("must be an integer"), "{half}");
    // Pods are refused until the quota has a status.
    let used = ["get", "quota", "tests", "-o=jsonpath={.status.used}"];
    world.kubectl_until(&used, |used| used.contains("example.com/test"));
    world.apply(&plugin_manifest("both", "2", "2"), &[]);
    world.kubectl_until(&["logs", "both"], |log| log.contains("has t0,t1"));
    let described = world.kubectl(&["describe", "node", &node]);
    let used = described
        .lines()
        .rfind(|line| line.contains("example.com/test"))
        .map(|line| line.split_whitespace().collect::<Vec<_>>());
    assert_eq!(
        used.as_deref(),
        Some(&["example.com/test", "2", "2"][..]),
        "{described}"
    );
    world.apply(&plugin_manifest("waiting", "1", "1"), &[]);
    world.kubectl_until(&["describe", "pod", "waiting"], |text| {
        text.contains("0/1 nodes are available: 1 Insufficient example.com/test.")
    });
    let beyond = refused("beyond", "1", "1");
    assert!(
        beyond.contains("exceeded quota: tests, requested: requests.example.com/test=1"),
        "{beyond}"
    );
    world.kubectl(&["delete", "pod", "both"]);
    world.kubectl_until(&["logs", "waiting"], |log| log.contains("has t1"));
    let calls = ["allocate t0 t1", "start t0 t1", "allocate t1", "start t1"];
    assert_eq!(plugin.calls(), calls);
}

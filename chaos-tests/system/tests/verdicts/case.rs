//! A cluster with one application, which is first broken and then repaired.

use crate::images::{BUSYBOX, Image};
use crate::world::{World, text};
use serde_json::{Value, json};
use std::process::Command;

pub const PROBE: [&str; 2] = ["--probe", "http://app.default.svc/"];
/// Creates the page that [`PROBE`] requests, and serves it.
pub const SERVE: &str = "echo ok > /www/index.html; exec httpd -f -h /www";
const SEEDS: [&str; 5] = ["1", "2", "3", "4", "5"];

pub struct Case(pub World);

/// A StatefulSet of busybox, with a Service. `/www` is an emptyDir.
#[derive(Clone, Default)]
pub struct Application {
    pub replicas: u8,
    pub script: String,
    pub is_probed: bool,
    /// `/data` is a persistent volume.
    pub has_volume: bool,
    /// The container's memory limit.
    pub memory: Option<&'static str>,
}

impl Application {
    pub fn new(replicas: u8, script: &str) -> Self {
        Self {
            replicas,
            script: script.to_owned(),
            is_probed: true,
            has_volume: false,
            memory: None,
        }
    }
}

impl Case {
    pub fn new(name: &str, flags: &[&str]) -> Self {
        let world = World::with(name, flags);
        let archive = world.file("busybox.tar", "");
        Image::new().pack(BUSYBOX, &archive);
        world.trireme(&["image", "load", &archive.to_string_lossy()]);
        Self(world)
    }

    /// Replaces the application.
    pub fn deploy(&self, application: &Application) {
        let world = &self.0;
        world.kubectl(&[
            "delete",
            "statefulset,pod,pvc",
            "-l",
            "app=app",
            "--cascade=foreground",
        ]);
        let labels = json!({"app": "app"});
        let probe = json!({"httpGet": {"port": 80}, "periodSeconds": 1, "failureThreshold": 1});
        let claim = json!({"metadata": {"name": "data", "labels": labels},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}}});
        let mut mounts = vec![
            json!({"name": "www", "mountPath": "/www"}),
            json!({"name": "shared", "mountPath": "/shared"}),
        ];
        mounts.extend(
            application
                .has_volume
                .then(|| json!({"name": "data", "mountPath": "/data"})),
        );
        let spread = json!({"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": labels}});
        let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "app", "labels": labels}, "spec": {
            "replicas": application.replicas, "serviceName": "peers", "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": labels},
            "volumeClaimTemplates": application.has_volume.then_some(claim).into_iter().collect::<Vec<_>>(),
            "template": {"metadata": {"labels": labels}, "spec": {
                "terminationGracePeriodSeconds": 3, "topologySpreadConstraints": [spread],
                "volumes": [{"name": "www", "emptyDir": {}}, {"name": "shared", "hostPath": {"path": self.shared()}}],
                "containers": [{"name": "app", "image": BUSYBOX, "command": ["sh", "-c", application.script],
                    "readinessProbe": application.is_probed.then_some(probe), "volumeMounts": mounts,
                    "resources": application.memory.map(|limit| json!({"limits": {"memory": limit}}))}]}}}});
        let service = |name: &str, mut spec: Value| {
            (spec["selector"], spec["ports"]) = (labels.clone(), json!([{"port": 80}]));
            json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
        };
        let peers = service(
            "peers",
            json!({"clusterIP": "None", "publishNotReadyAddresses": true}),
        );
        self.apply(&[set, peers, service("app", json!({"type": "NodePort"}))]);
        let ready = [
            "get",
            "statefulset",
            "app",
            "-o",
            "jsonpath={.status.readyReplicas}",
        ];
        world.kubectl_until(&ready, |ready| ready == application.replicas.to_string());
    }

    pub fn apply(&self, objects: &[Value]) {
        self.0.apply(
            &json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string(),
            &[],
        );
    }

    /// The directory that pods see as `/shared`, and in which commands run.
    pub fn shared(&self) -> std::path::PathBuf {
        let directory = self.0.kubeconfig().with_file_name("shared");
        std::fs::create_dir_all(&directory).unwrap();
        directory
    }

    /// The run must break a promise with `promise` in its name, and say all of `reasons` about it.
    pub fn fails(&self, fault: &str, flags: &[&str], promise: &str, reasons: &[&str]) {
        let scenario = self
            .0
            .file("scenario.yaml", &format!("{{rest: 5s, faults: [{{{fault}}}]}}"));
        let (code, said) = self.run(&[&["--scenario", &scenario.to_string_lossy()], flags].concat());
        assert_eq!(code, Some(1), "{said}");
        let report: Value =
            serde_json::from_slice(&std::fs::read(self.shared().join("chaos-report/report.json")).unwrap())
                .unwrap();
        let is_right = |found: &Value| {
            let violations = found["violations"].to_string();
            found["outcome"] == "broken"
                && found["name"].to_string().contains(promise)
                && reasons.iter().all(|reason| violations.contains(reason))
        };
        assert!(
            report["promises"].as_array().unwrap().iter().any(is_right),
            "{said}"
        );
    }

    /// Each seed draws at least one fault in this time.
    pub fn passes(&self, [kinds, target]: [&str; 2], flags: &[&str]) {
        for seed in SEEDS {
            let (code, said) = self.run(
                &[
                    &[
                        "--seed", seed, "--for", "50s", "--faults", kinds, "--target", target,
                    ],
                    flags,
                ]
                .concat(),
            );
            assert_eq!(code, Some(0), "{said}");
        }
    }

    pub fn run(&self, flags: &[&str]) -> (Option<i32>, String) {
        let output = self
            .command(&[&["chaos", "run"], flags].concat())
            .output()
            .unwrap();
        let said = text(&output.stdout) + &text(&output.stderr);
        println!("{said}");
        (output.status.code(), said)
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = self.0.trireme_command(words);
        command.current_dir(self.shared()).env("HOME", self.shared());
        command
    }
}

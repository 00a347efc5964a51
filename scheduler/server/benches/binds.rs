//! Pods bound per second at 5,000 nodes by a real scheduler, API server and store, each a process of its own.
//!
//! `cargo bench -p scheduler-server --bench binds -- PATH/TO/trireme [NODES [PODS]]`. Only the `trireme` binary is
//! measured, so this client may be a debug build. Compare two binaries back to back, on an idle machine.

use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::{Namespace, Node, Pod, ServiceAccount};
use kube::api::{Api, Patch, PatchParams, PostParams, WatchEvent, WatchParams};
use kubeclient::{ClientConfig, Credentials};
use serde_json::json;
use std::path::PathBuf;
use std::pin::pin;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use support::Env;
use support::tls::Identity;
use test_ports::free_port;
use tokio::time::{Instant, sleep, timeout};

/// The number of concurrent client requests.
const CALLERS: usize = 64;
const PATIENCE: Duration = Duration::from_secs(120);
const NAMESPACE: &str = "default";

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    // cargo adds `--bench`.
    let args: Vec<String> = std::env::args()
        .skip(1)
        .filter(|arg| !arg.starts_with("--"))
        .collect();
    let Some(binary) = args.first() else {
        println!("give the path of a trireme binary to measure");
        return Ok(());
    };
    let number = |index: usize| args.get(index).map_or(Ok(5000), |arg| arg.parse::<usize>());
    let (nodes, pods) = (number(1)?, number(2)?);
    let mut plane = ControlPlane::start(binary)?;
    plane.add_nodes(nodes).await?;

    plane.add_pods("waiting", pods).await?;
    let before = plane.ticks();
    plane.start_scheduler()?;
    let (first, last) = plane.bound("waiting", pods).await?;
    report("pods that wait", pods, last - first, plane.ticks() - before);

    let (before, began) = (plane.ticks(), Instant::now());
    let (created, bound) = tokio::join!(plane.add_pods("burst", pods), plane.bound("burst", pods));
    created?;
    let (_, last) = bound?;
    report(
        "pods while they are created",
        pods,
        last - began,
        plane.ticks() - before,
    );
    Ok(())
}

fn report(what: &str, pods: usize, elapsed: Duration, ticks: u64) {
    let pods = pods as f64;
    println!(
        "{what}: {:.0} binds a second, {:.2} ms of processor time each",
        pods / elapsed.as_secs_f64(),
        // Ticks are hundredths of a second on Linux.
        ticks as f64 * 10.0 / pods
    );
}

/// A store, an API server and a scheduler, with a temporary directory.
struct ControlPlane {
    binary: PathBuf,
    directory: PathBuf,
    api: String,
    client: kube::Client,
    processes: Vec<Child>,
}

impl ControlPlane {
    fn start(binary: &str) -> anyhow::Result<Self> {
        let binary = std::fs::canonicalize(binary)?;
        let directory = std::env::temp_dir().join(format!("trireme-binds-{}", std::process::id()));
        let pki = directory.join("pki");
        let made = Command::new(&binary)
            .args(["keys", "--address", "127.0.0.1", "--pki"])
            .arg(&pki)
            .stdout(Stdio::null())
            .status()?;
        anyhow::ensure!(made.success(), "`trireme keys` failed");
        let read = |name: &str| std::fs::read_to_string(pki.join(name));
        let [store, peer, api] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        let config = ClientConfig {
            servers: vec![api.clone()],
            ca_pem: Some(read("ca.crt")?),
            credentials: Credentials::Certificate(Identity {
                cert_pem: read("admin.crt")?,
                key_pem: read("admin.key")?,
            }),
            user_agent: "binds".to_owned(),
        };
        let client = kubeclient::client(&Env::production(), &config)?;
        let mut plane = Self {
            binary,
            directory,
            api,
            client,
            processes: Vec::new(),
        };
        let data = plane.directory.join("store").to_string_lossy().into_owned();
        let [client_url, peer_url] = [&store, &peer].map(|address| format!("https://{address}"));
        let flags = [
            ("--name", "m0"),
            ("--data-dir", &data),
            ("--listen-client-urls", &client_url),
            ("--advertise-client-urls", &client_url),
            ("--listen-peer-urls", &peer_url),
            ("--initial-advertise-peer-urls", &peer_url),
            ("--initial-cluster", &format!("m0={peer_url}")),
        ];
        plane.run("kvstore", &flags)?;
        let api = plane.api.clone();
        let flags = [
            ("--address", "127.0.0.1"),
            ("--listen", &api),
            ("--store", &store),
        ];
        plane.run("apiserver", &flags)?;
        Ok(plane)
    }

    fn start_scheduler(&mut self) -> anyhow::Result<()> {
        let api = self.api.clone();
        self.run("scheduler", &[("--server", &api)])
    }

    fn run(&mut self, role: &str, flags: &[(&str, &str)]) -> anyhow::Result<()> {
        let log = std::fs::File::create(self.directory.join(format!("{role}.log")))?;
        let child = Command::new(&self.binary)
            .arg(role)
            .args(flags.iter().flat_map(|(flag, value)| [flag, value]))
            .arg("--pki")
            .arg(self.directory.join("pki"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()?;
        self.processes.push(child);
        Ok(())
    }

    /// The CPU time that all processes have used, in clock ticks.
    fn ticks(&self) -> u64 {
        self.processes.iter().map(ticks).sum()
    }

    async fn add_nodes(&self, count: usize) -> anyhow::Result<()> {
        let namespaces: Api<Namespace> = Api::all(self.client.clone());
        let deadline = Instant::now() + PATIENCE;
        while let Err(error) = namespaces.get(NAMESPACE).await {
            anyhow::ensure!(Instant::now() < deadline, "the API server isn't ready: {error}");
            sleep(Duration::from_millis(100)).await;
        }
        // No controllers run, so create the default ServiceAccount and remove the taint of new nodes here.
        let accounts: Api<ServiceAccount> = Api::namespaced(self.client.clone(), NAMESPACE);
        let account = serde_json::from_value(json!({"metadata": {"name": "default"}}))?;
        accounts.create(&PostParams::default(), &account).await?;
        let nodes: Api<Node> = Api::all(self.client.clone());
        let nodes = &nodes;
        let has = json!({"cpu": "4", "memory": "32Gi", "pods": "110"});
        let calls = (0..count).map(|index| {
            let name = format!("node-{index}");
            let node = json!({
                "metadata": {"name": name, "labels": {
                    "kubernetes.io/hostname": name, "topology.kubernetes.io/zone": format!("zone-{}", index % 3)}},
                "status": {"capacity": has, "allocatable": has, "conditions": [{"type": "Ready", "status": "True"}]},
            });
            async move {
                let node = serde_json::from_value(node)?;
                nodes.create(&PostParams::default(), &node).await?;
                let untainted = Patch::Merge(json!({"spec": {"taints": null}}));
                nodes.patch(&name, &PatchParams::default(), &untainted).await?;
                anyhow::Ok(())
            }
        });
        all(calls).await
    }

    async fn add_pods(&self, group: &str, count: usize) -> anyhow::Result<()> {
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), NAMESPACE);
        let pods = &pods;
        let calls = (0..count).map(|index| {
            let pod = json!({
                "metadata": {"name": format!("{group}-{index}"), "labels": {"group": group}},
                "spec": {"containers": [{"name": "c", "image": "example.com/app:1",
                    "resources": {"requests": {"cpu": "100m", "memory": "500Mi"}}}]},
            });
            async move {
                let pod = serde_json::from_value(pod)?;
                pods.create(&PostParams::default(), &pod).await?;
                anyhow::Ok(())
            }
        });
        all(calls).await
    }

    /// Waits until `count` pods of `group` are bound. Returns when the first and the last binding were seen.
    async fn bound(&self, group: &str, count: usize) -> anyhow::Result<(Instant, Instant)> {
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), NAMESPACE);
        let params = WatchParams::default()
            .labels(&format!("group={group}"))
            .fields("spec.nodeName!=");
        let mut events = pin!(pods.watch_metadata(&params, "0").await?);
        let (mut seen, mut first) = (0, None);
        while seen < count {
            match timeout(PATIENCE, events.next()).await? {
                Some(Ok(WatchEvent::Added(_))) => {
                    first.get_or_insert_with(Instant::now);
                    seen += 1;
                }
                Some(Ok(WatchEvent::Error(error))) => anyhow::bail!("watch failed: {}", error.message),
                Some(Err(error)) => return Err(error.into()),
                Some(Ok(_)) => {}
                None => anyhow::bail!("the watch ended after only {seen} pods were bound"),
            }
        }
        let last = Instant::now();
        Ok((first.unwrap_or(last), last))
    }
}

async fn all(calls: impl Iterator<Item = impl Future<Output = anyhow::Result<()>>>) -> anyhow::Result<()> {
    futures::stream::iter(calls)
        .buffer_unordered(CALLERS)
        .try_collect()
        .await
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // Ignore errors: the process may already have exited.
            let _ended = process.kill();
            let _ended = process.wait();
        }
        if let Err(error) = disk::remove_tree(&self.directory) {
            eprintln!("{} stays: {error}", self.directory.display());
        }
    }
}

fn ticks(process: &Child) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", process.id())).unwrap_or_default();
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    // utime and stime, fields 14 and 15 (proc_pid_stat(5)).
    let times = fields.split_whitespace().skip(11).take(2);
    times.filter_map(|field| field.parse::<u64>().ok()).sum()
}

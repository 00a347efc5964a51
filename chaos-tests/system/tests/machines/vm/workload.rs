//! Pods, Services and a NetworkPolicy that must work after each fault. kubectl runs on the router.

use anyhow::{Context as _, bail, ensure};
use std::process::Command;
use test_harness::Machine;
use test_harness::debian::network::Network;
use test_harness::host;
use test_harness::pages::GREETING;
use test_harness::wait::until;

const NODE_PORT: u16 = 30080;
const HOST_PORT: u16 = 8080;
const MANIFEST: &str = include_str!("workload.yaml");

pub struct Workload<'a> {
    network: &'a Network,
    /// The address at which kubectl reaches the API.
    pub server: String,
    /// The nodes that run the pods.
    nodes: Vec<&'static str>,
}

struct Pod {
    name: String,
    address: String,
    node_address: String,
}

impl<'a> Workload<'a> {
    /// Creates the objects, with pods on `nodes`.
    ///
    /// # Errors
    /// When the server has no kubeconfig, or rejects an object.
    pub fn create(network: &'a Network, server: &Machine, nodes: &[&'static str]) -> anyhow::Result<Self> {
        let kubeconfig = server.query("sudo cat /etc/trireme/admin.conf")?;
        std::fs::write(network.file("admin.conf"), kubeconfig)?;
        std::fs::write(network.file("workload.yaml"), MANIFEST)?;
        let workload = Self {
            network,
            server: server.address.clone(),
            nodes: nodes.to_vec(),
        };
        let label = format!("label --overwrite node {} workload=yes", nodes.join(" "));
        workload.kubectl(&label)?;
        workload.kubectl("apply -f workload.yaml")?;
        Ok(workload)
    }

    /// Runs kubectl with `arguments`, which are separated by spaces.
    ///
    /// # Errors
    /// When kubectl fails.
    pub fn kubectl(&self, arguments: &str) -> anyhow::Result<String> {
        host::output(self.command().args(arguments.split(' ')))
    }

    /// Waits until a field of a node has the value `expected`.
    ///
    /// # Errors
    /// When it keeps another value.
    pub fn wait_for_node(&self, node: &str, path: &str, expected: &str) -> anyhow::Result<()> {
        until(&format!("{path} of {node} is {expected}"), || {
            let value = self.kubectl(&format!("get node {node} -o jsonpath={{{path}}}"))?;
            ensure!(value == expected, "it is {value:?}");
            Ok(())
        })
    }

    /// Waits until all allowed connections work. Then checks once that the forbidden ones don't.
    ///
    /// # Errors
    /// When an allowed connection keeps failing, or a forbidden one works.
    pub fn check(&self) -> anyhow::Result<()> {
        let (web, strangers) = until("the pods respond", || {
            let web = self.pods("web")?;
            let strangers = self.pods("stranger")?;
            for pod in &web {
                self.connect(pod, &targets("web", &web))?;
            }
            for pod in &strangers {
                self.connect(pod, &targets("stranger", &strangers))?;
                for port in [NODE_PORT, HOST_PORT] {
                    let url = format!("http://{}:{port}/", pod.node_address);
                    host::output(
                        self.network
                            .command("curl")
                            .args(["-fso", "/dev/null", "-m", "20", &url]),
                    )
                    .with_context(|| format!("failed to get {url}"))?;
                }
            }
            Ok((web, strangers))
        })?;
        // Each attempt lasts until its timeout, so all run at once.
        std::thread::scope(|scope| {
            let mut attempts = Vec::new();
            for pod in &strangers {
                for target in targets("web", &web) {
                    let get = self.get(pod, &[target]);
                    attempts.push(scope.spawn(move || expect_no_connection(pod, get)));
                }
            }
            attempts.into_iter().try_for_each(|attempt| {
                attempt
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            })
        })?;
        println!("pods respond through their Services, and the policy holds");
        Ok(())
    }

    fn command(&self) -> Command {
        let mut kubectl = self.network.command("timeout");
        kubectl.args([
            "5m",
            "kubectl",
            "--kubeconfig=admin.conf",
            "--cache-dir=kubectl-cache",
        ]);
        kubectl.arg(format!("--server=https://{}:6443", self.server));
        kubectl
    }

    /// Returns the pods of a DaemonSet if each node has a ready one.
    fn pods(&self, app: &str) -> anyhow::Result<Vec<Pod>> {
        let list = self.kubectl(&format!("get pods -l app={app} -o json"))?;
        let list: serde_json::Value = serde_json::from_str(&list)?;
        let items = list["items"].as_array().context("the list has no items")?;
        let on = |node: &&str| {
            let pod = items.iter().find(|pod| pod["spec"]["nodeName"] == *node);
            let pod = pod.with_context(|| format!("{node} has no pod of {app}"))?;
            let status = &pod["status"];
            if status["containerStatuses"][0]["ready"] != true {
                let state = &status["containerStatuses"][0]["state"];
                bail!("the pod of {app} on {node} isn't ready: {state}");
            }
            let text = |value: &serde_json::Value| Some(value.as_str()?.to_owned());
            Ok(Pod {
                name: text(&pod["metadata"]["name"]).context("a pod has no name")?,
                address: text(&status["podIP"]).context("a pod has no address")?,
                node_address: text(&status["hostIP"]).context("a pod has no host address")?,
            })
        };
        self.nodes.iter().map(on).collect()
    }

    fn connect(&self, pod: &Pod, targets: &[&str]) -> anyhow::Result<()> {
        let (_, output) = host::attempt(&mut self.get(pod, targets));
        let responses = output.matches(GREETING).count();
        ensure!(responses == targets.len(), "from {}: {output}", pod.name);
        Ok(())
    }

    /// Returns a command that requests a page from each target in one `exec`.
    fn get(&self, pod: &Pod, targets: &[&str]) -> Command {
        let script: String = targets
            .iter()
            .map(|host| format!("get http://{host}/; "))
            .collect();
        let mut exec = self.command();
        exec.args(["exec", &pod.name, "--", "sh", "-c", &script]);
        exec
    }
}

fn expect_no_connection(pod: &Pod, mut get: Command) -> anyhow::Result<()> {
    // A failed `exec` or name lookup says nothing about the policy. A single response disproves it.
    let output = until("the forbidden connection has been tried", || {
        let (_, output) = host::attempt(&mut get);
        ensure!(
            output.contains("connection timed out") || output.contains(GREETING),
            "{output}"
        );
        Ok(output)
    })?;
    ensure!(
        !output.contains(GREETING),
        "the policy doesn't stop {}: {output}",
        pod.name
    );
    Ok(())
}

/// Returns the name of a Service and the addresses of its pods.
fn targets<'a>(service: &'a str, pods: &'a [Pod]) -> Vec<&'a str> {
    let addresses = pods.iter().map(|pod| pod.address.as_str());
    [service].into_iter().chain(addresses).collect()
}

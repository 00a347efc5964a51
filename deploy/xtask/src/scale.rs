//! Measures three servers with simulated nodes: latencies under churn, traffic to one agent, memory and disk, and the
//! loss of a server and of a zone.

mod api;
mod churn;
mod workload;

use crate::shell;
use anyhow::{Context as _, bail, ensure};
use api::Api;
use serde_json::Value;
use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

const UNRELATED_CHANGES: u32 = 1000;
const IDLE: Duration = Duration::from_secs(30);
/// How long a server stays dead. It is longer than the time after which a silent node loses its pods.
const OUTAGE: Duration = Duration::from_secs(120);
const SAMPLES: u32 = 10;
const POLL: Duration = Duration::from_secs(3);

struct Scale {
    binary: PathBuf,
    profile: String,
    kubeconfig: PathBuf,
    nodes: u32,
    pods: u32,
    /// The percentage of Deployments that have a Service.
    services: u32,
    /// Creations and deletions of pods in a second.
    rate: u32,
    /// The servers' `node-eviction-rate`.
    eviction_rate: u32,
    churn: Duration,
    patience: Duration,
}

/// Creates a cluster, prints each figure as soon as it is measured, and deletes the cluster.
///
/// # Errors
/// When a flag is invalid or a step fails.
pub fn run(arguments: &[&str]) -> anyhow::Result<()> {
    let scale = Scale::parse(arguments)?;
    ensure!(
        scale.status()?["state"] == "absent",
        "the cluster `{0}` exists; `trireme delete -p {0}` removes it",
        scale.profile
    );
    let measured = scale.measure();
    let removed = shell::output(&mut scale.trireme(&["delete"]));
    measured.and(removed.map(drop))
}

fn note(name: &str, value: impl std::fmt::Display) {
    println!("| {name} | {value} |");
}

impl Scale {
    fn parse(arguments: &[&str]) -> anyhow::Result<Self> {
        let mut scale = Self {
            binary: PathBuf::new(),
            profile: "scale".to_owned(),
            kubeconfig: std::env::temp_dir().join(format!("trireme-scale-{}", std::process::id())),
            nodes: 1000,
            pods: 30_000,
            services: 50,
            rate: 20,
            eviction_rate: 1,
            churn: Duration::from_secs(300),
            patience: Duration::from_secs(1800),
        };
        for pair in arguments.chunks(2) {
            let [flag, value] = *pair else {
                bail!("{} needs a value", pair[0]);
            };
            let number = || {
                let number = value.parse::<u32>().ok().filter(|number| *number > 0);
                number.with_context(|| format!("{flag} needs a positive number"))
            };
            match flag {
                "--binary" => scale.binary = std::path::absolute(value)?,
                "--profile" => value.clone_into(&mut scale.profile),
                "--nodes" => scale.nodes = number()?,
                "--pods" => scale.pods = number()?,
                "--services" => {
                    let percent = value.parse().ok().filter(|percent| *percent <= 100);
                    scale.services = percent.context("--services needs a percentage from 0 to 100")?;
                }
                "--rate" => scale.rate = number()?,
                "--eviction-rate" => scale.eviction_rate = number()?,
                "--seconds" => scale.churn = Duration::from_secs(number()?.into()),
                "--patience" => scale.patience = Duration::from_secs(number()?.into()),
                _ => bail!("unknown flag {flag}"),
            }
        }
        ensure!(scale.binary.is_file(), "--binary must name a build of trireme");
        ensure!(scale.nodes >= 3, "--nodes must be at least 3, one for each zone");
        Ok(scale)
    }

    fn measure(&self) -> anyhow::Result<()> {
        shell::run(&mut self.trireme(&["up", "--topology", "ha-stacked"]))?;
        self.set_eviction_rate()?;
        let api = Api::open(&self.kubeconfig)?;
        workload::create_policies_and_services(&api, self.pods, self.services)?;
        let (start, nodes) = (Instant::now(), self.nodes.to_string());
        shell::run(&mut self.trireme(&["up", "--simulated-nodes", &nodes]))?;
        note(
            &format!("`up` with {nodes} simulated nodes"),
            shell::seconds(start.elapsed()),
        );
        let start = Instant::now();
        workload::create_deployments(&api, self.pods)?;
        self.wait_for_pods(&api)?;
        note(
            &format!("{} pods created and ready", self.pods),
            shell::seconds(start.elapsed()),
        );
        let idle_rate = self.unrelated_change(&api)?;
        self.churn(&api, idle_rate)?;
        self.lose_server(&api)?;
        self.lose_zone(&api)
    }

    /// At upstream's rate of 0.1 nodes a second, the pods of a zone of 333 nodes are replaced within an hour.
    fn set_eviction_rate(&self) -> anyhow::Result<()> {
        let edit = format!("s/^\\(node-eviction-rate:\\).*/\\1 {}/", self.eviction_rate);
        for server in ["server-1", "server-2", "server-3"] {
            shell::run(&mut self.trireme(&[
                "ssh",
                server,
                "--",
                "sed",
                "-i",
                &edit,
                "/etc/trireme/server.yaml",
            ]))?;
        }
        shell::run(&mut self.trireme(&["stop"]))?;
        shell::run(&mut self.trireme(&["up"]))
    }

    /// Changes a label of a pod that is behind no Service and no policy. Returns the bytes that an idle agent receives
    /// in a second.
    fn unrelated_change(&self, api: &Api) -> anyhow::Result<f64> {
        let pod = workload::create_unrelated(api, &format!("{}1", self.zone(1)))?;
        sleep(IDLE);
        let idle_rate = self.received_during(api, 0.0, || {
            sleep(IDLE);
            Ok(())
        })? / IDLE.as_secs_f64();
        note("bytes to an idle agent in a second", format!("{idle_rate:.0}"));
        let bytes = self.received_during(api, idle_rate, || {
            for number in 0..UNRELATED_CHANGES {
                let labels = serde_json::json!({"metadata": {"labels": {"change": number.to_string()}}});
                api.send("PATCH", &pod, &labels)?;
            }
            sleep(POLL);
            Ok(())
        })?;
        let each = bytes / f64::from(UNRELATED_CHANGES);
        note(
            "bytes to one agent for an unrelated pod change, beyond idle",
            format!("{each:.1}"),
        );
        Ok(idle_rate)
    }

    fn churn(&self, api: &Api, idle_rate: f64) -> anyhow::Result<()> {
        let mut latencies = churn::Latencies::default();
        let bytes = self.received_during(api, idle_rate, || {
            std::thread::scope(|scope| {
                let sampling = scope.spawn(|| self.sample());
                latencies = churn::run(api, self.rate, self.churn)?;
                sampling.join().ok().context("failed to sample memory and disk")?
            })
        })?;
        let changes = 2.0 * latencies.writes.len() as f64;
        note(
            "pod changes in a second",
            format!("{:.1}", changes / self.churn.as_secs_f64()),
        );
        note("writes (deletions of pods)", churn::summary(latencies.writes));
        note("failed writes", latencies.failed_writes);
        note(
            "pod starts, from creation to Ready as a watch sees them",
            churn::summary(latencies.starts),
        );
        note(
            "replacements that weren't seen to start",
            latencies.missing_starts,
        );
        note(
            "bytes to one agent for a change of the churn, beyond idle",
            format!("{:.0}", bytes / changes),
        );
        self.wait_for_pods(api)
    }

    /// Prints the memory of servers and simulators, and the size of the store, at even intervals of the churn.
    fn sample(&self) -> anyhow::Result<()> {
        let start = Instant::now();
        for number in 0..=SAMPLES {
            sleep((self.churn * number / SAMPLES).saturating_sub(start.elapsed()));
            let status = self.status()?;
            let memory = |kind: &str| {
                let components = items(&status["components"]);
                let of_kind =
                    components.filter(|part| part["name"].as_str().is_some_and(|name| name.contains(kind)));
                Vec::from_iter(of_kind.map(|part| part["pid"].as_u64().map_or(0, resident_kib) >> 10))
            };
            let store =
                items(&status["cluster"]["store"]).map(|member| member["bytes"].as_u64().unwrap_or(0) >> 20);
            note(
                &format!("MiB after {} s of churn", start.elapsed().as_secs()),
                format!(
                    "servers {:?}, simulators {:?}, store {:?}",
                    memory("-server-"),
                    memory("-sim-"),
                    Vec::from_iter(store)
                ),
            );
        }
        Ok(())
    }

    fn lose_server(&self, api: &Api) -> anyhow::Result<()> {
        let before = workload::pods(api)?.0;
        shell::run(&mut self.trireme(&["fault", "kill", "server-1"]))?;
        sleep(OUTAGE);
        let after = workload::pods(api)?.0;
        note(
            "pods evicted after a server is killed",
            before.difference(&after).count(),
        );
        shell::run(&mut self.trireme(&["fault", "heal"]))?;
        self.wait_for_pods(api)
    }

    fn lose_zone(&self, api: &Api) -> anyhow::Result<()> {
        shell::run(&mut self.trireme(&["fault", "kill", "sim-1"]))?;
        let start = Instant::now();
        self.wait("the zone's nodes to be lost", || {
            Ok(self.status()?["cluster"]["simulated_nodes"]["zone-1"]["ready"] == 0)
        })?;
        note(
            "all nodes of a killed zone are not ready after",
            shell::seconds(start.elapsed()),
        );
        self.wait("the zone's pods to be replaced", || {
            Ok(workload::ready(api)? >= u64::from(self.pods) && !workload::has_pods_on(api, &self.zone(1))?)
        })?;
        note("its pods are replaced after", shell::seconds(start.elapsed()));
        Ok(())
    }

    /// Returns how the names of a zone's nodes begin.
    fn zone(&self, number: u32) -> String {
        format!("{}-sim-{number}-", self.profile)
    }

    /// Returns the bytes that a node of the second zone receives during `work`, less `idle_rate` for each second.
    fn received_during(
        &self,
        api: &Api,
        idle_rate: f64,
        work: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<f64> {
        let received = || {
            let metrics = api.text(&format!("/api/v1/nodes/{}1/proxy/metrics", self.zone(2)))?;
            let counter = metrics
                .split_whitespace()
                .last()
                .and_then(|word| word.parse::<f64>().ok());
            counter.context("the node has no counter of received bytes")
        };
        let (before, start) = (received()?, Instant::now());
        work()?;
        Ok(received()? - before - idle_rate * start.elapsed().as_secs_f64())
    }

    fn wait_for_pods(&self, api: &Api) -> anyhow::Result<()> {
        self.wait("all pods to be ready", || {
            Ok(workload::ready(api)? >= u64::from(self.pods))
        })
    }

    fn wait(&self, what: &str, is_done: impl Fn() -> anyhow::Result<bool>) -> anyhow::Result<()> {
        let start = Instant::now();
        loop {
            match is_done() {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) => eprintln!("while waiting for {what}: {error:#}"),
            }
            ensure!(start.elapsed() < self.patience, "timed out waiting for {what}");
            sleep(POLL);
        }
    }

    fn status(&self) -> anyhow::Result<Value> {
        // The exit code only says whether the cluster is healthy.
        let output = self.trireme(&["status", "-o", "json"]).output()?;
        serde_json::from_slice(&output.stdout)
            .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())
    }

    fn trireme(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command
            .args(arguments)
            .env("TRIREME_PROFILE", &self.profile)
            .env("KUBECONFIG", &self.kubeconfig);
        command
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the resident memory of a process and its descendants.
fn resident_kib(pid: u64) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let own = status.lines().find_map(|line| {
        line.strip_prefix("VmRSS:")?
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    });
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten();
    let children: String = threads
        .filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok())
        .collect();
    let children = children.split_whitespace().filter_map(|child| child.parse().ok());
    own.unwrap_or(0) + children.map(resident_kib).sum::<u64>()
}

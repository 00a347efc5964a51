//! Measures a cluster that grows by simulated nodes: latencies under churn, traffic to one agent, cores,
//! memory and disk at each size, and finally the loss of a server and of a zone.

mod api;
mod churn;
mod cluster;
mod costs;
mod latencies;
mod metrics;
mod options;
mod process;
mod report;
mod retry;
mod starts;
mod workload;

use anyhow::{Context as _, ensure};
use api::Api;
use churn::Churn;
use cluster::Cluster;
use costs::Meter;
use options::{Options, Servers, Size};
use report::{Report, note};
use serde_json::Value;
use std::thread::sleep;
use std::time::{Duration, Instant};

const UNRELATED_CHANGES: u32 = 1000;
/// How long the cluster gets to finish its work before it counts as idle.
const SETTLING_TIME: Duration = Duration::from_secs(30);
/// It covers a period of the watches' bookmarks.
const IDLE_PERIOD: Duration = Duration::from_secs(60);
/// How long a server stays dead. It is longer than the time after which a silent node loses its pods.
const OUTAGE_DURATION: Duration = Duration::from_secs(120);
const MIN_POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The pause between two polls of the pods grows with the cluster, as their cost does.
const POLL_INTERVAL_PER_POD: Duration = Duration::from_micros(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

/// Creates a cluster, reports each figure as soon as it is measured, and deletes the cluster.
///
/// # Errors
/// When a flag is invalid or a step fails.
pub fn run(arguments: &[&str]) -> anyhow::Result<()> {
    let options = Options::parse(arguments)?;
    ensure!(options.binary.is_file(), "--binary must name a build of trireme");
    let cluster = Cluster::new(&options);
    ensure!(
        cluster.status()?["state"] == "absent",
        "the cluster `{0}` exists; `trireme delete -p {0}` removes it",
        options.profile
    );
    let measured = measure(&options, &cluster, &mut Report::new(&options)?);
    measured.and(cluster.delete())
}

fn measure(options: &Options, cluster: &Cluster<'_>, report: &mut Report) -> anyhow::Result<()> {
    cluster.create()?;
    let api = &Api::open(&cluster.kubeconfig)?;
    let mut existing_pods = 0;
    for &size in &options.sizes {
        let stage = Stage {
            options,
            cluster,
            api,
            size,
        };
        report.begin_row(size)?;
        stage.grow(existing_pods, report)?;
        stage.measure(report)?;
        existing_pods = size.pods;
        if options.losses && options.sizes.last() == Some(&size) {
            if options.servers == Servers::Three {
                stage.lose_server(report)?;
            }
            stage.lose_zone(report)?;
        }
    }
    Ok(())
}

/// The cluster at one of its sizes.
struct Stage<'a> {
    options: &'a Options,
    cluster: &'a Cluster<'a>,
    api: &'a Api,
    size: Size,
}

impl Stage<'_> {
    /// Adds the nodes and pods that this size has more than the one before.
    fn grow(&self, existing_pods: u32, report: &mut Report) -> anyhow::Result<()> {
        let added = existing_pods..self.size.pods;
        workload::create_policies_and_services(self.api, &added, self.options.services)?;
        let start = Instant::now();
        let nodes = self.size.nodes.to_string();
        self.cluster.run(&["up", "--simulated-nodes", &nodes])?;
        report.time(
            "nodes_ready_s",
            &format!("`up` with {nodes} simulated nodes"),
            start.elapsed(),
        )?;
        let start = Instant::now();
        workload::create_deployments(self.api, &added)?;
        self.wait_for_pods()?;
        report.time(
            "pods_ready_s",
            &format!("{} pods created and ready", self.size.pods),
            start.elapsed(),
        )
    }

    fn measure(&self, report: &mut Report) -> anyhow::Result<()> {
        let meter = Meter::new(&self.options.profile, &self.cluster.status()?)?;
        let node = format!("{}1", self.cluster.zone(1));
        let unrelated =
            workload::create_unrelated(self.api, &format!("unrelated-{}", self.size.nodes), &node)?;
        sleep(SETTLING_TIME);
        self.wait_for_pods()?;
        let traffic = self.received_during(|| meter.idle(IDLE_PERIOD, report))?;
        let idle_rate = traffic.bytes / traffic.seconds;
        note("bytes to an idle agent in a second", format!("{idle_rate:.0}"));
        report.record("agent_idle_bytes_per_second", idle_rate)?;
        self.change_unrelated(&unrelated, idle_rate, report)?;
        self.churn(&meter, idle_rate, report)?;
        self.wait_for_pods()
    }

    /// Changes a label of a pod that is behind no Service and no policy.
    fn change_unrelated(&self, pod: &str, idle_rate: f64, report: &mut Report) -> anyhow::Result<()> {
        let traffic = self.received_during(|| {
            for number in 0..UNRELATED_CHANGES {
                let labels = serde_json::json!({"metadata": {"labels": {"change": number.to_string()}}});
                self.api.send("PATCH", pod, &labels)?;
            }
            sleep(MIN_POLL_INTERVAL);
            Ok(())
        })?;
        let each = traffic.beyond(idle_rate) / f64::from(UNRELATED_CHANGES);
        note(
            "bytes to one agent for an unrelated pod change, beyond idle",
            format!("{each:.1}"),
        );
        report.record("agent_unrelated_change_bytes", each)
    }

    fn churn(&self, meter: &Meter, idle_rate: f64, report: &mut Report) -> anyhow::Result<()> {
        let churn = Churn::prepare(self.api)?;
        let mut changes = 0.0;
        let traffic = self.received_during(|| {
            std::thread::scope(|scope| {
                let churning = scope.spawn(|| churn.run(self.api, self.options.rate, self.options.churn));
                let sampled = meter.churn(self.options.churn, report);
                if let Err(error) = &sampled {
                    eprintln!("{error:#}; the run ends after this churn");
                }
                let outcome = churning.join().ok().context("failed to delete pods")??;
                changes = outcome.changes()?;
                outcome.record(report).and(sampled)
            })
        })?;
        let each = traffic.beyond(idle_rate) / changes;
        note(
            "bytes to one agent for a change of the churn, beyond idle",
            format!("{each:.0}"),
        );
        report.record("agent_churn_change_bytes", each)
    }

    fn lose_server(&self, report: &mut Report) -> anyhow::Result<()> {
        let before = workload::running_pods(self.api)?;
        self.cluster.run(&["fault", "kill", "server-1"])?;
        sleep(OUTAGE_DURATION);
        let evicted = before.difference(&workload::running_pods(self.api)?).count();
        note("pods evicted after a server is killed", evicted);
        report.count("server_loss_evicted_pods", evicted)?;
        self.cluster.run(&["fault", "heal"])?;
        self.wait_for_pods()
    }

    fn lose_zone(&self, report: &mut Report) -> anyhow::Result<()> {
        self.cluster.run(&["fault", "kill", "sim-1"])?;
        let start = Instant::now();
        let zone = self.cluster.zone(1);
        let patience = self.options.patience;
        Self::wait("the zone's nodes to be lost", MIN_POLL_INTERVAL, patience, || {
            let ready = workload::ready_nodes(self.api, &zone)?;
            Ok((ready > 0).then(|| format!("{ready} nodes are ready")))
        })?;
        report.time(
            "zone_lost_s",
            "all nodes of a killed zone are not ready after",
            start.elapsed(),
        )?;
        // The rate of evictions alone can outlast the patience: 28 minutes for a zone of 1,667 nodes.
        let evictions = Duration::from_secs(self.size.nodes.div_ceil(3).into()) / self.options.eviction_rate;
        let patience = patience + evictions;
        Self::wait(
            "the zone's pods to be replaced",
            self.pod_poll(),
            patience,
            || match self.missing_pods()? {
                None => Ok(workload::has_pods_on(self.api, &zone)?.then(|| "it still has pods".to_owned())),
                missing => Ok(missing),
            },
        )?;
        report.time("zone_replaced_s", "its pods are replaced after", start.elapsed())
    }

    /// Returns what a node of the second zone receives during `work`.
    fn received_during(&self, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<Traffic> {
        let path = format!("/api/v1/nodes/{}1/proxy/metrics", self.cluster.zone(2));
        let received = || {
            let metrics = self.api.text(&path)?;
            let counter = metrics
                .split_whitespace()
                .last()
                .and_then(|word| word.parse::<f64>().ok());
            counter.context("the node has no counter of received bytes")
        };
        let before = received()?;
        let start = Instant::now();
        work()?;
        Ok(Traffic {
            bytes: received()? - before,
            seconds: start.elapsed().as_secs_f64(),
        })
    }

    fn wait_for_pods(&self) -> anyhow::Result<()> {
        Self::wait("all pods", self.pod_poll(), self.options.patience, || {
            self.missing_pods()
        })
    }

    fn missing_pods(&self) -> anyhow::Result<Option<String>> {
        let ready = workload::ready(self.api)?;
        let wanted = self.size.pods;
        Ok((ready < wanted).then(|| format!("{ready} of {wanted} pods are ready")))
    }

    fn pod_poll(&self) -> Duration {
        (POLL_INTERVAL_PER_POD * self.size.pods).clamp(MIN_POLL_INTERVAL, PROGRESS_INTERVAL)
    }

    /// Polls `obstacle` until it returns `None`, and prints it as the progress.
    fn wait(
        what: &str,
        pause: Duration,
        patience: Duration,
        obstacle: impl Fn() -> anyhow::Result<Option<String>>,
    ) -> anyhow::Result<()> {
        let start = Instant::now();
        let mut printed = Instant::now();
        loop {
            match obstacle() {
                Ok(None) => return Ok(()),
                Ok(Some(progress)) if printed.elapsed() >= PROGRESS_INTERVAL => {
                    println!("waiting for {what}, {} s: {progress}", start.elapsed().as_secs());
                    printed = Instant::now();
                }
                Ok(Some(_)) => {}
                Err(error) => eprintln!("while waiting for {what}: {error:#}"),
            }
            ensure!(start.elapsed() < patience, "timed out waiting for {what}");
            sleep(pause);
        }
    }
}

struct Traffic {
    bytes: f64,
    seconds: f64,
}

impl Traffic {
    /// Returns the bytes beyond those that an idle agent would have received.
    fn beyond(&self, idle_rate: f64) -> f64 {
        self.bytes - idle_rate * self.seconds
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

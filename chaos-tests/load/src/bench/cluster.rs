//! A whole control plane as it grows: Deployments with Services, on nodes that this client plays.
//!
//! No agent or container runs. One watch stands for all agents, so the figures lack the cost of
//! their watches.

use crate::bench::bound_pods::{self, Metadata};
use crate::bench::meter::Meter;
use crate::bench::objects::{self, NODES};
use crate::bench::workers::{EventLog, Events, PATIENCE, Rows};
use crate::client::{Client, MERGE, PROTOBUF, STRATEGIC};
use crate::plane::{PORT, Parts, Plane};
use crate::process::{Memory, cpu_seconds, memory_mib};
use crate::programs::Setup;
use crate::statistics::{figures, percentile_ms};
use anyhow::{Context as _, ensure};
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::num::{NonZeroU64, NonZeroUsize};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::time::sleep;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const PODS: &str = "/api/v1/pods";
const RENEWAL: Duration = Duration::from_secs(10);
/// How long no Node may change before the measurement. It is the period of upstream's node controller.
const QUIET: Duration = Duration::from_secs(5);
/// kube-apiserver closes a connection after 90 s without a request (`pkg/server/secure_serving.go` in
/// `k8s.io/apiserver`).
const MAX_IDLE: Duration = Duration::from_secs(30);
const NODE_CORES: u32 = 32;
const NODES_PER_CONNECTION: usize = 250;
const PODS_PER_NODE: usize = 110;
const REPLICAS: usize = 30;
const DEPLOYMENTS_PER_NAMESPACE: usize = 100;
/// The next Deployment waits while this many pods don't run yet.
const MAX_STARTING: usize = 3000;
/// The registrations or status reports that are sent at a time.
const CONCURRENT: usize = 50;

#[derive(Args, Serialize)]
#[group(skip)]
pub struct Options {
    /// Nodes, which renew their Leases every 10 s.
    #[arg(long, default_value = "5000")]
    nodes: NonZeroUsize,
    /// Rising numbers of pods at which to measure. Each is rounded up to whole Deployments of 30.
    #[arg(long, value_delimiter = ',', default_value = "15000")]
    pods: Vec<NonZeroUsize>,
    /// After each of them, wait this long, and then measure the idle CPU time for as long.
    /// The memory of the empty cluster is measured this long after its start.
    #[arg(long, default_value = "15")]
    idle_seconds: NonZeroU64,
    /// Run kube-scheduler and kube-controller-manager on both sides.
    #[arg(long)]
    stock_components: bool,
    /// Watch all pods in protobuf, and list them again at each number of pods.
    #[arg(long)]
    informer: bool,
}

pub async fn round(setup: &Setup<'_>, options: &Options) -> anyhow::Result<Rows> {
    let steps: Vec<_> = options
        .pods
        .iter()
        .map(|pods| pods.get().div_ceil(REPLICAS))
        .collect();
    ensure!(
        steps.is_sorted_by(|before, after| before < after),
        "--pods must rise"
    );
    let room = options.nodes.get() * PODS_PER_NODE;
    ensure!(
        steps.iter().all(|step| step * REPLICAS <= room),
        "the nodes have room for {room} pods"
    );
    let parts = if options.stock_components {
        Parts::StockComponents
    } else {
        Parts::All
    };
    let plane = Plane::start(setup, parts, PORT, &[]).await?;
    let idle = Duration::from_secs(options.idle_seconds.get());
    sleep(idle).await;
    let empty_mib = memory_mib(&plane.servers.pids(), Memory::Resident)?;
    let client = plane.account().await?;
    let connection = client.connect().await?;
    let mut running = Events::default();
    running.spawn(keep_open(connection.clone()));
    let renewals = start_nodes(&client, options.nodes.get(), &mut running).await?;
    settle(&connection, &mut running).await?;
    // The queue is full, and the run fails, only if there are more pods than were asked for.
    let (bound, to_start) = mpsc::channel(MAX_STARTING + REPLICAS);
    running.spawn(bound_pods::follow(client.connect().await?, move |pod| {
        Ok(bound.try_send(pod)?)
    }));
    let reporter = client.connect().await?;
    running.spawn(keep_open(reporter.clone()));
    running.spawn(start_pods(reporter, to_start, running.log()));
    if options.informer {
        running.spawn(inform(client.connect().await?));
    }
    let components: Vec<_> = ["scheduler", "controllers"]
        .iter()
        .filter_map(|name| plane.servers.pid(name))
        .collect();

    let mut rows = Rows::new();
    let mut deployments = 0;
    for step in steps {
        let meter = Meter::start(&plane.servers)?;
        let before = cpu_seconds(&components)?;
        renewals.take();
        for (new, number) in (deployments..step).enumerate() {
            running
                .reach((new * REPLICAS).saturating_sub(MAX_STARTING))
                .await?;
            create_application(&connection, number).await?;
        }
        let pods = (step - deployments) * REPLICAS;
        let mut measured = meter.stop(running.take(pods).await?)?;
        if options.stock_components {
            let components_cpu = (cpu_seconds(&components)? - before) * 1e6 / pods as f64;
            let servers_cpu = measured["cpu_us"] - components_cpu;
            measured.extend(figures([
                ("components_cpu_us", components_cpu),
                ("api_cpu_us", servers_cpu),
            ]));
        }
        if options.informer {
            relist(&client.connect().await?, step * REPLICAS).await?;
            measured.extend(figures([(
                "peak_mib",
                memory_mib(&plane.servers.pids(), Memory::Peak)?,
            )]));
        }
        measured.extend(figures([
            ("empty_mib", empty_mib),
            ("idle_cores", idle_cores(&plane, idle).await?),
            (
                "slowest_renewal_ms",
                percentile_ms(&mut renewals.take(), 100).max(0.0),
            ),
        ]));
        // Nothing may start or fail while the cluster is idle.
        running.take(0).await?;
        rows.push((format!("{} pods", step * REPLICAS), measured));
        deployments = step;
    }
    Ok(rows)
}

/// Reads the changes of all pods, as a stock informer does.
async fn inform(connection: Client) -> anyhow::Result<!> {
    let mut watch = connection
        .watch_as(&format!("{PODS}?watch=1&timeoutSeconds=86400"), PROTOBUF)
        .await?;
    loop {
        watch
            .next_frames()
            .await?
            .context("the informer's watch has ended")?;
    }
}

/// Fills an informer in both of its ways: with a streaming list, and with a list of any revision.
async fn relist(connection: &Client, pods: usize) -> anyhow::Result<()> {
    connection.stream_list(PODS, pods).await?;
    let path = format!("{PODS}?resourceVersion=0");
    connection
        .call(Method::GET, &path, PROTOBUF, String::new())
        .await
        .map(drop)
}

/// Sends a small request now and then, so that the server doesn't close the connection as idle.
async fn keep_open(connection: Client) -> anyhow::Result<!> {
    loop {
        sleep(MAX_IDLE).await;
        connection.get("/api/v1/namespaces/kube-system").await?;
    }
}

async fn idle_cores(plane: &Plane, interval: Duration) -> anyhow::Result<f64> {
    let pids = plane.servers.pids();
    sleep(interval).await;
    let before = cpu_seconds(&pids)?;
    sleep(interval).await;
    Ok((cpu_seconds(&pids)? - before) / interval.as_secs_f64())
}

/// Registers nodes, and returns the log of their renewals.
async fn start_nodes(client: &Client, nodes: usize, tasks: &mut Events) -> anyhow::Result<EventLog> {
    let renewals = EventLog::default();
    let connections = client.connections(nodes, NODES_PER_CONNECTION).await?;
    let register = async |number: usize| {
        connections[number]
            .ensure(NODES, &objects::node(number, NODE_CORES))
            .await?;
        connections[number].ensure(LEASES, &lease(number)).await?;
        anyhow::Ok(number)
    };
    let mut registered = stream::iter((0..nodes).map(&register)).buffer_unordered(CONCURRENT);
    while let Some(number) = registered.try_next().await? {
        tasks.spawn(renew(connections[number].clone(), number, renewals.clone()));
    }
    Ok(renewals)
}

/// Waits until all nodes take pods and the controllers have stopped changing them, so that their registration
/// doesn't count as the cost of pods.
async fn settle(connection: &Client, tasks: &mut Events) -> anyhow::Result<()> {
    let mut before = Vec::new();
    let mut fewest = usize::MAX;
    let mut progressed = Instant::now();
    loop {
        // Fails if a renewal has failed.
        tasks.reach(0).await?;
        let list: NodeList = connection.get_json(NODES).await?;
        let left = unsettled(&before, &list.items);
        if left == 0 {
            return Ok(());
        }
        if left < fewest {
            (fewest, progressed) = (left, Instant::now());
        }
        ensure!(
            progressed.elapsed() < PATIENCE,
            "{left} nodes still have a taint or keep changing"
        );
        before = list.items;
        sleep(QUIET).await;
    }
}

#[derive(Deserialize)]
struct NodeList {
    items: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    metadata: Metadata,
    #[serde(default)]
    spec: Value,
}

/// Counts the nodes that have a taint, or have changed since the list `before`.
fn unsettled(before: &[Node], now: &[Node]) -> usize {
    let known: BTreeSet<_> = before
        .iter()
        .map(|node| &node.metadata.resource_version)
        .collect();
    now.iter()
        .filter(|node| !known.contains(&node.metadata.resource_version) || !node.spec["taints"][0].is_null())
        .count()
}

async fn renew(connection: Client, number: usize, log: EventLog) -> anyhow::Result<!> {
    let path = format!("{LEASES}/{}", objects::node_name(number));
    sleep(RENEWAL.mul_f64(rand::random())).await;
    loop {
        let sent = Instant::now();
        connection.patch(&path, MERGE, lease(number).to_string()).await?;
        log.record([sent.elapsed()]);
        sleep(RENEWAL.saturating_sub(sent.elapsed())).await;
    }
}

fn lease(number: usize) -> Value {
    let name = objects::node_name(number);
    let now = format!("{:.6}", jiff::Timestamp::now());
    json!({"metadata": {"name": name}, "spec": {"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": now}})
}

/// Reports bound pods as running, and logs the latency of each report.
async fn start_pods(
    connection: Client,
    mut pods: mpsc::Receiver<Metadata>,
    log: EventLog,
) -> anyhow::Result<!> {
    let mut reports = stream::poll_fn(move |context| pods.poll_recv(context))
        .enumerate()
        .map(|(number, pod)| report_running(&connection, number, pod))
        .buffer_unordered(CONCURRENT);
    while let Some(latency) = reports.try_next().await? {
        log.record([latency]);
    }
    // The watch has failed, and its task reports why.
    std::future::pending().await
}

async fn report_running(connection: &Client, number: usize, pod: Metadata) -> anyhow::Result<Duration> {
    let path = format!("/api/v1/namespaces/{}/pods/{}/status", pod.namespace, pod.name);
    let sent = Instant::now();
    connection
        .patch(&path, STRATEGIC, objects::running(number, ""))
        .await?;
    Ok(sent.elapsed())
}

/// Creates a Deployment and its Service.
async fn create_application(connection: &Client, number: usize) -> anyhow::Result<()> {
    let namespace = format!("team-{}", number / DEPLOYMENTS_PER_NAMESPACE);
    if number.is_multiple_of(DEPLOYMENTS_PER_NAMESPACE) {
        objects::create_namespace(connection, &namespace).await?;
    }
    let name = format!("app-{number}");
    let labels = json!({"app": name});
    let template = json!({"metadata": {"labels": labels}, "spec": objects::pod("", "", "")["spec"]});
    let deployment = json!({
        "metadata": {"name": name},
        "spec": {"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": template},
    });
    connection
        .ensure(
            &format!("/apis/apps/v1/namespaces/{namespace}/deployments"),
            &deployment,
        )
        .await?;
    let service =
        json!({"metadata": {"name": name}, "spec": {"selector": labels, "ports": [{"port": 8080}]}});
    connection
        .ensure(&format!("/api/v1/namespaces/{namespace}/services"), &service)
        .await
}

#[cfg(test)]
mod tests {
    use super::{Node, Value, json, unsettled};

    fn node(version: &str, taints: Value) -> Node {
        let node = json!({"metadata": {"resourceVersion": version}, "spec": {"taints": taints}});
        serde_json::from_value(node).unwrap()
    }

    #[test]
    fn a_node_has_settled_once_it_is_unchanged_and_without_taints() {
        let tainted = [node("1", Value::Null), node("2", json!([{"key": "not-ready"}]))];
        let free = [node("1", Value::Null), node("3", json!([]))];
        assert_eq!(unsettled(&[], &free), 2);
        assert_eq!(unsettled(&tainted, &tainted), 1);
        assert_eq!(unsettled(&tainted, &free), 1);
        assert_eq!(unsettled(&free, &free), 0);
    }
}

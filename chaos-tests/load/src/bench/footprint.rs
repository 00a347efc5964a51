//! A local cluster as a user sees it: through `trireme` and `kubectl`.

use crate::bench::workers::Rows;
use crate::client::Client;
use crate::process::{Memory, children, cpu_seconds, memory_mib, written_bytes};
use crate::programs::{Programs, Setup};
use crate::statistics::{figures, percentile_ms};
use crate::status::Status;
use anyhow::{bail, ensure};
use clap::Args;
use results::Figures;
use serde::Serialize;
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::{Duration, Instant};
use test_harness::nonblocking::until;
use test_harness::world::World;

const PODS: usize = 5;

#[derive(Args, Serialize)]
#[group(skip)]
pub struct Options {
    /// How long the cluster is idle after its pods were deleted. Memory is measured at the end.
    #[arg(long, default_value = "30")]
    idle_seconds: NonZeroU64,
    /// Start three servers instead of one node.
    #[arg(long)]
    ha: bool,
}

pub async fn round(setup: &Setup<'_>, options: &Options) -> anyhow::Result<Rows> {
    let Programs::Trireme(binary) = setup.side else {
        bail!("only Trireme has local clusters");
    };
    let profile = format!("bench-{:08x}", rand::random::<u32>());
    let cluster = World::reserve(binary, &profile).await?;
    let mut rows = vec![("start".to_owned(), start(&cluster, options.ha).await?)];
    cluster.try_kubectl("delete pods,deployments --all").await?;
    until("the pods to end", async || {
        ensure!(
            cluster.try_kubectl("get pods -o name").await?.is_empty(),
            "pods are left"
        );
        Ok(())
    })
    .await?;
    let interval = Duration::from_secs(options.idle_seconds.get());
    let (before, began) = (written_bytes(&cluster.state()), Instant::now());
    rows.extend(idle(&cluster, interval).await?);
    if let Some((before, after)) = before.zip(written_bytes(&cluster.state())) {
        let members = if options.ha { 3.0 } else { 1.0 };
        let daily = (after - before) / members * 86_400.0 / began.elapsed().as_secs_f64();
        rows.push((
            "a member".to_owned(),
            figures([("written_gb_per_day", daily / 1e9)]),
        ));
    }
    Ok(rows)
}

#[derive(Default)]
struct Usage {
    cpu_seconds: f64,
    pss_mib: f64,
    anonymous_mib: f64,
}

async fn start(cluster: &World, is_ha: bool) -> anyhow::Result<Figures> {
    let started = Instant::now();
    cluster.try_trireme(if is_ha { "up --ha" } else { "up" }).await?;
    let node_ready = started.elapsed();
    cluster
        .try_kubectl("create deployment hw --image=trireme/hello:1 --port=80")
        .await?;
    cluster
        .try_kubectl("expose deployment hw --type=NodePort")
        .await?;
    let url = cluster.try_trireme("service hw --url").await?;
    until("the Service", async || greet(url.trim()).await).await?;
    let first_response = started.elapsed();
    let mut pod_starts = Vec::new();
    for number in 0..PODS {
        let started = Instant::now();
        cluster
            .try_kubectl(&format!("run pod-{number} --image=trireme/hello:1"))
            .await?;
        cluster
            .try_kubectl(&format!(
                "wait --for=condition=Ready --timeout=60s pod/pod-{number}"
            ))
            .await?;
        pod_starts.push(started.elapsed());
    }
    Ok(figures([
        ("node_ready_seconds", node_ready.as_secs_f64()),
        ("first_response_seconds", first_response.as_secs_f64()),
        ("pod_ready_ms", percentile_ms(&mut pod_starts, 50)),
    ]))
}

async fn idle(cluster: &World, interval: Duration) -> anyhow::Result<Rows> {
    // This fails if the cluster is unhealthy.
    let status: Status = serde_json::from_str(&cluster.try_trireme("status -o json").await?)?;
    let before = sample(&status);
    tokio::time::sleep(interval).await;
    let mut totals = BTreeMap::<String, Usage>::new();
    for (process, usage) in sample(&status) {
        let earlier = before.get(&process).map_or(0.0, |usage| usage.cpu_seconds);
        for row in ["all processes", process.0] {
            let total = totals.entry(row.replace(&cluster.profile, "bench")).or_default();
            total.cpu_seconds += usage.cpu_seconds - earlier;
            total.pss_mib += usage.pss_mib;
            total.anonymous_mib += usage.anonymous_mib;
        }
    }
    ensure!(totals.len() > status.components.len(), "a component has exited");
    let rows = totals.into_iter().map(|(row, total)| {
        let measured = figures([
            (
                "idle_cpu_percent",
                total.cpu_seconds * 100.0 / interval.as_secs_f64(),
            ),
            ("pss_mib", total.pss_mib),
            ("anonymous_mib", total.anonymous_mib),
        ]);
        (row, measured)
    });
    Ok(rows.collect())
}

impl Usage {
    fn read(pid: u32) -> anyhow::Result<Self> {
        Ok(Self {
            cpu_seconds: cpu_seconds(&[pid])?,
            pss_mib: memory_mib(&[pid], Memory::Proportional)?,
            anonymous_mib: memory_mib(&[pid], Memory::Anonymous)?,
        })
    }
}

/// Returns the usage by component and process. Descendants such as containerd count, unless they
/// are just exiting.
fn sample(status: &Status) -> BTreeMap<(&str, u32), Usage> {
    let mut found = BTreeMap::new();
    for component in &status.components {
        let mut pids: Vec<_> = component.pid.into_iter().collect();
        while let Some(pid) = pids.pop() {
            pids.extend(children(pid));
            found.extend(Usage::read(pid).map(|usage| ((component.name.as_str(), pid), usage)));
        }
    }
    found
}

async fn greet(url: &str) -> anyhow::Result<()> {
    let response = Client::plain(url.trim_start_matches("http://"))?.get("/").await?;
    let response = String::from_utf8_lossy(&response);
    ensure!(response.contains("Hello"), "unexpected response: {response}");
    Ok(())
}

//! A local cluster with one node as a user sees it: through `trireme` and `kubectl`.

use crate::bench::workers::{Rows, until};
use crate::process::{Memory, cpu_seconds, figures, memory_mib, percentile_ms};
use crate::servers::{Programs, Setup, output};
use anyhow::{bail, ensure};
use clap::Args;
use results::Figures;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;

const PODS: usize = 5;

#[derive(Args, Serialize)]
#[group(skip)]
pub struct Options {
    /// How long the cluster is idle after its pods were deleted. Memory is measured at the end.
    #[arg(long, default_value = "30")]
    idle_seconds: NonZeroU64,
}

pub async fn round(setup: &Setup<'_>, options: &Options) -> anyhow::Result<Rows> {
    let Programs::Trireme(binary) = setup.side else {
        bail!("only Trireme has local clusters");
    };
    let cluster = Cluster {
        binary,
        // The name is random, so that the cluster that is deleted in the end isn't one of the user's.
        profile: format!("bench-{:08x}", rand::random::<u32>()),
        directory: tempfile::tempdir_in(setup.directory)?,
    };
    let mut rows = vec![("start".to_owned(), cluster.start().await?)];
    cluster.kubectl("delete pods,deployments --all").await?;
    until("the pods to end", async || {
        ensure!(
            cluster.kubectl("get pods -o name").await?.is_empty(),
            "pods are left"
        );
        Ok(())
    })
    .await?;
    rows.extend(
        cluster
            .idle(Duration::from_secs(options.idle_seconds.get()))
            .await?,
    );
    Ok(rows)
}

/// Dropping it deletes the cluster.
struct Cluster<'a> {
    binary: &'a Path,
    profile: String,
    directory: tempfile::TempDir,
}

#[derive(Deserialize)]
struct Status {
    components: Vec<Component>,
}

#[derive(Deserialize)]
struct Component {
    name: String,
    pid: u32,
}

#[derive(Default)]
struct Usage {
    cpu_seconds: f64,
    pss_mib: f64,
    anonymous_mib: f64,
}

impl Cluster<'_> {
    async fn start(&self) -> anyhow::Result<Figures> {
        let started = Instant::now();
        self.trireme("up").await?;
        let node_ready = started.elapsed();
        self.kubectl("create deployment hw --image=trireme/hello:1 --port=80")
            .await?;
        self.kubectl("expose deployment hw --type=NodePort").await?;
        let url = self.trireme("service hw --url").await?;
        until("the Service", async || greet(url.trim()).await).await?;
        let first_response = started.elapsed();
        let mut pod_starts = Vec::new();
        for number in 0..PODS {
            let started = Instant::now();
            self.kubectl(&format!("run pod-{number} --image=trireme/hello:1"))
                .await?;
            self.kubectl(&format!(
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

    async fn idle(&self, interval: Duration) -> anyhow::Result<Rows> {
        let status: Status = serde_json::from_str(&self.trireme("status -o json").await?)?;
        let before = sample(&status);
        tokio::time::sleep(interval).await;
        let mut totals = BTreeMap::<String, Usage>::new();
        for (process, usage) in sample(&status) {
            let earlier = before.get(&process).map_or(0.0, |usage| usage.cpu_seconds);
            for row in ["all processes", process.0] {
                let total = totals.entry(row.replace(&self.profile, "bench")).or_default();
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

    async fn trireme(&self, line: &str) -> anyhow::Result<String> {
        output(&mut self.command(self.binary, line)).await
    }

    async fn kubectl(&self, line: &str) -> anyhow::Result<String> {
        output(&mut self.command(Path::new("kubectl"), line)).await
    }

    fn command(&self, program: &Path, line: &str) -> Command {
        let mut command = Command::new(program);
        command
            .args(line.split(' '))
            .env("TRIREME_PROFILE", &self.profile)
            .env("KUBECONFIG", self.directory.path().join("kubeconfig"));
        command
    }
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        let mut delete = self
            .command(self.binary, &format!("delete -p {}", self.profile))
            .into_std();
        if !delete
            .stdout(std::io::stderr())
            .status()
            .is_ok_and(|status| status.success())
        {
            eprintln!("failed to delete the cluster {}", self.profile);
        }
    }
}

impl Usage {
    fn of(pid: u32) -> anyhow::Result<Self> {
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
        let mut pids = vec![component.pid];
        while let Some(pid) = pids.pop() {
            pids.extend(children(pid));
            found.extend(Usage::of(pid).map(|usage| ((component.name.as_str(), pid), usage)));
        }
    }
    found
}

fn children(pid: u32) -> Vec<u32> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten();
    let listed: String = threads
        .flat_map(|thread| std::fs::read_to_string(thread.path().join("children")))
        .collect();
    listed.split_whitespace().flat_map(str::parse::<u32>).collect()
}

async fn greet(url: &str) -> anyhow::Result<()> {
    let mut stream = tokio::net::TcpStream::connect(url.trim_start_matches("http://")).await?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    ensure!(response.contains("Hello"), "unexpected response: {response}");
    Ok(())
}

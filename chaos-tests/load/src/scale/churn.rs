//! Deletes pods at a steady rate, and times the deletions and the starts of their replacements.

use super::api::Api;
use super::latencies::{self, Timing};
use super::report::{Report, note};
use super::starts::Starts;
use super::workload;
use rand::seq::SliceRandom as _;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// How long the last replacements get to start.
const LAST_START_TIMEOUT: Duration = Duration::from_secs(20);

pub struct Churn {
    /// The paths of the pods, in the order of their deletion. Their replacements follow.
    pods: Vec<String>,
    version: String,
}

pub struct Outcome {
    duration: Duration,
    writes: Vec<Timing>,
    succeeded: usize,
    starts: Starts,
}

impl Churn {
    /// Lists the pods, which shouldn't count as a cost of the churn.
    pub async fn prepare(api: &Api) -> anyhow::Result<Self> {
        let mut pods: Vec<_> = workload::running_pods(api).await?.into_iter().collect();
        pods.shuffle(&mut rand::rng());
        let version = workload::version(api).await?;
        Ok(Self { pods, version })
    }

    /// Causes `rate` changes in a second. A deletion and the creation that follows it are two changes.
    pub async fn run(self, api: Api, rate: u32, duration: Duration) -> anyhow::Result<Outcome> {
        // The queue never has more entries than the cluster has pods.
        let (ready, mut pods) = mpsc::unbounded_channel();
        self.pods.into_iter().try_for_each(|pod| ready.send(pod))?;
        let origin = Instant::now();
        let watcher = api.clone();
        let starts = tokio::spawn(async move {
            Starts::watch(
                &watcher,
                self.version,
                origin,
                duration + LAST_START_TIMEOUT,
                &ready,
            )
            .await
        });
        let mut writes = JoinSet::new();
        for time in (0..).map(|number| Duration::from_secs(2) * number / rate) {
            if origin.elapsed().max(time) >= duration {
                break;
            }
            let Some(pod) = pods.recv().await else { break };
            tokio::time::sleep(time.saturating_sub(origin.elapsed())).await;
            // Each write has its own task, so that a slow one doesn't lower the rate.
            writes.spawn(delete(api.clone(), pod, origin));
        }
        let writes = writes.join_all().await;
        Ok(Outcome {
            duration,
            succeeded: writes.iter().filter(|(_, is_ok)| *is_ok).count(),
            writes: writes.into_iter().map(|(timing, _)| timing).collect(),
            starts: starts.await?,
        })
    }
}

/// Returns the timing of the deletion, and whether it succeeded.
async fn delete(api: Api, pod: String, origin: Instant) -> (Timing, bool) {
    let began = origin.elapsed();
    let result = api.client.delete(&pod).await;
    let took = origin.elapsed().saturating_sub(began);
    if let Err(error) = &result {
        eprintln!("failed to delete a pod: {error:#}");
    }
    (Timing { began, took }, result.is_ok())
}

impl Outcome {
    pub fn changes(&self) -> anyhow::Result<f64> {
        Ok(u32::try_from(self.succeeded + self.starts.created)?.into())
    }

    pub fn record(&self, report: &mut Report) -> anyhow::Result<()> {
        let rate = self.changes()? / self.duration.as_secs_f64();
        let failed = self.writes.len() - self.succeeded;
        let missing = self.succeeded.saturating_sub(self.starts.ready);
        note("pod changes in a second", format!("{rate:.1}"));
        note("writes (deletions of pods)", latencies::text(&self.writes));
        note("failed writes", failed);
        note(
            "pod starts, from creation to Ready as a watch sees them",
            latencies::text(&self.starts.timings),
        );
        note("replacements that weren't seen to start", missing);
        report.record("changes_per_second", rate)?;
        for (kind, timings) in [("write", &self.writes), ("start", &self.starts.timings)] {
            report.count(&format!("{kind}s"), timings.len())?;
            for (figure, time) in latencies::summary(timings, self.duration).into_iter().flatten() {
                report.record(&format!("{kind}_{figure}_ms"), time.as_secs_f64() * 1e3)?;
            }
        }
        report.count("failed_writes", failed)?;
        report.count("missing_starts", missing)?;
        report.count("watch_resumptions", self.starts.resumptions)
    }
}

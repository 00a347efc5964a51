//! Deletes pods at a steady rate, and times the deletions and the starts of their replacements.

use super::api::Api;
use super::latencies::{self, Timing};
use super::report::{Report, note};
use super::starts::Starts;
use super::workload;
use anyhow::Context as _;
use serde_json::json;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::mpsc;
use std::time::{Duration, Instant};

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
    pub fn prepare(api: &Api) -> anyhow::Result<Self> {
        let mut pods = Vec::from_iter(workload::running_pods(api)?);
        let order = RandomState::new();
        pods.sort_by_cached_key(|pod| order.hash_one(pod));
        let version = workload::version(api)?;
        Ok(Self { pods, version })
    }

    /// Causes `rate` changes in a second. A deletion and the creation that follows it are two changes.
    pub fn run(self, api: &Api, rate: u32, duration: Duration) -> anyhow::Result<Outcome> {
        let Self { pods, version } = self;
        let (ready, replacements) = mpsc::channel();
        let (written, writes) = mpsc::channel();
        let origin = Instant::now();
        let starts = std::thread::scope(|scope| {
            let watching = scope
                .spawn(move || Starts::watch(api, version, origin, duration + LAST_START_TIMEOUT, &ready));
            let times = (0..).map(|number| Duration::from_secs(2) * number / rate);
            for (time, pod) in times
                .take_while(|time| origin.elapsed().max(*time) < duration)
                .zip(pods.into_iter().chain(&replacements))
            {
                std::thread::sleep(time.saturating_sub(origin.elapsed()));
                // Each write has its own thread, so that a slow one doesn't lower the rate. Without a handle,
                // a thread is freed when it ends, so the timeout of a request bounds their number.
                let written = written.clone();
                scope.spawn(move || {
                    let _received = written.send(delete(api, &pod, origin));
                });
            }
            watching.join().ok().context("failed to watch the pods")
        })?;
        let writes: Vec<_> = writes.try_iter().collect();
        Ok(Outcome {
            duration,
            succeeded: writes.iter().filter(|(_, is_ok)| *is_ok).count(),
            writes: writes.into_iter().map(|(timing, _)| timing).collect(),
            starts,
        })
    }
}

/// Returns the timing of the deletion, and whether it succeeded.
fn delete(api: &Api, pod: &str, origin: Instant) -> (Timing, bool) {
    let began = origin.elapsed();
    let result = api.send_once(
        "DELETE",
        pod,
        &json!({"apiVersion": "v1", "kind": "DeleteOptions"}),
    );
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

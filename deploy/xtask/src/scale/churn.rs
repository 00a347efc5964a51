//! Deletes pods at a steady rate, and times the deletions and the starts of their replacements.

use super::api::{Api, JSON};
use super::{items, workload};
use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::io::BufRead;
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// How long the last replacements get to start.
const TAIL: Duration = Duration::from_secs(20);

#[derive(Default)]
pub struct Latencies {
    pub writes: Vec<Duration>,
    pub failed_writes: usize,
    pub starts: Vec<Duration>,
    pub missing_starts: usize,
}

/// Causes `rate` changes in a second. A deletion and the creation that follows it are two changes.
pub fn run(api: &Api, rate: u32, duration: Duration) -> anyhow::Result<Latencies> {
    let (pods, version) = workload::pods(api)?;
    let (mut pods, order) = (Vec::from_iter(pods), RandomState::new());
    pods.sort_by_cached_key(|pod| order.hash_one(pod));
    let seconds = (duration + TAIL).as_secs();
    let path = format!(
        "{}&watch=true&resourceVersion={version}&timeoutSeconds={seconds}",
        workload::PODS
    );
    let events = api.request("GET", &path, JSON, "")?;
    let ((started, replacements), (written, writes)) = (mpsc::channel(), mpsc::channel());
    let starts = std::thread::scope(|scope| {
        let watching = scope.spawn(move || time_starts(events, &started));
        let start = Instant::now();
        let times = (0..).map(|number| Duration::from_secs(2) * number / rate);
        for (time, pod) in times
            .take_while(|time| *time < duration)
            .zip(pods.into_iter().chain(&replacements))
        {
            std::thread::sleep(time.saturating_sub(start.elapsed()));
            // Each write has its own thread, so that a slow one doesn't lower the rate.
            let written = written.clone();
            scope.spawn(move || {
                let start = Instant::now();
                let result = api.send(
                    "DELETE",
                    &pod,
                    &json!({"apiVersion": "v1", "kind": "DeleteOptions"}),
                );
                let _received = written.send((start.elapsed(), result.is_ok()));
            });
        }
        watching.join().ok().context("failed to watch the pods")?
    })?;
    let writes = Vec::from_iter(writes.try_iter());
    let succeeded = writes.iter().filter(|(_, is_ok)| *is_ok).count();
    Ok(Latencies {
        failed_writes: writes.len() - succeeded,
        writes: writes.into_iter().map(|(time, _)| time).collect(),
        missing_starts: succeeded.saturating_sub(starts.len()),
        starts,
    })
}

/// Reads a watch to its end. Returns how long each new pod took to become ready, and sends its path to `started`.
fn time_starts(events: impl BufRead, started: &mpsc::Sender<String>) -> anyhow::Result<Vec<Duration>> {
    let (mut pending, mut times) = (BTreeMap::new(), Vec::new());
    for line in events.lines() {
        let event: Value = serde_json::from_str(&line?)?;
        let (pod, path) = (&event["object"], workload::path_of(&event["object"]));
        ensure!(event["type"] != "ERROR", "the watch of pods failed: {pod}");
        if event["type"] == "ADDED" {
            pending.insert(path.clone(), Instant::now());
        }
        let is_ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
        if items(&pod["status"]["conditions"]).any(is_ready)
            && let Some(created) = pending.remove(&path)
        {
            times.push(created.elapsed());
            let _received = started.send(path);
        }
    }
    Ok(times)
}

pub fn summary(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    let percentile = |percent: usize| {
        let rank = (times.len() * percent).div_ceil(100).saturating_sub(1);
        times.get(rank).map_or(0, Duration::as_millis)
    };
    format!(
        "p50 {} ms, p99 {} ms, longest {} ms of {}",
        percentile(50),
        percentile(99),
        percentile(100),
        times.len()
    )
}

#[cfg(test)]
mod tests {
    use super::{Duration, summary};

    #[test]
    fn a_percentile_is_the_nearest_rank() {
        let times = (1..=200).rev().map(Duration::from_millis).collect();
        assert_eq!(summary(times), "p50 100 ms, p99 198 ms, longest 200 ms of 200");
    }
}

//! Times the starts of pods, from their creation to Ready as a watch sees them.

use super::api::Api;
use super::latencies::Timing;
use super::{items, workload};
use crate::client::TIMEOUT;
use anyhow::bail;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::{sleep, timeout};

const RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Default)]
pub struct Starts {
    /// A pod that wasn't seen to be ready counts with the time for which it was watched.
    pub timings: Vec<Timing>,
    /// How many new pods became ready.
    pub ready: usize,
    /// How many creations the watch has seen.
    pub created: usize,
    /// How often the watch had to be opened again. Events arrive together then, so starts may seem too short.
    pub resumptions: usize,
    /// The resource version from which the watch resumes, unless it has expired.
    version: Option<String>,
    /// When each pod that isn't ready yet was created.
    pending: BTreeMap<String, Duration>,
}

impl Starts {
    /// Watches from `version` until `duration` after `start`.
    /// Sends the path of each started pod to `started`.
    pub async fn watch(
        api: &Api,
        version: String,
        start: Instant,
        duration: Duration,
        started: &UnboundedSender<String>,
    ) -> Self {
        let mut starts = Self {
            version: Some(version),
            ..Self::default()
        };
        loop {
            if let Err(error) = starts.follow(api, start, duration, started).await {
                eprintln!("failed to watch the pods: {error:#}");
            }
            if start.elapsed() >= duration {
                starts.end_pending(start.elapsed());
                return starts;
            }
            starts.resumptions += 1;
            sleep(RETRY_DELAY).await;
        }
    }

    fn end_pending(&mut self, now: Duration) {
        for began in std::mem::take(&mut self.pending).into_values() {
            let took = now.saturating_sub(began);
            self.timings.push(Timing { began, took });
        }
    }

    /// Reads one watch to its end.
    async fn follow(
        &mut self,
        api: &Api,
        start: Instant,
        duration: Duration,
        started: &UnboundedSender<String>,
    ) -> anyhow::Result<()> {
        let version = match &self.version {
            Some(version) => version.clone(),
            None => workload::version(api).await?,
        };
        let seconds = duration.saturating_sub(start.elapsed()).as_secs() + 1;
        let path = format!(
            "{}&watch=true&allowWatchBookmarks=true&resourceVersion={version}&timeoutSeconds={seconds}",
            workload::PODS
        );
        let mut watch = api.client.watch(&path).await?;
        while let Some(events) = timeout(TIMEOUT, watch.next()).await?? {
            for event in events {
                if let Some(pod) = self.observe(&event, start.elapsed())? {
                    let _received = started.send(pod);
                }
            }
        }
        Ok(())
    }

    /// Returns the path of the event's pod if that is new and has become ready.
    fn observe(&mut self, event: &Value, now: Duration) -> anyhow::Result<Option<String>> {
        let object = &event["object"];
        if event["type"] == "ERROR" {
            if object["code"] == 410 {
                // The starts in the gap count as missing.
                self.version = None;
                self.end_pending(now);
            }
            bail!("{object}");
        }
        self.version = object["metadata"]["resourceVersion"].as_str().map(str::to_owned);
        let path = workload::pod_path(object);
        if event["type"] == "ADDED" {
            self.created += 1;
            self.pending.insert(path.clone(), now);
        }
        let is_ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
        if items(&object["status"]["conditions"]).any(is_ready)
            && let Some(began) = self.pending.remove(&path)
        {
            let took = now.saturating_sub(began);
            self.timings.push(Timing { began, took });
            self.ready += 1;
            return Ok(Some(path));
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Starts, Timing};
    use serde_json::json;

    #[test]
    fn a_new_pod_is_timed_once() {
        let mut starts = Starts::default();
        for (second, kind, ready) in [
            (1, "ADDED", "False"),
            (3, "MODIFIED", "True"),
            (9, "MODIFIED", "True"),
        ] {
            let event = json!({"type": kind, "object": {"metadata": {"namespace": "a", "name": "b"},
                "status": {"conditions": [{"type": "Ready", "status": ready}]}}});
            starts.observe(&event, Duration::from_secs(second)).unwrap();
        }
        let [began, took] = [1, 2].map(Duration::from_secs);
        assert_eq!(starts.timings, [Timing { began, took }]);
    }

    #[test]
    fn a_watch_resumes_from_its_last_version_unless_that_has_expired() {
        let mut starts = Starts::default();
        let bookmark = json!({"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": "7"}}});
        starts.observe(&bookmark, Duration::ZERO).unwrap();
        for (code, version) in [(500, Some("7")), (410, None)] {
            let error = json!({"type": "ERROR", "object": {"code": code}});
            assert!(starts.observe(&error, Duration::ZERO).is_err());
            assert_eq!(starts.version.as_deref(), version);
        }
    }

    #[test]
    fn a_pending_pod_is_timed_until_the_end() {
        let mut starts = Starts::default();
        let [began, took] = [1, 8].map(Duration::from_secs);
        starts.observe(&json!({"type": "ADDED"}), began).unwrap();
        starts.end_pending(began + took);
        assert_eq!(starts.timings, [Timing { began, took }]);
        assert_eq!((starts.created, starts.ready), (1, 0));
    }
}

//! Saves the logs of the application's pods, because in CI the cluster is gone when somebody reads the report.

use anyhow::Context as _;
use chaos_engine::{Life, Phase, PodIdentity, Roster};
use chaos_oracles::fields::{items, text};
use futures::{AsyncReadExt as _, StreamExt as _};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, LogParams};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;
use trireme_host::{files, requests};

/// The directory below that of the reports.
pub const DIRECTORY: &str = "pod-logs";
const MAX_PODS: usize = 60;
const MAX_FILES: usize = 200;
const MAX_LINES: i64 = 2000;
const MAX_BYTES: usize = 256 << 10;
const PARALLEL_PODS: usize = 8;
/// A node may be down, so all logs together get this time.
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);

/// Cheap to clone.
#[derive(Clone)]
pub struct PodLogs {
    client: kube::Client,
    /// The end of each log, by the name of its file.
    texts: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
    followers: Arc<Mutex<JoinSet<()>>>,
}

impl PodLogs {
    pub fn new(client: kube::Client) -> Self {
        Self {
            client,
            texts: Arc::default(),
            followers: Arc::default(),
        }
    }

    /// Reads the logs of a pod that is being deleted, until they end.
    pub fn follow(&self, pod: &PodIdentity, object: &Value) {
        let mut followers = self.followers.lock();
        // Those that have ended count too, so that deleted pods leave room for the others.
        if followers.len() < MAX_PODS && !pod.is_of_system() {
            let reader = self.reader(pod);
            let containers = containers(object);
            followers.spawn(async move { reader.read_all(&containers, true).await });
        }
    }

    /// Reads the logs of the pods that still exist.
    pub async fn fetch(&self, roster: &Roster) {
        let exists = |life: &&Life| {
            life.state(Duration::MAX)
                .is_some_and(|state| state.phase != Phase::Gone)
        };
        let mut pods: Vec<_> = roster.notable(usize::MAX).into_iter().filter(exists).collect();
        pods.sort_by_key(|life| life.states.len() == 1);
        pods.truncate(MAX_PODS);
        let reading = futures::stream::iter(pods).for_each_concurrent(PARALLEL_PODS, |life| async {
            let reader = self.reader(&life.pod);
            let object = requests::bounded(reader.api.get(&life.pod.name)).await;
            if let Some(object) = object.ok().and_then(|object| serde_json::to_value(object).ok()) {
                reader.read_all(&containers(&object), false).await;
            }
        });
        let _the_rest_is_left_out = timeout(FETCH_TIMEOUT, reading).await;
    }

    /// Writes what has been read, and returns the number of files.
    pub fn save(&self, reports: &Path) -> anyhow::Result<usize> {
        let directory = reports.join(DIRECTORY);
        let texts = self.texts.lock();
        for (file, text) in &*texts {
            std::fs::create_dir_all(&directory)
                .with_context(|| format!("failed to create {}", directory.display()))?;
            // Logs may have secrets, also those of other namespaces.
            files::write(&directory.join(file), text, files::SECRET)?;
        }
        Ok(texts.len())
    }

    fn reader(&self, pod: &PodIdentity) -> Reader {
        Reader {
            api: Api::namespaced(self.client.clone(), &pod.namespace),
            pod: pod.clone(),
            texts: Arc::clone(&self.texts),
        }
    }
}

/// Removes the logs of an earlier test.
pub fn remove(reports: &Path) -> anyhow::Result<()> {
    let entries = std::fs::read_dir(reports.join(DIRECTORY))
        .into_iter()
        .flatten()
        .flatten();
    let mut logs = entries
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|end| end == "log"));
    logs.try_for_each(|path| files::remove(&path))
}

/// Returns the name of each container, and whether it has had a previous run.
fn containers(pod: &Value) -> Vec<(String, bool)> {
    let statuses = items(pod, "/status/initContainerStatuses")
        .iter()
        .chain(items(pod, "/status/containerStatuses"));
    let describe = |status: &Value| {
        (
            text(status, "/name").to_owned(),
            status["lastState"]["terminated"].is_object(),
        )
    };
    statuses.map(describe).collect()
}

struct Reader {
    api: Api<Pod>,
    pod: PodIdentity,
    texts: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
}

impl Reader {
    async fn read_all(&self, containers: &[(String, bool)], follows: bool) {
        let mut reads = Vec::new();
        for (container, has_previous) in containers {
            reads.push(self.read(container, false, follows));
            reads.extend(has_previous.then(|| self.read(container, true, false)));
        }
        // A log may be gone or out of reach, and the others are still of use.
        futures::future::join_all(reads).await;
    }

    async fn read(&self, container: &str, previous: bool, follow: bool) -> Option<()> {
        let parameters = LogParams {
            container: Some(container.to_owned()),
            follow,
            previous,
            tail_lines: Some(MAX_LINES),
            timestamps: true,
            ..LogParams::default()
        };
        let PodIdentity {
            namespace, name, uid, ..
        } = &self.pod;
        let mut stream = Box::pin(self.api.log_stream(name, &parameters).await.ok()?);
        // The successor of a StatefulSet's pod has the same name. A file's name has at most 255 bytes.
        let suffix = if previous { ".previous" } else { "" };
        let file = format!("{namespace}_{name:.90}_{uid:.8}_{container}{suffix}.log");
        self.texts.lock().remove(&file);
        let mut buffer = vec![0; 16 << 10];
        while let length @ 1.. = stream.read(&mut buffer).await.ok()? {
            let mut texts = self.texts.lock();
            if texts.len() >= MAX_FILES && !texts.contains_key(&file) {
                break;
            }
            let text = texts.entry(file.clone()).or_default();
            text.extend(&buffer[..length]);
            text.drain(..text.len().saturating_sub(MAX_BYTES));
        }
        Some(())
    }
}

//! Tracks the objects that made the scheduler panic. They are skipped, so that other pods are still scheduled.

use kubeclient::{Change, Changes};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A pod that caused a panic is retried after this time, because another object may have been at fault. The
/// delay is long because each panic forces a relist of all objects.
const SKIP_DURATION: Duration = Duration::from_secs(300);

/// The object that the scheduler is processing, which is blamed if the scheduler panics.
pub(super) enum Subject {
    /// The scheduler is adding this version of an object to its cache.
    Change {
        key: String,
        uid: Option<String>,
        version: Option<String>,
    },
    /// The scheduler is scheduling or binding this pod.
    Pod { key: String, uid: String },
}

impl Subject {
    pub(super) fn pod(pod: &scheduler_core::PodInfo) -> Self {
        Self::Pod {
            key: pod.key.clone(),
            uid: pod.uid.clone(),
        }
    }
}

#[derive(Default)]
pub(super) struct Suspects {
    pub(super) current: Option<Subject>,
    /// The resourceVersion to skip for each object, by uid.
    versions: BTreeMap<Option<String>, Option<String>>,
    /// When each pod caused a panic, by uid.
    pods: BTreeMap<String, Instant>,
}

impl Suspects {
    /// Returns the next change that isn't known to cause a panic, and records its object as the one being processed.
    pub(super) fn next<K: kube::Resource>(&mut self, changes: &mut Changes<K>) -> Option<Change<K>> {
        self.current = None;
        loop {
            let change = changes.try_recv()?;
            if let Some(metadata) = change.new.as_deref().map(K::meta) {
                if self.versions.get(&metadata.uid) == Some(&metadata.resource_version) {
                    continue;
                }
                self.current = Some(Subject::Change {
                    key: change.key.clone(),
                    uid: metadata.uid.clone(),
                    version: metadata.resource_version.clone(),
                });
            }
            return Some(change);
        }
    }

    /// Records that the object being processed caused a panic, so that it is skipped.
    pub(super) fn blame(&mut self) {
        self.pods.retain(|_, since| since.elapsed() < SKIP_DURATION);
        match self.current.take() {
            Some(Subject::Change { key, uid, version }) => {
                tracing::error!(
                    object = key,
                    uid,
                    "failed to process an object; skipping it until it changes"
                );
                self.versions.insert(uid, version);
            }
            Some(Subject::Pod { key, uid }) => {
                tracing::error!(
                    pod = key,
                    "failed to schedule a pod; skipping it for {SKIP_DURATION:?}"
                );
                self.pods.insert(uid, Instant::now());
            }
            None => {}
        }
    }

    pub(super) fn has_pod(&self, uid: &str) -> bool {
        self.pods
            .get(uid)
            .is_some_and(|since| since.elapsed() < SKIP_DURATION)
    }
}

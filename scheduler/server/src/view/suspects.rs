//! Tracks the objects that made the scheduler panic.
//! They are skipped, so that other pods are still scheduled.

use kubeclient::{Change, Changes};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A pod that caused a panic is retried after this time, because another object may have been at fault. The
/// delay is long because each panic makes the scheduler build its view again.
const SKIP_DURATION: Duration = Duration::from_secs(300);

/// A version of an object. An informer keeps one allocation for as long as the object is unchanged.
type Version = Arc<dyn Send + Sync>;

/// The object that the scheduler is processing, which is blamed if the scheduler panics.
pub(crate) enum Subject {
    /// The scheduler is adding this version of an object to its cache.
    Change { key: String, version: Version },
    /// The scheduler is scheduling or binding this pod.
    Pod { key: String, uid: String },
}

impl Subject {
    pub(crate) fn pod(pod: &scheduler_core::PodInfo) -> Self {
        Self::Pod {
            key: pod.key.clone(),
            uid: pod.uid.clone(),
        }
    }
}

#[derive(Default)]
pub(crate) struct Suspects {
    pub(crate) current: Option<Subject>,
    /// The versions to skip, by address.
    versions: BTreeMap<usize, Version>,
    /// When each pod caused a panic, by uid.
    pods: BTreeMap<String, Instant>,
}

impl Suspects {
    /// Returns the next change that isn't known to cause a panic, and records its object as the
    /// one being processed.
    pub(crate) fn next<K: Send + Sync + 'static>(&mut self, changes: &mut Changes<K>) -> Option<Change<K>> {
        self.current = None;
        loop {
            let change = changes.try_recv()?;
            if let Some(new) = &change.new {
                let version: Version = new.clone();
                if self.versions.contains_key(&address(&version)) {
                    continue;
                }
                let key = change.key.clone();
                self.current = Some(Subject::Change { key, version });
            }
            return Some(change);
        }
    }

    /// Records that the object being processed caused a panic, so that it is skipped.
    pub(crate) fn blame(&mut self) {
        self.pods.retain(|_, since| since.elapsed() < SKIP_DURATION);
        self.versions.retain(|_, version| Arc::strong_count(version) > 1);
        match self.current.take() {
            Some(Subject::Change { key, version }) => {
                tracing::error!(
                    object = key,
                    "failed to process an object; skipping it until it changes"
                );
                self.versions.insert(address(&version), version);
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

    pub(crate) fn has_pod(&self, uid: &str) -> bool {
        self.pods
            .get(uid)
            .is_some_and(|since| since.elapsed() < SKIP_DURATION)
    }
}

fn address(version: &Version) -> usize {
    Arc::as_ptr(version).addr()
}

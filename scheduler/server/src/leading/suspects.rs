//! The objects on which the scheduler has panicked. They are set aside, so that all others are still scheduled.

use kubeclient::{Change, Changes};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A pod gets another attempt after this time, because the cause may have been another object. Each panic costs a list
/// of all objects.
const SET_ASIDE: Duration = Duration::from_secs(300);

/// What the scheduler is working on.
pub(super) enum Subject {
    /// It adds this version of an object to its view.
    Change {
        key: String,
        uid: Option<String>,
        version: Option<String>,
    },
    /// It schedules or binds a pod.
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
    /// By uid, the version that is left out of the view.
    versions: BTreeMap<Option<String>, Option<String>>,
    /// By uid, when a pod was set aside.
    pods: BTreeMap<String, Instant>,
}

impl Suspects {
    /// The next change that isn't known to cause a panic. It becomes the current subject.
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

    /// Sets the current subject aside after a panic.
    pub(super) fn blame(&mut self) {
        self.pods.retain(|_, since| since.elapsed() < SET_ASIDE);
        match self.current.take() {
            Some(Subject::Change { key, uid, version }) => {
                tracing::error!(
                    object = key,
                    uid,
                    "failed to process an object; it is set aside until it changes"
                );
                self.versions.insert(uid, version);
            }
            Some(Subject::Pod { key, uid }) => {
                tracing::error!(
                    pod = key,
                    "failed to schedule a pod; it is set aside for {SET_ASIDE:?}"
                );
                self.pods.insert(uid, Instant::now());
            }
            None => {}
        }
    }

    pub(super) fn has_pod(&self, uid: &str) -> bool {
        self.pods
            .get(uid)
            .is_some_and(|since| since.elapsed() < SET_ASIDE)
    }
}

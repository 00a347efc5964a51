//! Lets a refresh skip the volumes whose files would stay the same.

use crate::pod::sources::Fetched;
use nodeagent_core::PodModel;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

/// One in this many refreshes skips nothing, and so repairs the files.
/// By default, that is the kubelet's minute.
const FULL_EVERY: u32 = 3;

#[derive(Default)]
pub(super) struct Freshness {
    /// The number of refreshes since the last full one.
    refreshes: Mutex<u32>,
    /// The [`inputs`] of the files on the disk, by volume.
    written: Mutex<BTreeMap<String, u64>>,
}

impl Freshness {
    /// Counts a refresh. Returns whether it is a full one.
    pub fn begin_refresh(&self, slowdown: u32) -> bool {
        let mut refreshes = self.refreshes.lock();
        *refreshes = refreshes.saturating_add(1);
        let is_full = *refreshes >= FULL_EVERY * slowdown;
        if is_full {
            *refreshes = 0;
            self.written.lock().clear();
        }
        is_full
    }

    /// Makes the next refresh a full one.
    pub fn doubt(&self) {
        *self.refreshes.lock() = u32::MAX;
    }

    pub fn has(&self, volume: &str, inputs: u64) -> bool {
        self.written.lock().get(volume) == Some(&inputs)
    }

    pub fn note(&self, volume: &str, inputs: u64) {
        self.written.lock().insert(volume.to_owned(), inputs);
    }

    pub fn forget(&self, volume: &str) {
        self.written.lock().remove(volume);
    }
}

/// Hashes all that can change a volume's files, except for tokens.
pub(super) fn inputs(model: &PodModel, sources: &Fetched) -> u64 {
    let mut hasher = DefaultHasher::new();
    let pod = &model.pod.metadata;
    let is_granted = Arc::ptr_eq(&model.pod, &model.allocated);
    (&pod.labels, &pod.annotations, pod.generation, is_granted).hash(&mut hasher);
    let maps = sources.config_maps.iter().map(|(_, map)| &map.metadata);
    for object in maps.chain(sources.secrets.iter().map(|(_, secret)| &secret.metadata)) {
        (&object.uid, &object.resource_version).hash(&mut hasher);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::{Arc, Fetched, Freshness, PodModel, inputs};
    use serde_json::{Value, json};

    #[test]
    fn every_third_refresh_skips_nothing_and_so_does_one_after_a_doubt() {
        let freshness = Freshness::default();
        let skips = || {
            freshness.note("v", 7);
            freshness.begin_refresh(1);
            freshness.has("v", 7)
        };
        assert_eq!([skips(), skips(), skips(), skips()], [true, true, false, true]);
        freshness.doubt();
        assert!(!skips());
    }

    #[test]
    fn the_inputs_follow_the_pod_and_its_sources_but_not_its_status() {
        let of = |metadata: Value, version: &str| {
            let pod = json!({"metadata": metadata, "spec": {"containers": []}});
            let model = PodModel::new(Arc::new(serde_json::from_value(pod).expect("a pod")));
            let secret = json!({"metadata": {"resourceVersion": version}});
            let secret = Arc::new(serde_json::from_value(secret).expect("a Secret"));
            let mut sources = Fetched::default();
            sources.secrets.push(("s".to_owned(), secret));
            inputs(&model, &sources)
        };
        let first = of(json!({}), "1");
        assert_eq!(first, of(json!({"resourceVersion": "9"}), "1"));
        assert_ne!(first, of(json!({}), "2"));
        assert_ne!(first, of(json!({"generation": 2}), "1"));
        assert_ne!(first, of(json!({"labels": {"a": "b"}}), "1"));
        assert_ne!(first, of(json!({"annotations": {"a": "b"}}), "1"));
    }
}

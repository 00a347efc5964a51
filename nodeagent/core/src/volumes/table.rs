//! Tracks the state of each volume of a pod: whether it is mounted, and when to retry if it isn't.
//!
//! - A volume that can't be set up or updated reports its problem and doesn't delay others.
//! - The caller persists the volumes and restores them with [`VolumeTable::restored`], so that a restarted
//!   agent continues with the volumes of running pods.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Volume;
use nodeagent_pod_core::{PodModel, environment_files, has_files};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The delay before the first retry of a volume's setup. It doubles with each failure, up to `MAX_BACKOFF`.
const INITIAL_BACKOFF: SignedDuration = SignedDuration::from_secs(1);
const MAX_BACKOFF: SignedDuration = SignedDuration::from_secs(30);

/// A volume that is set up. This type is stored on disk, so fields may only be added, each with a default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MountedVolume {
    pub path: String,
    /// Whether the volume is a separate mount, such as a tmpfs or an image, which doesn't survive a reboot.
    #[serde(default)]
    pub in_memory: bool,
    /// The directory or device of the machine that is mounted at `path`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistent_volume: Option<String>,
    /// A supplemental group for the pod's containers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<i64>,
    /// Where the device of a block volume is bind-mounted for the pod. `path` is then a link to the device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device_map: Option<String>,
}

impl MountedVolume {
    pub fn mount_point(&self) -> &str {
        self.device_map.as_ref().unwrap_or(&self.path)
    }

    /// Where the volume's data is on the machine.
    pub fn origin(&self) -> &str {
        self.source.as_ref().unwrap_or(&self.path)
    }
}

/// Returns the volumes that a container uses. The others are never set up (`GetPodVolumeNames` in
/// `pkg/volume/util`).
pub fn used_volumes(model: &PodModel) -> impl Iterator<Item = &Volume> {
    let mut names = BTreeSet::new();
    for container in &model.containers {
        let spec = &container.spec;
        names.extend(
            spec.volume_mounts
                .iter()
                .flatten()
                .map(|mount| mount.name.clone()),
        );
        names.extend(
            spec.volume_devices
                .iter()
                .flatten()
                .map(|device| device.name.clone()),
        );
        names.extend(environment_files(container).into_iter().map(|(volume, _)| volume));
    }
    model.volumes().filter(move |volume| names.contains(&volume.name))
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct VolumeState {
    mounted: Option<MountedVolume>,
    failures: u32,
    problem: Option<String>,
    retry_at: Option<Timestamp>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeTable {
    /// The state of each volume, by name.
    states: BTreeMap<String, VolumeState>,
}

impl VolumeTable {
    pub fn restored(mounted: BTreeMap<String, MountedVolume>) -> Self {
        let state = |mounted| VolumeState {
            mounted: Some(mounted),
            ..VolumeState::default()
        };
        let states = mounted.into_iter().map(|(name, volume)| (name, state(volume)));
        Self {
            states: states.collect(),
        }
    }

    /// The volumes that are set up, by name.
    pub fn mounted(&self) -> BTreeMap<String, MountedVolume> {
        let there = self.states.iter();
        there
            .filter_map(|(name, state)| Some((name.clone(), state.mounted.clone()?)))
            .collect()
    }

    pub fn get(&self, name: &str) -> Option<&MountedVolume> {
        self.states.get(name)?.mounted.as_ref()
    }

    /// Returns the volumes to set up now: those that aren't mounted and aren't waiting for a retry.
    pub fn to_set_up<'a>(&self, model: &'a PodModel, now: Timestamp) -> Vec<&'a Volume> {
        // A retry time beyond the maximum delay means that the clock has been set back.
        let is_soon = |at: Timestamp| at > now && at.duration_since(now) <= MAX_BACKOFF;
        let waits = |volume: &Volume| {
            let state = self.states.get(&volume.name);
            state.is_some_and(|s| s.mounted.is_some() || s.retry_at.is_some_and(is_soon))
        };
        used_volumes(model).filter(|volume| !waits(volume)).collect()
    }

    /// Returns the mounted volumes whose files must be kept in sync with API objects.
    pub fn to_refresh<'a>(&self, model: &'a PodModel) -> Vec<&'a Volume> {
        let is_there = |volume: &Volume| {
            let state = self.states.get(&volume.name);
            state.is_some_and(|state| state.mounted.is_some())
        };
        model
            .volumes()
            .filter(|volume| has_files(volume) && is_there(volume))
            .collect()
    }

    pub fn set_up(&mut self, name: &str, volume: MountedVolume) {
        let state = VolumeState {
            mounted: Some(volume),
            ..VolumeState::default()
        };
        self.states.insert(name.to_owned(), state);
    }

    /// Records why a volume is missing or outdated. Returns true if this problem wasn't reported yet.
    pub fn failed(&mut self, name: &str, problem: &str, now: Timestamp) -> bool {
        let state = self.states.entry(name.to_owned()).or_default();
        let delay = (INITIAL_BACKOFF * (1 << state.failures.min(5))).min(MAX_BACKOFF);
        state.failures = state.failures.saturating_add(1);
        state.retry_at = now.checked_add(delay).ok();
        let is_new = state.problem.as_deref() != Some(problem);
        state.problem = Some(problem.to_owned());
        is_new
    }

    /// Lets the next failure of a volume count as its first.
    pub fn reset_back_off(&mut self, name: &str) {
        self.states.entry(name.to_owned()).or_default().failures = 0;
    }

    /// Returns the problem and the retry time of a volume that isn't mounted yet. `None` if all are mounted.
    pub fn missing(&self, model: &PodModel) -> Option<(String, Timestamp)> {
        let missing = used_volumes(model).filter_map(|volume| {
            let state = self.states.get(&volume.name).cloned().unwrap_or_default();
            let waiting = || format!("volume \"{}\" isn't ready", volume.name);
            let at = state.retry_at.unwrap_or(Timestamp::MIN);
            (state.mounted.is_none()).then(|| (state.problem.unwrap_or_else(waiting), at))
        });
        missing.min_by_key(|(_, at)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::{MountedVolume, VolumeTable};
    use jiff::{SignedDuration, Timestamp};
    use nodeagent_pod_core::{PodModel, is_read_only};
    use serde_json::json;
    use std::sync::Arc;

    fn model() -> PodModel {
        let container = json!({"name": "c", "volumeMounts": [{"name": "a"}, {"name": "b"}],
            "env": [{"name": "E", "valueFrom": {"fileKeyRef": {"volumeName": "work"}}}]});
        let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [container], "volumes": [
            {"name": "unused", "secret": {"secretName": "absent"}},
            {"name": "a", "configMap": {"name": "a"}},
            {"name": "b", "configMap": {"name": "b"}},
            {"name": "work", "emptyDir": {}}]}});
        PodModel::new(Arc::new(serde_json::from_value(pod).expect("a pod")))
    }

    fn at(path: &str) -> MountedVolume {
        MountedVolume {
            path: path.to_owned(),
            ..MountedVolume::default()
        }
    }

    fn names(volumes: &[&k8s_openapi::api::core::v1::Volume]) -> Vec<String> {
        volumes.iter().map(|v| v.name.clone()).collect()
    }

    #[test]
    fn a_volume_that_fails_holds_up_no_other() {
        let model = model();
        let now = Timestamp::UNIX_EPOCH;
        let mut table = VolumeTable::default();
        assert_eq!(names(&table.to_set_up(&model, now)), ["a", "b", "work"]);
        assert!(table.failed("a", "configmap \"a\" not found", now));
        table.set_up("b", at("/b"));
        table.set_up("work", at("/work"));
        let (problem, retry_at) = table.missing(&model).expect("one is missing");
        assert_eq!(problem, "configmap \"a\" not found");
        assert!(table.to_set_up(&model, now).is_empty());
        assert_eq!(names(&table.to_set_up(&model, retry_at)), ["a"]);
        // Meanwhile, the other volumes are still refreshed.
        assert_eq!(names(&table.to_refresh(&model)), ["b"]);
        assert!(
            !table.failed("a", "configmap \"a\" not found", now),
            "told already"
        );
    }

    #[test]
    fn tries_come_less_and_less_often() {
        let model = model();
        let now = Timestamp::UNIX_EPOCH;
        let mut table = VolumeTable::default();
        let mut waits = Vec::new();
        for _ in 0..7 {
            for name in ["a", "b", "work"] {
                table.failed(name, "no", now);
            }
            let (_, at) = table.missing(&model).expect("missing");
            waits.push(at.duration_since(now).as_secs());
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 30, 30]);
    }

    #[test]
    fn an_agent_that_starts_again_goes_on_with_what_is_there() {
        let model = model();
        let now = Timestamp::UNIX_EPOCH;
        let mut table = VolumeTable::default();
        for name in ["a", "b", "work"] {
            table.set_up(name, at(name));
        }
        table.failed("a", "configmap \"a\" not found", now);
        let text = serde_json::to_string(&table.mounted()).expect("text");
        let restored = VolumeTable::restored(serde_json::from_str(&text).expect("volumes"));
        assert_eq!(restored.missing(&model), None);
        assert_eq!(names(&restored.to_refresh(&model)), ["a", "b"]);
        assert!(
            restored
                .to_set_up(&model, now + SignedDuration::from_hours(1))
                .is_empty()
        );
    }

    #[test]
    fn files_of_the_api_images_and_read_only_claims_cannot_be_written_to() {
        let read_only = |source: serde_json::Value| {
            let mut volume = source;
            volume["name"] = json!("v");
            is_read_only(&serde_json::from_value(volume).expect("a volume"))
        };
        assert!(read_only(json!({"secret": {"secretName": "s"}})));
        assert!(read_only(json!({"projected": {"sources": []}})));
        assert!(read_only(json!({"image": {"reference": "i"}})));
        assert!(read_only(
            json!({"persistentVolumeClaim": {"claimName": "c", "readOnly": true}})
        ));
        assert!(!read_only(json!({"persistentVolumeClaim": {"claimName": "c"}})));
        assert!(read_only(json!({"csi": {"driver": "d", "readOnly": true}})));
        assert!(read_only(json!({"nfs": {"readOnly": true}})));
        assert!(!read_only(json!({"emptyDir": {}})));
    }
}

//! Reads the status of pods. Source: `pkg/api/v1/pod/util.go`, `pkg/controller/controller_utils.go` (1.36).

use crate::object::MetaView;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodCondition, PodStatus, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kuberules::status::POD_REJECTED;
use std::time::Duration;

pub use kuberules::status::{
    is_pod_ready as is_ready, is_pod_terminal as is_finished, pod_condition as condition,
};

pub fn status(pod: &Pod) -> Option<&PodStatus> {
    pod.status.as_ref()
}

pub fn phase(pod: &Pod) -> &str {
    status(pod)
        .and_then(|status| status.phase.as_deref())
        .unwrap_or("Pending")
}

pub fn node(pod: &Pod) -> &str {
    pod.spec
        .as_ref()
        .and_then(|spec| spec.node_name.as_deref())
        .unwrap_or_default()
}

pub fn conditions(pod: &Pod) -> &[PodCondition] {
    let conditions = status(pod).and_then(|status| status.conditions.as_deref());
    conditions.unwrap_or_default()
}

/// Why the node controller has marked a ready pod as not ready. The pod may still work.
/// The mark is the reason of its `Ready` condition, so the node's next report removes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Silence {
    /// Upstream wouldn't have noticed yet that the node is silent.
    Short,
    Long,
}

impl Silence {
    pub fn for_pod(pod: &Pod) -> Option<Self> {
        let ready = condition(pod, "Ready").filter(|ready| ready.status == "False")?;
        let reason = ready.reason.as_deref()?;
        [Self::Short, Self::Long]
            .into_iter()
            .find(|silence| silence.reason() == reason)
    }

    pub fn reason(self) -> &'static str {
        match self {
            Self::Short => "NodeStatusUnknown",
            Self::Long => "NodeNotReady",
        }
    }
}

/// The pod's conditions with a new `DisruptionTarget` condition, which replaces any earlier one.
pub fn disrupted(pod: &Pod, reason: &str, message: &str, now: Timestamp) -> Vec<PodCondition> {
    let earlier = condition(pod, "DisruptionTarget").filter(|earlier| earlier.status == "True");
    let since = earlier.and_then(|earlier| earlier.last_transition_time.clone());
    let mut conditions = conditions(pod).to_vec();
    conditions.retain(|condition| condition.type_ != "DisruptionTarget");
    conditions.push(PodCondition {
        type_: "DisruptionTarget".into(),
        status: "True".into(),
        reason: Some(reason.into()),
        message: Some(message.into()),
        last_transition_time: since.or(Some(Time(now))),
        observed_generation: pod.metadata.generation,
        ..PodCondition::default()
    });
    conditions
}

/// Whether the pod's node didn't admit it. The kubelet has many reasons for that, but its
/// messages begin alike.
pub fn is_rejected(pod: &Pod) -> bool {
    let message = status(pod).and_then(|status| status.message.as_deref());
    phase(pod) == "Failed" && message.is_some_and(|message| message.starts_with(POD_REJECTED))
}

/// Whether the pod counts towards the replicas of a workload: neither finished nor being deleted.
pub fn is_active(pod: &Pod) -> bool {
    !is_finished(pod) && !pod.metadata.is_terminating()
}

/// Whether a change concerns only a pod that was already being deleted.
pub fn was_terminating(old: Option<&Pod>, new: Option<&Pod>) -> bool {
    old.is_some_and(|old| {
        old.metadata.is_terminating() && new.is_none_or(|new| new.metadata.uid == old.metadata.uid)
    })
}

/// Whether a change leaves a new or pending pod active, but not yet ready.
pub fn is_starting(old: Option<&Pod>, new: Option<&Pod>) -> bool {
    new.is_some_and(|new| is_active(new) && !is_ready(new))
        && old.is_none_or(|old| phase(old) == "Pending" && !is_ready(old))
}

/// Whether the volume has no data that outlives its pod.
pub fn ends_with_pod(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.projected.is_some()
        || volume.downward_api.is_some()
        || volume.empty_dir.is_some()
        || volume.ephemeral.is_some()
        || volume.image.is_some()
}

/// When the pod became ready, or `None` if it isn't ready.
pub fn ready_since(pod: &Pod) -> Option<Timestamp> {
    let ready = condition(pod, "Ready").filter(|ready| ready.status == "True")?;
    Some(
        ready
            .last_transition_time
            .as_ref()
            .map_or(Timestamp::UNIX_EPOCH, |time| time.0),
    )
}

/// Whether the pod has been ready for at least `min_ready_seconds`.
pub fn is_available(pod: &Pod, min_ready_seconds: i32, now: Timestamp) -> bool {
    ready_since(pod).is_some_and(|since| {
        min_ready_seconds <= 0
            || now.duration_since(since) >= SignedDuration::from_secs(min_ready_seconds.into())
    })
}

/// How long until a ready pod becomes available; `None` if it already is, or isn't ready.
pub fn available_in(pod: &Pod, min_ready_seconds: i32, now: Timestamp) -> Option<Duration> {
    let since = ready_since(pod)?;
    let left = SignedDuration::from_secs(min_ready_seconds.into()) - now.duration_since(since);
    Duration::try_from(left).ok().filter(|left| !left.is_zero())
}

/// The total restart count of the pod's regular containers.
pub fn restarts(pod: &Pod) -> i64 {
    let containers = status(pod).and_then(|status| status.container_statuses.as_ref());
    count_restarts(containers)
}

/// The total restart count of the pod's regular and init containers.
pub fn all_restarts(pod: &Pod) -> i64 {
    restarts(pod) + count_restarts(status(pod).and_then(|status| status.init_container_statuses.as_ref()))
}

fn count_restarts(containers: Option<&Vec<ContainerStatus>>) -> i64 {
    let containers = containers.into_iter().flatten();
    containers
        .map(|container| i64::from(container.restart_count))
        .sum()
}

//! Decides whether a node takes a pod that is bound to it, and whether it grants a resize.
//!
//! A pod with `nodeName` has passed no scheduler, and a scheduler's cache may be stale. So the node applies
//! the scheduler's filters that concern one node, with the same rules from `kuberules`. Follows the admit
//! handlers of kubelet 1.36: `lifecycle/predicate.go`, `eviction`, `sysctl`, `preemption` and `allocation`.

mod fit;
mod preemption;
mod reported;
mod resize;
mod sysctls;
#[cfg(test)]
mod tests;

pub use crate::container::sysctl_name;
pub(crate) use reported::actuated;
pub use reported::allocated;
pub use resize::{ResizePending, has_same_requests, resize_order, resize_pending};

use crate::container::{QosClass, needs_app_armor, qos_class};
use crate::pod_model::is_critical;
use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kuberules::host_ports::host_ports;
use kuberules::{node_affinity, toleration};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

const OS: &str = "linux";

/// What a new pod is checked against.
#[derive(Debug, Clone, Default)]
pub struct NodeState {
    /// `None` for a static pod, which must start without an API server.
    pub node: Option<Arc<Node>>,
    /// Extended resources that aren't listed aren't checked.
    pub allocatable: BTreeMap<String, Quantity>,
    pub pressure: Vec<PressureCondition>,
    pub allowed_unsafe_sysctls: Vec<String>,
    pub has_app_armor: bool,
    /// The pods that hold resources, as those are allocated to them.
    pub staying: Vec<Arc<Pod>>,
    /// Further pods that hold resources, but were preempted or are gone from the API.
    pub leaving: Vec<Arc<Pod>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PressureCondition {
    Memory,
    Disk,
    Pids,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Verdict {
    Admit,
    /// The pod fits once the leaving pods have stopped.
    Wait,
    /// The pod is critical, and fits without the `victims`. `resource` is the first one that it lacks.
    Preempt {
        victims: Vec<Arc<Pod>>,
        resource: String,
    },
    Reject(Rejection),
}

/// The reason and message of a rejected pod's event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    pub reason: String,
    pub message: String,
}

impl PressureCondition {
    pub const ALL: [Self; 3] = [Self::Memory, Self::Disk, Self::Pids];

    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "MemoryPressure",
            Self::Disk => "DiskPressure",
            Self::Pids => "PIDPressure",
        }
    }
}

impl Rejection {
    fn new(reason: &str, why: &dyn Display) -> Self {
        Self {
            reason: reason.to_owned(),
            message: why.to_string(),
        }
    }

    pub fn unexpected(error: &dyn Display) -> Self {
        Self::new("UnexpectedAdmissionError", error)
    }
}

/// Whether the pod needs no room any more: its status shows that an agent has taken it, or it is
/// being deleted.
pub fn is_past_admission(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
        || pod.status.as_ref().is_some_and(|status| {
            status.container_statuses.is_some()
                || status.phase.as_ref().is_some_and(|phase| phase != "Pending")
        })
}

pub fn verdict(pod: &Pod, state: &NodeState) -> Verdict {
    if is_past_admission(pod) {
        // Others can write a status too, so it is no proof that the pod may have what it asks for.
        return unsupported(pod, state).map_or(Verdict::Admit, Verdict::Reject);
    }
    let rejection = under_pressure(pod, &state.pressure)
        .or_else(|| unsupported(pod, state))
        .or_else(|| os_label_mismatch(pod))
        .or_else(|| os_mismatch(pod));
    if let Some(rejection) = rejection {
        return Verdict::Reject(rejection);
    }
    let shortages = fit::shortages(pod, &state.staying, &state.allocatable);
    match (shortages.first(), failed_filter(pod, state)) {
        (Some(short), _) if !is_critical(pod) => {
            Verdict::Reject(Rejection::new(&format!("OutOf{}", short.name), short))
        }
        (_, Some(rejection)) => Verdict::Reject(rejection),
        (Some(short), None) => match preemption::victims(pod, &state.staying, &shortages) {
            Ok(victims) => Verdict::Preempt {
                victims,
                resource: short.name.clone(),
            },
            Err(rejection) => Verdict::Reject(rejection),
        },
        (None, None) if needs_room_of_leaving(pod, state) => Verdict::Wait,
        (None, None) => Verdict::Admit,
    }
}

/// Rejects a pod of another operating system. Pod Security exempts such pods from its Linux checks, so this
/// also holds for a pod that runs.
pub fn os_mismatch(pod: &Pod) -> Option<Rejection> {
    let why = "Failed to admit pod as the OS field doesn't match node OS";
    (pod.spec.as_ref()?.os.as_ref()?.name != OS).then(|| Rejection::new("PodOSNotSupported", &why))
}

fn os_label_mismatch(pod: &Pod) -> Option<Rejection> {
    let why = "Failed to admit pod as the `kubernetes.io/os` label doesn't match node label";
    let label = pod.metadata.labels.as_ref()?.get("kubernetes.io/os")?;
    (label != OS).then(|| Rejection::new("PodOSSelectorNodeLabelDoesNotMatch", &why))
}

/// Without this, the replacement of an evicted DaemonSet pod would be the next victim, for ever.
fn under_pressure(pod: &Pod, conditions: &[PressureCondition]) -> Option<Rejection> {
    let is_admitted = match conditions {
        [] => true,
        [PressureCondition::Memory] => {
            let taint = Taint {
                key: "node.kubernetes.io/memory-pressure".to_owned(),
                effect: "NoSchedule".to_owned(),
                ..Taint::default()
            };
            qos_class(pod) != QosClass::BestEffort || tolerates(pod, &taint)
        }
        _ => false,
    };
    if is_admitted || is_critical(pod) {
        return None;
    }
    let names: Vec<&str> = conditions.iter().map(|condition| condition.name()).collect();
    Some(Rejection::new(
        "Evicted",
        &format!("The node had condition: [{}]. ", names.join(" ")),
    ))
}

/// Rejects a pod that asks for a security setting that this node can't or mustn't provide.
fn unsupported(pod: &Pod, state: &NodeState) -> Option<Rejection> {
    if let Err(forbidden) = sysctls::check(pod.spec.as_ref()?, &state.allowed_unsafe_sysctls) {
        return Some(Rejection::new("SysctlForbidden", &forbidden));
    }
    let why = "Cannot enforce AppArmor: AppArmor is not enabled on the host";
    (!state.has_app_armor && needs_app_armor(pod)).then(|| Rejection::new("AppArmor", &why))
}

fn failed_filter(pod: &Pod, state: &NodeState) -> Option<Rejection> {
    let spec = pod.spec.as_ref()?;
    let node = state.node.as_deref();
    let taints = node
        .and_then(|node| node.spec.as_ref()?.taints.as_deref())
        .unwrap_or_default();
    let (filter, why) = if node.is_some_and(|node| !node_affinity::matches(spec, node)) {
        ("NodeAffinity", "didn't match Pod's node affinity/selector")
    } else if has_port_conflict(pod, &state.staying) {
        ("NodePorts", "didn't have free ports for the requested pod ports")
    } else if taints
        .iter()
        .any(|taint| taint.effect == "NoExecute" && !tolerates(pod, taint))
    {
        ("TaintToleration", "had taints that the pod didn't tolerate")
    } else {
        return None;
    };
    Some(Rejection::new(
        filter,
        &format!("Predicate {filter} failed: node(s) {why}"),
    ))
}

fn needs_room_of_leaving(pod: &Pod, state: &NodeState) -> bool {
    if state.leaving.is_empty() {
        return false;
    }
    let all = [state.staying.as_slice(), &state.leaving].concat();
    has_port_conflict(pod, &state.leaving) || !fit::shortages(pod, &all, &state.allocatable).is_empty()
}

fn has_port_conflict(pod: &Pod, others: &[Arc<Pod>]) -> bool {
    let ports = |pod: &Pod| pod.spec.as_ref().map(host_ports).unwrap_or_default();
    let wanted = ports(pod);
    !wanted.is_empty()
        && others
            .iter()
            .any(|other| ports(other).iter().any(|used| used.conflicts(&wanted)))
}

fn tolerates(pod: &Pod, taint: &Taint) -> bool {
    let tolerations = pod.spec.as_ref().and_then(|spec| spec.tolerations.as_deref());
    tolerations
        .unwrap_or_default()
        .iter()
        .any(|one| toleration::tolerates(one, taint))
}

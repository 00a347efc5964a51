//! RollingUpdate of a DaemonSet: a few nodes at a time.
//! Source: `pkg/controller/daemon/update.go` `rollingUpdate` (1.36).

use super::plan::{Observed, OnNode};
use super::version::Version;
use controllers_runtime::object::MetaView;
use controllers_runtime::pod_state;
use controllers_runtime::proportion::{Round, scaled};
use k8s_openapi::api::apps::v1::DaemonSetSpec;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::sync::Arc;

#[derive(Default)]
pub struct Step<'a> {
    /// The nodes on which to create a surge pod.
    pub create: Vec<&'a str>,
    pub delete: Vec<&'a Arc<Pod>>,
}

/// Whether a node may run a new pod beside the old one.
pub fn allows_surge(spec: &DaemonSetSpec) -> bool {
    let strategy = spec.update_strategy.as_ref();
    let rolling = strategy.filter(|strategy| strategy.type_.as_deref() != Some("OnDelete"));
    let surge = rolling.and_then(|strategy| strategy.rolling_update.as_ref()?.max_surge.as_ref());
    surge
        .and_then(|surge| scaled(surge, 1, Round::Up))
        .is_some_and(|surge| surge > 0)
}

pub fn step<'a>(
    observed: &Observed,
    spec: &DaemonSetSpec,
    here: &[OnNode<'a>],
    version: &Version<'_>,
) -> Step<'a> {
    let strategy = spec.update_strategy.as_ref();
    if strategy.and_then(|strategy| strategy.type_.as_deref()) == Some("OnDelete") {
        return Step::default();
    }
    let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
    let wanted = here.iter().filter(|on_node| on_node.placement.starts).count();
    let total = i32::try_from(wanted).unwrap_or(i32::MAX);
    let limit = |value: Option<&IntOrString>, otherwise| {
        let scaled = value.map_or(Some(otherwise), |value| scaled(value, total, Round::Up));
        usize::try_from(scaled.unwrap_or(otherwise)).unwrap_or(0)
    };
    let max_surge = limit(rolling.and_then(|rolling| rolling.max_surge.as_ref()), 0);
    let max_unavailable = limit(rolling.and_then(|rolling| rolling.max_unavailable.as_ref()), 1);
    let max_unavailable = if max_surge == 0 {
        max_unavailable.max(1)
    } else {
        max_unavailable
    };
    let min_ready = spec.min_ready_seconds.unwrap_or(0);
    let is_up = |pod: &Pod| pod_state::is_available(pod, min_ready, observed.now);
    let mut step = Step::default();
    let mut unavailable = 0;
    let mut surging = 0;
    let mut candidates: Vec<(&OnNode<'a>, &'a Arc<Pod>)> = Vec::new();
    // A node without a daemon pod counts as unavailable only if the DaemonSet should run there.
    let counts = |on_node: &&OnNode<'a>| {
        on_node.placement.stays && (on_node.placement.starts || !on_node.pods.is_empty())
    };
    for on_node in here.iter().filter(counts) {
        let present = || on_node.pods.iter().filter(|pod| !pod.metadata.is_terminating());
        let is_new = |pod: &&&Arc<Pod>| version.matches(pod);
        let new = present().find(is_new);
        let old = present().find(|pod| !is_new(pod));
        match (old, new) {
            (None, new) => unavailable += usize::from(!new.is_some_and(|pod| is_up(pod))),
            (Some(old), Some(new)) => {
                // The node has an old and a new pod.
                // Delete the old pod if the new pod is available or the old pod isn't.
                if is_up(new) || !is_up(old) {
                    step.delete.push(old);
                } else {
                    surging += 1;
                }
            }
            // No new pod can start on this node, so a surge pod would stay pending and hold up
            // the other nodes.
            (Some(old), None) if max_surge > 0 && !on_node.placement.starts => {
                if !is_up(old) {
                    step.delete.push(old);
                }
            }
            (Some(old), None) if is_up(old) => candidates.push((on_node, old)),
            (Some(old), None) => {
                // The old pod is unavailable anyway, so replace it regardless of the limits.
                unavailable += 1;
                if max_surge > 0 {
                    surging += 1;
                    step.create.push(on_node.node);
                } else {
                    step.delete.push(old);
                }
            }
        }
    }
    if max_surge > 0 {
        let room = max_surge.saturating_sub(surging);
        step.create
            .extend(candidates.iter().take(room).map(|(on_node, _)| on_node.node));
    } else {
        let room = max_unavailable.saturating_sub(unavailable);
        step.delete
            .extend(candidates.into_iter().take(room).map(|(_, old)| old));
    }
    step
}

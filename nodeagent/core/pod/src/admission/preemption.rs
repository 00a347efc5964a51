//! Selects the pods that make room for a critical pod. Follows `pkg/kubelet/preemption` (1.36).
//!
//! A QoS class loses pods only for what all pods of the lower classes can't free.
//! Within a class, few pods are better than many, and small ones better than large ones.

use super::Rejection;
use super::fit::{Shortage, request};
use crate::container::{QosClass, qos_class};
use crate::pod_model::{is_critical, priority};
use k8s_openapi::api::core::v1::Pod;
use std::sync::Arc;

/// The positive amounts that are still missing, by resource.
#[derive(Clone)]
struct Missing<'a>(Vec<(&'a str, i64)>);

pub(super) fn victims(
    pod: &Pod,
    others: &[Arc<Pod>],
    shortages: &[Shortage],
) -> Result<Vec<Arc<Pod>>, Rejection> {
    let lack = |short: &Shortage| {
        short
            .used
            .saturating_add(short.wanted)
            .saturating_sub(short.capacity)
    };
    let missing = Missing(
        shortages
            .iter()
            .map(|short| (short.name.as_str(), lack(short)))
            .collect(),
    );
    let mut lower = others.to_vec();
    lower.retain(|other| !is_critical(other) || priority(other) < priority(pod));
    let hopeless = missing.without(&lower).0;
    if !hopeless.is_empty() {
        let list: Vec<String> = hopeless
            .iter()
            .map(|(name, amount)| format!("(res: {name}, q: {amount}), "))
            .collect();
        return Err(Rejection::unexpected(&format!(
            "Unexpected error while attempting to recover from admission failure: preemption: error finding a set of \
             pods to preempt: no set of running pods found to reclaim resources: [{}]",
            list.concat()
        )));
    }
    let mut victims = Vec::new();
    for class in [QosClass::Guaranteed, QosClass::Burstable, QosClass::BestEffort] {
        let mut candidates: Vec<_> = lower.extract_if(.., |other| qos_class(other) == class).collect();
        let missing_in_class = missing.without(&lower);
        while let Some(index) = missing_in_class.without(&victims).closest(&candidates) {
            victims.push(candidates.remove(index));
        }
    }
    Ok(victims)
}

impl Missing<'_> {
    fn without(&self, pods: &[Arc<Pod>]) -> Self {
        let mut left = self.clone();
        for pod in pods {
            left.0.retain_mut(|(name, amount)| {
                *amount = amount.saturating_sub(request(pod, name));
                *amount > 0
            });
        }
        left
    }

    /// Returns the index of the pod that leaves the least missing, or `None` if nothing is missing.
    fn closest(&self, pods: &[Arc<Pod>]) -> Option<usize> {
        let costs = pods.iter().enumerate().map(|(index, pod)| {
            let shares = self.0.iter().map(|(name, amount)| {
                amount.saturating_sub(request(pod, name)).max(0) as f64 / *amount as f64
            });
            let distance: f64 = shares.map(|share| share * share).sum();
            (index, distance, [request(pod, "memory"), request(pod, "cpu")])
        });
        let (index, ..) = costs.min_by(|a, b| a.1.total_cmp(&b.1).then(a.2.cmp(&b.2)))?;
        (!self.0.is_empty()).then_some(index)
    }
}

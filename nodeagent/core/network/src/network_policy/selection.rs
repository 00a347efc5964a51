//! Which policies isolate which pods of this node.

use super::LocalPod;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use kuberules::selector::selects;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The pods that a policy isolates.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PolicyScope {
    namespace: String,
    selector: LabelSelector,
}

impl PolicyScope {
    pub fn from_policy(policy: &NetworkPolicy) -> Self {
        let selector = policy.spec.as_ref().and_then(|spec| spec.pod_selector.clone());
        Self {
            namespace: namespace(&policy.metadata).to_owned(),
            selector: selector.unwrap_or_default(),
        }
    }

    pub fn selects(&self, pod: &Pod) -> bool {
        namespace(&pod.metadata) == self.namespace && selects(&self.selector, pod.metadata.labels.as_ref())
    }
}

impl LocalPod {
    /// Whether the policy selects this pod, or may do so because the pod is unknown.
    pub fn is_isolated_by(&self, policy: &NetworkPolicy) -> bool {
        let selector = policy.spec.as_ref().and_then(|spec| spec.pod_selector.as_ref());
        self.policy_namespace() == namespace(&policy.metadata)
            && selector
                .zip(self.pod.as_ref())
                .is_none_or(|(selector, pod)| selects(selector, pod.metadata.labels.as_ref()))
    }

    fn policy_namespace(&self) -> &str {
        self.pod
            .as_ref()
            .map_or(self.namespace.as_str(), |pod| namespace(&pod.metadata))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Direction {
    Ingress,
    Egress,
}

impl Direction {
    /// The directions in which a policy isolates.
    pub fn for_policy(policy: &NetworkPolicy) -> impl Iterator<Item = Self> + use<> {
        let spec = policy.spec.as_ref();
        let types = spec
            .and_then(|spec| spec.policy_types.as_deref())
            .unwrap_or_default();
        let egress = spec.and_then(|spec| spec.egress.as_deref()).unwrap_or_default();
        let names = |name: &str| types.iter().any(|listed| listed == name);
        let ingress = (names("Ingress") || types.is_empty()).then_some(Self::Ingress);
        let egress = (names("Egress") || types.is_empty() && !egress.is_empty()).then_some(Self::Egress);
        ingress.into_iter().chain(egress)
    }
}

/// Which policies select which local pods. Pods are identified by their index in `local`.
pub(super) struct Selection<'a> {
    pub local: &'a [LocalPod],
    /// The policies by namespace, oldest first, each with the pods that it selects.
    /// Policies that select none are left out.
    pub policies: BTreeMap<&'a str, Vec<(&'a NetworkPolicy, Vec<usize>)>>,
    pub isolated: BTreeSet<(usize, Direction)>,
}

impl<'a> Selection<'a> {
    pub fn new(all: &'a [Arc<NetworkPolicy>], local: &'a [LocalPod]) -> Self {
        let mut policies: BTreeMap<&str, Vec<(&NetworkPolicy, Vec<usize>)>> = BTreeMap::new();
        let mut isolated = BTreeSet::new();
        let mut by_namespace: Vec<_> = local
            .iter()
            .map(LocalPod::policy_namespace)
            .zip(0_usize..)
            .collect();
        by_namespace.sort_unstable();
        for policy in all {
            let own = namespace(&policy.metadata);
            let first = by_namespace.partition_point(|(name, _)| *name < own);
            let neighbours = by_namespace[first..].iter().take_while(|(name, _)| *name == own);
            let neighbours = neighbours.map(|&(_, index)| (index, &local[index]));
            let mut selected = Vec::new();
            for (index, local) in neighbours.filter(|(_, local)| local.is_isolated_by(policy)) {
                selected.extend(local.pod.as_ref().map(|_| index));
                isolated.extend(Direction::for_policy(policy).map(|direction| (index, direction)));
            }
            if !selected.is_empty() {
                policies.entry(own).or_default().push((policy, selected));
            }
        }
        for list in policies.values_mut() {
            list.sort_by_key(|(policy, _)| policy.metadata.creation_timestamp.as_ref().map(|time| time.0));
        }
        Self {
            local,
            policies,
            isolated,
        }
    }
}

pub(super) fn namespace(meta: &ObjectMeta) -> &str {
    meta.namespace.as_deref().unwrap_or_default()
}

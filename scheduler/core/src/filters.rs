//! Filters: which nodes may take a pod. Named and ordered as upstream's default plugins.

mod inter_pod_affinity;
mod resources;
mod topology_spread;

use crate::cluster::{Cluster, NodeSlot, Topology};
use crate::devices::DeviceNeeds;
use crate::diagnosis::{Diagnosis, Plugins, Reason};
use crate::node_info::NodeInfo;
use crate::pod_info::PodInfo;
use crate::volumes::{VolumeNeeds, Volumes};
use inter_pod_affinity::AffinityState;
use topology_spread::SpreadState;

pub(crate) use topology_spread::counts_node;

/// Values that are computed once for each pod, before any node is examined.
pub(crate) struct PreFiltered<'a> {
    pod: &'a PodInfo,
    /// The only nodes that can match, if the pod's node affinity lists nodes by name.
    pub(crate) only: Option<Vec<NodeSlot>>,
    /// The node selector as ids of label values, which spares a search in each node's labels.
    /// `None` if one has no id.
    selected: Option<Vec<(&'a Topology, u32)>>,
    neighbours: Neighbours,
    volumes: VolumeNeeds<'a>,
    all_volumes: &'a Volumes,
    /// Whether another pod uses one of this pod's `ReadWriteOncePod` claims.
    claim_in_use: bool,
    devices: Option<DeviceNeeds<'a>>,
}

impl<'a> PreFiltered<'a> {
    /// # Errors
    /// Fails if the pod can't be scheduled on any node, for example because a claim is missing.
    pub(crate) fn new(
        cluster: &'a Cluster,
        volumes: &'a Volumes,
        pod: &'a PodInfo,
    ) -> Result<Self, Diagnosis> {
        let others = Self::without_devices(cluster, volumes, pod)?;
        let devices = if pod.device_claims.is_empty() {
            None
        } else {
            let needs = cluster.devices.needs(pod).map_err(|why| {
                let nodes = cluster.node_count();
                let mut diagnosis = Diagnosis::for_pod(nodes, why.to_string(), Plugins::DYNAMIC_RESOURCES);
                diagnosis.is_transient = why.is_transient();
                diagnosis
            });
            Some(needs?)
        };
        Ok(Self { devices, ..others })
    }

    /// Like [`PreFiltered::new`], but skips the DRA checks.
    /// Use it for nodes that are known to have the pod's devices.
    pub(crate) fn without_devices(
        cluster: &'a Cluster,
        volumes: &'a Volumes,
        pod: &'a PodInfo,
    ) -> Result<Self, Diagnosis> {
        let claim_in_use =
            !pod.claims.is_empty() && volumes.for_one_pod(pod).any(|claim| cluster.uses_claim(&claim));
        let all_volumes = volumes;
        let volumes = volumes.needs(pod).map_err(|why| {
            Diagnosis::for_pod(cluster.node_count(), why.to_string(), Plugins::VOLUME_BINDING)
        })?;
        let names = pod.required_nodes.as_ref().and_then(|terms| terms.names());
        let only = names.map(|names| {
            let mut slots: Vec<_> = names.iter().filter_map(|name| cluster.slot(name)).collect();
            slots.sort_unstable();
            slots.dedup();
            slots
        });
        // Each requirement of a node selector demands one value.
        let selected = pod.node_selector.requirements.iter().map(|requirement| {
            let topology = cluster.topology(&requirement.key)?;
            Some((topology, topology.id(requirement.values.first()?)?))
        });
        Ok(Self {
            pod,
            only,
            selected: selected.collect(),
            neighbours: Neighbours::new(cluster, pod),
            volumes,
            all_volumes,
            claim_in_use,
            devices: None,
        })
    }

    /// Runs the filters on one node.
    ///
    /// # Errors
    /// Returns the first reason why the pod doesn't fit.
    pub(crate) fn check(&self, cluster: &Cluster, slot: NodeSlot, node: &NodeInfo) -> Result<(), Reason> {
        let pod = self.pod;
        let name = cluster.node_name(slot);
        if node.unschedulable && !pod.tolerations.ignores_cordon {
            return Err(Reason::Unschedulable);
        }
        if !pod.node_name.is_empty() && pod.node_name != name {
            return Err(Reason::NodeName);
        }
        if !node.taints.is_empty()
            && let Some(taint) = pod.tolerations.untolerated(&node.taints)
        {
            return Err(Reason::Taint {
                key: taint.key.clone(),
                value: taint.value.clone().unwrap_or_default(),
            });
        }
        let is_selected = match &self.selected {
            Some(ids) => ids.iter().all(|(topology, id)| topology.domain(slot) == *id),
            None => pod.node_selector.matches(&node.labels),
        };
        if !is_selected || !pod.has_affinity_for(name, &node.labels) {
            return Err(Reason::NodeAffinity);
        }
        check_room(cluster, slot, node, pod)?;
        let shares_disk = || {
            cluster
                .pods_on(slot)
                .any(|placed| placed.info.disks.conflict_with(&pod.disks))
        };
        if !pod.disks.is_empty() && shares_disk() {
            return Err(Reason::DiskInUse);
        }
        if self.claim_in_use {
            return Err(Reason::ClaimInUse);
        }
        if !pod.claims.is_empty() {
            if self.all_volumes.exceed_limits(cluster, slot, pod) {
                return Err(Reason::VolumeLimit);
            }
            self.volumes.check(name, node)?;
        }
        self.neighbours.check(cluster, slot)?;
        if let Some(devices) = &self.devices {
            devices.check(name, node)?;
        }
        let is_declared = |feature: &str| node.declared_features.iter().any(|declared| declared == feature);
        if !pod.features.iter().copied().all(is_declared) {
            return Err(Reason::Features);
        }
        Ok(())
    }
}

/// The filters that other pods can help to pass: topology spread and inter-pod affinity.
pub(crate) struct Neighbours {
    spread: SpreadState,
    affinity: AffinityState,
}

impl Neighbours {
    pub(crate) fn matter_to(pod: &PodInfo) -> bool {
        !pod.affinity.required.is_empty() || pod.spread.iter().any(|constraint| constraint.hard)
    }

    pub(crate) fn new(cluster: &Cluster, pod: &PodInfo) -> Self {
        Self {
            spread: SpreadState::new(cluster, pod),
            affinity: AffinityState::new(cluster, pod),
        }
    }

    pub(crate) fn check(&self, cluster: &Cluster, slot: NodeSlot) -> Result<(), Reason> {
        self.spread.check(cluster, slot)?;
        self.affinity.check(cluster, slot)
    }
}

/// Checks that this node has free host ports and enough free resources for `pod`.
/// The state of other nodes isn't examined.
pub(crate) fn check_room(
    cluster: &Cluster,
    slot: NodeSlot,
    node: &NodeInfo,
    pod: &PodInfo,
) -> Result<(), Reason> {
    if !pod.host_ports.is_empty() && !ports_are_free(cluster, slot, pod) {
        return Err(Reason::Ports);
    }
    resources::check(cluster, slot, node, pod)
}

fn ports_are_free(cluster: &Cluster, slot: NodeSlot, pod: &PodInfo) -> bool {
    cluster
        .pods_on(slot)
        .flat_map(|placed| &placed.info.host_ports)
        .all(|used| !used.conflicts(&pod.host_ports))
}

//! Explains why a pod fits on no node. Users see how many nodes failed for each reason, and the queue learns
//! which plugins rejected the pod.

use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The prefixes of the taints that messages name. Others may tell a tenant about another one's nodes.
const PUBLIC_TAINTS: [&str; 2] = ["node.kubernetes.io/", "node-role.kubernetes.io/"];

/// A bit set of the plugins that can reject a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Plugins(u32);

impl Plugins {
    pub const NODE_NAME: Self = Self(1);
    pub const NODE_UNSCHEDULABLE: Self = Self(1 << 1);
    pub const TAINT_TOLERATION: Self = Self(1 << 2);
    pub const NODE_AFFINITY: Self = Self(1 << 3);
    pub const NODE_PORTS: Self = Self(1 << 4);
    pub const NODE_RESOURCES_FIT: Self = Self(1 << 5);
    pub const POD_TOPOLOGY_SPREAD: Self = Self(1 << 6);
    pub const INTER_POD_AFFINITY: Self = Self(1 << 7);
    pub const VOLUME_BINDING: Self = Self(1 << 8);
    pub const VOLUME_RESTRICTIONS: Self = Self(1 << 9);
    pub const NODE_VOLUME_LIMITS: Self = Self(1 << 10);
    pub const DYNAMIC_RESOURCES: Self = Self(1 << 11);
    pub const NODE_DECLARED_FEATURES: Self = Self(1 << 12);
    /// The pod's namespace is held. Upstream has no such plugin.
    pub const HOLD: Self = Self(1 << 13);
    pub const NONE: Self = Self(0);
    pub const ALL: Self = Self(u32::MAX);

    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(crate) fn bits(self) -> impl Iterator<Item = usize> {
        (0..32).filter(move |bit| self.0 & (1 << bit) != 0)
    }
}

/// The standard resources that a node lacks. This type avoids heap allocation, because it is built for
/// thousands of nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shortage {
    pub pods: bool,
    pub cpu: bool,
    pub memory: bool,
    pub storage: bool,
}

/// Why one node was rejected.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    NodeName,
    Unschedulable,
    Taint {
        key: String,
        value: String,
    },
    NodeAffinity,
    Ports,
    /// The node lacks these resources. `larger_than_node` means that a request exceeds even its
    /// allocatable amount.
    Insufficient {
        common: Shortage,
        extended: Vec<String>,
        larger_than_node: bool,
    },
    Spread,
    SpreadMissingLabel,
    Affinity,
    AntiAffinity,
    ExistingAntiAffinity,
    VolumeNodeAffinity,
    VolumeZone,
    NoVolume,
    NoStorage,
    /// A pod on the node uses a disk that this pod names without a claim.
    DiskInUse,
    /// Another pod uses a `ReadWriteOncePod` claim of this pod.
    ClaimInUse,
    /// The node has reached a CSI driver's volume limit.
    VolumeLimit,
    /// A ResourceClaim is allocated to devices that the node can't access.
    ClaimElsewhere,
    /// The node doesn't have enough free devices for the pod's ResourceClaims.
    NoDevices,
    /// Device allocation failed with this error message.
    Devices(String),
    /// A device selector failed with this error message.
    /// The pod then gets no other node, which would hide the mistake.
    DeviceSelector(String),
    /// The node doesn't declare a feature that the pod needs.
    Features,
    /// The named plugin excluded the node before any node was examined.
    Preselected(&'static str),
    /// The node has no pod with a lower priority.
    NoVictims,
    /// The node was rejected for a reason that no eviction removes.
    PreemptionUseless,
}

impl Reason {
    pub fn plugin(&self) -> Plugins {
        match self {
            Self::NodeName => Plugins::NODE_NAME,
            Self::Unschedulable => Plugins::NODE_UNSCHEDULABLE,
            Self::Taint { .. } => Plugins::TAINT_TOLERATION,
            Self::NodeAffinity | Self::Preselected(_) => Plugins::NODE_AFFINITY,
            Self::Ports => Plugins::NODE_PORTS,
            Self::Insufficient { .. } => Plugins::NODE_RESOURCES_FIT,
            Self::Spread | Self::SpreadMissingLabel => Plugins::POD_TOPOLOGY_SPREAD,
            Self::Affinity | Self::AntiAffinity | Self::ExistingAntiAffinity => Plugins::INTER_POD_AFFINITY,
            Self::VolumeNodeAffinity | Self::VolumeZone | Self::NoVolume | Self::NoStorage => {
                Plugins::VOLUME_BINDING
            }
            Self::DiskInUse | Self::ClaimInUse => Plugins::VOLUME_RESTRICTIONS,
            Self::Features => Plugins::NODE_DECLARED_FEATURES,
            Self::NoVictims | Self::PreemptionUseless => Plugins::NONE,
            Self::VolumeLimit => Plugins::NODE_VOLUME_LIMITS,
            Self::ClaimElsewhere | Self::NoDevices | Self::Devices(_) | Self::DeviceSelector(_) => {
                Plugins::DYNAMIC_RESOURCES
            }
        }
    }

    /// Whether removing pods from the node could help.
    pub fn is_resolvable(&self) -> bool {
        match self {
            Self::Ports
            | Self::Spread
            | Self::AntiAffinity
            | Self::ExistingAntiAffinity
            | Self::DiskInUse
            | Self::ClaimInUse
            | Self::VolumeLimit => true,
            Self::Insufficient { larger_than_node, .. } => !larger_than_node,
            _ => false,
        }
    }

    /// Appends the messages for this reason, in the words of upstream's plugins.
    fn texts(&self, into: &mut Vec<String>) {
        let text = match self {
            Self::NodeName => "node(s) didn't match the requested node name",
            Self::Unschedulable => "node(s) were unschedulable",
            Self::Taint { key, value } if PUBLIC_TAINTS.iter().any(|prefix| key.starts_with(prefix)) => {
                into.push(format!("node(s) had untolerated taint {{{key}: {value}}}"));
                return;
            }
            Self::Taint { .. } => "node(s) had untolerated taint(s)",
            Self::NodeAffinity => "node(s) didn't match Pod's node affinity/selector",
            Self::Ports => "node(s) didn't have free ports for the requested pod ports",
            Self::Insufficient { common, extended, .. } => {
                let texts = [
                    (common.pods, "Too many pods"),
                    (common.cpu, "Insufficient cpu"),
                    (common.memory, "Insufficient memory"),
                    (common.storage, "Insufficient ephemeral-storage"),
                ];
                let short = texts.into_iter().filter(|(is_short, _)| *is_short);
                into.extend(short.map(|(_, text)| text.to_owned()));
                into.extend(extended.iter().map(|name| format!("Insufficient {name}")));
                return;
            }
            Self::Spread => "node(s) didn't match pod topology spread constraints",
            Self::SpreadMissingLabel => {
                "node(s) didn't match pod topology spread constraints (missing required label)"
            }
            Self::Affinity => "node(s) didn't match pod affinity rules",
            Self::AntiAffinity => "node(s) didn't match pod anti-affinity rules",
            Self::ExistingAntiAffinity => "node(s) didn't satisfy existing pods anti-affinity rules",
            Self::VolumeNodeAffinity => "node(s) didn't match PersistentVolume's node affinity",
            Self::VolumeZone => "node(s) had no available volume zone",
            Self::DiskInUse => "node(s) had no available disk",
            Self::ClaimInUse => {
                "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode \
                 already in-use by another pod"
            }
            Self::Features => "node(s) didn't match Pod's required features",
            Self::VolumeLimit => "node(s) exceed max volume count",
            Self::NoStorage => "node(s) did not have enough free storage",
            Self::NoVolume => "node(s) didn't find available persistent volumes to bind",
            Self::ClaimElsewhere => "resourceclaim not available on the node",
            Self::NoDevices => "cannot allocate all claims",
            Self::NoVictims => "No preemption victims found for incoming pod",
            Self::PreemptionUseless => "Preemption is not helpful for scheduling",
            Self::Devices(text) | Self::DeviceSelector(text) => text,
            Self::Preselected(plugin) => {
                into.push(format!("node(s) didn't satisfy plugin(s) [{plugin}]"));
                return;
            }
        };
        into.push(text.to_owned());
    }
}

/// Why a pod can't be scheduled now.
#[derive(Debug, Clone, Default)]
pub struct Diagnosis {
    pub(crate) nodes: usize,
    pub(crate) rejections: BTreeMap<Reason, usize>,
    /// Set if the pod can't be scheduled for a reason that is independent of nodes, such as a missing PVC.
    pub(crate) pod: Option<String>,
    /// An extended resource that the nodes lack, and that upstream would allocate from a DeviceClass.
    pub(crate) unsupported_resource: Option<String>,
    /// Whether the failure is temporary and normal for a new pod. Such failures aren't reported.
    pub is_transient: bool,
    plugins: Plugins,
}

impl Diagnosis {
    pub(crate) fn for_nodes(nodes: usize) -> Self {
        Self {
            nodes,
            ..Self::default()
        }
    }

    pub(crate) fn for_pod(nodes: usize, message: String, plugin: Plugins) -> Self {
        Self {
            nodes,
            pod: Some(message),
            plugins: plugin,
            ..Self::default()
        }
    }

    /// Whether a device selector has failed. That is an error, which more nodes wouldn't remove.
    pub fn has_selector_error(&self) -> bool {
        self.rejections
            .keys()
            .any(|reason| matches!(reason, Reason::DeviceSelector(_)))
    }

    /// The extended resources of which some node has too little.
    pub(crate) fn missing_resources(&self) -> impl Iterator<Item = &String> {
        let lists = self.rejections.keys().filter_map(|reason| match reason {
            Reason::Insufficient { extended, .. } => Some(extended),
            _ => None,
        });
        lists.flatten()
    }

    pub(crate) fn reject(&mut self, reason: Reason, count: usize) {
        if count > 0 {
            self.plugins = self.plugins.with(reason.plugin());
            *self.rejections.entry(reason).or_insert(0) += count;
        }
    }

    /// Whether a node was rejected because it can't access the devices of an allocated claim.
    pub fn names_misplaced_claims(&self) -> bool {
        self.rejections.contains_key(&Reason::ClaimElsewhere)
    }

    /// The plugins whose result must change before another attempt is worthwhile.
    pub fn plugins(&self) -> Plugins {
        if self.nodes == 0 {
            Plugins::ALL
        } else {
            self.plugins
        }
    }

    /// Formats the diagnosis like upstream's `framework.FitError`: `0/3 nodes are available: 1 node(s) …, 2
    /// Insufficient cpu.`
    pub fn message(&self) -> String {
        if self.nodes == 0 {
            return "no nodes available to schedule pods".to_owned();
        }
        let mut message = format!("0/{} nodes are available: ", self.nodes);
        if let Some(pod) = &self.pod {
            message.push_str(pod);
            message.push('.');
            return message;
        }
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        let mut texts = Vec::new();
        for (reason, count) in &self.rejections {
            reason.texts(&mut texts);
            for text in texts.drain(..) {
                *counts.entry(text).or_insert(0) += count;
            }
        }
        let mut parts: Vec<String> = counts
            .iter()
            .map(|(text, count)| format!("{count} {text}"))
            .collect();
        parts.sort();
        let _ = write!(message, "{}.", parts.join(", "));
        if let Some(resource) = &self.unsupported_resource {
            let _ = write!(
                message,
                " {resource} can't be allocated from its DeviceClass; use a ResourceClaim."
            );
        }
        message
    }
}

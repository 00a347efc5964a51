//! The built-in provisioner: a volume is a directory on the node of its first consumer, and later pods are
//! scheduled to that node.
//!
//! An annotation of each node names the parent directory of its volumes. The node agent creates a volume's
//! directory at the first mount, and deletes it when this controller sends a request through the node proxy.

mod unsupported;
mod usage;

use super::{BIND_COMPLETED, PROVISIONED_BY, SELECTED_NODE, claim_class, named_volume, requested};
use super::{WITHOUT_VOLUME, claim_key, claims_by_volume, keys_of, pods_by_claim};
use controllers_runtime::action::{Action, Plan, reference};
use controllers_runtime::node_state;
use controllers_runtime::object::{Key, MetaView, labels};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::core::v1::{
    LocalVolumeSource, Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume,
    PersistentVolumeClaim, PersistentVolumeSpec, Pod, VolumeNodeAffinity,
};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use kubeclient::Index;
use kuberules::folder_volumes::{FINALIZER, NODE, VOLUMES_DIRECTORY};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

pub use kuberules::folder_volumes::PROVISIONER;

const HOSTNAME: &str = "kubernetes.io/hostname";

pub struct Observed {
    pub claim: Arc<PersistentVolumeClaim>,
    pub class: Option<Arc<StorageClass>>,
    pub nodes: Vec<Arc<Node>>,
    pub volumes: Vec<Arc<PersistentVolume>>,
}

pub fn plan(observed: &Observed) -> Plan {
    let claim = observed.claim.as_ref();
    let Some(class) = observed.class.as_ref().filter(|_| wants_directory(claim)) else {
        return Plan::nothing();
    };
    let name = format!("pvc-{}", claim.metadata.uid());
    if observed
        .volumes
        .iter()
        .any(|volume| volume.metadata.name() == name)
    {
        return Plan::nothing();
    }
    let failed = |why: &str| {
        let message = format!(
            "failed to provision volume with StorageClass \"{}\": {why}",
            class.metadata.name()
        );
        Action::record(claim, true, "ProvisioningFailed", message)
    };
    if unsupported::has_populator(claim) {
        let message = "Assuming an external populator will provision the volume".to_owned();
        return vec![Action::record(claim, false, "Provisioning", message)].into();
    }
    if let Some(why) = unsupported::refusal(claim) {
        return vec![failed(why)].into();
    }
    let node = match claim.metadata.annotation(SELECTED_NODE) {
        Some(selected) => observed
            .nodes
            .iter()
            .find(|node| node.metadata.name() == selected),
        None => emptiest(observed, class),
    };
    let directory = node.and_then(|node| Some((node, node.metadata.annotation(VOLUMES_DIRECTORY)?)));
    let Some((node, directory)) = directory else {
        let elsewhere = observed.nodes.iter().any(|node| is_usable(node));
        let why = match claim.metadata.annotation(SELECTED_NODE) {
            Some(selected) => format!(
                "node \"{selected}\" has no directory for volumes: only Trireme's node agent offers one"
            ),
            None => "no node has a directory for volumes".to_owned(),
        };
        let mut actions = vec![failed(&why)];
        if elsewhere && claim.metadata.annotation(SELECTED_NODE).is_some() {
            // Remove the selected node, so that the scheduler tries another one.
            let annotations = json!({"metadata": {"annotations": {SELECTED_NODE: null}}});
            actions.push(Action::patch_seen(claim, annotations));
        }
        return actions.into();
    };
    let volume = volume(claim, class, node, &name, &format!("{directory}/{name}"));
    let mut actions = vec![
        Action::create(&volume),
        Action::record(
            claim,
            false,
            "ProvisioningSucceeded",
            format!("Successfully provisioned volume {name}"),
        ),
    ];
    actions
        .extend(unsupported::ignored(class).map(|why| Action::record(claim, true, "ParametersIgnored", why)));
    actions.into()
}

fn wants_directory(claim: &PersistentVolumeClaim) -> bool {
    claim.metadata.annotation(super::PROVISIONER) == Some(PROVISIONER)
        && claim.metadata.annotation(BIND_COMPLETED).is_none()
        && named_volume(claim).is_empty()
        && !claim.metadata.is_terminating()
}

fn is_usable(node: &Node) -> bool {
    let ready = node_state::is_ready(node);
    let unschedulable = node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true);
    ready && !unschedulable && node.metadata.annotation(VOLUMES_DIRECTORY).is_some()
}

/// Whether the node is in one of the class's `allowedTopologies`. Without any, all nodes are allowed.
fn is_allowed(node: &Node, class: &StorageClass) -> bool {
    let terms = class.allowed_topologies.as_deref().unwrap_or_default();
    terms.is_empty()
        || terms.iter().any(|term| {
            term.match_label_expressions.iter().flatten().all(|wanted| {
                let value = node.metadata.label(&wanted.key);
                wanted
                    .values
                    .iter()
                    .any(|allowed| Some(allowed.as_str()) == value)
            })
        })
}

/// The usable node with the fewest directory volumes. It is chosen for a class with `Immediate` binding.
fn emptiest<'a>(observed: &'a Observed, class: &StorageClass) -> Option<&'a Arc<Node>> {
    let mut directories: BTreeMap<&str, usize> = BTreeMap::new();
    for node in observed.volumes.iter().filter_map(|volume| node_of(volume)) {
        *directories.entry(node).or_default() += 1;
    }
    let usable = observed
        .nodes
        .iter()
        .filter(|node| is_usable(node) && is_allowed(node, class));
    usable.min_by_key(|node| {
        let name = node.metadata.name();
        (directories.get(name).copied().unwrap_or(0), name.to_owned())
    })
}

fn volume(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    node: &Node,
    name: &str,
    path: &str,
) -> PersistentVolume {
    let hostname = node.metadata.label(HOSTNAME).unwrap_or(node.metadata.name());
    let spec = claim.spec.clone().unwrap_or_default();
    let here = NodeSelectorRequirement {
        key: HOSTNAME.to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![hostname.to_owned()]),
    };
    PersistentVolume {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            annotations: Some(labels([
                (PROVISIONED_BY, PROVISIONER),
                (NODE, node.metadata.name()),
            ])),
            finalizers: Some(vec![FINALIZER.to_owned()]),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeSpec {
            access_modes: spec.access_modes,
            capacity: requested(claim).map(|size| [("storage".to_owned(), size.clone())].into()),
            claim_ref: Some(reference(claim)),
            local: Some(LocalVolumeSource {
                path: path.to_owned(),
                fs_type: None,
            }),
            mount_options: class.mount_options.clone(),
            node_affinity: Some(VolumeNodeAffinity {
                required: Some(NodeSelector {
                    node_selector_terms: vec![NodeSelectorTerm {
                        match_expressions: Some(vec![here]),
                        match_fields: None,
                    }],
                }),
            }),
            persistent_volume_reclaim_policy: class.reclaim_policy.clone().or(Some("Delete".to_owned())),
            storage_class_name: Some(claim_class(claim).to_owned()),
            volume_mode: Some("Filesystem".to_owned()),
            ..PersistentVolumeSpec::default()
        }),
        status: None,
    }
}

/// The node that holds a volume's directory.
pub fn node_of(volume: &PersistentVolume) -> Option<&str> {
    volume.metadata.annotation(NODE).filter(|_| is_directory(volume))
}

pub fn is_directory(volume: &PersistentVolume) -> bool {
    volume.metadata.annotation(PROVISIONED_BY) == Some(PROVISIONER)
}

/// Deletes a PV and, if its node still exists, its directory.
pub fn delete(volume: &PersistentVolume, has_node: bool) -> Vec<Action> {
    let name = volume.metadata.name();
    let node = node_of(volume).filter(|_| has_node);
    let directory = node.map(|node| Action::DeletePath(format!("/api/v1/nodes/{node}/proxy/volumes/{name}")));
    // The cached PV may be stale: since then, it may have been set to `Retain` or given to another PVC.
    let mut actions = vec![Action::verify_seen(volume)];
    // The directory goes before the finalizer, because without the PV nothing would retry its removal.
    actions.extend(directory);
    actions.extend(remove_finalizer(volume));
    if !volume.metadata.is_terminating() {
        actions.push(Action::delete(volume));
    }
    actions
}

/// Removes the provisioner's finalizer from a PV, if it has it.
pub fn remove_finalizer(volume: &PersistentVolume) -> Option<Action> {
    let has = volume.metadata.has_finalizer(FINALIZER);
    has.then(|| Action::remove_finalizer(volume, FINALIZER))
}

/// What decides whether a node can get a claim's directory.
fn offer(node: &Node) -> Option<(&str, bool, &BTreeMap<String, String>)> {
    let directory = node.metadata.annotation(VOLUMES_DIRECTORY)?;
    Some((directory, is_usable(node), node.labels()))
}

fn waiting(claims_by_volume: &Index<PersistentVolumeClaim>) -> Vec<Key> {
    let mut claims = claims_by_volume.get(WITHOUT_VOLUME);
    claims.retain(|claim| wants_directory(claim));
    keys_of(&claims)
}

pub struct DirectoryProvisioner {
    claims: Cache<PersistentVolumeClaim>,
    volumes: Cache<PersistentVolume>,
    classes: Cache<StorageClass>,
    nodes: Cache<Node>,
    pods: Cache<Pod>,
    pods_by_claim: Index<Pod>,
    claims_by_volume: Index<PersistentVolumeClaim>,
}

impl DirectoryProvisioner {
    pub fn new(informers: &Informers) -> Self {
        Self {
            claims: informers.cache(),
            volumes: informers.cache(),
            classes: informers.cache(),
            nodes: informers.cache(),
            pods: informers.cache(),
            pods_by_claim: pods_by_claim(informers),
            claims_by_volume: claims_by_volume(informers),
        }
    }
}

impl Controller for DirectoryProvisioner {
    fn name(&self) -> &'static str {
        "folder-provisioner-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects_where(&self.claims, |claim| {
            claim.metadata.annotation(super::PROVISIONER) == Some(PROVISIONER)
        });
        watches.on(&self.pods, |change| {
            let Some(pod) = &change.new else { return Vec::new() };
            let claims = usage::mounted_claims(pod).into_iter();
            claims
                .map(|claim| Key::new(pod.metadata.namespace(), &claim))
                .collect()
        });
        watches.on(&self.volumes, |change| {
            let volume = change.new.as_ref().filter(|volume| usage::is_unused(volume));
            volume
                .and_then(|volume| claim_key(volume))
                .into_iter()
                .collect::<Vec<_>>()
        });
        let claims = self.claims_by_volume.clone();
        watches.on(&self.nodes, move |change| {
            if change.old.as_deref().and_then(offer) == change.new.as_deref().and_then(offer) {
                return Vec::new();
            }
            waiting(&claims)
        });
        let claims = self.claims_by_volume.clone();
        watches.on(&self.classes, move |_| waiting(&claims));
    }

    fn plan(&self, key: &Key, _context: &Context) -> Plan {
        let Some(claim) = self.claims.get(key) else {
            return Plan::nothing();
        };
        if !named_volume(&claim).is_empty() {
            let volume = self.volumes.get(&Key::cluster(named_volume(&claim)));
            return match volume.filter(|volume| usage::is_unused(volume)) {
                Some(volume) => usage::plan(&claim, &volume, &self.pods_by_claim.get(&key.to_string())),
                None => Plan::nothing(),
            };
        }
        let immediate = claim.metadata.annotation(SELECTED_NODE).is_none();
        let made = Key::cluster(&format!("pvc-{}", claim.metadata.uid()));
        let selected = claim.metadata.annotation(SELECTED_NODE);
        let selected = selected.and_then(|name| self.nodes.get(&Key::cluster(name)));
        // The other nodes matter only if there is no selected node with a directory for volumes.
        let selected = selected.filter(|node| node.metadata.annotation(VOLUMES_DIRECTORY).is_some());
        plan(&Observed {
            class: self.classes.get(&Key::cluster(claim_class(&claim))),
            nodes: selected.map_or_else(|| self.nodes.list(), |node| vec![node]),
            volumes: if immediate {
                self.volumes.list()
            } else {
                self.volumes.get(&made).into_iter().collect()
            },
            claim,
        })
    }
}

//! The pods of each node, and the objects to which they refer.

use apiserver_objects_core::pod::{self, Kind};
use apiserver_objects_core::tree;
use jsontree::Value;
use kuberules::folder_volumes::NODE;
use kubeview::View;
use kubeview::core_v1::{PersistentVolume, Pod, RBDPersistentVolumeSource};
use kubeview::resource_v1::ResourceSlice;
use kubeview::storage_v1::VolumeAttachment;
use std::collections::{BTreeMap, BTreeSet};

/// The objects to which a pod gives its node access. All names are in the pod's namespace.
#[derive(Debug, Clone, Default)]
struct PodRefs {
    node: String,
    /// The referenced objects, sorted for binary search.
    objects: Vec<(Kind, String)>,
}

/// An index from nodes to their pods, PersistentVolumes, VolumeAttachments and ResourceSlices.
#[derive(Debug, Clone, Default)]
pub struct NodeGraph {
    pods: BTreeMap<(String, String), PodRefs>,
    by_node: BTreeMap<String, BTreeSet<(String, String)>>,
    volumes: BTreeMap<String, Volume>,
    /// The names of the volumes that need each Secret.
    volumes_by_secret: BTreeMap<(String, String), BTreeSet<String>>,
    attachments: BTreeMap<String, String>,
    slices: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default)]
struct Volume {
    claim: (String, String),
    /// The node that has the directory, for a volume of the built-in provisioner.
    node: Option<String>,
    /// Secrets that the volume's driver needs, as `(namespace, name)`.
    secrets: BTreeSet<(String, String)>,
}

impl NodeGraph {
    /// Whether the name and the spec of a pod decide what [`Self::upsert_pod`] grants for it.
    pub fn reads_only_spec(pod: &Value) -> bool {
        let status = Pod::new(pod).status();
        !pod::is_mirror(pod)
            && status.resource_claim_statuses().is_empty()
            && !status.extended_resource_claim_status().is_set()
    }

    /// Adds or updates a pod. A pod that isn't bound to a node grants no access.
    pub fn upsert_pod(&mut self, pod: &Value) {
        let key = (tree::namespace(pod).to_owned(), tree::name(pod).to_owned());
        self.remove_pod(&key.0, &key.1);
        if !Pod::new(pod).spec().node_name().is_empty() {
            let refs = PodRefs::read(pod);
            self.by_node
                .entry(refs.node.clone())
                .or_default()
                .insert(key.clone());
            self.pods.insert(key, refs);
        }
    }

    pub fn remove_pod(&mut self, namespace: &str, name: &str) {
        let key = (namespace.to_owned(), name.to_owned());
        if let Some(refs) = self.pods.remove(&key)
            && let Some(pods) = self.by_node.get_mut(&refs.node)
        {
            pods.remove(&key);
            if pods.is_empty() {
                self.by_node.remove(&refs.node);
            }
        }
    }

    pub fn upsert_volume(&mut self, volume: &Value) {
        let spec = PersistentVolume::new(volume).spec();
        let claim = spec.claim_ref();
        let csi = spec.csi();
        let share = spec.azure_file();
        // Several in-tree volume sources have a `secretRef` field, so read each source as if it
        // were an RBD source.
        let sources = spec.raw().and_then(Value::as_object).into_iter().flatten();
        let secrets: BTreeSet<_> = sources
            .map(|(_, source)| RBDPersistentVolumeSource::new(source).secret_ref())
            .chain([
                csi.node_publish_secret_ref(),
                csi.node_stage_secret_ref(),
                csi.node_expand_secret_ref(),
            ])
            .map(|secret| (secret.namespace(), secret.name()))
            .chain([(share.secret_namespace().unwrap_or_default(), share.secret_name())])
            .filter(|(_, name)| !name.is_empty())
            .map(|(namespace, name)| match namespace {
                "" => (claim.namespace().to_owned(), name.to_owned()),
                _ => (namespace.to_owned(), name.to_owned()),
            })
            .collect();
        let claim = (claim.namespace().to_owned(), claim.name().to_owned());
        let name = tree::name(volume);
        self.remove_volume(name);
        for secret in &secrets {
            self.volumes_by_secret
                .entry(secret.clone())
                .or_default()
                .insert(name.to_owned());
        }
        let annotations = PersistentVolume::new(volume).metadata().annotations();
        let node = annotations.get(NODE).map(str::to_owned);
        let volume = Volume { claim, node, secrets };
        self.volumes.insert(name.to_owned(), volume);
    }

    pub fn remove_volume(&mut self, name: &str) {
        for secret in self.volumes.remove(name).unwrap_or_default().secrets {
            if let Some(volumes) = self.volumes_by_secret.get_mut(&secret) {
                volumes.remove(name);
                if volumes.is_empty() {
                    self.volumes_by_secret.remove(&secret);
                }
            }
        }
    }

    pub fn upsert_attachment(&mut self, attachment: &Value) {
        let node = VolumeAttachment::new(attachment).spec().node_name().to_owned();
        self.attachments.insert(tree::name(attachment).to_owned(), node);
    }

    pub fn remove_attachment(&mut self, name: &str) {
        self.attachments.remove(name);
    }

    pub fn upsert_slice(&mut self, slice: &Value) {
        let node = ResourceSlice::new(slice)
            .spec()
            .node_name()
            .unwrap_or_default()
            .to_owned();
        self.slices.insert(tree::name(slice).to_owned(), node);
    }

    pub fn remove_slice(&mut self, name: &str) {
        self.slices.remove(name);
    }

    pub fn has_slice(&self, node: &str, slice: &str) -> bool {
        self.slices.get(slice).is_some_and(|owner| owner == node)
    }

    pub fn runs_pod(&self, node: &str, namespace: &str, name: &str) -> bool {
        let key = (namespace.to_owned(), name.to_owned());
        self.pods.get(&key).is_some_and(|refs| refs.node == node)
    }

    pub fn pods_use_secret(&self, node: &str, namespace: &str, name: &str) -> bool {
        let wanted = (namespace.to_owned(), name.to_owned());
        let mut volumes = self.volumes_by_secret.get(&wanted).into_iter().flatten();
        self.pods_use(node, Kind::Secret, namespace, name)
            || volumes.any(|volume| self.pods_use_volume(node, volume))
    }

    /// A node reads a volume to mount it, and before it deletes or brings back its directory.
    pub fn needs_volume(&self, node: &str, name: &str) -> bool {
        let holder = self.volumes.get(name).and_then(|volume| volume.node.as_deref());
        holder == Some(node) || self.pods_use_volume(node, name)
    }

    pub fn pods_use_volume(&self, node: &str, name: &str) -> bool {
        self.volumes
            .get(name)
            .is_some_and(|volume| self.claim_used(node, &volume.claim))
    }

    pub fn attached_to(&self, node: &str, attachment: &str) -> bool {
        self.attachments.get(attachment).is_some_and(|n| n == node)
    }

    fn claim_used(&self, node: &str, claim: &(String, String)) -> bool {
        self.pods_use(node, Kind::VolumeClaim, &claim.0, &claim.1)
    }

    /// Whether a pod of the node refers directly to this object.
    pub(super) fn pods_use(&self, node: &str, kind: Kind, namespace: &str, name: &str) -> bool {
        let pods = self.by_node.get(node).into_iter().flatten();
        pods.filter(|key| key.0 == namespace)
            .filter_map(|key| self.pods.get(key))
            .any(|refs| refs.has(kind, name))
    }
}

impl PodRefs {
    fn read(pod: &Value) -> Self {
        // A node creates its own mirror pods, so their references must not grant it any access.
        let references = if pod::is_mirror(pod) {
            Vec::new()
        } else {
            pod::references(pod)
        };
        let objects = references
            .into_iter()
            .map(|found| (found.kind, found.name.into_owned()));
        Self {
            node: Pod::new(pod).spec().node_name().to_owned(),
            objects: objects.collect::<BTreeSet<_>>().into_iter().collect(),
        }
    }

    fn has(&self, kind: Kind, name: &str) -> bool {
        self.objects
            .binary_search_by_key(&(kind, name), |(kind, name)| (*kind, name.as_str()))
            .is_ok()
    }
}

//! A node as the scheduler sees it.

use crate::resources::{Amounts, Resources, Scalars};
use k8s_openapi::api::core::v1::{Node, Taint};
use kuberules::folder_volumes::VOLUMES_DIRECTORY;
use kuberules::selector::Labels;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct NodeInfo {
    pub labels: Labels,
    pub taints: Vec<Taint>,
    pub unschedulable: bool,
    /// Whether the built-in provisioner can create volumes on the node.
    pub has_volumes_folder: bool,
    pub declared_features: Vec<String>,
    pub allocatable: Amounts,
    pub scalars: Scalars,
    /// The sizes of the node's images in bytes, by image name. Clones share them.
    pub images: Arc<BTreeMap<String, i64>>,
}

impl NodeInfo {
    pub fn new(node: &Node) -> Self {
        let spec = node.spec.as_ref();
        let status = node.status.as_ref();
        let resources = Resources::from_list(status.and_then(|status| status.allocatable.as_ref()));
        let mut images = BTreeMap::new();
        for image in status
            .and_then(|status| status.images.as_ref())
            .into_iter()
            .flatten()
        {
            for name in image.names.iter().flatten() {
                images.insert(name.clone(), image.size_bytes.unwrap_or(0));
            }
        }
        Self {
            labels: node.metadata.labels.clone().unwrap_or_default(),
            taints: spec.and_then(|spec| spec.taints.clone()).unwrap_or_default(),
            unschedulable: spec.and_then(|spec| spec.unschedulable).unwrap_or(false),
            has_volumes_folder: node
                .metadata
                .annotations
                .as_ref()
                .is_some_and(|all| all.contains_key(VOLUMES_DIRECTORY)),
            declared_features: status
                .and_then(|status| status.declared_features.clone())
                .unwrap_or_default(),
            allocatable: resources.amounts,
            scalars: resources.scalars,
            images: Arc::new(images),
        }
    }
}

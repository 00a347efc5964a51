//! The gRPC client for the node service of one CSI driver.

use crate::grpc_client::{DriverError, ignore_not_found, request, unix_channel};
use k8s_openapi::api::storage::v1::{CSINodeDriver, VolumeNodeResources};
use nodeagent_core::{CsiVolume, Headroom};
use nodeagent_server_host::host::{DiskLoad, DiskUsage};
use proto::csi::node_client::NodeClient;
use proto::csi::node_service_capability::{Type, rpc};
use proto::csi::volume_capability::access_mode::Mode;
use proto::csi::volume_capability::{AccessMode, AccessType, BlockVolume, MountVolume};
use proto::csi::volume_usage::Unit;
use proto::csi::{
    NodeExpandVolumeRequest, NodeGetCapabilitiesRequest, NodeGetInfoRequest, NodeGetVolumeStatsRequest,
    NodePublishVolumeRequest, NodeStageVolumeRequest, NodeUnpublishVolumeRequest, NodeUnstageVolumeRequest,
    VolumeCapability,
};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;
use tonic::transport::Channel;

/// The timeout of one request (kubelet: `csiTimeout`). An operation that takes longer, such as formatting a
/// large disk, continues in the driver, and a retry succeeds once it is done.
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone)]
pub struct Driver {
    node: NodeClient<Channel>,
    /// The driver's entry in the CSINode object.
    pub listed: CSINodeDriver,
    /// The node's location in the driver's topology.
    pub topology: BTreeMap<String, String>,
    capabilities: BTreeSet<i32>,
}

impl Driver {
    /// Connects to the driver at `socket`, and queries its node information and capabilities.
    pub async fn connect(name: &str, socket: &Path) -> Result<Self, DriverError> {
        let mut node = NodeClient::new(unix_channel(socket));
        let info = node.node_get_info(request(NodeGetInfoRequest {}, TIMEOUT)).await;
        let info = info?.into_inner();
        let able = node
            .node_get_capabilities(request(NodeGetCapabilitiesRequest {}, TIMEOUT))
            .await;
        let able = able?.into_inner().capabilities;
        let capabilities = able.into_iter().filter_map(|capability| {
            let Type::Rpc(rpc) = capability.r#type?;
            Some(rpc.r#type)
        });
        let topology: BTreeMap<String, String> = info
            .accessible_topology
            .unwrap_or_default()
            .segments
            .into_iter()
            .collect();
        Ok(Self {
            node,
            listed: CSINodeDriver {
                name: name.to_owned(),
                node_id: info.node_id,
                topology_keys: Some(topology.keys().cloned().collect()),
                allocatable: limit(info.max_volumes_per_node),
            },
            topology,
            capabilities: capabilities.collect(),
        })
    }

    /// Asks how many volumes the node can have now.
    pub(super) async fn limit(&self) -> Result<Option<VolumeNodeResources>, DriverError> {
        let mut node = self.node.clone();
        let info = node
            .node_get_info(request(NodeGetInfoRequest {}, TIMEOUT))
            .await?;
        Ok(limit(info.into_inner().max_volumes_per_node))
    }

    pub fn name(&self) -> &str {
        &self.listed.name
    }

    /// Whether the driver stages volumes, that is, mounts them once for the node before
    /// publishing them to pods.
    pub fn stages(&self) -> bool {
        self.capabilities
            .contains(&(rpc::Type::StageUnstageVolume as i32))
    }

    /// Whether the driver applies `fsGroup` itself (`VOLUME_MOUNT_GROUP`).
    pub fn applies_fs_group(&self) -> bool {
        self.capabilities.contains(&(rpc::Type::VolumeMountGroup as i32))
    }

    /// Builds the access mode and access type with which the volume is requested.
    pub fn capability(&self, volume: &CsiVolume, group: Option<i64>) -> VolumeCapability {
        let tells_pods_apart = self
            .capabilities
            .contains(&(rpc::Type::SingleNodeMultiWriter as i32));
        let mode = match volume.access_modes.first().map(String::as_str) {
            Some("ReadWriteMany") => Mode::MultiNodeMultiWriter,
            Some("ReadOnlyMany") => Mode::MultiNodeReaderOnly,
            Some("ReadWriteOncePod") if tells_pods_apart => Mode::SingleNodeSingleWriter,
            _ if tells_pods_apart => Mode::SingleNodeMultiWriter,
            _ => Mode::SingleNodeWriter,
        };
        let group = group.filter(|_| self.applies_fs_group());
        let access = if volume.is_block {
            AccessType::Block(BlockVolume {})
        } else {
            AccessType::Mount(MountVolume {
                fs_type: volume.fs_type.clone(),
                mount_flags: volume.mount_options.clone(),
                volume_mount_group: group.map(|group| group.to_string()).unwrap_or_default(),
            })
        };
        VolumeCapability {
            access_mode: Some(AccessMode { mode: mode as i32 }),
            access_type: Some(access),
        }
    }

    pub async fn stage(&self, message: NodeStageVolumeRequest) -> Result<(), DriverError> {
        let mut node = self.node.clone();
        node.node_stage_volume(request(message, TIMEOUT)).await?;
        Ok(())
    }

    pub async fn publish(&self, message: NodePublishVolumeRequest) -> Result<(), DriverError> {
        let mut node = self.node.clone();
        node.node_publish_volume(request(message, TIMEOUT)).await?;
        Ok(())
    }

    /// Whether the driver supports `NodeExpandVolume`.
    pub fn expands(&self) -> bool {
        self.capabilities.contains(&(rpc::Type::ExpandVolume as i32))
    }

    pub async fn expand(&self, message: NodeExpandVolumeRequest) -> Result<(), DriverError> {
        let mut node = self.node.clone();
        node.node_expand_volume(request(message, TIMEOUT)).await?;
        Ok(())
    }

    /// Calls `NodeGetVolumeStats`. Returns `None` if the driver has no statistics.
    pub async fn usage(
        &self,
        handle: &str,
        path: &str,
    ) -> Result<Option<(DiskLoad, DiskUsage)>, DriverError> {
        if !self.capabilities.contains(&(rpc::Type::GetVolumeStats as i32)) {
            return Ok(None);
        }
        let message = NodeGetVolumeStatsRequest {
            volume_id: handle.to_owned(),
            volume_path: path.to_owned(),
            staging_target_path: String::new(),
        };
        let mut node = self.node.clone();
        let all = node
            .node_get_volume_stats(request(message, TIMEOUT))
            .await?
            .into_inner()
            .usage;
        let mut disk = DiskLoad::default();
        let mut used = DiskUsage::default();
        for usage in &all {
            let room = Headroom {
                available: usage.available,
                capacity: usage.total,
            };
            match usage.unit() {
                Unit::Bytes => (disk.space, used.bytes) = (room, usage.used),
                Unit::Inodes => (disk.inodes, used.inodes) = (room, usage.used),
                Unit::Unknown => {}
            }
        }
        Ok((!all.is_empty()).then_some((disk, used)))
    }

    /// Calls `NodeUnpublishVolume`. An unknown volume counts as success, because an earlier call may have
    /// unpublished it just before a crash.
    pub async fn unpublish(&self, handle: &str, target: &Path) -> Result<(), DriverError> {
        let message = NodeUnpublishVolumeRequest {
            volume_id: handle.to_owned(),
            target_path: target.to_string_lossy().into_owned(),
        };
        let mut node = self.node.clone();
        let done = node.node_unpublish_volume(request(message, TIMEOUT)).await;
        Ok(ignore_not_found(done)?)
    }

    pub async fn unstage(&self, handle: &str, staging: &Path) -> Result<(), DriverError> {
        let message = NodeUnstageVolumeRequest {
            volume_id: handle.to_owned(),
            staging_target_path: staging.to_string_lossy().into_owned(),
        };
        let mut node = self.node.clone();
        let done = node.node_unstage_volume(request(message, TIMEOUT)).await;
        Ok(ignore_not_found(done)?)
    }
}

/// 0 means that the driver sets no limit.
fn limit(max_volumes: i64) -> Option<VolumeNodeResources> {
    let count = Some(i32::try_from(max_volumes).unwrap_or(i32::MAX));
    (max_volumes > 0).then_some(VolumeNodeResources { count })
}

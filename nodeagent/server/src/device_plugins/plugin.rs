//! The gRPC client for one device plugin.

use super::AllocationError;
use crate::unix_channel::unix_channel;
use nodeagent_core::{Device, DeviceChoice, DeviceEdits, Mount};
use proto::device_plugin::device_plugin_client::DevicePluginClient;
use proto::device_plugin::{
    AllocateRequest, ContainerAllocateRequest, ContainerAllocateResponse,
    ContainerPreferredAllocationRequest, DevicePluginOptions, Empty, ListAndWatchResponse,
    PreStartContainerRequest, PreferredAllocationRequest,
};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

/// The timeout of calls that only query the plugin.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of calls that prepare devices, which may involve a reset. The kubelet allows 30 s for
/// `PreStartContainer` and has no limit for `Allocate`.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) struct Plugin {
    client: DevicePluginClient<Channel>,
    options: DevicePluginOptions,
}

impl Plugin {
    /// Connects to the plugin at `socket` and queries its options.
    pub async fn connect(socket: &Path) -> Result<Self, Status> {
        let mut client = DevicePluginClient::new(unix_channel(socket));
        let options = client
            .get_device_plugin_options(with_timeout(Empty {}, TIMEOUT))
            .await?;
        Ok(Self {
            client,
            options: options.into_inner(),
        })
    }

    /// Calls `ListAndWatch`, which streams the full device list whenever a device changes.
    pub async fn devices(&self) -> Result<Streaming<ListAndWatchResponse>, Status> {
        let lists = self.client.clone().list_and_watch(Empty {}).await?;
        Ok(lists.into_inner())
    }

    /// Returns the plugin's preferred devices. Empty if it has no preference.
    pub async fn preferred(
        &self,
        choice: &DeviceChoice,
        amount: usize,
    ) -> Result<Vec<String>, AllocationError> {
        if !self.options.get_preferred_allocation_available || choice.missing == 0 {
            return Ok(Vec::new());
        }
        let request = PreferredAllocationRequest {
            container_requests: vec![ContainerPreferredAllocationRequest {
                available_device_i_ds: choice.free.union(&choice.certain).cloned().collect(),
                must_include_device_i_ds: choice.certain.iter().cloned().collect(),
                allocation_size: i32::try_from(amount).unwrap_or(i32::MAX),
            }],
        };
        let response = self
            .client
            .clone()
            .get_preferred_allocation(with_timeout(request, TIMEOUT))
            .await;
        let response = response.map_err(|status| {
            allocation_error(
                "device plugin GetPreferredAllocation rpc failed with err: ",
                &status,
            )
        })?;
        let mut containers = response.into_inner().container_responses.into_iter();
        Ok(containers
            .next()
            .map(|container| container.device_i_ds)
            .unwrap_or_default())
    }

    /// Calls `Allocate`, and returns the changes that the devices need in the container's configuration.
    pub async fn allocate(&self, ids: &BTreeSet<String>) -> Result<DeviceEdits, AllocationError> {
        let request = AllocateRequest {
            container_requests: vec![ContainerAllocateRequest {
                devices_ids: ids.iter().cloned().collect(),
            }],
        };
        let response = self
            .client
            .clone()
            .allocate(with_timeout(request, PREPARE_TIMEOUT))
            .await;
        let response = response.map_err(|status| allocation_error("", &status))?;
        let container = response.into_inner().container_responses.into_iter().next();
        let container = container.ok_or_else(|| {
            AllocationError::Final("no containers return in allocation response".to_owned())
        })?;
        Ok(edits(container))
    }

    /// Calls `PreStartContainer` if the plugin requires it.
    pub async fn pre_start(&self, ids: &BTreeSet<String>) -> Result<(), String> {
        if !self.options.pre_start_required {
            return Ok(());
        }
        let request = PreStartContainerRequest {
            devices_ids: ids.iter().cloned().collect(),
        };
        let done = self
            .client
            .clone()
            .pre_start_container(with_timeout(request, PREPARE_TIMEOUT))
            .await;
        done.map(drop).map_err(|status| {
            format!(
                "device plugin PreStartContainer rpc failed with err: {}",
                text(&status)
            )
        })
    }
}

fn edits(container: ContainerAllocateResponse) -> DeviceEdits {
    let mounts = container.mounts.into_iter().map(|mount| Mount {
        host_path: mount.host_path,
        container_path: mount.container_path,
        read_only: mount.read_only,
        ..Mount::default()
    });
    let devices = container.devices.into_iter().map(|device| Device {
        host_path: device.host_path,
        container_path: device.container_path,
        permissions: device.permissions,
    });
    DeviceEdits {
        environment: container.envs.into_iter().collect(),
        mounts: mounts.collect(),
        devices: devices.collect(),
        annotations: container.annotations.into_iter().collect(),
        cdi_ids: container
            .cdi_devices
            .into_iter()
            .map(|device| device.name)
            .collect(),
    }
}

/// Classifies a gRPC error: an unavailable plugin may come back, but any other error is final.
fn allocation_error(what: &str, status: &Status) -> AllocationError {
    let text = format!("{what}{}", text(status));
    match status.code() {
        Code::Unavailable => AllocationError::Retryable(text),
        _ => AllocationError::Final(text),
    }
}

/// Formats a gRPC status as grpc-go does.
fn text(status: &Status) -> String {
    format!(
        "rpc error: code = {:?} desc = {}",
        status.code(),
        status.message()
    )
}

fn with_timeout<T>(message: T, timeout: Duration) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(timeout);
    request
}

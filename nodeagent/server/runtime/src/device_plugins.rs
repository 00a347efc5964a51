//! Classic device plugins: each offers the devices of one resource, such as `example.com/gpu`, to containers.
//!
//! - A plugin registers by calling the agent's socket, or by creating its own socket in `plugins_registry`.
//!   It then sends its device list whenever a device changes. A restarted agent recreates its socket, which
//!   makes plugins register again.
//! - Devices of a plugin that is gone count as unhealthy.
//!   After five minutes, they are removed from the node's capacity.
//! - Allocations are checkpointed before containers are created, so they survive a restart of the agent.
//!   If the checkpoint can't be loaded, it stays as it is, and no container gets a device.
//!
//! Follows kubelet `pkg/kubelet/cm/devicemanager` (1.36). Unlike the kubelet, the agent makes a
//! pod wait for an absent plugin instead of failing the pod. After a reboot, pods often start
//! before the plugins of their devices.

mod offers;
mod plugin;
mod registration;

pub use offers::ContainerDevices;

use crate::grpc_client::DriverError;
use disk::{Checkpoint, CheckpointError};
use k8s_openapi::api::core::v1::ResourceStatus;
use nodeagent_core::{
    AllocatedDevices, ContainerConfig, DeviceChoiceError, DeviceRequest, DeviceTable, PodContainer, PodModel,
    device_requests, is_extended_resource,
};
use nodeagent_server_host::host::NodeHost;
use nodeagent_server_host::locks::NamedLocks;
use offers::State;
use parking_lot::Mutex;
use plugin::Plugin;
use registration::Registered;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use tokio::sync::{Notify, mpsc};

const FILE: &str = "device-plugins.json";
const REMEDY: &str = "delete this node's pods that have devices, remove the file, and restart the agent";
/// The capacity of the queue of registered plugins whose devices aren't watched yet.
const BACKLOG: usize = 16;

/// Why devices couldn't be allocated to a pod.
#[derive(Debug, thiserror::Error)]
pub enum AllocationError {
    #[error("cannot allocate unregistered device {0}")]
    UnknownResource(String),
    #[error("the device plugin for {0} is not registered")]
    PluginGone(String),
    #[error(transparent)]
    Choice(#[from] DeviceChoiceError),
    #[error("device plugin GetPreferredAllocation rpc failed with err: {0}")]
    Preference(DriverError),
    #[error(transparent)]
    Allocate(DriverError),
    #[error("no containers return in allocation response")]
    EmptyResponse,
    #[error(transparent)]
    Checkpoint(CheckpointError),
    #[error("the devices in use are unknown: {0}")]
    Unknown(Arc<CheckpointError>),
}

impl AllocationError {
    /// Whether the allocation may succeed later. Otherwise the pod can't run on this node.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::PluginGone(_) | Self::Checkpoint(_) | Self::Unknown(_) => true,
            Self::Preference(error) | Self::Allocate(error) => matches!(error, DriverError::Unavailable(_)),
            Self::UnknownResource(_) | Self::Choice(_) | Self::EmptyResponse => false,
        }
    }
}

pub struct DevicePlugins {
    host: Arc<dyn NodeHost>,
    file: Checkpoint<DeviceTable>,
    /// Why the checkpoint couldn't be loaded.
    damage: Option<Arc<CheckpointError>>,
    /// Notified when the number of devices may have changed.
    status_due: Arc<Notify>,
    state: Mutex<State>,
    /// Held while the checkpoint is written.
    writing: tokio::sync::Mutex<()>,
    /// One lock per resource, held while its devices are allocated.
    locks: NamedLocks,
    registrations: mpsc::Sender<Registered>,
    /// The queue of newly registered plugins. [`Self::watch`] keeps this mutex locked for as long as it runs.
    registered: tokio::sync::Mutex<mpsc::Receiver<Registered>>,
}

impl DevicePlugins {
    /// Restores the allocations of an earlier agent from the checkpoint.
    pub async fn load(host: Arc<dyn NodeHost>, data_dir: &Path, status_due: Arc<Notify>) -> Self {
        let file = Checkpoint::new(data_dir.join(FILE), REMEDY);
        let (table, damage) = match host.load_state(&file).await {
            Ok(table) => (table, None),
            Err(error) => {
                tracing::error!(%error, "failed to load the devices in use; pods that need devices can't start");
                (None, Some(Arc::new(error)))
            }
        };
        let (registrations, registered) = mpsc::channel(BACKLOG);
        Self {
            host,
            file,
            damage,
            status_due,
            state: Mutex::new(State::new(table.unwrap_or_default())),
            writing: tokio::sync::Mutex::default(),
            locks: NamedLocks::default(),
            registrations,
            registered: tokio::sync::Mutex::new(registered),
        }
    }

    async fn write(&self) -> Result<(), CheckpointError> {
        if self.damage.is_some() {
            // Nothing was allocated, and an empty table would hide the damage from the next agent.
            return Ok(());
        }
        let _writing = self.writing.lock().await;
        // Copy the table only now, so that an older copy never overwrites a newer one.
        let table = self.state.lock().table.clone();
        self.host.sync_state(&self.file, &table).await
    }

    /// Fails if the pod may need devices, and it is unknown which are in use.
    pub fn check(&self, model: &PodModel) -> Result<(), AllocationError> {
        match &self.damage {
            Some(damage) if !device_requests(model, is_extended_resource).is_empty() => {
                Err(AllocationError::Unknown(Arc::clone(damage)))
            }
            _ => Ok(()),
        }
    }

    /// Returns the total and the healthy number of devices for each resource.
    pub fn amounts(&self) -> BTreeMap<String, (usize, usize)> {
        self.state.lock().offers.amounts()
    }

    /// Whether the resource is a plugin's. While the checkpoint is damaged, any may be.
    pub fn may_provide(&self, resource: &str) -> bool {
        self.damage.is_some() || self.state.lock().offers.has(resource)
    }

    /// Allocates devices to the containers of a pod. Existing allocations are kept.
    ///
    /// # Errors
    /// When too few devices are available, or the plugin fails.
    pub async fn allocate(&self, model: &PodModel) -> Result<(), AllocationError> {
        self.check(model)?;
        let needs = {
            let state = self.state.lock();
            device_requests(model, |resource| state.offers.has(resource))
        };
        for need in needs {
            let _guard = self.locks.lock(&need.resource).await;
            self.allocate_one(model, &need).await?;
        }
        Ok(())
    }

    async fn allocate_one(&self, model: &PodModel, need: &DeviceRequest) -> Result<(), AllocationError> {
        let (plugin, choice) = {
            let state = self.state.lock();
            let (plugin, healthy) = state.offers.plugin(&need.resource)?;
            let choice = state.table.choose(model, need, &healthy)?;
            (plugin, choice)
        };
        let Some(choice) = choice else {
            // An earlier attempt may have failed to write this allocation. Without the record, the next
            // agent would give the devices to a second pod.
            return self.write().await.map_err(AllocationError::Checkpoint);
        };
        let preferred = plugin.preferred(&choice, need.amount).await?;
        let ids = choice.finish(&preferred);
        let edits = plugin.allocate(&ids).await?;
        let given = AllocatedDevices { ids, edits };
        self.state.lock().table.give(&model.uid, need, given);
        self.write().await.map_err(AllocationError::Checkpoint)
    }

    /// Adds a container's devices to its configuration.
    /// Returns the CDI device IDs, which the caller must apply.
    pub fn add_to(&self, pod: &str, config: &mut ContainerConfig) -> Vec<String> {
        self.state.lock().table.add_to(pod, config)
    }

    /// Calls `PreStartContainer` on the plugins that require it. This must precede each start of a container.
    pub async fn pre_start(&self, model: &PodModel, container: &PodContainer) -> Result<(), DriverError> {
        let plugins: Vec<(Plugin, BTreeSet<String>)> = {
            let state = self.state.lock();
            let given = state.table.for_container(&model.uid, container.name());
            let plugin = |(resource, given): (&String, &AllocatedDevices)| {
                let plugin = state.offers.any_plugin(resource)?;
                Some((plugin, given.ids.clone()))
            };
            given.into_iter().flatten().filter_map(plugin).collect()
        };
        for (plugin, ids) in plugins {
            plugin.pre_start(&ids).await?;
        }
        Ok(())
    }

    /// Releases the devices of a terminated pod.
    ///
    /// # Errors
    /// When the checkpoint can't be written.
    pub async fn release(&self, pod: &str) -> Result<(), CheckpointError> {
        let had_some = self.state.lock().table.release(pod);
        if had_some {
            self.write().await?;
        }
        Ok(())
    }

    /// Releases the devices of all pods for which `is_here` is false, and forgets plugins that
    /// have been gone for too long.
    pub async fn tidy(&self, is_here: impl Fn(&str) -> bool) {
        let is_new = self.state.lock().tidy(is_here);
        if is_new && let Err(error) = self.write().await {
            tracing::warn!(%error,
                "failed to write the device checkpoint after releasing devices"
            );
        }
    }

    /// Returns the health of the devices of each regular container.
    pub fn health(&self, model: &PodModel) -> BTreeMap<String, Vec<ResourceStatus>> {
        self.state.lock().health(model)
    }

    /// The pods with a device whose state has changed since the last call.
    pub fn take_affected(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.state.lock().affected)
    }

    /// The devices of a container.
    pub fn for_container(&self, pod: &str, container: &str) -> Vec<ContainerDevices> {
        self.state.lock().for_container(pod, container)
    }

    /// Returns all healthy devices.
    pub fn allocatable(&self) -> Vec<ContainerDevices> {
        self.state.lock().offers.allocatable()
    }

    /// Handles a new device list from a plugin's `ListAndWatch` stream.
    async fn listed(&self, from: &Registered, devices: Vec<proto::device_plugin::Device>) {
        let is_new = self.state.lock().listed(from, devices);
        self.status_due.notify_one();
        if is_new && let Err(error) = self.write().await {
            tracing::warn!(%error,
                "failed to write the device checkpoint; after a restart, pods won't wait for this plugin"
            );
        }
    }

    fn gone(&self, from: &Registered) {
        if self.state.lock().gone(from) {
            tracing::info!("a device plugin has disconnected");
            self.status_due.notify_one();
        }
    }
}

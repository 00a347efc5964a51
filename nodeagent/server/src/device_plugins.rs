//! Classic device plugins: each offers the devices of one resource, such as `example.com/gpu`, to containers.
//!
//! - A plugin registers on the agent's socket, or by its own in `plugins_registry`, and sends a list of its devices whenever
//!   one changes. A new agent has a new socket, which makes plugins register again.
//! - Devices of a plugin that is gone count as broken. After five minutes the node has none of them.
//! - What containers have is written down before they are made, so a new agent knows it.
//!
//! Follows kubelet `pkg/kubelet/cm/devicemanager` (1.36). Other than there, a pod waits for a plugin that may come back,
//! instead of failing: after a reboot, pods often start before the plugins of their devices.

mod offers;
mod plugin;
mod registration;

pub(crate) use offers::ContainerDevices;
pub(crate) use registration::run;

use crate::context::Context;
use crate::host::NodeHost;
use k8s_openapi::api::core::v1::ResourceStatus;
use nodeagent_core::{
    AllocatedDevices, ContainerConfig, DeviceRequest, DeviceTable, PodContainer, PodModel, device_requests,
};
use offers::State;
use plugin::Plugin;
use registration::Registered;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::mpsc;

const FILE: &str = "device-plugins.json";
/// Plugins that have registered and aren't followed yet.
const BACKLOG: usize = 16;

/// Why a pod has no devices.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AllocationError {
    /// It may get them later.
    Retryable(String),
    /// It can't run here.
    Final(String),
}

pub(crate) struct DevicePlugins {
    state: Mutex<State>,
    /// To be held by whoever writes the file.
    writing: tokio::sync::Mutex<()>,
    /// To be held by whoever has devices of a resource prepared.
    locks: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
    registrations: mpsc::Sender<Registered>,
    /// Held by [`run`].
    registered: tokio::sync::Mutex<mpsc::Receiver<Registered>>,
}

impl DevicePlugins {
    /// Knows what an earlier agent gave to containers.
    pub async fn load(host: &dyn NodeHost, data_dir: &Path) -> Self {
        let text = host.read_file(&data_dir.join(FILE)).await;
        let table = text.ok().map(|text| {
            DeviceTable::from_json(&text).unwrap_or_else(|| {
                tracing::error!("{FILE} can't be read: devices that are in use may be given to other pods");
                DeviceTable::default()
            })
        });
        let (registrations, registered) = mpsc::channel(BACKLOG);
        Self {
            state: Mutex::new(State::new(table.unwrap_or_default())),
            writing: tokio::sync::Mutex::default(),
            locks: Mutex::default(),
            registrations,
            registered: tokio::sync::Mutex::new(registered),
        }
    }

    fn locked(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_for(&self, resource: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(locks.entry(resource.to_owned()).or_default())
    }

    async fn write(&self, context: &Context) -> Result<(), String> {
        let _writing = self.writing.lock().await;
        let text = self.locked().table.to_json();
        let path = context.config.data_dir.join(FILE);
        let written = context.host.replace_file(&path, &text).await;
        written.map_err(|error| format!("devices can't be written down: {error}"))
    }

    /// Resources of plugins, with how many devices there are, and how many of them work.
    pub fn amounts(&self) -> BTreeMap<String, (usize, usize)> {
        self.locked().offers.amounts()
    }

    /// Gives the containers of a pod their devices. Fine when they have them.
    ///
    /// # Errors
    /// When there are none, or the plugin refuses.
    pub async fn allocate(&self, context: &Context, model: &PodModel) -> Result<(), AllocationError> {
        let needs = {
            let state = self.locked();
            device_requests(model, |resource| state.offers.has(resource))
        };
        for need in needs {
            let lock = self.lock_for(&need.resource);
            let _guard = lock.lock().await;
            self.allocate_one(context, model, &need).await?;
        }
        Ok(())
    }

    async fn allocate_one(
        &self,
        context: &Context,
        model: &PodModel,
        need: &DeviceRequest,
    ) -> Result<(), AllocationError> {
        let (plugin, choice) = {
            let state = self.locked();
            let (plugin, healthy) = state.offers.plugin(&need.resource)?;
            let choice = state
                .table
                .choose(model, need, &healthy)
                .map_err(AllocationError::Final)?;
            (plugin, choice)
        };
        let Some(choice) = choice else {
            return Ok(());
        };
        let preferred = plugin.preferred(&choice, need.amount).await?;
        let ids = choice.finish(&preferred);
        let edits = plugin.allocate(&ids).await?;
        let given = AllocatedDevices { ids, edits };
        self.locked().table.give(&model.uid, need, given);
        self.write(context).await.map_err(AllocationError::Retryable)
    }

    /// Adds the devices of a container to its configuration, and gives those that the runtime adds by their CDI ids.
    pub fn add_to(&self, pod: &str, config: &mut ContainerConfig) -> Vec<String> {
        self.locked().table.add_to(pod, config)
    }

    /// To be called before each start of a container.
    ///
    /// # Errors
    /// When a plugin can't make its devices ready.
    pub async fn pre_start(&self, model: &PodModel, container: &PodContainer) -> Result<(), String> {
        let plugins: Vec<(Plugin, BTreeSet<String>)> = {
            let state = self.locked();
            let given = state.table.of_container(&model.uid, container.name());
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

    /// Takes back the devices of a pod that has ended.
    ///
    /// # Errors
    /// When this can't be written down.
    pub async fn release(&self, context: &Context, pod: &str) -> Result<(), String> {
        let had_some = self.locked().table.release(pod);
        if had_some {
            self.write(context).await?;
        }
        Ok(())
    }

    /// Takes back the devices of all pods but these, and forgets plugins that don't come back.
    pub async fn tidy(&self, context: &Context, is_here: impl Fn(&str) -> bool) {
        let is_new = self.locked().tidy(is_here);
        if is_new && let Err(error) = self.write(context).await {
            tracing::warn!(error, "the next agent will do this again");
        }
    }

    /// The devices of regular containers, by container, and whether they work.
    pub fn health(&self, model: &PodModel) -> BTreeMap<String, Vec<ResourceStatus>> {
        self.locked().health(model)
    }

    /// The pods with a device whose state has changed since the last call.
    pub fn take_affected(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.locked().affected)
    }

    /// The devices of a container.
    pub fn of_container(&self, pod: &str, container: &str) -> Vec<ContainerDevices> {
        self.locked().of_container(pod, container)
    }

    /// All devices that work.
    pub fn allocatable(&self) -> Vec<ContainerDevices> {
        self.locked().offers.allocatable()
    }

    /// Takes in a new list of a plugin.
    async fn listed(&self, context: &Context, from: &Registered, devices: Vec<proto::device_plugin::Device>) {
        let is_new = self.locked().listed(from, devices);
        context.status_due.notify_one();
        if is_new && let Err(error) = self.write(context).await {
            tracing::warn!(error, "a new agent won't wait for this plugin");
        }
    }

    fn gone(&self, context: &Context, from: &Registered) {
        if self.locked().gone(from) {
            tracing::info!(resource = from.resource, "a device plugin is gone");
            context.status_due.notify_one();
        }
    }
}

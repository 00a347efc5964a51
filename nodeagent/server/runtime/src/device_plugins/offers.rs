//! The devices that plugins currently advertise, and their allocation to containers.

use super::AllocationError;
use super::plugin::Plugin;
use super::registration::Registered;
use k8s_openapi::api::core::v1::{ResourceHealth, ResourceStatus};
use nodeagent_core::{ContainerKind, DeviceTable, PodModel};
use proto::device_plugin::Device;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a plugin may be absent, as during an upgrade, before its devices are dropped
/// (`endpointStopGracePeriod`).
const STOP_GRACE_PERIOD: Duration = Duration::from_secs(300);
const HEALTHY: &str = "Healthy";
const UNKNOWN: &str = "Unknown";

/// Devices of one resource that belong to the same NUMA nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContainerDevices {
    pub resource: String,
    pub ids: Vec<String>,
    pub numa_nodes: Vec<i64>,
}

pub(super) struct State {
    pub table: DeviceTable,
    pub offers: Offers,
    /// Pods with a device whose state has changed.
    pub affected: BTreeSet<String>,
}

/// The advertised devices by resource name.
#[derive(Default)]
pub(super) struct Offers(BTreeMap<String, Offer>);

struct Offer {
    /// The sequence number of the plugin's registration. Later registrations have greater numbers.
    number: u64,
    source: Source,
    devices: BTreeMap<String, DeviceState>,
}

enum Source {
    Plugin(Plugin),
    Gone { at: Instant },
}

#[derive(Debug, PartialEq, Eq)]
struct DeviceState {
    is_healthy: bool,
    numa_nodes: Vec<i64>,
}

impl Offer {
    fn gone() -> Self {
        Self {
            number: 0,
            source: Source::Gone { at: Instant::now() },
            devices: BTreeMap::new(),
        }
    }

    fn has_expired(&self) -> bool {
        matches!(self.source, Source::Gone { at } if at.elapsed() > STOP_GRACE_PERIOD)
    }

    fn healthy(&self) -> BTreeSet<String> {
        let ids = self.devices.keys();
        ids.filter(|id| self.health(id) == HEALTHY).cloned().collect()
    }

    fn health(&self, id: &str) -> &'static str {
        match (&self.source, self.devices.get(id)) {
            (Source::Gone { .. }, _) => UNKNOWN,
            (Source::Plugin(_), Some(device)) if device.is_healthy => HEALTHY,
            (Source::Plugin(_), _) => "Unhealthy",
        }
    }
}

impl Offers {
    pub fn has(&self, resource: &str) -> bool {
        self.0.contains_key(resource)
    }

    /// Returns the registered plugin of a resource, with its healthy devices.
    pub fn plugin(&self, resource: &str) -> Result<(Plugin, BTreeSet<String>), AllocationError> {
        let offer = self.0.get(resource).filter(|offer| !offer.has_expired());
        let offer = offer.ok_or_else(|| AllocationError::UnknownResource(resource.to_owned()))?;
        match &offer.source {
            Source::Plugin(plugin) => Ok((plugin.clone(), offer.healthy())),
            Source::Gone { .. } => Err(AllocationError::PluginGone(resource.to_owned())),
        }
    }

    pub fn any_plugin(&self, resource: &str) -> Option<Plugin> {
        match &self.0.get(resource)?.source {
            Source::Plugin(plugin) => Some(plugin.clone()),
            Source::Gone { .. } => None,
        }
    }

    pub fn amounts(&self) -> BTreeMap<String, (usize, usize)> {
        let amounts = self.0.iter().map(|(resource, offer)| {
            let all = if offer.has_expired() {
                0
            } else {
                offer.devices.len()
            };
            (resource.clone(), (all, offer.healthy().len()))
        });
        amounts.collect()
    }

    pub fn allocatable(&self) -> Vec<ContainerDevices> {
        let offers = self.0.iter();
        let all = offers.flat_map(|(resource, offer)| self.by_node(resource, &offer.healthy()));
        all.collect()
    }

    /// Groups devices of a resource by their NUMA nodes.
    fn by_node(&self, resource: &str, ids: &BTreeSet<String>) -> Vec<ContainerDevices> {
        let offer = self.0.get(resource);
        let mut nodes: BTreeMap<Vec<i64>, Vec<String>> = BTreeMap::new();
        for id in ids {
            let device = offer.and_then(|offer| offer.devices.get(id));
            let node = device.map(|device| device.numa_nodes.clone()).unwrap_or_default();
            nodes.entry(node).or_default().push(id.clone());
        }
        let devices = nodes.into_iter().map(|(numa_nodes, ids)| ContainerDevices {
            resource: resource.to_owned(),
            ids,
            numa_nodes,
        });
        devices.collect()
    }
}

impl State {
    pub fn new(table: DeviceTable) -> Self {
        let known = table.resources().iter();
        Self {
            offers: Offers(known.map(|resource| (resource.clone(), Offer::gone())).collect()),
            affected: BTreeSet::new(),
            table,
        }
    }

    /// Stores a plugin's device list. Returns true if the resource is new.
    pub fn listed(&mut self, from: &Registered, devices: Vec<Device>) -> bool {
        let offer = self
            .offers
            .0
            .entry(from.resource.clone())
            .or_insert_with(Offer::gone);
        if offer.number > from.number {
            return false;
        }
        let devices: BTreeMap<String, DeviceState> = devices
            .into_iter()
            .map(|device| {
                let nodes = device.topology.into_iter().flat_map(|topology| topology.nodes);
                let state = DeviceState {
                    is_healthy: device.health == HEALTHY,
                    numa_nodes: nodes.map(|node| node.id).collect(),
                };
                (device.id, state)
            })
            .collect();
        offer.number = from.number;
        offer.source = Source::Plugin(from.plugin.clone());
        offer.devices = devices;
        let resource = &from.resource;
        let devices = offer.devices.len();
        let healthy = offer.healthy().len();
        tracing::info!(devices, healthy, "a device plugin listed its devices");
        self.affected.extend(self.table.users(resource));
        self.table.serve(&from.resource)
    }

    /// Marks a plugin as disconnected. Returns false if another plugin has already replaced it.
    pub fn gone(&mut self, from: &Registered) -> bool {
        let offer = self.offers.0.get_mut(&from.resource);
        let Some(offer) = offer.filter(|offer| offer.number == from.number) else {
            return false;
        };
        offer.source = Source::Gone { at: Instant::now() };
        self.affected.extend(self.table.users(&from.resource));
        true
    }

    /// Drops the allocations of pods for which `is_here` is false, and the resources whose plugin has been
    /// gone for too long. Returns whether the checkpoint has changed.
    pub fn tidy(&mut self, is_here: impl Fn(&str) -> bool) -> bool {
        let mut is_new = self.table.retain(is_here);
        // Expired resources stay in `offers`, so that the node reports a capacity of 0 for them.
        let expired = self.offers.0.iter().filter(|(_, offer)| offer.has_expired());
        for (resource, _) in expired {
            is_new |= self.table.forget(resource);
        }
        is_new
    }

    pub fn health(&self, model: &PodModel) -> BTreeMap<String, Vec<ResourceStatus>> {
        let regular = model.by_kind(ContainerKind::Regular);
        let of = |container: &str| -> Option<Vec<ResourceStatus>> {
            let given = self.table.for_container(&model.uid, container)?.iter();
            let status = given.map(|(resource, given)| {
                let offer = self.offers.0.get(resource);
                let devices = given.ids.iter().map(|id| ResourceHealth {
                    health: Some(offer.map_or(UNKNOWN, |offer| offer.health(id)).to_owned()),
                    resource_id: id.clone(),
                    ..ResourceHealth::default()
                });
                ResourceStatus {
                    name: resource.clone(),
                    resources: Some(devices.collect()),
                }
            });
            Some(status.collect())
        };
        regular
            .filter_map(|container| Some((container.name().to_owned(), of(container.name())?)))
            .collect()
    }

    pub fn for_container(&self, pod: &str, container: &str) -> Vec<ContainerDevices> {
        let given = self.table.for_container(pod, container).into_iter().flatten();
        given
            .flat_map(|(resource, given)| self.offers.by_node(resource, &given.ids))
            .collect()
    }
}

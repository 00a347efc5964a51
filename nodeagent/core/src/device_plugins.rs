//! Tracks which devices of device plugins are allocated to which containers.
//!
//! A pod's devices are chosen before its sandbox is created and are kept until the pod has ended, even across
//! restarts of its containers and of the agent. Devices of init containers are reused by later containers of
//! the pod. Follows kubelet `pkg/kubelet/cm/devicemanager` (1.36), without alignment to NUMA nodes.

use crate::format_version::Version1;
use nodeagent_pod_core::{ContainerConfig, ContainerKind, Device, Mount, PodContainer, PodModel};
use quantity::whole;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Why no devices can be chosen for a container. The messages are upstream's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeviceChoiceError {
    #[error("pod \"{pod_uid}\" container \"{}\" changed request for resource \"{}\" from {before} to {}", .request.container, .request.resource, .request.amount)]
    RequestChanged {
        pod_uid: String,
        request: DeviceRequest,
        before: usize,
    },
    #[error("previously allocated devices are no longer healthy; cannot allocate unhealthy devices {0}")]
    BecameUnhealthy(String),
    #[error("no healthy devices present; cannot allocate unhealthy devices {0}")]
    NoneHealthy(String),
    #[error(
        "requested number of devices unavailable for {resource}. Requested: {requested}, Available: {available}"
    )]
    TooFew {
        resource: String,
        requested: usize,
        available: usize,
    },
}

/// A container's request for devices of one extended resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceRequest {
    pub container: String,
    /// The name of the resource, such as `example.com/gpu`.
    pub resource: String,
    pub amount: usize,
}

/// Returns the pod's device requests in the order in which its containers start.
/// `is_served` tells whether a resource has a device plugin.
pub fn device_requests(model: &PodModel, is_served: impl Fn(&str) -> bool) -> Vec<DeviceRequest> {
    let needs = |container: &PodContainer| -> Vec<DeviceRequest> {
        let limits = container.spec.resources.as_ref().and_then(|r| r.limits.as_ref());
        let limits = limits.into_iter().flatten();
        let amounts = limits.map(|(name, limit)| (name, usize::try_from(whole(&limit.0)).unwrap_or(0)));
        let served = amounts.filter(|(name, amount)| *amount > 0 && is_served(name));
        let need = |(name, amount): (&String, usize)| DeviceRequest {
            container: container.name().to_owned(),
            resource: name.clone(),
            amount,
        };
        served.map(need).collect()
    };
    model.containers.iter().flat_map(needs).collect()
}

/// The checkpoint of the devices that are allocated to containers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceTable {
    version: Version1,
    /// Resources that have a plugin, or had one until recently.
    resources: BTreeSet<String>,
    /// The allocated devices by pod UID, container name and resource.
    pods: BTreeMap<String, BTreeMap<String, BTreeMap<String, AllocatedDevices>>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocatedDevices {
    pub ids: BTreeSet<String>,
    pub edits: DeviceEdits,
}

/// The changes to a container's configuration that its allocated devices require.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceEdits {
    pub environment: BTreeMap<String, String>,
    pub mounts: Vec<Mount>,
    pub devices: Vec<Device>,
    pub annotations: BTreeMap<String, String>,
    /// CDI IDs, which are passed to the runtime or applied by [`crate::add_devices`].
    pub cdi_ids: Vec<String>,
}

/// Devices to choose from for a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeviceChoice {
    /// Devices that are reused from the pod's init containers.
    pub certain: BTreeSet<String>,
    /// The number of devices still to be taken from `free`, which has at least that many.
    pub missing: usize,
    pub free: BTreeSet<String>,
}

impl DeviceChoice {
    /// Completes the choice with free devices, starting with those that the plugin prefers.
    pub fn finish(self, preferred: &[String]) -> BTreeSet<String> {
        let wanted = preferred.iter().filter(|id| self.free.contains(*id));
        let all = wanted.chain(&self.free);
        let mut taken: BTreeSet<String> = BTreeSet::new();
        for id in all {
            if taken.len() == self.missing {
                break;
            }
            taken.insert(id.clone());
        }
        taken.extend(self.certain);
        taken
    }
}

impl DeviceTable {
    pub fn resources(&self) -> &BTreeSet<String> {
        &self.resources
    }

    /// Records that a resource has a plugin. Returns false if that was already recorded.
    pub fn serve(&mut self, resource: &str) -> bool {
        self.resources.insert(resource.to_owned())
    }

    /// Removes a resource whose plugin is permanently gone. Returns false if the resource wasn't recorded.
    pub fn forget(&mut self, resource: &str) -> bool {
        self.resources.remove(resource)
    }

    pub fn given(&self, pod: &str, container: &str, resource: &str) -> Option<&AllocatedDevices> {
        self.pods.get(pod)?.get(container)?.get(resource)
    }

    /// Returns the devices that are allocated to a container, by resource.
    pub fn for_container(&self, pod: &str, container: &str) -> Option<&BTreeMap<String, AllocatedDevices>> {
        self.pods.get(pod)?.get(container)
    }

    /// Returns the UIDs of the pods that have devices of a resource.
    pub fn users(&self, resource: &str) -> BTreeSet<String> {
        let uses = |given: &BTreeMap<String, AllocatedDevices>| given.contains_key(resource);
        let pods = self.pods.iter();
        let users = pods.filter(|(_, containers)| containers.values().any(uses));
        users.map(|(pod, _)| pod.clone()).collect()
    }

    /// Returns the healthy devices that a container can choose from.
    /// `None` if its devices are already allocated.
    ///
    /// # Errors
    /// When there aren't enough healthy devices.
    pub fn choose(
        &self,
        model: &PodModel,
        need: &DeviceRequest,
        healthy: &BTreeSet<String>,
    ) -> Result<Option<DeviceChoice>, DeviceChoiceError> {
        let DeviceRequest {
            container,
            resource,
            amount,
        } = need;
        if let Some(given) = self.given(&model.uid, container, resource) {
            if given.ids.len() != *amount {
                return Err(DeviceChoiceError::RequestChanged {
                    pod_uid: model.uid.clone(),
                    request: need.clone(),
                    before: given.ids.len(),
                });
            }
            if !given.ids.is_subset(healthy) {
                return Err(DeviceChoiceError::BecameUnhealthy(resource.clone()));
            }
            return Ok(None);
        }
        if healthy.is_empty() {
            return Err(DeviceChoiceError::NoneHealthy(resource.clone()));
        }
        let certain: BTreeSet<String> = self.reusable(model, need).into_iter().take(*amount).collect();
        let missing = amount - certain.len();
        let all = self.pods.values().flat_map(BTreeMap::values);
        let taken: BTreeSet<&String> = all
            .filter_map(|given| given.get(resource))
            .flat_map(|given| &given.ids)
            .collect();
        let free: BTreeSet<String> = healthy.iter().filter(|id| !taken.contains(id)).cloned().collect();
        if free.len() < missing {
            return Err(DeviceChoiceError::TooFew {
                resource: resource.clone(),
                requested: missing,
                available: free.len(),
            });
        }
        Ok(Some(DeviceChoice {
            certain,
            missing,
            free,
        }))
    }

    /// Returns the devices that the requesting container can reuse from earlier init containers.
    /// Devices that another container will still be using are excluded.
    fn reusable(&self, model: &PodModel, need: &DeviceRequest) -> BTreeSet<String> {
        let mut reusable = BTreeSet::new();
        let before = model
            .containers
            .iter()
            .take_while(|container| container.name() != need.container);
        for container in before {
            let Some(given) = self.given(&model.uid, container.name(), &need.resource) else {
                continue;
            };
            if container.kind == ContainerKind::Init {
                reusable.extend(given.ids.iter().cloned());
            } else {
                reusable.retain(|id| !given.ids.contains(id));
            }
        }
        reusable
    }

    pub fn give(&mut self, pod: &str, need: &DeviceRequest, given: AllocatedDevices) {
        let containers = self.pods.entry(pod.to_owned()).or_default();
        let resources = containers.entry(need.container.clone()).or_default();
        resources.insert(need.resource.clone(), given);
    }

    /// Releases the devices of a terminated pod. Returns false if it had none.
    pub fn release(&mut self, pod: &str) -> bool {
        self.pods.remove(pod).is_some()
    }

    /// Releases the devices of all pods for which `is_here` is false. Returns whether anything changed.
    pub fn retain(&mut self, is_here: impl Fn(&str) -> bool) -> bool {
        let before = self.pods.len();
        self.pods.retain(|pod, _| is_here(pod));
        self.pods.len() != before
    }

    /// Adds the variables, mounts and device nodes of a container's devices to `config`, and returns their
    /// CDI IDs. The pod's own settings take precedence.
    pub fn add_to(&self, pod: &str, config: &mut ContainerConfig) -> Vec<String> {
        let mut cdi_ids: Vec<String> = Vec::new();
        let given = self.for_container(pod, &config.name).into_iter().flatten();
        for (_, AllocatedDevices { edits, .. }) in given {
            for (name, value) in &edits.environment {
                if !config.environment.iter().any(|(known, _)| known == name) {
                    config.environment.push((name.clone(), value.clone()));
                }
            }
            for mount in &edits.mounts {
                let mut known = config.mounts.iter();
                if !known.any(|known| known.container_path == mount.container_path) {
                    config.mounts.push(mount.clone());
                }
            }
            for device in &edits.devices {
                let mut known = config.devices.iter();
                if !known.any(|known| known.container_path == device.container_path) {
                    config.devices.push(device.clone());
                }
            }
            for (name, value) in &edits.annotations {
                let annotation = config.annotations.entry(name.clone());
                annotation.or_insert_with(|| value.clone());
            }
            for id in &edits.cdi_ids {
                if !cdi_ids.contains(id) {
                    cdi_ids.push(id.clone());
                }
            }
        }
        cdi_ids
    }
}

#[cfg(test)]
mod tests {
    use super::{AllocatedDevices, DeviceEdits, DeviceRequest, DeviceTable, device_requests};
    use kuberules::names::is_extended_resource;
    use nodeagent_pod_core::{ContainerConfig, Device, Mount, PodModel};
    use serde_json::{Value, json};
    use std::collections::BTreeSet;
    use std::sync::Arc;

    const GPU: &str = "example.com/gpu";

    fn model(uid: &str, inits: &Value, containers: &Value) -> PodModel {
        let pod = json!({"metadata": {"name": uid, "uid": uid}, "spec": {"initContainers": inits, "containers": containers}});
        PodModel::new(Arc::new(serde_json::from_value(pod).expect("a pod")))
    }

    fn asks(name: &str, gpus: usize) -> Value {
        json!({"name": name, "resources": {"limits": {GPU: gpus.to_string(), "cpu": "1", "example.com/dongle": "1"}}})
    }

    fn ids(ids: &[&str]) -> BTreeSet<String> {
        ids.iter().map(|&id| id.to_owned()).collect()
    }

    /// Gives each container what it asks for, without preferences.
    fn give_all(table: &mut DeviceTable, model: &PodModel, healthy: &BTreeSet<String>) -> Result<(), String> {
        for need in device_requests(model, |name| name == GPU) {
            let choice = table.choose(model, &need, healthy);
            if let Some(choice) = choice.map_err(|error| error.to_string())? {
                let given = AllocatedDevices {
                    ids: choice.finish(&[]),
                    ..AllocatedDevices::default()
                };
                table.give(&model.uid, &need, given);
            }
        }
        Ok(())
    }

    #[test]
    fn each_device_serves_one_pod_until_that_has_ended() {
        let mut table = DeviceTable::default();
        let healthy = ids(&["0", "1", "2"]);
        let one = |uid: &str, amount| model(uid, &json!([]), &json!([asks("c", amount)]));
        assert_eq!(give_all(&mut table, &one("p", 2), &healthy), Ok(()));
        let full = "requested number of devices unavailable for example.com/gpu. Requested: 2, Available: 1";
        assert_eq!(give_all(&mut table, &one("q", 2), &healthy), Err(full.to_owned()));
        assert_eq!(give_all(&mut table, &one("q", 1), &healthy), Ok(()));
        assert_eq!(table.given("q", "c", GPU).expect("devices").ids, ids(&["2"]));
        assert_eq!(table.users(GPU), ids(&["p", "q"]));
        // A restarted pod keeps its devices, even across a restart of the agent.
        let mut table: DeviceTable = serde_json::from_value(serde_json::json!(table)).expect("a table");
        let before = table.clone();
        assert_eq!(give_all(&mut table, &one("p", 2), &healthy), Ok(()));
        assert_eq!(table, before);
        assert!(
            give_all(&mut table, &one("p", 2), &ids(&["0", "2"])).is_err(),
            "1 is broken"
        );
        assert!(table.release("p") && !table.release("p"));
        assert_eq!(give_all(&mut table, &one("r", 2), &healthy), Ok(()));
        assert!(table.retain(|pod| pod == "r"));
        assert_eq!(table.users(GPU), ids(&["r"]));
        let none = give_all(&mut table, &one("s", 1), &BTreeSet::new());
        let none = none.expect_err("no device");
        assert!(none.starts_with("no healthy devices present"), "{none}");
    }

    #[test]
    fn containers_use_the_devices_of_init_containers_again() {
        let mut table = DeviceTable::default();
        let mut sidecar = asks("sidecar", 1);
        sidecar["restartPolicy"] = json!("Always");
        let inits = json!([asks("first", 2), sidecar, asks("second", 1)]);
        let pod = model("p", &inits, &json!([asks("a", 1), asks("b", 1)]));
        assert_eq!(give_all(&mut table, &pod, &ids(&["0", "1", "2"])), Ok(()));
        let has = |container| table.given("p", container, GPU).expect("devices").ids.clone();
        assert_eq!(has("first"), ids(&["0", "1"]));
        assert_eq!(
            has("sidecar"),
            ids(&["0"]),
            "`first` has ended when the sidecar starts"
        );
        assert_eq!(has("second"), ids(&["1"]), "the sidecar still runs");
        assert_eq!(has("a"), ids(&["1"]));
        assert_eq!(has("b"), ids(&["2"]));
    }

    #[test]
    fn a_plugin_has_a_say_in_which_devices_are_taken() {
        let pod = model("p", &json!([]), &json!([asks("c", 2)]));
        let need = &device_requests(&pod, |name| name == GPU)[0];
        let healthy = ids(&["0", "1", "2", "3"]);
        let choice = || {
            let choice = DeviceTable::default().choose(&pod, need, &healthy);
            choice.expect("devices").expect("a choice")
        };
        let prefer =
            |names: &[&str]| choice().finish(&names.iter().map(|&id| id.to_owned()).collect::<Vec<_>>());
        assert_eq!(prefer(&["3", "2"]), ids(&["2", "3"]));
        assert_eq!(prefer(&["9", "3"]), ids(&["0", "3"]), "there is no 9");
        assert_eq!(prefer(&["3", "2", "1"]), ids(&["2", "3"]));
    }

    #[test]
    fn devices_add_what_the_container_does_not_say_itself() {
        let mut table = DeviceTable::default();
        let mount = |host: &str, container: &str| Mount {
            host_path: host.to_owned(),
            container_path: container.to_owned(),
            ..Mount::default()
        };
        let device = Device {
            host_path: "/dev/gpu0".to_owned(),
            container_path: "/dev/gpu0".to_owned(),
            permissions: "rw".to_owned(),
        };
        let entry = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let edits = DeviceEdits {
            environment: [entry("GPU", "0"), entry("LEVEL", "1")].into(),
            mounts: vec![mount("/opt/lib", "/lib/gpu"), mount("/opt/data", "/data")],
            devices: vec![device.clone()],
            annotations: [entry("example.com/note", "x")].into(),
            cdi_ids: vec!["example.com/gpu=0".to_owned()],
        };
        let need = DeviceRequest {
            container: "c".to_owned(),
            resource: GPU.to_owned(),
            amount: 1,
        };
        let given = AllocatedDevices {
            ids: ids(&["0"]),
            edits,
        };
        table.give("p", &need, given);
        let mut config = ContainerConfig {
            name: "c".to_owned(),
            environment: vec![entry("LEVEL", "9")],
            mounts: vec![mount("/volume", "/data")],
            ..ContainerConfig::default()
        };
        assert_eq!(table.add_to("p", &mut config), ["example.com/gpu=0"]);
        assert_eq!(config.environment, [entry("LEVEL", "9"), entry("GPU", "0")]);
        assert_eq!(
            config.mounts,
            [mount("/volume", "/data"), mount("/opt/lib", "/lib/gpu")]
        );
        assert_eq!(config.devices, [device]);
        assert_eq!(config.annotations, [entry("example.com/note", "x")].into());
        assert!(table.add_to("other", &mut config).is_empty());
    }

    #[test]
    fn only_names_of_others_are_resources_of_plugins() {
        for good in ["nvidia.com/gpu", "intel.com/sriov_net-A", "a/b"] {
            assert!(is_extended_resource(good), "{good}");
        }
        let bad = [
            "gpu",
            "cpu",
            "kubernetes.io/gpu",
            "x.kubernetes.io/gpu",
            "requests.nvidia.com/gpu",
            "nvidia.com/",
            "/gpu",
            "nvidia.com/a/b",
            "NVIDIA.com/gpu",
            "nvidia.com/-gpu",
            "nvidia..com/gpu",
        ];
        for bad in bad {
            assert!(!is_extended_resource(bad), "{bad}");
        }
    }
}

//! The state that all parts of the agent share.

mod own_node;

pub use own_node::OwnNode;

use crate::connections::Connections;
use crate::containerd::Preload;
use crate::csi::CsiDrivers;
use crate::device_claims::DeviceClaims;
use crate::device_plugins::DevicePlugins;
use crate::image_records::ImageRecords;
use crate::network_health::NetworkHealth;
use crate::objects::Objects;
use crate::policy_gate::Gate;
use crate::probe_counts::ProbeCounts;
use crate::rule_states::RuleStates;
use crate::runtime::{self, PodSummary, Runtime};
use crate::switches::Switches;
use crate::trials::{TRIAL_UID, Trials};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Client, Resource as _};
use kubeclient::{EventKind, EventRecorder, Store};
use nodeagent_core::{
    ContainerKind, DnsSettings, NodeInfo, NodeResources, PodModel, Registries, Reservations, StatusInputs,
    binary_quantity,
};
use nodeagent_server_host::config::NodeAgentConfig;
use nodeagent_server_host::host::{HostFacts, NodeHost};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use support::Env;
use tokio::sync::{Notify, RwLock, RwLockWriteGuard, Semaphore, watch};
use tokio_util::sync::CancellationToken;

/// The maximum number of concurrent image pulls. More would only compete for the registry and the disk.
pub const PARALLEL_PULLS: usize = 4;
/// The size at which event messages are truncated.
/// They may quote a pod's spec or output, and thousands are cached.
const MAX_EVENT_BYTES: usize = 4096;
/// The pods' cgroup limit leaves at least this much memory to the system, because eviction may come too late.
const MIN_RESERVED_MEMORY_BYTES: i64 = 100 << 20;
/// How long the containers that are being started can delay the agent's stop.
const STARTS_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

pub struct Context {
    pub config: NodeAgentConfig,
    pub env: Env,
    pub runtime: Arc<dyn Runtime>,
    pub host: Arc<dyn NodeHost>,
    pub client: Client,
    pub connections: Arc<Connections>,
    pub recorder: EventRecorder,
    pub objects: Objects,
    /// All Services, trimmed by `nodeagent_core::trim_service`.
    pub services: Store<Service>,
    pub host_facts: HostFacts,
    pub own_node: OwnNode,
    /// The DNS settings, which are updated when the machine's name servers change.
    pub dns: watch::Sender<DnsSettings>,
    pub runtime_name: String,
    pub pulls: Semaphore,
    pub image_records: ImageRecords,
    /// Held while a range of user IDs is assigned to a pod.
    pub user_ranges: tokio::sync::Mutex<()>,
    /// Held for reading while the runtime starts a container.
    pub starts: RwLock<()>,
    pub probes: ProbeCounts,
    pub csi_drivers: CsiDrivers,
    pub device_claims: DeviceClaims,
    pub device_plugins: DevicePlugins,
    /// Notified when the node's status should be recomputed at once.
    pub status_due: Arc<Notify>,
    /// The `volumesInUse` of the last node status that was written.
    pub volumes_reported: watch::Sender<Vec<String>>,
    /// Cancelled when the machine shuts down. The node then reports that it isn't ready.
    pub shutting_down: CancellationToken,
    pub rule_states: RuleStates,
    pub network_health: NetworkHealth,
    pub switches: Switches,
    pub trials: Trials,
    /// The ranges, addresses and ports that no object gets.
    pub reserved: watch::Sender<Reservations>,
    /// Set if the agent enforces NetworkPolicies.
    pub policy_gate: OnceLock<Gate>,
    /// The zone label of the Node object.
    pub zone: watch::Sender<Option<String>>,
    /// The progress of importing images that need no registry.
    pub images: watch::Receiver<Preload>,
    pub registries: watch::Receiver<Registries>,
}

impl Context {
    /// Returns the pods in the runtime by UID, without the agent's trial sandbox.
    pub async fn list_pods(&self) -> runtime::Result<BTreeMap<String, PodSummary>> {
        let mut pods = self.runtime.list_pods().await?;
        pods.remove(TRIAL_UID);
        Ok(pods)
    }

    /// Lets the runtime finish the starts of containers, and holds back further ones. The runtime kills a
    /// container whose start is cancelled, and reports the exit code 128 even if its program has run.
    pub async fn pause_starts(&self) -> Option<RwLockWriteGuard<'_, ()>> {
        tokio::time::timeout(STARTS_TIMEOUT, self.starts.write())
            .await
            .ok()
    }

    /// Waits until the image import has reached the stage `wanted`.
    pub async fn preloaded(&self, wanted: Preload) {
        // If the import task has ended, there is nothing more to wait for.
        let _ = self.images.clone().wait_for(|present| *present >= wanted).await;
    }

    /// Wall time in whole seconds, the precision of the API.
    pub fn now(&self) -> Timestamp {
        let now = self.env.clock.now();
        Timestamp::from_second(now.as_second()).unwrap_or(now)
    }

    pub fn host_ips(&self) -> Vec<String> {
        vec![self.config.node_ip.to_string()]
    }

    pub fn status_inputs(&self) -> StatusInputs {
        StatusInputs {
            host_ips: self.host_ips(),
            runtime_name: self.runtime_name.clone(),
        }
    }

    pub fn node_info(&self) -> NodeInfo {
        NodeInfo {
            cpu_limit: self.config.size.cpus,
            memory_bytes: self.host_facts.memory_bytes,
            huge_pages: self.own_node.huge_pages.clone(),
            cgroup_root: self.config.cgroup_root.clone(),
            cgroup_driver: self.config.cgroup_driver,
            has_cgroup_v2: self.host_facts.has_cgroup_v2,
            limits_swap: self.own_node.limits_swap,
            cluster_domain: self.config.cluster_domain.clone(),
            masked_paths: self.host_facts.masked_paths.clone(),
        }
    }

    /// Returns the cgroup limits for all pods together.
    pub fn pod_limits(&self) -> NodeResources {
        let mut reserved = self.config.reserved;
        reserved.memory_bytes = reserved.memory_bytes.max(MIN_RESERVED_MEMORY_BYTES);
        self.host_facts.capacity().minus(reserved)
    }

    /// The node's allocatable resources.
    pub fn allocatable(&self) -> BTreeMap<String, Quantity> {
        let capacity = self.host_facts.capacity();
        let config = &self.config;
        let left = capacity.allocatable(config.reserved, &config.eviction);
        let huge_pages = &self.own_node.huge_pages;
        let memory_bytes = left.memory_bytes.saturating_sub(huge_pages.total_bytes()).max(0);
        let mut all = BTreeMap::from([
            ("cpu".to_owned(), cpu_quantity(left.cpu_milli)),
            (
                "memory".to_owned(),
                Quantity(binary_quantity(memory_bytes & !1023)),
            ),
            (
                "ephemeral-storage".to_owned(),
                Quantity(binary_quantity(left.storage_bytes)),
            ),
            ("pods".to_owned(), Quantity(self.config.max_pods.to_string())),
        ]);
        for (name, amount) in huge_pages.resources() {
            all.insert(name, Quantity(amount));
        }
        all
    }

    pub fn capacity(&self) -> BTreeMap<String, Quantity> {
        let facts = &self.host_facts;
        let mut capacity = self.allocatable();
        capacity.insert("cpu".to_owned(), Quantity(facts.cpus.to_string()));
        capacity.insert(
            "memory".to_owned(),
            Quantity(format!("{}Ki", facts.memory_bytes >> 10)),
        );
        capacity.insert(
            "ephemeral-storage".to_owned(),
            Quantity(format!("{}Ki", facts.disk_bytes >> 10)),
        );
        capacity
    }

    /// Returns the pod's data directory, `<pods>/<uid>`.
    pub fn pod_dir(&self, uid: &str) -> PathBuf {
        self.config.pods_dir().join(uid)
    }

    /// Returns the pod's log directory, `<logs>/pods/<namespace>_<name>_<uid>`.
    pub fn log_dir(&self, model: &PodModel) -> PathBuf {
        let name = format!("{}_{}_{}", model.namespace, model.name, model.uid);
        self.config.logs_dir.join("pods").join(name)
    }

    /// Records a warning event for a pod or one of its containers.
    pub fn warn(&self, model: &PodModel, container: Option<&str>, reason: &str, message: &str) {
        self.event(model, container, EventKind::Warning, reason, message.to_owned());
    }

    /// Records an event for a pod or one of its containers.
    pub fn event(
        &self,
        model: &PodModel,
        container: Option<&str>,
        kind: EventKind,
        reason: &str,
        message: String,
    ) {
        let pod: &Pod = &model.pod;
        let mut object = pod.object_ref(&());
        object.field_path = container.map(|name| {
            let list = match model.container(name).map(|c| c.kind) {
                Some(ContainerKind::Init | ContainerKind::Sidecar) => "initContainers",
                Some(ContainerKind::Ephemeral) => "ephemeralContainers",
                _ => "containers",
            };
            format!("spec.{list}{{{name}}}")
        });
        let message = &message[..message.floor_char_boundary(MAX_EVENT_BYTES)];
        self.recorder.event(object, kind, reason, message);
    }

    /// Returns an owner reference to this node, whose Node object has the given UID.
    pub fn node_owner(&self, uid: String) -> OwnerReference {
        OwnerReference {
            api_version: "v1".to_owned(),
            kind: "Node".to_owned(),
            name: self.config.node_name.clone(),
            uid,
            ..OwnerReference::default()
        }
    }

    pub fn node_event(&self, kind: EventKind, reason: &str, message: String) {
        let mut object = Node::default().object_ref(&());
        object.name = Some(self.config.node_name.clone());
        // The kubelet uses the node's name as its UID in events.
        object.uid = Some(self.config.node_name.clone());
        self.recorder.event(object, kind, reason, message);
    }
}

fn cpu_quantity(milli: i64) -> Quantity {
    if milli % 1000 == 0 {
        Quantity((milli / 1000).to_string())
    } else {
        Quantity(format!("{milli}m"))
    }
}

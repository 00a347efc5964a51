//! The agent's view of a pod: all its containers in one list, with their restart rules.

use crate::limits::MAX_GRACE_SECONDS;
use fnv::FnvHasher;
use k8s_openapi::api::core::v1::{
    Container, EphemeralContainer, Pod, PodSecurityContext, ResourceRequirements, Volume,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kuberules::status::is_terminal_phase;
use std::collections::BTreeMap;
use std::hash::Hasher as _;
use std::sync::{Arc, OnceLock};

/// The priority of `system-cluster-critical`. Pods at or above it are critical.
const CRITICAL_PRIORITY: i32 = 2_000_000_000;

/// The annotation that says where a pod comes from.
pub const CONFIG_SOURCE: &str = "kubernetes.io/config.source";
const CONFIG_SEEN: &str = "kubernetes.io/config.seen";

/// The action of a restart rule that restarts all containers of the pod.
const RESTART_ALL: &str = "RestartAllContainers";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ContainerKind {
    /// An init container, which runs to completion before the next container starts.
    Init,
    /// An init container with `restartPolicy: Always`: it is started in order and keeps running
    /// beside the others.
    Sidecar,
    Regular,
    Ephemeral,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartPolicy {
    Always,
    OnFailure,
    Never,
}

#[derive(Debug, Clone)]
pub struct PodContainer {
    pub kind: ContainerKind,
    pub spec: Container,
    /// The container whose process namespace an ephemeral container joins.
    pub target: Option<String>,
}

/// A pod with values that are derived from it once, instead of in every plan.
#[derive(Debug, Clone)]
pub struct PodModel {
    pub pod: Arc<Pod>,
    /// The pod with the resources that the node has granted.
    /// It differs from `pod` only while a resize is pending. Containers and cgroups follow this one.
    pub allocated: Arc<Pod>,
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub restart_policy: RestartPolicy,
    /// Init containers and sidecars in order, then regular, then ephemeral ones.
    pub containers: Vec<PodContainer>,
    pub(crate) totals: OnceLock<ResourceRequirements>,
}

impl PodContainer {
    pub fn name(&self) -> &str {
        &self.spec.name
    }

    /// Returns a hash that changes when the container must be recreated.
    /// Like upstream's `HashContainer`, it covers only the name and the image.
    pub fn hash(&self) -> String {
        let image = self.spec.image.as_deref().unwrap_or_default();
        let mut hash = FnvHasher::default();
        hash.write([self.name(), image].join("\0").as_bytes());
        format!("{:x}", hash.finish())
    }

    /// Whether a container that ended with `exit_code` is started again. Follows `ContainerShouldRestart` in
    /// `pkg/api/v1/pod/util.go` of Kubernetes 1.36.
    pub fn restarts_after(&self, exit_code: i32, pod_policy: RestartPolicy) -> bool {
        match self.kind {
            ContainerKind::Sidecar => return true,
            ContainerKind::Ephemeral => return false,
            ContainerKind::Init | ContainerKind::Regular => {}
        }
        if matches!(self.rule_after(exit_code), Some("Restart" | RESTART_ALL)) {
            return true;
        }
        match (self.kind, self.restart_policy(pod_policy)) {
            (_, RestartPolicy::Never) => false,
            (ContainerKind::Init, _) | (_, RestartPolicy::OnFailure) => exit_code != 0,
            (_, RestartPolicy::Always) => true,
        }
    }

    pub(crate) fn restart_policy(&self, pod_policy: RestartPolicy) -> RestartPolicy {
        self.spec
            .restart_policy
            .as_deref()
            .map_or(pod_policy, parse_restart_policy)
    }

    /// Whether the whole pod is restarted after a container ended with `exit_code`.
    pub fn restarts_all_after(&self, exit_code: i32) -> bool {
        self.rule_after(exit_code) == Some(RESTART_ALL)
    }

    /// The action of the first rule for this exit code.
    fn rule_after(&self, exit_code: i32) -> Option<&str> {
        let mut rules = self.spec.restart_policy_rules.iter().flatten();
        let rule = rules.find(|rule| {
            let Some(codes) = &rule.exit_codes else {
                return false;
            };
            let listed = codes.values.iter().flatten().any(|v| *v == exit_code);
            match codes.operator.as_str() {
                "In" => listed,
                "NotIn" => !listed,
                _ => false,
            }
        });
        rule.map(|rule| rule.action.as_str())
    }
}

impl PodModel {
    pub fn new(pod: Arc<Pod>) -> Self {
        Self::build(Arc::clone(&pod), pod)
    }

    /// Creates the model of a pod with the resources of its version `granted`, which differ while a resize is
    /// pending (`UpdatePodFromAllocation` in `pkg/kubelet/allocation`).
    pub fn with_resources_of(pod: Arc<Pod>, granted: &Pod) -> Self {
        if pod.spec == granted.spec {
            return Self::new(pod);
        }
        let mut allocated = Pod::clone(&pod);
        if let (Some(spec), Some(granted)) = (&mut allocated.spec, &granted.spec) {
            spec.resources.clone_from(&granted.resources);
            // Containers of these two kinds can't be added, removed or reordered.
            let all = spec
                .init_containers
                .iter_mut()
                .flatten()
                .chain(&mut spec.containers);
            let granted = granted
                .init_containers
                .iter()
                .flatten()
                .chain(&granted.containers);
            for (container, granted) in all.zip(granted) {
                container.resources.clone_from(&granted.resources);
            }
        }
        if allocated.spec == pod.spec {
            return Self::new(pod);
        }
        Self::build(pod, Arc::new(allocated))
    }

    fn build(pod: Arc<Pod>, allocated: Arc<Pod>) -> Self {
        let spec = allocated.spec.as_ref();
        let limits = spec.and_then(|spec| spec.resources.as_ref()?.limits.as_ref());
        let mut containers = Vec::new();
        let mut add = |kind, mut spec, target| {
            if kind != ContainerKind::Ephemeral {
                inherit_limits(&mut spec, limits);
            }
            containers.push(PodContainer { kind, spec, target });
        };
        for container in spec.iter().flat_map(|s| s.init_containers.iter().flatten()) {
            let kind = if container.restart_policy.as_deref() == Some("Always") {
                ContainerKind::Sidecar
            } else {
                ContainerKind::Init
            };
            add(kind, container.clone(), None);
        }
        for container in spec.iter().flat_map(|s| &s.containers) {
            add(ContainerKind::Regular, container.clone(), None);
        }
        for container in spec.iter().flat_map(|s| s.ephemeral_containers.iter().flatten()) {
            let target = container.target_container_name.clone();
            add(ContainerKind::Ephemeral, from_ephemeral(container), target);
        }
        let restart_policy = spec
            .and_then(|s| s.restart_policy.as_deref())
            .map_or(RestartPolicy::Always, parse_restart_policy);
        Self {
            namespace: pod.metadata.namespace.clone().unwrap_or_default(),
            name: pod.metadata.name.clone().unwrap_or_default(),
            uid: pod.metadata.uid.clone().unwrap_or_default(),
            restart_policy,
            containers,
            pod,
            allocated,
            totals: OnceLock::new(),
        }
    }

    /// Returns the pod-level resources (`spec.resources`).
    pub fn own_resources(&self) -> Option<&ResourceRequirements> {
        self.allocated.spec.as_ref()?.resources.as_ref()
    }

    /// Returns a container's resources as the pod states them, without the limits that it inherits.
    pub fn declared_resources(&self, name: &str) -> Option<&ResourceRequirements> {
        let spec = self.allocated.spec.as_ref()?;
        let mut all = spec.init_containers.iter().flatten().chain(&spec.containers);
        all.find(|container| container.name == name)?.resources.as_ref()
    }

    /// Returns the pod's name as the kubelet writes it in messages.
    pub fn full_name(&self) -> String {
        format!("{}_{}({})", self.name, self.namespace, self.uid)
    }

    /// Returns the pod's annotations with those that the kubelet adds. The pod counts as seen since its
    /// creation, so that a restart of the agent changes no file of a downward API volume.
    pub fn annotations(&self) -> BTreeMap<String, String> {
        let meta = &self.pod.metadata;
        let mut all = meta.annotations.clone().unwrap_or_default();
        if !is_static(&self.pod) {
            all.insert(CONFIG_SOURCE.to_owned(), "api".to_owned());
        }
        if let Some(created) = &meta.creation_timestamp {
            all.insert(CONFIG_SEEN.to_owned(), format!("{:.9}", created.0));
        }
        all
    }

    pub fn container(&self, name: &str) -> Option<&PodContainer> {
        self.containers.iter().find(|c| c.spec.name == name)
    }

    pub fn by_kind(&self, kind: ContainerKind) -> impl Iterator<Item = &PodContainer> {
        self.containers.iter().filter(move |c| c.kind == kind)
    }

    /// Init containers and sidecars, in their order.
    pub fn init_sequence(&self) -> impl Iterator<Item = &PodContainer> {
        self.containers
            .iter()
            .filter(|c| matches!(c.kind, ContainerKind::Init | ContainerKind::Sidecar))
    }

    pub fn host_network(&self) -> bool {
        self.pod.spec.as_ref().and_then(|s| s.host_network) == Some(true)
    }

    /// Whether a container has a rule that restarts the whole pod.
    pub fn can_restart_all(&self) -> bool {
        let rules = |c: &PodContainer| c.spec.restart_policy_rules.clone().unwrap_or_default();
        self.containers
            .iter()
            .flat_map(rules)
            .any(|rule| rule.action == RESTART_ALL)
    }

    pub fn security_context(&self) -> Option<&PodSecurityContext> {
        self.pod.spec.as_ref()?.security_context.as_ref()
    }

    pub fn fs_group(&self) -> Option<i64> {
        self.security_context()?.fs_group
    }

    pub fn volumes(&self) -> impl Iterator<Item = &Volume> {
        self.pod.spec.iter().flat_map(|s| s.volumes.iter().flatten())
    }

    /// References of images that are mounted as volumes.
    pub fn volume_images(&self) -> impl Iterator<Item = &str> {
        self.volumes()
            .filter_map(|volume| volume.image.as_ref()?.reference.as_deref())
    }

    pub fn has_volume_claims(&self) -> bool {
        self.volumes()
            .any(|volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some())
    }

    pub fn is_deleted(&self) -> bool {
        self.pod.metadata.deletion_timestamp.is_some()
    }

    /// Returns `deletionGracePeriodSeconds` if it is set, and otherwise the spec's
    /// `terminationGracePeriodSeconds`.
    pub fn grace_period_seconds(&self) -> i64 {
        let from_spec = || self.pod.spec.as_ref()?.termination_grace_period_seconds;
        let seconds = self.pod.metadata.deletion_grace_period_seconds.or_else(from_spec);
        seconds.unwrap_or(30).clamp(0, MAX_GRACE_SECONDS)
    }

    /// Returns the phase in the pod's stored status, or `Pending` if it has none.
    pub fn api_phase(&self) -> &str {
        self.pod
            .status
            .as_ref()
            .and_then(|s| s.phase.as_deref())
            .unwrap_or("Pending")
    }

    pub fn api_phase_is_terminal(&self) -> bool {
        is_terminal_phase(self.api_phase())
    }
}

pub fn priority(pod: &Pod) -> i32 {
    pod.spec.as_ref().and_then(|s| s.priority).unwrap_or(0)
}

/// Whether the pod comes from one of this node's manifests.
/// Unlike pods from the API server, it has no resource version.
pub fn is_static(pod: &Pod) -> bool {
    let annotations = pod.metadata.annotations.as_ref();
    pod.metadata.resource_version.is_none()
        && annotations.is_some_and(|annotations| annotations.contains_key(CONFIG_SOURCE))
}

/// Whether the pod is static or has a critical priority. Such a pod isn't evicted, and may preempt others.
pub fn is_critical(pod: &Pod) -> bool {
    priority(pod) >= CRITICAL_PRIORITY || is_static(pod)
}

/// Whether the volume's files come from objects of the API.
pub fn has_files(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.downward_api.is_some()
        || volume.projected.is_some()
}

/// Whether containers can't write to a volume, whatever their mounts specify.
pub fn is_read_only(volume: &Volume) -> bool {
    let claim = volume.persistent_volume_claim.as_ref();
    let stated = [
        claim.and_then(|claim| claim.read_only),
        volume.csi.as_ref().and_then(|csi| csi.read_only),
        volume.nfs.as_ref().and_then(|nfs| nfs.read_only),
    ];
    has_files(volume) || volume.image.is_some() || stated.contains(&Some(true))
}

/// Copies each pod-level limit to a container that has no limit of its own for that resource, so that
/// programs in the container can read the limit. Source: `GetLimits` in `pkg/kubelet/util/util.go` of
/// Kubernetes 1.36.
fn inherit_limits(container: &mut Container, pod: Option<&BTreeMap<String, Quantity>>) {
    for name in ["cpu", "memory"] {
        if let Some(limit) = pod.and_then(|limits| limits.get(name)) {
            let resources = container.resources.get_or_insert_default();
            let limits = resources.limits.get_or_insert_default();
            limits.entry(name.to_owned()).or_insert_with(|| limit.clone());
        }
    }
}

fn parse_restart_policy(policy: &str) -> RestartPolicy {
    match policy {
        "Never" => RestartPolicy::Never,
        "OnFailure" => RestartPolicy::OnFailure,
        _ => RestartPolicy::Always,
    }
}

fn from_ephemeral(e: &EphemeralContainer) -> Container {
    Container {
        args: e.args.clone(),
        command: e.command.clone(),
        env: e.env.clone(),
        env_from: e.env_from.clone(),
        image: e.image.clone(),
        image_pull_policy: e.image_pull_policy.clone(),
        name: e.name.clone(),
        resources: e.resources.clone(),
        security_context: e.security_context.clone(),
        stdin: e.stdin,
        stdin_once: e.stdin_once,
        termination_message_path: e.termination_message_path.clone(),
        termination_message_policy: e.termination_message_policy.clone(),
        tty: e.tty,
        volume_devices: e.volume_devices.clone(),
        volume_mounts: e.volume_mounts.clone(),
        working_dir: e.working_dir.clone(),
        ..Container::default()
    }
}

#[cfg(test)]
mod tests {
    use super::PodModel;
    use serde_json::json;
    use std::sync::Arc;

    /// With another hash, an upgrade would restart every container.
    #[test]
    fn a_containers_hash_is_that_of_earlier_releases() {
        let pod = json!({"spec": {"containers": [{"name": "web", "image": "nginx:1"}]}});
        let model = PodModel::new(Arc::new(serde_json::from_value(pod).expect("a pod")));
        assert_eq!(model.containers[0].hash(), "1b02ace9941cfe44");
    }
}

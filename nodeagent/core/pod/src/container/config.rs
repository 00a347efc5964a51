//! Sandbox and container configurations.
//!
//! Follows kubelet `kuberuntime_sandbox.go` and `kuberuntime_container.go` of Kubernetes 1.36.

use super::ConfigError;
use super::annotations::annotations;
use super::environment::{EnvironmentSources, environment};
use super::resources::{PodCgroups, container_resources, qos_class, sandbox_resources};
use super::security::{ImageUser, has_strict_groups, se_linux_label, security_context};
use super::variables::{MAX_PROCESS_BYTES, expand};
use crate::cgroup_driver::CgroupDriver;
use crate::huge_pages::HugePages;
use crate::limits::{Budget, TooLarge};
use crate::name_resolution::{ResolvConf, hostname};
use crate::pod_model::{ContainerKind, PodContainer, PodModel, RestartPolicy, is_critical, is_read_only};
use crate::runtime_spec::{
    ContainerConfig, Device, LinuxResources, Mount, MountPropagation, NamespaceMode, Namespaces, PortMapping,
    SandboxConfig, SecurityProfile, label,
};
use k8s_openapi::api::core::v1::VolumeDevice;
use std::collections::{BTreeMap, BTreeSet};

/// Properties of the node that sandbox and container configurations depend on.
#[derive(Debug, Clone, Default)]
pub struct NodeInfo {
    /// Set if all pods together may use only so many CPUs.
    pub cpu_limit: Option<u32>,
    pub memory_bytes: i64,
    pub huge_pages: HugePages,
    /// The absolute path of the node's root cgroup, such as `/node1`; see `PodCgroups`.
    pub cgroup_root: String,
    pub cgroup_driver: CgroupDriver,
    pub has_cgroup_v2: bool,
    /// Whether cgroups can limit swap.
    pub limits_swap: bool,
    /// The DNS domain of the cluster, such as `cluster.local`.
    pub cluster_domain: String,
    /// Machine-specific paths to mask in containers, in addition to the default masked paths.
    pub masked_paths: Vec<String>,
}

/// The host paths that the caller has prepared for one container's mounts.
#[derive(Debug, Clone, Default)]
pub struct VolumePaths {
    /// Host paths by volume name.
    pub volumes: BTreeMap<String, String>,
    /// Resolved host paths of `subPath` mounts, by index in `volumeMounts`.
    pub sub_paths: BTreeMap<usize, String>,
    /// The volumes that get the container's SELinux label, or `None` on a machine without SELinux.
    pub relabeled: Option<BTreeSet<String>>,
    pub hosts_file: Option<String>,
    pub termination_log: Option<String>,
    /// The runtime's reference to the image. `image_uid` and `image_user` hold the image's default user.
    pub image_ref: String,
    pub image_uid: Option<i64>,
    pub image_user: String,
    pub image_group: String,
    /// Whether the runtime supports recursive read-only mounts.
    pub recursive_read_only: bool,
    /// The runtime ID of the container that an ephemeral container targets.
    pub target_id: Option<String>,
}

impl VolumePaths {
    /// Whether the container gets the pod's hosts file, because no volume takes its place.
    ///
    /// # Errors
    /// When one of its volumes can't be mounted as it asks.
    pub fn needs_hosts_file(&self, model: &PodModel, container: &PodContainer) -> Result<bool, ConfigError> {
        let mounts = mounts(model, container, self)?;
        Ok(mounts.iter().all(|mount| mount.container_path != "/etc/hosts"))
    }

    fn for_volume(&self, volume: &str, container: &PodContainer) -> Result<&String, ConfigError> {
        self.volumes.get(volume).ok_or_else(|| ConfigError::Volume {
            volume: volume.to_owned(),
            container: container.name().to_owned(),
        })
    }
}

pub fn sandbox_config(
    model: &PodModel,
    attempt: u32,
    resolv: &ResolvConf,
    log_directory: &str,
    node_name: &str,
    facts: &NodeInfo,
) -> SandboxConfig {
    let spec = model.pod.spec.clone().unwrap_or_default();
    let security = spec.security_context.unwrap_or_default();
    let host_network = model.host_network();
    let privileged = model
        .containers
        .iter()
        .any(|c| c.spec.security_context.as_ref().and_then(|s| s.privileged) == Some(true));
    let mut labels = model.pod.metadata.labels.clone().unwrap_or_default();
    labels.extend(pod_labels(model));
    let (resources, overhead) = sandbox_resources(&model.allocated, facts.has_cgroup_v2);
    let cgroups = PodCgroups::new(&facts.cgroup_root, qos_class(&model.pod), &model.uid);
    SandboxConfig {
        name: model.name.clone(),
        namespace: model.namespace.clone(),
        uid: model.uid.clone(),
        attempt,
        hostname: if host_network {
            String::new()
        } else {
            hostname(model, node_name, &facts.cluster_domain).0
        },
        log_directory: log_directory.to_owned(),
        dns_servers: resolv.servers.clone(),
        dns_searches: resolv.searches.clone(),
        dns_options: resolv.options.clone(),
        port_mappings: port_mappings(model),
        labels,
        annotations: model.annotations(),
        cgroup_parent: facts.cgroup_driver.path(&cgroups.pod),
        sysctls: security
            .sysctls
            .iter()
            .flatten()
            .map(|s| (sysctl_name(&s.name), s.value.clone()))
            .collect(),
        namespaces: namespaces(model, None),
        privileged,
        run_as_user: security.run_as_user,
        run_as_group: security.run_as_group,
        supplemental_groups: pod_groups(model),
        strict_groups: has_strict_groups(model),
        seccomp: SecurityProfile::RuntimeDefault,
        se_linux: security.se_linux_options.as_ref().map(se_linux_label),
        runtime_handler: String::new(),
        resources,
        overhead,
    }
}

/// Lists the ports of regular containers, and the host ports of the others.
fn port_mappings(model: &PodModel) -> Vec<PortMapping> {
    let mut all = Vec::new();
    for container in &model.containers {
        let mappings = container.spec.ports.iter().flatten().map(|port| PortMapping {
            protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
            container_port: port.container_port,
            host_port: port.host_port.unwrap_or(0),
            host_ip: port.host_ip.clone().unwrap_or_default(),
        });
        all.extend(mappings.filter(|port| container.kind == ContainerKind::Regular || port.host_port > 0));
    }
    all
}

/// Builds the runtime's configuration for one attempt of a container.
pub fn container_config(
    model: &PodModel,
    container: &PodContainer,
    attempt: u32,
    sources: &EnvironmentSources,
    paths: &VolumePaths,
    facts: &NodeInfo,
) -> Result<ContainerConfig, ConfigError> {
    let spec = &container.spec;
    if let (Some(target), None) = (&container.target, &paths.target_id) {
        return Err(ConfigError::NoTarget(target.clone()));
    }
    let environment = environment(model, container, sources)?;
    let values: BTreeMap<&str, &str> = environment
        .iter()
        .map(|(n, v)| (n.as_str(), v.as_str()))
        .collect();
    let mut budget = Budget::new("the variables in the command and arguments", MAX_PROCESS_BYTES);
    let mut expand_all = |list: &Option<Vec<String>>| -> Result<Vec<String>, TooLarge> {
        let words = list.iter().flatten();
        words
            .map(|word| expand(word, &mut budget, |name| values.get(name).copied()))
            .collect()
    };
    let user = ImageUser {
        uid: paths.image_uid,
        name: &paths.image_user,
        group: &paths.image_group,
    };
    let mut labels = pod_labels(model);
    labels.insert(label::CONTAINER_NAME.to_owned(), spec.name.clone());
    Ok(ContainerConfig {
        name: spec.name.clone(),
        attempt,
        image: paths.image_ref.clone(),
        image_name: spec.image.clone().unwrap_or_default(),
        command: expand_all(&spec.command)?,
        args: expand_all(&spec.args)?,
        working_dir: spec.working_dir.clone().unwrap_or_default(),
        mounts: mounts(model, container, paths)?,
        devices: devices(model, container, paths)?,
        cdi_devices: Vec::new(),
        environment,
        labels,
        annotations: annotations(model, container, attempt),
        log_path: format!("{}/{attempt}.log", spec.name),
        stdin: spec.stdin == Some(true),
        stdin_once: spec.stdin_once == Some(true),
        tty: spec.tty == Some(true),
        resources: linux_resources(model, container, facts),
        namespaces: namespaces(model, paths.target_id.clone()),
        security: security_context(model, container, &user, pod_groups(model), &facts.masked_paths)?,
        runs_to_completion: match container.kind {
            ContainerKind::Init => true,
            ContainerKind::Regular => model.restart_policy != RestartPolicy::Always,
            ContainerKind::Sidecar | ContainerKind::Ephemeral => false,
        },
    })
}

/// The resources that the container may use.
pub fn linux_resources(model: &PodModel, container: &PodContainer, facts: &NodeInfo) -> LinuxResources {
    wanted_resources(model, container, facts).within(facts.cpu_limit)
}

fn wanted_resources(model: &PodModel, container: &PodContainer, facts: &NodeInfo) -> LinuxResources {
    let pod = &model.allocated;
    let class_name = pod
        .spec
        .as_ref()
        .and_then(|spec| spec.priority_class_name.as_deref());
    let mut resources = container_resources(
        pod,
        &container.spec,
        qos_class(&model.pod),
        is_critical(pod) && class_name == Some("system-node-critical"),
        facts.memory_bytes,
    );
    resources.huge_pages = facts.huge_pages.container_limits(pod, &container.spec);
    // On cgroup v1, the runtime rejects the settings of v2.
    if facts.has_cgroup_v2 {
        resources.oom_kills_all = true;
        resources.forbids_swap = facts.limits_swap;
    } else if facts.limits_swap {
        resources.memory_and_swap_bytes = resources.memory_limit_bytes;
    }
    resources
}

/// Returns a sysctl's name with dots as separators.
/// If the first separator is a slash, dots are part of names, so the two are swapped (see sysctl.d(5)).
pub fn sysctl_name(name: &str) -> String {
    let is_path = name.chars().find(|c| matches!(c, '.' | '/')) == Some('/');
    let swapped = name.chars().map(|c| match c {
        '/' if is_path => '.',
        '.' if is_path => '/',
        other => other,
    });
    swapped.collect()
}

fn pod_labels(model: &PodModel) -> BTreeMap<String, String> {
    BTreeMap::from([
        (label::POD_NAME.to_owned(), model.name.clone()),
        (label::POD_NAMESPACE.to_owned(), model.namespace.clone()),
        (label::POD_UID.to_owned(), model.uid.clone()),
    ])
}

/// Returns the pod's `fsGroup` and `supplementalGroups`.
fn pod_groups(model: &PodModel) -> Vec<i64> {
    let security = model.security_context();
    security
        .iter()
        .flat_map(|s| {
            s.fs_group
                .iter()
                .chain(s.supplemental_groups.iter().flatten())
                .copied()
        })
        .collect()
}

fn namespaces(model: &PodModel, target: Option<String>) -> Namespaces {
    let spec = model.pod.spec.as_ref();
    let mode = |host: Option<bool>| match host {
        Some(true) => NamespaceMode::Node,
        _ => NamespaceMode::Pod,
    };
    let shared = spec.and_then(|s| s.share_process_namespace) == Some(true);
    Namespaces {
        network: mode(spec.and_then(|s| s.host_network)),
        ipc: mode(spec.and_then(|s| s.host_ipc)),
        pid: match spec.and_then(|s| s.host_pid) {
            Some(true) => NamespaceMode::Node,
            _ if shared => NamespaceMode::Pod,
            _ => NamespaceMode::Container,
        },
        pid_target: target.filter(|_| !shared && spec.and_then(|s| s.host_pid) != Some(true)),
        users: None,
    }
}

fn must_be_read_only(model: &PodModel, name: &str) -> bool {
    model.volumes().any(|v| v.name == name && is_read_only(v))
}

/// Returns the container's raw block volumes (`volumeDevices`).
fn devices(
    model: &PodModel,
    container: &PodContainer,
    paths: &VolumePaths,
) -> Result<Vec<Device>, ConfigError> {
    let devices = container.spec.volume_devices.iter().flatten();
    let device = |device: &VolumeDevice| -> Result<Device, ConfigError> {
        let host_path = paths.for_volume(&device.name, container)?;
        let read_only = must_be_read_only(model, &device.name);
        let permissions = if read_only {
            Device::READ_ONLY
        } else {
            Device::ALL_PERMISSIONS
        };
        Ok(Device {
            host_path: host_path.clone(),
            container_path: device.device_path.clone(),
            permissions: permissions.to_owned(),
        })
    };
    devices.map(device).collect()
}

fn mounts(
    model: &PodModel,
    container: &PodContainer,
    paths: &VolumePaths,
) -> Result<Vec<Mount>, ConfigError> {
    let mut mounts = Vec::new();
    let mut has_hosts = false;
    for (index, mount) in container.spec.volume_mounts.iter().flatten().enumerate() {
        has_hosts |= mount.mount_path == "/etc/hosts";
        let host_path = match paths.sub_paths.get(&index) {
            Some(path) => path,
            None => paths.for_volume(&mount.name, container)?,
        };
        let container_path = if mount.mount_path.starts_with('/') {
            mount.mount_path.clone()
        } else {
            format!("/{}", mount.mount_path)
        };
        let read_only = mount.read_only == Some(true) || must_be_read_only(model, &mount.name);
        let recursive_read_only = match mount.recursive_read_only.as_deref() {
            Some("Enabled") if !paths.recursive_read_only => {
                let text = format!(
                    "failed to resolve recursive read-only mode: volume \"{}\" requested recursive read-only mode, but it is not supported by the runtime",
                    mount.name
                );
                return Err(ConfigError::Invalid(text));
            }
            Some("Enabled" | "IfPossible") => read_only && paths.recursive_read_only,
            _ => false,
        };
        mounts.push(Mount {
            host_path: host_path.clone(),
            container_path,
            read_only,
            recursive_read_only,
            relabel: paths.relabeled.iter().any(|names| names.contains(&mount.name)),
            propagation: match mount.mount_propagation.as_deref() {
                Some("HostToContainer") => MountPropagation::HostToContainer,
                Some("Bidirectional") => MountPropagation::Bidirectional,
                _ => MountPropagation::Private,
            },
        });
    }
    // Host-network pods get a managed hosts file too; otherwise the runtime would copy the host's.
    if let (false, Some(hosts)) = (has_hosts, &paths.hosts_file) {
        mounts.push(Mount {
            host_path: hosts.clone(),
            container_path: "/etc/hosts".to_owned(),
            relabel: paths.relabeled.is_some(),
            ..Mount::default()
        });
    }
    if let Some(log) = &paths.termination_log {
        let path = container.spec.termination_message_path.as_deref();
        mounts.push(Mount {
            host_path: log.clone(),
            container_path: path.unwrap_or("/dev/termination-log").to_owned(),
            relabel: paths.relabeled.is_some(),
            ..Mount::default()
        });
    }
    Ok(mounts)
}

#[cfg(test)]
mod tests {
    use super::{NodeInfo, ResolvConf, VolumePaths, container_config, sandbox_config};
    use crate::container::EnvironmentSources;
    use crate::pod_model::PodModel;
    use serde_json::{Value, json};
    use std::sync::Arc;

    fn config(container: Value, can_recurse: bool) -> Result<super::ContainerConfig, super::ConfigError> {
        let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [container],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "c"}}]}});
        let model = PodModel::new(Arc::new(serde_json::from_value(pod).expect("a pod")));
        let paths = VolumePaths {
            volumes: [("data".to_owned(), "/dev/sdb".to_owned())].into(),
            recursive_read_only: can_recurse,
            ..VolumePaths::default()
        };
        let sources = EnvironmentSources::default();
        let facts = NodeInfo::default();
        container_config(&model, &model.containers[0], 0, &sources, &paths, &facts)
    }

    #[test]
    fn a_fully_qualified_hostname_ends_in_the_configured_cluster_domain() {
        let pod = json!({"metadata": {"name": "p", "namespace": "ns"},
            "spec": {"subdomain": "db", "setHostnameAsFQDN": true, "containers": []}});
        let model = PodModel::new(Arc::new(serde_json::from_value(pod).expect("a pod")));
        let node = NodeInfo {
            cluster_domain: "example.test".to_owned(),
            ..NodeInfo::default()
        };
        let sandbox = sandbox_config(&model, 0, &ResolvConf::default(), "/logs", "n1", &node);
        assert_eq!(sandbox.hostname, "p.db.ns.svc.example.test");
    }

    #[test]
    fn a_disk_is_a_device_and_no_mount() {
        let device = json!({"name": "data", "devicePath": "/dev/xvda"});
        let config = config(json!({"name": "c", "volumeDevices": [device]}), false).expect("a container");
        let devices = config.devices.iter();
        let paths: Vec<_> = devices
            .map(|d| (d.host_path.as_str(), d.container_path.as_str()))
            .collect();
        assert_eq!(paths, [("/dev/sdb", "/dev/xvda")]);
        assert!(config.mounts.is_empty());
    }

    #[test]
    fn a_mount_is_read_only_below_where_the_runtime_can_do_that() {
        let mount = |recursion: &str| {
            let mount =
                json!({"name": "data", "mountPath": "/d", "readOnly": true, "recursiveReadOnly": recursion});
            json!({"name": "c", "volumeMounts": [mount]})
        };
        let is_recursive =
            |recursion, can| config(mount(recursion), can).map(|c| c.mounts[0].recursive_read_only);
        assert_eq!(is_recursive("Enabled", true), Ok(true));
        assert!(is_recursive("Enabled", false).is_err());
        assert_eq!(is_recursive("IfPossible", false), Ok(false));
        assert_eq!(is_recursive("Disabled", true), Ok(false));
    }
}

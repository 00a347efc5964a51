//! Converts between the agent's types and the CRI's messages.

use super::{ContainerUsage, ImageInfo};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::LinuxContainerUser;
use nodeagent_core::{
    ContainerConfig, ContainerState, Device, LinuxResources, Mount, MountPropagation, NamespaceMode,
    Namespaces, ObservedContainer, ObservedSandbox, SandboxConfig, SeLinuxLabel, SecurityContext,
    SecurityProfile, UserRange, annotation, label,
};
use proto::cri;
use std::collections::{BTreeMap, HashMap};

pub(super) fn sandbox_config(config: &SandboxConfig) -> cri::PodSandboxConfig {
    cri::PodSandboxConfig {
        metadata: Some(cri::PodSandboxMetadata {
            name: config.name.clone(),
            uid: config.uid.clone(),
            namespace: config.namespace.clone(),
            attempt: config.attempt,
        }),
        hostname: config.hostname.clone(),
        log_directory: config.log_directory.clone(),
        dns_config: Some(cri::DnsConfig {
            servers: config.dns_servers.clone(),
            searches: config.dns_searches.clone(),
            options: config.dns_options.clone(),
        }),
        port_mappings: config.port_mappings.iter().map(port_mapping).collect(),
        labels: map(&config.labels),
        annotations: map(&config.annotations),
        linux: Some(cri::LinuxPodSandboxConfig {
            cgroup_parent: config.cgroup_parent.clone(),
            security_context: Some(cri::LinuxSandboxSecurityContext {
                namespace_options: Some(namespaces(&config.namespaces)),
                run_as_user: config.run_as_user.map(int64),
                run_as_group: config
                    .run_as_group
                    .filter(|_| config.run_as_user.is_some())
                    .map(int64),
                supplemental_groups: config.supplemental_groups.clone(),
                supplemental_groups_policy: groups_policy(config.strict_groups),
                privileged: config.privileged,
                seccomp: Some(profile(&config.seccomp)),
                selinux_options: config.se_linux.clone().map(se_linux),
                ..Default::default()
            }),
            sysctls: map(&config.sysctls),
            overhead: Some(resources(&config.overhead)),
            resources: Some(resources(&config.resources)),
        }),
        windows: None,
    }
}

fn port_mapping(mapping: &nodeagent_core::PortMapping) -> cri::PortMapping {
    let protocol = match mapping.protocol.as_str() {
        "UDP" => cri::Protocol::Udp,
        "SCTP" => cri::Protocol::Sctp,
        _ => cri::Protocol::Tcp,
    };
    cri::PortMapping {
        protocol: protocol.into(),
        container_port: mapping.container_port,
        host_port: mapping.host_port,
        host_ip: mapping.host_ip.clone(),
    }
}

pub(super) fn container_config(config: &ContainerConfig) -> cri::ContainerConfig {
    cri::ContainerConfig {
        metadata: Some(cri::ContainerMetadata {
            name: config.name.clone(),
            attempt: config.attempt,
        }),
        image: Some(cri::ImageSpec {
            image: config.image.clone(),
            user_specified_image: config.image_name.clone(),
            ..Default::default()
        }),
        command: config.command.clone(),
        args: config.args.clone(),
        working_dir: config.working_dir.clone(),
        envs: config
            .environment
            .iter()
            .map(|(key, value)| cri::KeyValue {
                key: key.clone(),
                value: value.clone().into_bytes().into(),
            })
            .collect(),
        mounts: config
            .mounts
            .iter()
            .map(|m| mount(m, config.namespaces.users))
            .collect(),
        devices: config.devices.iter().map(device).collect(),
        cdi_devices: config
            .cdi_devices
            .iter()
            .map(|name| cri::CdiDevice { name: name.clone() })
            .collect(),
        labels: map(&config.labels),
        annotations: map(&config.annotations),
        log_path: config.log_path.clone(),
        stdin: config.stdin,
        stdin_once: config.stdin_once,
        tty: config.tty,
        linux: Some(cri::LinuxContainerConfig {
            resources: Some(resources(&config.resources)),
            security_context: Some(security(&config.security, &config.namespaces)),
        }),
        ..Default::default()
    }
}

fn mount(mount: &Mount, users: Option<UserRange>) -> cri::Mount {
    let propagation = match mount.propagation {
        MountPropagation::Private => cri::MountPropagation::PropagationPrivate,
        MountPropagation::HostToContainer => cri::MountPropagation::PropagationHostToContainer,
        MountPropagation::Bidirectional => cri::MountPropagation::PropagationBidirectional,
    };
    cri::Mount {
        container_path: mount.container_path.clone(),
        host_path: mount.host_path.clone(),
        readonly: mount.read_only,
        selinux_relabel: mount.relabel,
        recursive_read_only: mount.recursive_read_only,
        propagation: propagation.into(),
        // ID-mapped mounts give files the same owners inside the user namespace as on the host.
        uid_mappings: users.map(id_mapping).into_iter().collect(),
        gid_mappings: users.map(id_mapping).into_iter().collect(),
        ..Default::default()
    }
}

fn se_linux(label: SeLinuxLabel) -> cri::SeLinuxOption {
    cri::SeLinuxOption {
        user: label.user,
        role: label.role,
        r#type: label.type_,
        level: label.level,
    }
}

fn groups_policy(strict: bool) -> i32 {
    if strict {
        cri::SupplementalGroupsPolicy::Strict.into()
    } else {
        cri::SupplementalGroupsPolicy::Merge.into()
    }
}

fn device(device: &Device) -> cri::Device {
    cri::Device {
        container_path: device.container_path.clone(),
        host_path: device.host_path.clone(),
        permissions: device.permissions.clone(),
    }
}

fn id_mapping(users: UserRange) -> cri::IdMapping {
    cri::IdMapping {
        host_id: users.first,
        container_id: 0,
        length: UserRange::LENGTH,
    }
}

pub(super) fn resources(resources: &LinuxResources) -> cri::LinuxContainerResources {
    let unified = [
        resources.oom_kills_all.then_some(("memory.oom.group", "1")),
        resources.forbids_swap.then_some(("memory.swap.max", "0")),
    ];
    cri::LinuxContainerResources {
        cpu_period: resources.cpu_period_us,
        cpu_quota: resources.cpu_quota_us,
        cpu_shares: resources.cpu_shares,
        memory_limit_in_bytes: resources.memory_limit_bytes,
        oom_score_adj: resources.oom_score_adj,
        hugepage_limits: resources
            .huge_pages
            .iter()
            .map(|(size, bytes)| cri::HugepageLimit {
                page_size: size.clone(),
                limit: u64::try_from(*bytes).unwrap_or(0),
            })
            .collect(),
        memory_swap_limit_in_bytes: resources.memory_and_swap_bytes,
        unified: unified
            .into_iter()
            .flatten()
            .map(|(file, value)| (file.to_owned(), value.to_owned()))
            .collect(),
        ..Default::default()
    }
}

fn security(context: &SecurityContext, spaces: &Namespaces) -> cri::LinuxContainerSecurityContext {
    cri::LinuxContainerSecurityContext {
        capabilities: Some(cri::Capability {
            add_capabilities: context.capabilities.add.clone(),
            drop_capabilities: context.capabilities.drop.clone(),
            ..Default::default()
        })
        .filter(|set| *set != cri::Capability::default()),
        privileged: context.privileged,
        namespace_options: Some(namespaces(spaces)),
        run_as_user: context.run_as_user.map(int64),
        run_as_username: context.run_as_user_name.clone(),
        run_as_group: context.run_as_group.map(int64),
        readonly_rootfs: context.read_only_root,
        supplemental_groups: context.supplemental_groups.clone(),
        supplemental_groups_policy: groups_policy(context.strict_groups),
        no_new_privs: context.no_new_privileges,
        masked_paths: context.masked_paths.clone(),
        readonly_paths: context.readonly_paths.clone(),
        seccomp: Some(profile(&context.seccomp)),
        selinux_options: context.se_linux.clone().map(se_linux),
        apparmor: context.app_armor.as_ref().map(profile),
        apparmor_profile: context.app_armor.as_ref().map(old_profile).unwrap_or_default(),
        ..Default::default()
    }
}

fn namespaces(spaces: &Namespaces) -> cri::NamespaceOption {
    let mode = |mode: NamespaceMode| match mode {
        NamespaceMode::Pod => cri::NamespaceMode::Pod.into(),
        NamespaceMode::Container => cri::NamespaceMode::Container.into(),
        NamespaceMode::Node => cri::NamespaceMode::Node.into(),
    };
    cri::NamespaceOption {
        network: mode(spaces.network),
        pid: if spaces.pid_target.is_some() {
            cri::NamespaceMode::Target.into()
        } else {
            mode(spaces.pid)
        },
        ipc: mode(spaces.ipc),
        target_id: spaces.pid_target.clone().unwrap_or_default(),
        userns_options: Some(cri::UserNamespace {
            mode: mode(spaces.users.map_or(NamespaceMode::Node, |_| NamespaceMode::Pod)),
            uids: spaces.users.map(id_mapping).into_iter().collect(),
            gids: spaces.users.map(id_mapping).into_iter().collect(),
        }),
    }
}

fn profile(profile: &SecurityProfile) -> cri::SecurityProfile {
    use cri::security_profile::ProfileType;
    let (kind, path) = match profile {
        SecurityProfile::Unconfined => (ProfileType::Unconfined, String::new()),
        SecurityProfile::RuntimeDefault => (ProfileType::RuntimeDefault, String::new()),
        SecurityProfile::Localhost(path) => (ProfileType::Localhost, path.clone()),
    };
    cri::SecurityProfile {
        profile_type: kind.into(),
        localhost_ref: path,
    }
}

/// Formats an AppArmor profile for the deprecated string field that older runtimes read.
fn old_profile(profile: &SecurityProfile) -> String {
    match profile {
        SecurityProfile::Unconfined => "unconfined".to_owned(),
        SecurityProfile::RuntimeDefault => "runtime/default".to_owned(),
        SecurityProfile::Localhost(name) => format!("localhost/{name}"),
    }
}

pub(super) fn observed_sandbox(status: cri::PodSandboxStatus) -> ObservedSandbox {
    let network = status.network.unwrap_or_default();
    let more = network.additional_ips.into_iter().map(|ip| ip.ip);
    ObservedSandbox {
        id: status.id,
        attempt: status.metadata.map_or(0, |m| m.attempt),
        ready: status.state == i32::from(cri::PodSandboxState::SandboxReady),
        created_at: time(status.created_at).unwrap_or_default(),
        ips: std::iter::once(network.ip)
            .chain(more)
            .filter(|ip| !ip.is_empty())
            .collect(),
    }
}

pub(super) fn observed_container(status: cri::ContainerStatus, sandbox_id: &str) -> ObservedContainer {
    let metadata = status.metadata.unwrap_or_default();
    ObservedContainer {
        sandbox_id: sandbox_id.to_owned(),
        name: status
            .labels
            .get(label::CONTAINER_NAME)
            .cloned()
            .unwrap_or(metadata.name),
        attempt: metadata.attempt,
        state: container_state(status.state),
        created_at: time(status.created_at).unwrap_or_default(),
        started_at: time(status.started_at),
        finished_at: time(status.finished_at),
        exit_code: status.exit_code,
        reason: status.reason,
        message: status.message,
        image: status.image.map(|spec| spec.image).unwrap_or_default(),
        image_id: status.image_ref,
        user: status
            .user
            .and_then(|user| user.linux)
            .map(|user| LinuxContainerUser {
                uid: user.uid,
                gid: user.gid,
                supplemental_groups: Some(user.supplemental_groups).filter(|groups| !groups.is_empty()),
            }),
        spec_hash: status
            .annotations
            .get(annotation::HASH)
            .cloned()
            .unwrap_or_default(),
        id: status.id,
    }
}

pub(super) fn container_state(state: i32) -> ContainerState {
    match cri::ContainerState::try_from(state) {
        Ok(cri::ContainerState::ContainerCreated) => ContainerState::Created,
        Ok(cri::ContainerState::ContainerRunning) => ContainerState::Running,
        Ok(cri::ContainerState::ContainerExited) => ContainerState::Exited,
        _ => ContainerState::Unknown,
    }
}

/// Converts a CRI timestamp in nanoseconds to whole seconds, the API's precision. 0 means unset.
fn time(nanoseconds: i64) -> Option<Timestamp> {
    if nanoseconds <= 0 {
        return None;
    }
    Timestamp::from_second(nanoseconds / 1_000_000_000).ok()
}

fn int64(value: i64) -> cri::Int64Value {
    cri::Int64Value { value }
}

fn map(map: &BTreeMap<String, String>) -> HashMap<String, String> {
    map.iter().map(|(k, v)| (k.clone(), v.clone())).collect()
}

/// Builds a CRI image reference. The short name of a built-in image is expanded to its full name, because
/// CRI-O doesn't assume Docker Hub for a name without a registry.
pub(super) fn image_spec(name: &str) -> cri::ImageSpec {
    let mut builtin = nodeagent_images::builtin_names().into_iter();
    let full_name = builtin.find(|full_name| full_name.strip_prefix("docker.io/") == Some(name));
    cri::ImageSpec {
        image: full_name.unwrap_or(name).to_owned(),
        ..Default::default()
    }
}

pub(super) fn image_info(image: cri::Image) -> ImageInfo {
    ImageInfo {
        id: image.id,
        tags: image.repo_tags,
        digests: image.repo_digests,
        size_bytes: image.size,
        uid: image.uid.map(|u| u.value),
        user: image.username,
        group: String::new(),
        is_pinned: image.pinned,
    }
}

/// The image's group is only in the verbose part, where containerd and CRI-O put its configuration.
pub(super) fn image_status(status: cri::ImageStatusResponse) -> Option<ImageInfo> {
    let group = status.info.get("info").and_then(|text| {
        let info: serde_json::Value = serde_json::from_str(text).ok()?;
        let (_, group) = info["imageSpec"]["config"]["User"].as_str()?.split_once(':')?;
        Some(group.to_owned())
    });
    Some(ImageInfo {
        group: group.unwrap_or_default(),
        ..image_info(status.image?)
    })
}

pub(super) fn usage(stats: cri::ContainerStats) -> ContainerUsage {
    let attributes = stats.attributes.unwrap_or_default();
    let get = |key: &str| attributes.labels.get(key).cloned().unwrap_or_default();
    let value = |v: Option<cri::UInt64Value>| v.map_or(0, |v| v.value);
    let cpu = stats.cpu.unwrap_or_default();
    let memory = stats.memory.unwrap_or_default();
    let layer = stats.writable_layer.unwrap_or_default();
    ContainerUsage {
        name: get(label::CONTAINER_NAME),
        pod_uid: get(label::POD_UID),
        pod_name: get(label::POD_NAME),
        pod_namespace: get(label::POD_NAMESPACE),
        container_id: attributes.id,
        cpu_nanoseconds: value(cpu.usage_core_nano_seconds),
        working_set_bytes: value(memory.working_set_bytes),
        usage_bytes: value(memory.usage_bytes),
        rss_bytes: value(memory.rss_bytes),
        writable_bytes: value(layer.used_bytes),
        writable_inodes: value(layer.inodes_used),
        timestamp_ns: cpu.timestamp,
    }
}

#[cfg(test)]
mod tests {
    use super::{ContainerConfig, Mount, UserRange, container_config, cri};

    #[test]
    fn the_group_of_an_image_is_in_its_verbose_status() {
        let info = r#"{"imageSpec": {"config": {"User": "1:staff"}}}"#;
        let status = cri::ImageStatusResponse {
            image: Some(cri::Image::default()),
            info: [("info".to_owned(), info.to_owned())].into(),
        };
        assert_eq!(super::image_status(status).expect("an image").group, "staff");
    }

    #[test]
    fn the_runtime_is_told_which_mounts_to_relabel() {
        for relabel in [false, true] {
            let mount = Mount {
                relabel,
                ..Mount::default()
            };
            assert_eq!(super::mount(&mount, None).selinux_relabel, relabel);
        }
    }

    #[test]
    fn a_range_of_users_maps_the_container_and_its_mounts() {
        let mut config = ContainerConfig::default();
        config.namespaces.users = Some(UserRange { first: 131_072 });
        config.mounts.push(Mount::default());
        let sent = container_config(&config);
        let users = sent
            .linux
            .and_then(|linux| linux.security_context?.namespace_options?.userns_options)
            .expect("a user namespace");
        assert_eq!(users.mode(), cri::NamespaceMode::Pod);
        let mount = &sent.mounts[0];
        for mappings in [&users.uids, &users.gids, &mount.uid_mappings, &mount.gid_mappings] {
            assert_eq!(
                *mappings,
                [cri::IdMapping {
                    host_id: 131_072,
                    container_id: 0,
                    length: 65_536
                }]
            );
        }
    }
}

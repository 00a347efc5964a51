//! Applies Container Device Interface (CDI) specifications to a container's configuration.
//!
//! Most runtimes read these specifications themselves. For those that don't (containerd before 1.7), the node
//! agent adds what the CRI can express: environment variables, device nodes and mounts. Follows
//! <https://github.com/cncf-tags/container-device-interface> `SPEC.md` (0.8).

use nodeagent_pod_core::{ContainerConfig, Device, Mount, MountPropagation};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Why a CDI device can't be added to a container.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CdiError {
    #[error("\"{0}\" is not the name of a CDI device")]
    InvalidName(String),
    #[error("unresolvable CDI devices {0}")]
    Unresolvable(String),
    #[error("CDI device {id} has {edit}, which this container runtime can't apply; it needs containerd 1.7")]
    Unsupported { id: String, edit: String },
    #[error("CDI device {0} has an entry in env that isn't NAME=VALUE")]
    InvalidVariable(String),
}

/// A driver's specification of its devices.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CdiSpec {
    kind: String,
    devices: Vec<CdiDevice>,
    container_edits: Edits,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct CdiDevice {
    name: String,
    container_edits: Edits,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Edits {
    env: Vec<String>,
    device_nodes: Vec<DeviceNode>,
    mounts: Vec<CdiMount>,
    /// The remaining edits, such as hooks, which the CRI can't express.
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DeviceNode {
    path: String,
    host_path: String,
    permissions: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct CdiMount {
    host_path: String,
    container_path: String,
    options: Vec<String>,
}

/// Whether the runtime supports CDI devices.
pub fn supports_cdi(name: &str, version: &str) -> bool {
    let mut numbers = version.trim_start_matches('v').split('.').map(str::parse::<u32>);
    match (name, numbers.next(), numbers.next()) {
        ("containerd", Some(Ok(major)), Some(Ok(minor))) => (major, minor) >= (1, 7),
        _ => true,
    }
}

/// Adds devices to a container. `ids` have the form `example.com/gpu=0`.
///
/// # Errors
/// When a device has no specification, or needs more than the CRI can express.
pub fn add_devices(config: &mut ContainerConfig, ids: &[String], specs: &[CdiSpec]) -> Result<(), CdiError> {
    let mut seen: Vec<&CdiSpec> = Vec::new();
    for id in ids {
        let (kind, name) = id
            .split_once('=')
            .ok_or_else(|| CdiError::InvalidName(id.clone()))?;
        let mut same_kind = specs.iter().filter(|spec| spec.kind == kind);
        let found = same_kind.find_map(|spec| {
            let mut devices = spec.devices.iter();
            Some((spec, devices.find(|device| device.name == name)?))
        });
        let (spec, device) = found.ok_or_else(|| CdiError::Unresolvable(id.clone()))?;
        // Settings that all devices of a specification share are added once.
        if !seen.iter().any(|known| std::ptr::eq(*known, spec)) {
            seen.push(spec);
            edit(config, id, &spec.container_edits)?;
        }
        edit(config, id, &device.container_edits)?;
    }
    Ok(())
}

fn edit(config: &mut ContainerConfig, id: &str, edits: &Edits) -> Result<(), CdiError> {
    let has_items = |value: &Value| value.as_array().is_some_and(|items| !items.is_empty());
    if let Some((what, _)) = edits.others.iter().find(|(_, value)| has_items(value)) {
        let id = id.to_owned();
        let edit = what.clone();
        return Err(CdiError::Unsupported { id, edit });
    }
    for variable in &edits.env {
        let (name, value) = variable
            .split_once('=')
            .ok_or_else(|| CdiError::InvalidVariable(id.to_owned()))?;
        config.environment.retain(|(known, _)| known != name);
        config.environment.push((name.to_owned(), value.to_owned()));
    }
    config.devices.extend(edits.device_nodes.iter().map(device));
    config.mounts.extend(edits.mounts.iter().map(mount));
    Ok(())
}

fn device(node: &DeviceNode) -> Device {
    let given_or = |given: &str, default: &str| if given.is_empty() { default } else { given }.to_owned();
    Device {
        host_path: given_or(&node.host_path, &node.path),
        container_path: node.path.clone(),
        permissions: given_or(&node.permissions, Device::ALL_PERMISSIONS),
    }
}

fn mount(mount: &CdiMount) -> Mount {
    let has = |option: &str| mount.options.iter().any(|known| known == option);
    Mount {
        host_path: mount.host_path.clone(),
        container_path: mount.container_path.clone(),
        read_only: has("ro"),
        recursive_read_only: false,
        relabel: false,
        propagation: if has("rshared") || has("shared") {
            MountPropagation::Bidirectional
        } else if has("rslave") || has("slave") {
            MountPropagation::HostToContainer
        } else {
            MountPropagation::Private
        },
    }
}

#[cfg(test)]
mod tests {
    use super::{CdiSpec, add_devices, supports_cdi};
    use nodeagent_pod_core::{ContainerConfig, Device};
    use serde_json::json;

    #[test]
    fn runtimes_are_known_by_their_versions() {
        for (version, knows) in [("1.6.20~ds1", false), ("v1.7.0", true), ("2.1.4", true)] {
            assert_eq!(supports_cdi("containerd", version), knows, "{version}");
        }
        assert!(supports_cdi("cri-o", "1.30.0"));
    }

    #[test]
    fn a_container_gets_what_the_specification_says() {
        let specs = [json!({"cdiVersion": "0.6.0", "kind": "example.com/gpu",
            "containerEdits": {"env": ["LEVEL=1"]},
            "devices": [
                {"name": "0", "containerEdits": {"env": ["GPU=0"], "deviceNodes": [{"path": "/dev/gpu0", "permissions": "r"}]}},
                {"name": "1", "containerEdits": {"mounts": [
                    {"hostPath": "/opt/lib", "containerPath": "/lib/gpu", "options": ["ro", "rbind"]}]}},
                {"name": "2", "containerEdits": {"hooks": [{"hookName": "createContainer", "path": "/bin/x"}]}}]})];
        let specs = specs.map(|spec| serde_json::from_value(spec).expect("a specification"));
        let mut config = ContainerConfig {
            environment: vec![("GPU".to_owned(), "none".to_owned())],
            ..ContainerConfig::default()
        };
        let ids = ["example.com/gpu=0", "example.com/gpu=1"].map(str::to_owned);
        add_devices(&mut config, &ids, &specs).expect("devices");
        let env = [("LEVEL", "1"), ("GPU", "0")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(config.environment, env);
        let gpu = "/dev/gpu0".to_owned();
        assert_eq!(
            config.devices,
            [Device {
                host_path: gpu.clone(),
                container_path: gpu,
                permissions: "r".to_owned()
            }]
        );
        assert_eq!(config.mounts[0].container_path, "/lib/gpu");
        assert!(config.mounts[0].read_only);
        for bad in ["example.com/gpu=2", "example.com/gpu=9", "gpu"] {
            assert!(
                add_devices(&mut config, &[bad.to_owned()], &specs).is_err(),
                "{bad}"
            );
        }
    }

    #[test]
    fn a_read_only_mount_is_not_lost_to_a_merge_or_a_wrong_type() {
        let text = "kind: a/b\ndevices:\n- name: 0\n  containerEdits:\n    \
                    mounts: [&m {hostPath: /h, containerPath: /a, options: [ro]}, {<<: *m, containerPath: /b}]\n";
        let spec = yaml::from_slice(text.as_bytes()).expect("a specification");
        let mut config = ContainerConfig::default();
        add_devices(&mut config, &["a/b=0".to_owned()], &[spec]).expect("a device");
        assert!(config.mounts[1].read_only);
        let error = yaml::from_slice::<CdiSpec>(text.replace("[ro]", "ro").as_bytes()).expect_err("no list");
        assert!(
            error.to_string().contains("mounts[0].options: expected a list"),
            "{error}"
        );
    }
}

//! Turns a pod's spec into the runtime's configuration: environment, resources, security.

mod app_armor;
mod config;
mod downward;
mod env_file;
mod environment;
mod references;
mod resources;
mod security;
mod variables;

pub(crate) use app_armor::needs_app_armor;
pub use config::{NodeInfo, VolumePaths, container_config, linux_resources, sandbox_config, sysctl_name};
pub use downward::{field_value, resource_value};
pub use environment::{EnvironmentSources, environment, service_environment};
pub use references::{References, VolumeReferences, environment_files, references, volume_references};
pub use resources::{
    ClassShares, PodCgroups, QosClass, cgroup_resources, class_shares, cpu_shares, pod_resources, qos_class,
    saturating_sum,
};
pub(crate) use resources::{has_cgroup_limit, limited, requested};
pub use security::{has_se_linux_options, has_strict_groups};
pub use variables::expand;

/// Why a container's configuration can't be built. The text becomes the message of `CreateContainerConfigError`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("{kind} \"{name}\" not found")]
    NotFound { kind: &'static str, name: String },
    #[error("couldn't find key {key} in {kind} {namespace}/{name}")]
    KeyMissing {
        kind: &'static str,
        namespace: String,
        name: String,
        key: String,
    },
    #[error("unsupported fieldPath: {0}")]
    FieldPath(String),
    #[error("unsupported resource: {0}")]
    Resource(String),
    #[error("cannot find volume \"{volume}\" to mount into container \"{container}\"")]
    Volume { volume: String, container: String },
    #[error("container has runAsNonRoot and image will run as root")]
    RunsAsRoot,
    #[error("container's runAsUser breaks non-root policy")]
    RootRequested,
    #[error(
        "container has runAsNonRoot and image has non-numeric user ({0}), cannot verify user is non-root"
    )]
    UserNotNumeric(String),
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    TooLarge(#[from] crate::TooLarge),
}

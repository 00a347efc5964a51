//! Turns a pod's spec into the runtime's configuration: environment, resources, security.

mod annotations;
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
    saturating_sum, totals_as_limits,
};
pub(crate) use resources::{has_cgroup_limit, limited, requested};
pub use security::{has_se_linux_options, has_strict_groups};
pub use variables::expand;

/// Why a container's configuration can't be built.
/// The text becomes the message of `CreateContainerConfigError`.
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
    #[error("{why} (pod: \"{pod}\", container: {container})")]
    MayBeRoot {
        why: RootUser,
        pod: String,
        container: String,
    },
    #[error("unable to find target container {0}")]
    NoTarget(String),
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    TooLarge(#[from] crate::TooLarge),
}

/// Why `runAsNonRoot` keeps a container from starting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RootUser {
    #[error("container's runAsUser breaks non-root policy")]
    Requested,
    #[error("container has runAsNonRoot and image will run as root")]
    OfImage,
    #[error(
        "container has runAsNonRoot and image has non-numeric user ({0}), cannot verify user is non-root"
    )]
    NotNumeric(String),
    /// A runtime may cut such a number down to 0.
    #[error(
        "container has runAsNonRoot and image has an invalid user id ({0}). (Must be 1-(2147483647)): must be between 0 and 2147483647, inclusive"
    )]
    OutOfRange(i64),
}

//! The node agent's rules for one pod: admission, the configuration of its containers, life
//! cycle, probes and status.
//!
//! Invariants:
//! - [`plan`] is a function of (desired pod, observation, state, now). An agent that restarts with an empty
//!   state plans the same actions, except for back-off counters and probe results.
//! - An action isn't planned again while it is in progress ([`PodState`] records this).
//! - A container that runs as desired is never touched.

pub mod admission;
mod cgroup_driver;
mod container;
mod go_json;
mod huge_pages;
mod image_name;
mod lifecycle;
mod limits;
mod name_resolution;
mod observation;
mod pod_model;
mod pod_state;
mod probe;
mod resumption;
mod runtime_spec;
mod status;

pub use admission::ResizePending;
pub use cgroup_driver::{CgroupDriver, UnknownCgroupDriver};
pub use container::{
    ClassShares, ConfigError, EnvironmentSources, NodeInfo, PodCgroups, QosClass, References, RootUser,
    VolumePaths, VolumeReferences, cgroup_resources, class_shares, container_config, cpu_shares, environment,
    environment_files, expand, field_value, has_se_linux_options, has_strict_groups, linux_resources,
    pod_resources, qos_class, references, resource_value, sandbox_config, saturating_sum,
    service_environment, totals_as_limits, volume_references,
};
pub use huge_pages::{HugePages, binary_quantity};
pub use image_name::{ImageNameError, with_default_tag};
pub use lifecycle::{Action, Plan, ResizeStep, StopCause, plan};
pub use limits::{Budget, MAX_GRACE_SECONDS, TooLarge};
pub use name_resolution::{DnsSettings, ResolvConf, dns_warnings, hostname, hosts_file, resolv_conf};
pub use observation::{ContainerState, ObservedContainer, ObservedSandbox, PodObservation};
pub use pod_model::{
    CONFIG_SOURCE, ContainerKind, PodContainer, PodModel, RestartPolicy, has_files, is_critical,
    is_read_only, is_static, priority,
};
pub use pod_state::{
    CrashBackoff, PodEvent, PodState, SHUT_DOWN, Shutdown, TerminationCause, TrackedContainer, Waiting,
};
pub use probe::{
    HandlerTarget, ProbeKind, ProbeOutcome, ProbeSettings, ProbeTracker, handler_target, probe_settings,
    resolve_port,
};
pub use resumption::may_resume;
pub use runtime_spec::{
    CapabilitySet, ContainerConfig, Device, InvalidRangeStart, LinuxResources, Mount, MountPropagation,
    NamespaceMode, Namespaces, PortMapping, SandboxConfig, SeLinuxLabel, SecurityContext, SecurityProfile,
    UserRange, annotation, label,
};
pub use status::{StatusInputs, is_own_condition};

// The tests reuse its compiled decoders.
#[cfg(test)]
use kubekinds as _;

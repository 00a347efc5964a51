//! The node agent: runs the pods that are bound to its node and reports their status.
//!
//! Invariants:
//! - Only `nodeagent_core::plan` decides what to do for a pod.
//!   This crate observes pods, executes plans and reports.
//! - Pods keep running when the agent or the container runtime restarts.
//!   The agent finds them again by their labels.
//! - The agent reaches the container runtime through [`Runtime`], the machine through
//!   [`NodeHost`], and the network through `support::Env`. So the whole agent can run in a
//!   simulation with [`FakeRuntime`] and [`FakeHost`].
//!
//! The agent doesn't schedule pods, evict pods for taints, or change other nodes.

mod agent;
mod endpoints;
pub mod host_trials;
mod linux_node;
mod migrations;
mod node;
pub mod private_directory;
mod simulated;

pub use agent::NodeAgent;
pub use linux_node::{DATA_ON_HOST, OWN_PATHS, SHARED_IMAGES, run_on_linux};
pub use migrations::check_takeover;
pub use node::{Purpose as CertificatePurpose, SandboxReport, harm_of_change};
pub use nodeagent_core::local_firewall_changes;
pub use nodeagent_core::{
    CgroupDriver, NodeResources, RegistryAuth, SettingError, Signal, Thresholds, node_labels, node_taints,
    unsafe_sysctls,
};
pub use nodeagent_core::{DNS_LISTEN_PORT, NO_POD_STARTS, OVERLAY_PORT, TrialOutcome, WIREGUARD_PORT};
pub use nodeagent_server_host::config::{
    ContainerdConfig, DATA_ENTRIES, ExternalRuntime, HandlerError, LocalServer, NetworkPlugin,
    NodeAgentConfig, NodeSize, RuntimeHandler,
};
pub use nodeagent_server_host::credential_providers::CredentialProviders;
pub use nodeagent_server_host::daemon::stop_all as stop_daemons;
pub use nodeagent_server_host::host::{
    CgroupStatistics, Cgroups, DiskLoad, DiskUsage, EmptyDirOptions, GroupUsage, HostFacts, HostLoad,
    LinuxHost, NodeHost, Ownership, PodNetwork,
};
pub use nodeagent_server_host::host::{RouteTable, RoutesSet, remove_network};
pub use nodeagent_server_host::registries::{RegistrySettingsError, RegistrySources};
pub use nodeagent_server_host::shutdown_notice::ShutdownNotice;
pub use nodeagent_server_host::small_pages::{SmallPages, as_inherited};
pub use nodeagent_server_host::{known_servers, programs};
pub use nodeagent_server_network::dns_server::relay::run_dns_relay;
pub use nodeagent_server_network::dns_server::{DNS_PORT, DNS_PROGRAM, run_dns_process};
pub use nodeagent_server_network::nftables::{Interference, Nft, RulesetSink};
pub use nodeagent_server_network::pod_routes::{PodRoutesConfig, keep_pod_routes};
pub use nodeagent_server_network::service_proxy::{PROXY_HEALTH_PORT, PROXY_STATUS_PORT};
pub use nodeagent_server_network::virtual_ip;
pub use nodeagent_server_runtime::runtime::external::{reach_runtime, remove_pods};
pub use nodeagent_server_runtime::runtime::{
    ContainerUsage, CriRuntime, ExecOutput, ImageInfo, PodSummary, Runtime, RuntimeError, RuntimeHealth,
    StreamOptions,
};
pub use simulated::{SIMULATED_LABEL, Simulation};
#[cfg(feature = "simulation")]
pub use {
    nodeagent_server_host::host::{FakeDisk, FakeHost},
    nodeagent_server_runtime::runtime::{FakeBehaviour, FakeRuntime},
};

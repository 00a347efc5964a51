//! Abstracts the container runtime with a trait whose methods mirror the CRI's calls.
//!
//! Two implementations: [`CriRuntime`] speaks to containerd or another runtime, [`FakeRuntime`] keeps
//! everything in memory and behaves deterministically for a given seed, for simulated nodes and tests.

mod convert;
mod cri;
pub mod external;
mod fake;
mod listing;
mod measured;

pub use cri::{CONTAINERD, CriRuntime};
#[cfg(feature = "simulation")]
pub use fake::FakeBehaviour;
pub use fake::FakeRuntime;

use async_trait::async_trait;
use nodeagent_core::{
    ContainerConfig, ContainerState, LinuxResources, PodObservation, RegistryAuth, SandboxConfig,
};
use nodeagent_server_host::host::DiskUsage;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tonic::Code;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuntimeError {
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Failed(String),
    /// A failure with a status code other than `Unknown`.
    #[error("{1}")]
    Rejected(Code, String),
    /// The runtime cannot be reached; nothing is known about the outcome.
    #[error("container runtime is down: {0}")]
    Unavailable(String),
    #[error("command timed out")]
    TimedOut,
}

impl RuntimeError {
    /// Formats the error as grpc-go does. Some of the kubelet's messages have this form.
    pub fn with_code(&self) -> String {
        let (code, text) = match self {
            Self::NotFound(text) => (Code::NotFound, text.as_str()),
            Self::Failed(text) => (Code::Unknown, text.as_str()),
            Self::Unavailable(text) => (Code::Unavailable, text.as_str()),
            Self::Rejected(code, text) => (*code, text.as_str()),
            Self::TimedOut => (Code::DeadlineExceeded, "context deadline exceeded"),
        };
        format!("rpc error: code = {code:?} desc = {text}")
    }
}

pub type Result<T> = std::result::Result<T, RuntimeError>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RuntimeHealth {
    /// The runtime's name, such as `containerd`.
    pub name: String,
    pub version: String,
    pub network_ready: bool,
    /// Why the runtime isn't ready, as a message for users.
    pub message: String,
    /// The handlers that run containers, by the name that RuntimeClasses use.
    /// The default handler has an empty name.
    pub handlers: BTreeMap<String, HandlerFeatures>,
    /// Whether the runtime supports `supplementalGroupsPolicy: Strict`.
    pub strict_groups: bool,
}

/// Features that not every runtime has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HandlerFeatures {
    pub user_namespaces: bool,
    pub recursive_read_only_mounts: bool,
}

/// A summary of one pod in the runtime, with enough detail to detect a change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodSummary {
    pub namespace: String,
    pub name: String,
    /// Whether each sandbox is ready, by ID.
    pub sandboxes: BTreeMap<String, bool>,
    pub containers: BTreeMap<String, ContainerState>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageInfo {
    pub id: String,
    pub tags: Vec<String>,
    pub digests: Vec<String>,
    pub size_bytes: u64,
    pub uid: Option<i64>,
    pub user: String,
    /// The group in `USER`. A list of images doesn't have it.
    pub group: String,
    /// The runtime needs it, as it needs the image of its sandboxes.
    pub is_pinned: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExecOutput {
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
    pub exit_code: i32,
}

/// Which streams an exec or attach session has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamOptions {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    pub tty: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContainerUsage {
    pub container_id: String,
    pub name: String,
    pub pod_uid: String,
    pub pod_name: String,
    pub pod_namespace: String,
    pub cpu_nanoseconds: u64,
    pub working_set_bytes: u64,
    pub usage_bytes: u64,
    pub rss_bytes: u64,
    pub writable_bytes: u64,
    pub writable_inodes: u64,
    pub timestamp_ns: i64,
}

impl ContainerUsage {
    /// Returns the usage of the container's writable layer.
    pub fn layer(&self) -> DiskUsage {
        DiskUsage {
            bytes: i64::try_from(self.writable_bytes).unwrap_or(i64::MAX),
            inodes: i64::try_from(self.writable_inodes).unwrap_or(i64::MAX),
        }
    }
}

#[async_trait]
pub trait Runtime: Send + Sync + 'static {
    async fn health(&self) -> Result<RuntimeHealth>;

    /// Returns a summary of each of the agent's pods in the runtime, by UID.
    async fn list_pods(&self) -> Result<BTreeMap<String, PodSummary>>;
    /// Returns a number that changes whenever the result of [`Self::list_pods`] does, if the
    /// runtime can tell.
    fn revision(&self) -> Option<u64> {
        None
    }
    /// Returns the status of all sandboxes and containers of one pod.
    async fn observe(&self, pod_uid: &str) -> Result<PodObservation>;

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<String>;
    /// Stops a sandbox and kills its remaining containers. Succeeds if it is already stopped or gone.
    async fn stop_sandbox(&self, id: &str) -> Result<()>;
    async fn remove_sandbox(&self, id: &str) -> Result<()>;
    /// Tells the runtime the new size of a pod. It needn't act on that.
    async fn announce_resize(&self, _id: &str, _config: &SandboxConfig) -> Result<()> {
        Ok(())
    }
    /// Returns the PID of a process in the sandbox, through which its network namespace can be entered.
    async fn sandbox_pid(&self, id: &str) -> Result<u32>;

    async fn create_container(
        &self,
        sandbox_id: &str,
        config: &ContainerConfig,
        sandbox: &SandboxConfig,
    ) -> Result<String>;
    async fn start_container(&self, id: &str) -> Result<()>;
    /// Stops a container, and kills it after `grace_seconds`. Succeeds if it is already stopped or gone.
    async fn stop_container(&self, id: &str, grace_seconds: i64) -> Result<()>;
    async fn remove_container(&self, id: &str) -> Result<()>;
    async fn update_resources(&self, id: &str, resources: &LinuxResources) -> Result<()>;
    /// The absolute path of the container's log file.
    async fn log_path(&self, id: &str) -> Result<String>;
    async fn reopen_log(&self, id: &str) -> Result<()>;

    /// Runs a command. With a `timeout` of zero, it runs until the call is dropped.
    async fn exec(&self, id: &str, command: &[String], timeout: Duration) -> Result<ExecOutput>;
    /// Prepares an exec session, and returns its URL on the runtime's streaming server.
    async fn exec_url(&self, id: &str, command: &[String], options: &StreamOptions) -> Result<String>;
    async fn attach_url(&self, id: &str, options: &StreamOptions) -> Result<String>;

    async fn image(&self, name: &str) -> Result<Option<ImageInfo>>;
    /// Pulls an image for a sandbox, and returns its ID.
    async fn pull_image(
        &self,
        name: &str,
        auth: Option<RegistryAuth>,
        sandbox: &SandboxConfig,
    ) -> Result<String>;
    async fn list_images(&self) -> Result<Vec<ImageInfo>>;
    async fn remove_image(&self, id: &str) -> Result<()>;
    /// Mounts an image's files read-only at `dir`, unless they are mounted.
    /// The image must be kept for as long as it is mounted.
    async fn mount_image(&self, id: &str, dir: &Path) -> Result<()>;

    async fn usage(&self) -> Result<Vec<ContainerUsage>>;
}

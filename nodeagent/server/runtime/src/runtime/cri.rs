//! The CRI client, which connects over a unix socket.

use super::external::RuntimeSettings;
use super::measured::MeasuredChannel;
use super::{
    ContainerUsage, ExecOutput, HandlerFeatures, ImageInfo, PodSummary, RegistryAuth, Result, Runtime,
    RuntimeError, RuntimeHealth, StreamOptions, convert, listing,
};
use crate::grpc_client::{self, request, unix_channel};
use async_trait::async_trait;
use nodeagent_containerd::SharedPulls;
use nodeagent_core::{
    CgroupDriver, ContainerConfig, ContainerState, LinuxResources, MAX_GRACE_SECONDS, PodObservation,
    SandboxConfig, label,
};
use nodeagent_server_host::host::network::cni_cache;
use prost::Message;
use proto::cri;
use proto::cri::image_service_client::ImageServiceClient;
use proto::cri::runtime_service_client::RuntimeServiceClient;
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// The name that containerd reports through the CRI.
pub const CONTAINERD: &str = "containerd";
/// The output of `ExecSync` and image lists can be large. Upstream also allows 16 MiB.
const MAX_MESSAGE: usize = 16 << 20;
/// The default timeout of a request. Container stops have their own.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// The label that identifies this node's sandboxes and containers in a runtime that is shared
/// with other users.
const NODE_LABEL: &str = "trireme.io/node";

/// A runtime that serves the CRI.
#[derive(Clone)]
pub struct CriRuntime {
    socket: PathBuf,
    /// containerd's snapshotter, unless it is the default.
    snapshotter: Option<&'static str>,
    shared_pulls: Option<Arc<SharedPulls>>,
    /// The labels that all of our sandboxes and containers have.
    own: HashMap<String, String>,
    /// Caches the handlers of a runtime that doesn't report them in its status.
    /// It is cleared while the runtime is down.
    configured: Arc<Mutex<Option<Vec<String>>>>,
    channel: MeasuredChannel,
    runtime: RuntimeServiceClient<MeasuredChannel>,
    images: ImageServiceClient<MeasuredChannel>,
}

impl CriRuntime {
    /// Creates a client that connects at the first request, and reconnects after a failure.
    pub fn new(socket: &Path) -> Self {
        let channel = MeasuredChannel(unix_channel(socket));
        Self {
            socket: socket.to_owned(),
            snapshotter: None,
            shared_pulls: None,
            own: HashMap::new(),
            configured: Arc::default(),
            channel: channel.clone(),
            runtime: RuntimeServiceClient::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE),
            images: ImageServiceClient::new(channel).max_decoding_message_size(MAX_MESSAGE),
        }
    }

    /// Creates a client for a shared runtime, which sees and changes only the pods of this node.
    pub fn shared(socket: &Path, node: &str) -> Self {
        Self {
            own: HashMap::from([(NODE_LABEL.to_owned(), node.to_owned())]),
            ..Self::new(socket)
        }
    }

    pub fn with_snapshotter(self, snapshotter: Option<&'static str>) -> Self {
        Self { snapshotter, ..self }
    }

    /// Shares pulled images through `directory`, which must be on the same mount as containerd's `root`.
    pub fn with_shared_pulls(self, directory: &Path, root: &Path) -> Self {
        let shared_pulls = Some(Arc::new(SharedPulls::new(self.containerd(), directory, root)));
        Self { shared_pulls, ..self }
    }

    pub(crate) fn snapshotter(&self) -> Option<&'static str> {
        self.snapshotter
    }

    /// Returns a client of containerd's own API at this socket.
    pub(crate) fn containerd(&self) -> nodeagent_containerd::Client {
        nodeagent_containerd::Client::new(&self.socket).with_snapshotter(self.snapshotter)
    }

    pub(crate) async fn settings(&self) -> Result<RuntimeSettings> {
        let mut settings = self.verbose_settings().await?;
        settings.name = self.version().await?.runtime_name;
        let request = with_timeout(cri::RuntimeConfigRequest::default());
        match self.runtime().runtime_config(request).await {
            Ok(response) => {
                let linux = response.into_inner().linux;
                let driver = linux.map(|linux| match linux.cgroup_driver() {
                    cri::CgroupDriver::Systemd => CgroupDriver::Systemd,
                    cri::CgroupDriver::Cgroupfs => CgroupDriver::Cgroupfs,
                });
                settings.cgroup_driver = driver.or(settings.cgroup_driver);
            }
            Err(status) if status.code() == tonic::Code::Unimplemented => {}
            Err(status) => return Err(status.into()),
        }
        let request = with_timeout(cri::ImageFsInfoRequest::default());
        let disks = self.images.clone().image_fs_info(request).await?;
        let mut disks = disks.into_inner().image_filesystems.into_iter();
        settings.image_dir = disks.find_map(|disk| Some(disk.fs_id?.mountpoint.into()));
        Ok(settings)
    }

    /// Stops and removes all our sandboxes, and with them their containers.
    pub(crate) async fn remove_sandboxes(&self) -> Result<()> {
        for pod in self.list_pods().await?.values() {
            // Kill the containers first. When CRI-O stops a sandbox, it waits for them for the
            // request's whole timeout.
            for (id, state) in &pod.containers {
                if *state == ContainerState::Running {
                    self.stop_container(id, 0).await?;
                }
            }
            for id in pod.sandboxes.keys() {
                self.stop_sandbox(id).await?;
                self.remove_sandbox(id).await?;
            }
        }
        Ok(())
    }

    async fn verbose_settings(&self) -> Result<RuntimeSettings> {
        let info = self.status(true).await?.info;
        let config = info
            .get("config")
            .and_then(|text| serde_json::from_str(text).ok());
        Ok(RuntimeSettings::from_containerd(&config.unwrap_or_default()))
    }

    /// Returns the handlers in containerd's configuration, plus the empty name under which newer runtimes
    /// list the default.
    async fn configured_handlers(&self) -> Result<Vec<String>> {
        let mut known = self.configured.lock().await;
        if known.is_none() {
            let names = self.verbose_settings().await?.handlers;
            *known = Some(names.into_iter().chain([String::new()]).collect());
        }
        Ok(known.clone().unwrap_or_default())
    }

    fn sandbox_config(&self, config: &SandboxConfig) -> cri::PodSandboxConfig {
        let mut config = convert::sandbox_config(config);
        config.labels.extend(self.own.clone());
        config
    }

    /// Calls a method, and decodes its response as a type of our own.
    async fn call<T: Message + Default + 'static>(
        &self,
        path: &'static str,
        message: impl Message + 'static,
    ) -> Result<T> {
        let mut client =
            tonic::client::Grpc::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE);
        client
            .ready()
            .await
            .map_err(|error| tonic::Status::from_error(error.into()))?;
        let path = http::uri::PathAndQuery::from_static(path);
        let codec = tonic_prost::ProstCodec::default();
        Ok(client
            .unary(with_timeout(message), path, codec)
            .await?
            .into_inner())
    }

    async fn sandboxes(&self, label_selector: HashMap<String, String>) -> Result<Vec<cri::PodSandbox>> {
        let request = with_timeout(sandboxes_with(label_selector));
        Ok(self.runtime().list_pod_sandbox(request).await?.into_inner().items)
    }

    async fn containers(&self, filter: cri::ContainerFilter) -> Result<Vec<cri::Container>> {
        let request = with_timeout(cri::ListContainersRequest { filter: Some(filter) });
        let response = self.runtime().list_containers(request).await?;
        Ok(response.into_inner().containers)
    }

    async fn container_status(&self, id: String, verbose: bool) -> Result<cri::ContainerStatusResponse> {
        let request = with_timeout(cri::ContainerStatusRequest {
            container_id: id,
            verbose,
        });
        Ok(self.runtime().container_status(request).await?.into_inner())
    }

    async fn sandbox_status(&self, id: String, verbose: bool) -> Result<cri::PodSandboxStatusResponse> {
        let request = with_timeout(cri::PodSandboxStatusRequest {
            pod_sandbox_id: id,
            verbose,
        });
        Ok(self.runtime().pod_sandbox_status(request).await?.into_inner())
    }

    async fn version(&self) -> Result<cri::VersionResponse> {
        let request = with_timeout(cri::VersionRequest::default());
        Ok(self.runtime().version(request).await?.into_inner())
    }

    async fn status(&self, verbose: bool) -> Result<cri::StatusResponse> {
        let request = with_timeout(cri::StatusRequest { verbose });
        Ok(self.runtime().status(request).await?.into_inner())
    }

    fn runtime(&self) -> RuntimeServiceClient<MeasuredChannel> {
        self.runtime.clone()
    }
}

fn sandboxes_with(label_selector: HashMap<String, String>) -> cri::ListPodSandboxRequest {
    let filter = Some(cri::PodSandboxFilter {
        label_selector,
        ..Default::default()
    });
    cri::ListPodSandboxRequest { filter }
}

fn with_labels(label_selector: HashMap<String, String>) -> cri::ContainerFilter {
    cri::ContainerFilter {
        label_selector,
        ..Default::default()
    }
}

fn with_timeout<T>(message: T) -> tonic::Request<T> {
    request(message, REQUEST_TIMEOUT)
}

impl From<tonic::Status> for RuntimeError {
    fn from(status: tonic::Status) -> Self {
        let message = status.message().to_owned();
        match status.code() {
            tonic::Code::NotFound => Self::NotFound(message),
            tonic::Code::Unavailable => Self::Unavailable(message),
            tonic::Code::DeadlineExceeded => Self::TimedOut,
            _ if crate::grpc_client::is_connection_broken(&status) => Self::Unavailable(message),
            tonic::Code::Unknown => Self::Failed(message),
            code => Self::Rejected(code, message),
        }
    }
}

/// Extracts the PID from the verbose status of a sandbox or container.
fn pid_in(info: &HashMap<String, String>) -> Option<u32> {
    let info: serde_json::Value = serde_json::from_str(info.get("info")?).ok()?;
    u32::try_from(info["pid"].as_u64()?).ok().filter(|pid| *pid > 0)
}

/// Treats `NotFound` as success, because the object is already gone.
fn ignore_not_found<T>(result: std::result::Result<T, tonic::Status>) -> Result<()> {
    Ok(grpc_client::ignore_not_found(result)?)
}

/// Makes a call that tears down a sandbox's network, and repeats it if a damaged CNI result was in its way.
async fn tear_down<F: Future<Output = Result<()>>>(sandbox_id: &str, call: impl Fn() -> F) -> Result<()> {
    let Err(failure) = call().await else {
        return Ok(());
    };
    match cni_cache::forget_damaged(sandbox_id).await {
        Ok(true) => return call().await,
        Ok(false) => {}
        Err(error) => tracing::warn!(%error, "failed to check the CNI results of a sandbox"),
    }
    Err(failure)
}

#[async_trait]
impl Runtime for CriRuntime {
    async fn health(&self) -> Result<RuntimeHealth> {
        let version = self.version().await;
        if version.is_err() {
            *self.configured.lock().await = None;
        }
        let version = version?;
        let status = self.status(false).await?;
        let handlers = status.runtime_handlers.into_iter().map(|handler| {
            let features = handler.features.unwrap_or_default();
            let features = HandlerFeatures {
                user_namespaces: features.user_namespaces,
                recursive_read_only_mounts: features.recursive_read_only_mounts,
            };
            (handler.name, features)
        });
        let mut handlers: BTreeMap<_, _> = handlers.collect();
        if handlers.is_empty() {
            let names = self.configured_handlers().await?.into_iter();
            handlers = names.map(|name| (name, HandlerFeatures::default())).collect();
        }
        let conditions = status.status.unwrap_or_default().conditions;
        let find = |name: &str| conditions.iter().find(|c| c.r#type == name);
        if let Some(bad) = find("RuntimeReady").filter(|c| !c.status) {
            return Err(RuntimeError::Unavailable(bad.message.clone()));
        }
        let network = find("NetworkReady");
        Ok(RuntimeHealth {
            name: version.runtime_name,
            version: version.runtime_version,
            handlers,
            strict_groups: status.features.is_some_and(|f| f.supplemental_groups_policy),
            network_ready: network.is_none_or(|c| c.status),
            message: network
                .filter(|c| !c.status)
                .map(|c| {
                    format!(
                        "container runtime network not ready: NetworkReady=false reason:{} message:{}",
                        c.reason, c.message
                    )
                })
                .unwrap_or_default(),
        })
    }

    async fn list_pods(&self) -> Result<BTreeMap<String, PodSummary>> {
        let request = sandboxes_with(self.own.clone());
        let sandboxes = self
            .call("/runtime.v1.RuntimeService/ListPodSandbox", request)
            .await?;
        let request = cri::ListContainersRequest {
            filter: Some(with_labels(self.own.clone())),
        };
        let containers = self
            .call("/runtime.v1.RuntimeService/ListContainers", request)
            .await?;
        Ok(listing::by_pod(sandboxes, containers))
    }

    async fn observe(&self, pod_uid: &str) -> Result<PodObservation> {
        let mut selector = self.own.clone();
        selector.insert(label::POD_UID.to_owned(), pod_uid.to_owned());
        let mut observation = PodObservation::default();
        for sandbox in self.sandboxes(selector.clone()).await? {
            let status = match self.sandbox_status(sandbox.id, false).await {
                Err(RuntimeError::NotFound(_)) => continue,
                response => response?.status,
            };
            observation
                .sandboxes
                .extend(status.map(convert::observed_sandbox));
        }
        for container in self.containers(with_labels(selector)).await? {
            let status = match self.container_status(container.id, false).await {
                Err(RuntimeError::NotFound(_)) => continue,
                response => response?.status,
            };
            let observed =
                status.map(|status| convert::observed_container(status, &container.pod_sandbox_id));
            observation.containers.extend(observed);
        }
        Ok(observation)
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<String> {
        let message = cri::RunPodSandboxRequest {
            config: Some(self.sandbox_config(config)),
            runtime_handler: config.runtime_handler.clone(),
        };
        let response = self.runtime().run_pod_sandbox(with_timeout(message)).await;
        Ok(response?.into_inner().pod_sandbox_id)
    }

    async fn stop_sandbox(&self, id: &str) -> Result<()> {
        let pod_sandbox_id = id.to_owned();
        let message = cri::StopPodSandboxRequest { pod_sandbox_id };
        tear_down(id, || async {
            let request = with_timeout(message.clone());
            ignore_not_found(self.runtime().stop_pod_sandbox(request).await)
        })
        .await
    }

    async fn remove_sandbox(&self, id: &str) -> Result<()> {
        let pod_sandbox_id = id.to_owned();
        let message = cri::RemovePodSandboxRequest { pod_sandbox_id };
        tear_down(id, || async {
            let request = with_timeout(message.clone());
            ignore_not_found(self.runtime().remove_pod_sandbox(request).await)
        })
        .await
    }

    async fn announce_resize(&self, id: &str, config: &SandboxConfig) -> Result<()> {
        let message = cri::UpdatePodSandboxResourcesRequest {
            pod_sandbox_id: id.to_owned(),
            overhead: Some(convert::resources(&config.overhead)),
            resources: Some(convert::resources(&config.resources)),
        };
        self.runtime()
            .update_pod_sandbox_resources(with_timeout(message))
            .await?;
        Ok(())
    }

    async fn sandbox_pid(&self, id: &str) -> Result<u32> {
        if let Some(pid) = pid_in(&self.sandbox_status(id.to_owned(), true).await?.info) {
            return Ok(pid);
        }
        // CRI-O starts no pause process for most pods.
        // Use a running container, which has the same network namespace.
        let running = cri::ContainerFilter {
            pod_sandbox_id: id.to_owned(),
            state: Some(cri::ContainerStateValue {
                state: cri::ContainerState::ContainerRunning.into(),
            }),
            ..Default::default()
        };
        for container in self.containers(running).await? {
            let status = self.container_status(container.id, true).await;
            if let Some(pid) = status.ok().and_then(|status| pid_in(&status.info)) {
                return Ok(pid);
            }
        }
        Err(RuntimeError::NotFound(format!("sandbox {id} has no process")))
    }

    async fn create_container(
        &self,
        sandbox_id: &str,
        config: &ContainerConfig,
        sandbox: &SandboxConfig,
    ) -> Result<String> {
        // Create the log's directory, as the kubelet does.
        // containerd would create it itself, but CRI-O doesn't.
        if let Some(directory) = Path::new(&sandbox.log_directory).join(&config.log_path).parent() {
            tokio::fs::create_dir_all(directory).await.map_err(|error| {
                RuntimeError::Failed(format!("failed to create {}: {error}", directory.display()))
            })?;
        }
        let mut config = convert::container_config(config);
        config.labels.extend(self.own.clone());
        let message = cri::CreateContainerRequest {
            pod_sandbox_id: sandbox_id.to_owned(),
            config: Some(config),
            sandbox_config: Some(self.sandbox_config(sandbox)),
        };
        let response = self.runtime().create_container(with_timeout(message)).await;
        Ok(response?.into_inner().container_id)
    }

    async fn start_container(&self, id: &str) -> Result<()> {
        let container_id = id.to_owned();
        let message = cri::StartContainerRequest { container_id };
        self.runtime().start_container(with_timeout(message)).await?;
        Ok(())
    }

    async fn stop_container(&self, id: &str, grace_seconds: i64) -> Result<()> {
        let grace_seconds = grace_seconds.clamp(0, MAX_GRACE_SECONDS);
        let message = cri::StopContainerRequest {
            container_id: id.to_owned(),
            timeout: grace_seconds,
        };
        let grace = Duration::from_secs(u64::try_from(grace_seconds).unwrap_or(0));
        let message = request(message, grace.saturating_add(REQUEST_TIMEOUT));
        ignore_not_found(self.runtime().stop_container(message).await)
    }

    async fn remove_container(&self, id: &str) -> Result<()> {
        let container_id = id.to_owned();
        let message = cri::RemoveContainerRequest { container_id };
        ignore_not_found(self.runtime().remove_container(with_timeout(message)).await)
    }

    async fn update_resources(&self, id: &str, resources: &LinuxResources) -> Result<()> {
        let message = cri::UpdateContainerResourcesRequest {
            container_id: id.to_owned(),
            linux: Some(convert::resources(resources)),
            ..Default::default()
        };
        let request = with_timeout(message);
        self.runtime().update_container_resources(request).await?;
        Ok(())
    }

    async fn log_path(&self, id: &str) -> Result<String> {
        let status = self.container_status(id.to_owned(), false).await?.status;
        Ok(status.unwrap_or_default().log_path)
    }

    async fn reopen_log(&self, id: &str) -> Result<()> {
        let container_id = id.to_owned();
        let message = cri::ReopenContainerLogRequest { container_id };
        self.runtime().reopen_container_log(with_timeout(message)).await?;
        Ok(())
    }

    async fn exec(&self, id: &str, command: &[String], timeout: Duration) -> Result<ExecOutput> {
        let timeout = timeout.min(Duration::from_secs(MAX_GRACE_SECONDS.unsigned_abs()));
        let message = cri::ExecSyncRequest {
            container_id: id.to_owned(),
            cmd: command.to_vec(),
            timeout: i64::try_from(timeout.as_millis().div_ceil(1000)).unwrap_or(i64::MAX),
        };
        let request = if timeout.is_zero() {
            trireme_telemetry::traces::request(message)
        } else {
            request(message, timeout + REQUEST_TIMEOUT)
        };
        let response = self.runtime().exec_sync(request).await?.into_inner();
        Ok(ExecOutput {
            stdout: response.stdout.to_vec(),
            stderr: response.stderr.to_vec(),
            exit_code: response.exit_code,
        })
    }

    async fn exec_url(&self, id: &str, command: &[String], options: &StreamOptions) -> Result<String> {
        let message = cri::ExecRequest {
            container_id: id.to_owned(),
            cmd: command.to_vec(),
            tty: options.tty,
            stdin: options.stdin,
            stdout: options.stdout,
            stderr: options.stderr,
        };
        let response = self.runtime().exec(with_timeout(message)).await;
        Ok(response?.into_inner().url)
    }

    async fn attach_url(&self, id: &str, options: &StreamOptions) -> Result<String> {
        let message = cri::AttachRequest {
            container_id: id.to_owned(),
            stdin: options.stdin,
            tty: options.tty,
            stdout: options.stdout,
            stderr: options.stderr,
        };
        let response = self.runtime().attach(with_timeout(message)).await;
        Ok(response?.into_inner().url)
    }

    async fn image(&self, name: &str) -> Result<Option<ImageInfo>> {
        let message = cri::ImageStatusRequest {
            image: Some(convert::image_spec(name)),
            verbose: true,
        };
        let response = self.images.clone().image_status(with_timeout(message)).await;
        Ok(convert::image_status(response?.into_inner()))
    }

    async fn pull_image(
        &self,
        name: &str,
        auth: Option<RegistryAuth>,
        sandbox: &SandboxConfig,
    ) -> Result<String> {
        let sandbox = self.sandbox_config(sandbox);
        let message = cri::PullImageRequest {
            image: Some(cri::ImageSpec {
                annotations: sandbox.annotations.clone(),
                ..convert::image_spec(name)
            }),
            auth: auth.map(|auth| cri::AuthConfig {
                username: auth.username,
                password: auth.password,
                identity_token: auth.identity_token,
                server_address: auth.server,
                ..Default::default()
            }),
            sandbox_config: Some(sandbox),
        };
        // A large image may take hours on a narrow link. The runtime ends a pull that makes no progress.
        let mut images = self.images.clone();
        let pull = images.pull_image(message);
        let response = match &self.shared_pulls {
            Some(shared) => shared.run(name, pull).await,
            None => pull.await,
        };
        Ok(response?.into_inner().image_ref)
    }

    async fn list_images(&self) -> Result<Vec<ImageInfo>> {
        let request = with_timeout(cri::ListImagesRequest::default());
        let response = self.images.clone().list_images(request).await?.into_inner();
        Ok(response.images.into_iter().map(convert::image_info).collect())
    }

    async fn remove_image(&self, id: &str) -> Result<()> {
        let message = cri::RemoveImageRequest {
            image: Some(convert::image_spec(id)),
        };
        let removed = self.images.clone().remove_image(with_timeout(message)).await;
        if let Some(shared) = &self.shared_pulls {
            shared.trim().await;
        }
        ignore_not_found(removed)
    }

    async fn mount_image(&self, id: &str, dir: &Path) -> Result<()> {
        let name = self.health().await?.name;
        if name != CONTAINERD {
            return Err(RuntimeError::Failed(format!(
                "image volumes need containerd, not {name}"
            )));
        }
        let mounted = self.containerd().mount(id, dir).await;
        mounted.map_err(|error| RuntimeError::Failed(error.to_string()))
    }

    async fn usage(&self) -> Result<Vec<ContainerUsage>> {
        let filter = Some(cri::ContainerStatsFilter {
            label_selector: self.own.clone(),
            ..Default::default()
        });
        let request = with_timeout(cri::ListContainerStatsRequest { filter });
        let response = self.runtime().list_container_stats(request).await?.into_inner();
        Ok(response.stats.into_iter().map(convert::usage).collect())
    }
}

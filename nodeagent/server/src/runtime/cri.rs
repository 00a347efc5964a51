//! The CRI client, which connects over a unix socket.

use super::external::RuntimeSettings;
use super::{
    ContainerUsage, ExecOutput, HandlerFeatures, ImageInfo, PodSummary, RegistryAuth, Result, Runtime,
    RuntimeError, RuntimeHealth, StreamOptions, convert, ctr,
};
use crate::grpc_client::{self, request, unix_channel};
use async_trait::async_trait;
use nodeagent_core::{
    CgroupDriver, ContainerConfig, ContainerState, LinuxResources, MAX_GRACE_SECONDS, PodObservation,
    SandboxConfig, label,
};
use proto::cri;
use proto::cri::image_service_client::ImageServiceClient;
use proto::cri::runtime_service_client::RuntimeServiceClient;
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tonic::transport::Channel;

/// The output of `ExecSync` and image lists can be large. Upstream also allows 16 MiB.
const MAX_MESSAGE: usize = 16 << 20;
/// The default timeout of a request. Pulls and container stops have their own.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const PULL_TIMEOUT: Duration = Duration::from_secs(1800);
/// Marks the sandboxes and containers of a node in a runtime that others use too.
const NODE_LABEL: &str = "trireme.io/node";

/// A runtime that serves the CRI.
#[derive(Clone)]
pub struct CriRuntime {
    socket: PathBuf,
    /// The labels that all of our sandboxes and containers have.
    own: HashMap<String, String>,
    /// Caches the handlers of a runtime that doesn't report them in its status. It is cleared while the runtime is
    /// down.
    configured: Arc<Mutex<Option<Vec<String>>>>,
    runtime: RuntimeServiceClient<Channel>,
    images: ImageServiceClient<Channel>,
}

impl CriRuntime {
    /// Creates a client that connects at the first request, and reconnects after a failure.
    pub fn new(socket: &Path) -> Self {
        let channel = unix_channel(socket);
        Self {
            socket: socket.to_owned(),
            own: HashMap::new(),
            configured: Arc::default(),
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

    pub(crate) fn socket(&self) -> &Path {
        &self.socket
    }

    pub(crate) async fn settings(&self) -> Result<RuntimeSettings> {
        let mut settings = self.verbose_settings().await?;
        let version = self
            .runtime()
            .version(with_timeout(cri::VersionRequest::default()))
            .await;
        settings.name = version.map_err(error)?.into_inner().runtime_name;
        match self
            .runtime()
            .runtime_config(with_timeout(cri::RuntimeConfigRequest::default()))
            .await
        {
            Ok(response) => {
                let driver = response
                    .into_inner()
                    .linux
                    .map(|linux| match linux.cgroup_driver() {
                        cri::CgroupDriver::Systemd => CgroupDriver::Systemd,
                        cri::CgroupDriver::Cgroupfs => CgroupDriver::Cgroupfs,
                    });
                settings.cgroup_driver = driver.or(settings.cgroup_driver);
            }
            Err(status) if status.code() == tonic::Code::Unimplemented => {}
            Err(status) => return Err(error(status)),
        }
        let disks = self
            .images
            .clone()
            .image_fs_info(with_timeout(cri::ImageFsInfoRequest::default()))
            .await;
        let mut disks = disks.map_err(error)?.into_inner().image_filesystems.into_iter();
        settings.image_dir = disks.find_map(|disk| Some(disk.fs_id?.mountpoint.into()));
        Ok(settings)
    }

    /// Stops and removes all our sandboxes, and with them their containers.
    pub(crate) async fn remove_sandboxes(&self) -> Result<()> {
        for pod in self.list_pods().await?.values() {
            // When CRI-O stops a sandbox, it gives the containers the request's whole timeout to end.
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
        let status = self
            .runtime()
            .status(with_timeout(cri::StatusRequest { verbose: true }))
            .await;
        let info = status.map_err(error)?.into_inner().info;
        let config = info
            .get("config")
            .and_then(|text| serde_json::from_str(text).ok());
        Ok(RuntimeSettings::of_containerd(&config.unwrap_or_default()))
    }

    /// Returns the handlers in containerd's configuration, plus the empty name under which newer runtimes list the
    /// default.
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

    fn runtime(&self) -> RuntimeServiceClient<Channel> {
        self.runtime.clone()
    }
}

fn with_timeout<T>(message: T) -> tonic::Request<T> {
    request(message, REQUEST_TIMEOUT)
}

fn error(status: tonic::Status) -> RuntimeError {
    let message = status.message().to_owned();
    match status.code() {
        tonic::Code::NotFound => RuntimeError::NotFound(message),
        tonic::Code::Unavailable => RuntimeError::Unavailable(message),
        tonic::Code::DeadlineExceeded => RuntimeError::TimedOut,
        tonic::Code::Unknown if message.contains("transport error") => RuntimeError::Unavailable(message),
        _ => RuntimeError::Failed(message),
    }
}

/// Extracts the PID from the verbose status of a sandbox or container.
fn pid_in(info: &HashMap<String, String>) -> Option<u32> {
    let info: serde_json::Value = serde_json::from_str(info.get("info")?).ok()?;
    u32::try_from(info["pid"].as_u64()?).ok().filter(|pid| *pid > 0)
}

/// Treats `NotFound` as success, because the object is already gone.
fn ignore_not_found<T>(result: std::result::Result<T, tonic::Status>) -> Result<()> {
    grpc_client::ignore_not_found(result).map_err(error)
}

#[async_trait]
impl Runtime for CriRuntime {
    async fn health(&self) -> Result<RuntimeHealth> {
        let version = self
            .runtime()
            .version(with_timeout(cri::VersionRequest::default()))
            .await;
        if version.is_err() {
            *self.configured.lock().await = None;
        }
        let version = version.map_err(error)?.into_inner();
        let status = self
            .runtime()
            .status(with_timeout(cri::StatusRequest::default()))
            .await
            .map_err(error)?
            .into_inner();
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
        let sandboxes = self
            .runtime()
            .list_pod_sandbox(with_timeout(cri::ListPodSandboxRequest {
                filter: Some(cri::PodSandboxFilter {
                    label_selector: self.own.clone(),
                    ..Default::default()
                }),
            }))
            .await
            .map_err(error)?
            .into_inner()
            .items;
        let containers = self
            .runtime()
            .list_containers(with_timeout(cri::ListContainersRequest {
                filter: Some(cri::ContainerFilter {
                    label_selector: self.own.clone(),
                    ..Default::default()
                }),
            }))
            .await
            .map_err(error)?
            .into_inner()
            .containers;
        let mut pods: BTreeMap<String, PodSummary> = BTreeMap::new();
        let mut add_to_pod = |labels: &HashMap<String, String>, put: &mut dyn FnMut(&mut PodSummary)| {
            let get = |key: &str| labels.get(key).cloned().unwrap_or_default();
            let uid = get(label::POD_UID);
            if uid.is_empty() {
                return;
            }
            let pod = pods.entry(uid).or_insert_with(|| PodSummary {
                namespace: get(label::POD_NAMESPACE),
                name: get(label::POD_NAME),
                ..PodSummary::default()
            });
            put(pod);
        };
        for sandbox in sandboxes {
            let ready = sandbox.state == i32::from(cri::PodSandboxState::SandboxReady);
            add_to_pod(&sandbox.labels, &mut |pod| {
                pod.sandboxes.insert(sandbox.id.clone(), ready);
            });
        }
        for container in containers {
            let state = convert::container_state(container.state);
            add_to_pod(&container.labels, &mut |pod| {
                pod.containers.insert(container.id.clone(), state);
            });
        }
        Ok(pods)
    }

    async fn observe(&self, pod_uid: &str) -> Result<PodObservation> {
        let mut selector = self.own.clone();
        selector.insert(label::POD_UID.to_owned(), pod_uid.to_owned());
        let mut observation = PodObservation::default();
        let sandboxes = self
            .runtime()
            .list_pod_sandbox(with_timeout(cri::ListPodSandboxRequest {
                filter: Some(cri::PodSandboxFilter {
                    label_selector: selector.clone(),
                    ..Default::default()
                }),
            }))
            .await
            .map_err(error)?
            .into_inner()
            .items;
        for sandbox in sandboxes {
            let message = cri::PodSandboxStatusRequest {
                pod_sandbox_id: sandbox.id,
                verbose: false,
            };
            match self.runtime().pod_sandbox_status(with_timeout(message)).await {
                Ok(response) => {
                    let status = response.into_inner().status;
                    observation
                        .sandboxes
                        .extend(status.map(convert::observed_sandbox));
                }
                Err(status) if status.code() == tonic::Code::NotFound => {}
                Err(status) => return Err(error(status)),
            }
        }
        let containers = self
            .runtime()
            .list_containers(with_timeout(cri::ListContainersRequest {
                filter: Some(cri::ContainerFilter {
                    label_selector: selector,
                    ..Default::default()
                }),
            }))
            .await
            .map_err(error)?
            .into_inner()
            .containers;
        for container in containers {
            let message = cri::ContainerStatusRequest {
                container_id: container.id,
                verbose: false,
            };
            match self.runtime().container_status(with_timeout(message)).await {
                Ok(response) => {
                    let status = response.into_inner().status;
                    observation
                        .containers
                        .extend(status.map(|s| convert::observed_container(s, &container.pod_sandbox_id)));
                }
                Err(status) if status.code() == tonic::Code::NotFound => {}
                Err(status) => return Err(error(status)),
            }
        }
        Ok(observation)
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<String> {
        let message = cri::RunPodSandboxRequest {
            config: Some(self.sandbox_config(config)),
            runtime_handler: config.runtime_handler.clone(),
        };
        let response = self.runtime().run_pod_sandbox(with_timeout(message)).await;
        Ok(response.map_err(error)?.into_inner().pod_sandbox_id)
    }

    async fn stop_sandbox(&self, id: &str) -> Result<()> {
        let pod_sandbox_id = id.to_owned();
        let message = cri::StopPodSandboxRequest { pod_sandbox_id };
        ignore_not_found(self.runtime().stop_pod_sandbox(with_timeout(message)).await)
    }

    async fn remove_sandbox(&self, id: &str) -> Result<()> {
        let pod_sandbox_id = id.to_owned();
        let message = cri::RemovePodSandboxRequest { pod_sandbox_id };
        ignore_not_found(self.runtime().remove_pod_sandbox(with_timeout(message)).await)
    }

    async fn sandbox_pid(&self, id: &str) -> Result<u32> {
        let message = cri::PodSandboxStatusRequest {
            pod_sandbox_id: id.to_owned(),
            verbose: true,
        };
        let response = self.runtime().pod_sandbox_status(with_timeout(message)).await;
        if let Some(pid) = pid_in(&response.map_err(error)?.into_inner().info) {
            return Ok(pid);
        }
        // CRI-O starts no pause process for most pods. Their containers are in the same network namespace.
        let filter = Some(cri::ContainerFilter {
            pod_sandbox_id: id.to_owned(),
            state: Some(cri::ContainerStateValue {
                state: cri::ContainerState::ContainerRunning.into(),
            }),
            ..Default::default()
        });
        let running = self
            .runtime()
            .list_containers(with_timeout(cri::ListContainersRequest { filter }))
            .await;
        for container in running.map_err(error)?.into_inner().containers {
            let message = cri::ContainerStatusRequest {
                container_id: container.id,
                verbose: true,
            };
            let status = self.runtime().container_status(with_timeout(message)).await;
            if let Some(pid) = status.ok().and_then(|status| pid_in(&status.into_inner().info)) {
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
        // The kubelet creates the directory of the log. containerd does too, but CRI-O doesn't.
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
        Ok(response.map_err(error)?.into_inner().container_id)
    }

    async fn start_container(&self, id: &str) -> Result<()> {
        let container_id = id.to_owned();
        let message = cri::StartContainerRequest { container_id };
        self.runtime()
            .start_container(with_timeout(message))
            .await
            .map_err(error)?;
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
        let response = self
            .runtime()
            .update_container_resources(with_timeout(message))
            .await;
        response.map_err(error)?;
        Ok(())
    }

    async fn log_path(&self, id: &str) -> Result<String> {
        let message = cri::ContainerStatusRequest {
            container_id: id.to_owned(),
            verbose: false,
        };
        let response = self.runtime().container_status(with_timeout(message)).await;
        let status = response.map_err(error)?.into_inner().status;
        Ok(status.unwrap_or_default().log_path)
    }

    async fn reopen_log(&self, id: &str) -> Result<()> {
        let container_id = id.to_owned();
        let message = cri::ReopenContainerLogRequest { container_id };
        let response = self.runtime().reopen_container_log(with_timeout(message)).await;
        response.map_err(error)?;
        Ok(())
    }

    async fn exec(&self, id: &str, command: &[String], timeout: Duration) -> Result<ExecOutput> {
        let timeout = timeout.min(Duration::from_secs(MAX_GRACE_SECONDS.unsigned_abs()));
        let message = cri::ExecSyncRequest {
            container_id: id.to_owned(),
            cmd: command.to_vec(),
            timeout: i64::try_from(timeout.as_secs().max(1)).unwrap_or(i64::MAX),
        };
        let response = self
            .runtime()
            .exec_sync(request(message, timeout + Duration::from_secs(10)))
            .await
            .map_err(error)?
            .into_inner();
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
        Ok(response.map_err(error)?.into_inner().url)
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
        Ok(response.map_err(error)?.into_inner().url)
    }

    async fn image(&self, name: &str) -> Result<Option<ImageInfo>> {
        let message = cri::ImageStatusRequest {
            image: Some(convert::image_spec(name)),
            verbose: false,
        };
        let response = self.images.clone().image_status(with_timeout(message)).await;
        Ok(response
            .map_err(error)?
            .into_inner()
            .image
            .map(convert::image_info))
    }

    async fn pull_image(&self, name: &str, auth: Option<RegistryAuth>) -> Result<String> {
        let message = cri::PullImageRequest {
            image: Some(convert::image_spec(name)),
            auth: auth.map(|auth| cri::AuthConfig {
                username: auth.username,
                password: auth.password,
                identity_token: auth.identity_token,
                server_address: auth.server,
                ..Default::default()
            }),
            sandbox_config: None,
        };
        let response = self
            .images
            .clone()
            .pull_image(request(message, PULL_TIMEOUT))
            .await;
        Ok(response.map_err(error)?.into_inner().image_ref)
    }

    async fn list_images(&self) -> Result<Vec<ImageInfo>> {
        let response = self
            .images
            .clone()
            .list_images(with_timeout(cri::ListImagesRequest::default()))
            .await
            .map_err(error)?;
        Ok(response
            .into_inner()
            .images
            .into_iter()
            .map(convert::image_info)
            .collect())
    }

    async fn remove_image(&self, id: &str) -> Result<()> {
        let message = cri::RemoveImageRequest {
            image: Some(convert::image_spec(id)),
        };
        ignore_not_found(self.images.clone().remove_image(with_timeout(message)).await)
    }

    async fn mount_image(&self, id: &str, dir: &Path) -> Result<()> {
        let name = self.health().await?.name;
        if name != ctr::CONTAINERD {
            return Err(RuntimeError::Failed(format!(
                "image volumes need containerd, not {name}"
            )));
        }
        let mounted = ctr::mount_image(&self.socket, id, dir).await;
        mounted.map_err(|error| RuntimeError::Failed(error.to_string()))
    }

    async fn usage(&self) -> Result<Vec<ContainerUsage>> {
        let response = self
            .runtime()
            .list_container_stats(with_timeout(cri::ListContainerStatsRequest {
                filter: Some(cri::ContainerStatsFilter {
                    label_selector: self.own.clone(),
                    ..Default::default()
                }),
            }))
            .await
            .map_err(error)?;
        Ok(response
            .into_inner()
            .stats
            .into_iter()
            .map(convert::usage)
            .collect())
    }
}

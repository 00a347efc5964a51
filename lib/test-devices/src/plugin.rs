//! A device plugin whose devices are names. It prefers the last ones, and records its calls.

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use proto::device_plugin::device_plugin_server::{DevicePlugin as Service, DevicePluginServer};
use proto::device_plugin::registration_client::RegistrationClient;
use proto::device_plugin::{
    AllocateRequest, AllocateResponse, ContainerAllocateResponse, ContainerPreferredAllocationResponse,
    Device, DevicePluginOptions, DeviceSpec, Empty, ListAndWatchResponse, PreStartContainerRequest,
    PreStartContainerResponse, PreferredAllocationRequest, PreferredAllocationResponse, RegisterRequest,
};
use std::path::Path;
use std::sync::{Arc, Mutex};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tonic::transport::{Endpoint, Uri};
use tonic::{Request, Response, Status};

const SOCKET: &str = "test.sock";

#[derive(Clone)]
pub struct DevicePlugin {
    resource: String,
    /// The devices, each with whether it is healthy.
    devices: watch::Sender<Vec<(String, bool)>>,
    calls: Arc<Mutex<Vec<String>>>,
}

/// A running plugin; gone when it's dropped.
pub struct Running(JoinHandle<()>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl DevicePlugin {
    pub fn new(resource: &str, devices: &[&str]) -> Self {
        let devices = devices.iter().map(|&device| (device.to_owned(), true));
        Self {
            resource: resource.to_owned(),
            devices: watch::Sender::new(devices.collect()),
            calls: Arc::default(),
        }
    }

    pub fn set_healthy(&self, name: &str, healthy: bool) {
        self.devices.send_modify(|devices| {
            let device = devices.iter_mut().find(|(known, _)| known == name);
            device.expect("a device").1 = healthy;
        });
    }

    /// Returns the calls so far, such as `allocate a b`.
    pub fn calls(&self) -> Vec<String> {
        self.calls.lock().expect("calls").clone()
    }

    fn note(&self, call: &str, devices: &[String]) {
        let call = format!("{call} {}", devices.join(" "));
        self.calls.lock().expect("calls").push(call);
    }

    /// Serves in the node's directory for device plugins, and registers there.
    pub async fn start(&self, dir: &Path) -> Result<Running, Status> {
        let socket = dir.join(SOCKET);
        let _of_an_earlier_start = std::fs::remove_file(&socket);
        let listener = UnixListener::bind(&socket).expect("a socket");
        let plugin = self.clone();
        let running = Running(tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let service = TowerToHyperService::new(DevicePluginServer::new(plugin.clone()));
                connections.spawn(async move {
                    let server = auto::Builder::new(TokioExecutor::new()).http2_only();
                    let _ = server.serve_connection(TokioIo::new(stream), service).await;
                });
            }
        }));
        let kubelet = dir.join("kubelet.sock");
        let connector = tower::service_fn(move |_: Uri| {
            let kubelet = kubelet.clone();
            async move { UnixStream::connect(kubelet).await.map(TokioIo::new) }
        });
        let channel = Endpoint::from_static("http://localhost").connect_with_connector_lazy(connector);
        let request = RegisterRequest {
            version: "v1beta1".to_owned(),
            endpoint: SOCKET.to_owned(),
            resource_name: self.resource.clone(),
            options: None,
        };
        RegistrationClient::new(channel).register(request).await?;
        Ok(running)
    }
}

#[tonic::async_trait]
impl Service for DevicePlugin {
    type ListAndWatchStream = BoxStream<'static, Result<ListAndWatchResponse, Status>>;

    async fn get_device_plugin_options(
        &self,
        _: Request<Empty>,
    ) -> Result<Response<DevicePluginOptions>, Status> {
        Ok(Response::new(DevicePluginOptions {
            pre_start_required: true,
            get_preferred_allocation_available: true,
        }))
    }

    async fn list_and_watch(&self, _: Request<Empty>) -> Result<Response<Self::ListAndWatchStream>, Status> {
        let lists = stream::unfold(
            (self.devices.subscribe(), true),
            async |(mut devices, is_first)| {
                if !is_first && devices.changed().await.is_err() {
                    return None;
                }
                let now = devices.borrow_and_update().clone();
                let list = now.into_iter().map(|(id, healthy)| Device {
                    id,
                    health: if healthy { "Healthy" } else { "Unhealthy" }.to_owned(),
                    topology: None,
                });
                let list = ListAndWatchResponse {
                    devices: list.collect(),
                };
                Some((Ok(list), (devices, false)))
            },
        );
        Ok(Response::new(lists.boxed()))
    }

    async fn get_preferred_allocation(
        &self,
        request: Request<PreferredAllocationRequest>,
    ) -> Result<Response<PreferredAllocationResponse>, Status> {
        let containers = request
            .into_inner()
            .container_requests
            .into_iter()
            .map(|container| {
                let mut devices = container.available_device_i_ds;
                devices.sort();
                devices.reverse();
                devices.truncate(usize::try_from(container.allocation_size).unwrap_or(0));
                ContainerPreferredAllocationResponse { device_i_ds: devices }
            });
        Ok(Response::new(PreferredAllocationResponse {
            container_responses: containers.collect(),
        }))
    }

    async fn allocate(
        &self,
        request: Request<AllocateRequest>,
    ) -> Result<Response<AllocateResponse>, Status> {
        let containers = request
            .into_inner()
            .container_requests
            .into_iter()
            .map(|container| {
                self.note("allocate", &container.devices_ids);
                let device = |id: &String| DeviceSpec {
                    container_path: format!("/dev/{id}"),
                    host_path: "/dev/null".to_owned(),
                    permissions: "rw".to_owned(),
                };
                ContainerAllocateResponse {
                    envs: [("TEST_DEVICES".to_owned(), container.devices_ids.join(","))].into(),
                    devices: container.devices_ids.iter().map(device).collect(),
                    ..ContainerAllocateResponse::default()
                }
            });
        Ok(Response::new(AllocateResponse {
            container_responses: containers.collect(),
        }))
    }

    async fn pre_start_container(
        &self,
        request: Request<PreStartContainerRequest>,
    ) -> Result<Response<PreStartContainerResponse>, Status> {
        self.note("start", &request.into_inner().devices_ids);
        Ok(Response::new(PreStartContainerResponse {}))
    }
}

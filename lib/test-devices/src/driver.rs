//! A device driver that prepares nothing and records its calls. Its only device is `d0`.

use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use proto::dra::dra_plugin_server::{DraPlugin, DraPluginServer};
use proto::dra::{
    Device, NodePrepareResourceResponse, NodePrepareResourcesRequest, NodePrepareResourcesResponse,
    NodeUnprepareResourceResponse, NodeUnprepareResourcesRequest, NodeUnprepareResourcesResponse,
};
use proto::plugins::registration_server::{Registration, RegistrationServer};
use proto::plugins::{InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tonic::{Request, Response, Status};
use tower::Service as _;

#[derive(Clone)]
pub struct DeviceDriver {
    name: String,
    calls: Arc<Mutex<Vec<String>>>,
    fails: Arc<AtomicBool>,
}

impl DeviceDriver {
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            calls: Arc::default(),
            fails: Arc::default(),
        }
    }

    /// Serves the registration service and the DRA service on one socket.
    pub fn serve(&self, socket: &Path) {
        let listener = tokio::net::UnixListener::bind(socket).expect("a socket");
        let driver = self.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let driver = driver.clone();
                tokio::spawn(async move {
                    let service = service_fn(move |request: http::Request<Incoming>| {
                        let driver = driver.clone();
                        async move {
                            if request.uri().path().contains("DRAPlugin") {
                                DraPluginServer::new(driver).call(request).await
                            } else {
                                RegistrationServer::new(driver).call(request).await
                            }
                        }
                    });
                    let server = auto::Builder::new(TokioExecutor::new()).http2_only();
                    let _ = server.serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
    }

    /// Returns the calls so far, such as `prepare c`.
    pub fn calls(&self) -> Vec<String> {
        self.calls.lock().expect("calls").clone()
    }

    /// Sets whether preparing claims fails.
    pub fn fail(&self, fails: bool) {
        self.fails.store(fails, Ordering::SeqCst);
    }

    fn note(&self, call: String) {
        self.calls.lock().expect("calls").push(call);
    }
}

#[tonic::async_trait]
impl Registration for DeviceDriver {
    async fn get_info(&self, _: Request<InfoRequest>) -> Result<Response<PluginInfo>, Status> {
        Ok(Response::new(PluginInfo {
            r#type: "DRAPlugin".to_owned(),
            name: self.name.clone(),
            endpoint: String::new(),
            supported_versions: vec!["v1.DRAPlugin".to_owned()],
        }))
    }

    async fn notify_registration_status(
        &self,
        status: Request<RegistrationStatus>,
    ) -> Result<Response<RegistrationStatusResponse>, Status> {
        self.note(format!("registered {}", status.into_inner().plugin_registered));
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}

#[tonic::async_trait]
impl DraPlugin for DeviceDriver {
    async fn node_prepare_resources(
        &self,
        request: Request<NodePrepareResourcesRequest>,
    ) -> Result<Response<NodePrepareResourcesResponse>, Status> {
        let claims = request.into_inner().claims.into_iter().map(|claim| {
            let mut response = NodePrepareResourceResponse::default();
            if self.fails.load(Ordering::SeqCst) {
                response.error = "out of order".to_owned();
            } else {
                self.note(format!("prepare {}", claim.name));
                response.devices.push(Device {
                    request_names: vec!["r".to_owned()],
                    pool_name: "n1".to_owned(),
                    device_name: "d0".to_owned(),
                    cdi_device_ids: vec![format!("{}/device=d0", self.name)],
                    share_id: None,
                });
            }
            (claim.uid, response)
        });
        Ok(Response::new(NodePrepareResourcesResponse {
            claims: claims.collect(),
        }))
    }

    async fn node_unprepare_resources(
        &self,
        request: Request<NodeUnprepareResourcesRequest>,
    ) -> Result<Response<NodeUnprepareResourcesResponse>, Status> {
        let claims = request.into_inner().claims.into_iter().map(|claim| {
            self.note(format!("unprepare {}", claim.name));
            (claim.uid, NodeUnprepareResourceResponse::default())
        });
        Ok(Response::new(NodeUnprepareResourcesResponse {
            claims: claims.collect(),
        }))
    }
}

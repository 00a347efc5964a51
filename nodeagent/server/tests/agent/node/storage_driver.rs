//! A storage driver that mounts nothing and records its calls.

use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use proto::csi::node_server::{Node, NodeServer};
use proto::csi::node_service_capability::{Rpc, Type, rpc};
use proto::csi::volume_capability::AccessType;
use proto::csi::{
    NodeExpandVolumeRequest, NodeExpandVolumeResponse, NodeGetCapabilitiesRequest,
    NodeGetCapabilitiesResponse, NodeGetInfoRequest, NodeGetInfoResponse, NodeGetVolumeStatsRequest,
    NodeGetVolumeStatsResponse, NodePublishVolumeRequest, NodePublishVolumeResponse, NodeServiceCapability,
    NodeStageVolumeRequest, NodeStageVolumeResponse, NodeUnpublishVolumeRequest, NodeUnpublishVolumeResponse,
    NodeUnstageVolumeRequest, NodeUnstageVolumeResponse, Topology, VolumeUsage, volume_usage::Unit,
};
use proto::plugins::registration_server::{Registration, RegistrationServer};
use proto::plugins::{InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use tonic::{Code, Request, Response, Status};
use tower::Service as _;

#[derive(Clone, Default)]
pub struct StorageDriver {
    calls: Arc<Mutex<Vec<String>>>,
    failure: Arc<Mutex<Option<(&'static str, Code)>>>,
    paths: Arc<Mutex<Vec<PathBuf>>>,
    lost_slots: Arc<AtomicI64>,
}

impl StorageDriver {
    /// Serves the registration service and the CSI node service on one socket.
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
                            if request.uri().path().starts_with("/csi.v1.Node/") {
                                NodeServer::new(driver).call(request).await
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

    /// Returns the calls so far, such as `stage v1`.
    pub fn calls(&self) -> Vec<String> {
        self.calls.lock().expect("calls").clone()
    }

    /// Makes one kind of call fail, such as `stage`.
    pub fn fail(&self, failure: Option<(&'static str, Code)>) {
        *self.failure.lock().expect("a failure") = failure;
    }

    pub fn lose_a_slot(&self) {
        self.lost_slots.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the path that each call so far was about.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.paths.lock().expect("paths").clone()
    }

    fn note_path(&self, path: &str) {
        self.paths.lock().expect("paths").push(path.into());
    }

    fn note(&self, call: String) -> Result<(), Status> {
        let failure = self
            .failure
            .lock()
            .expect("a failure")
            .filter(|(name, _)| call.starts_with(name));
        self.calls.lock().expect("calls").push(call);
        failure.map_or(Ok(()), |(_, code)| Err(Status::new(code, "as the test wants")))
    }
}

#[tonic::async_trait]
impl Registration for StorageDriver {
    async fn get_info(&self, _: Request<InfoRequest>) -> Result<Response<PluginInfo>, Status> {
        Ok(Response::new(PluginInfo {
            r#type: "CSIPlugin".to_owned(),
            name: "example.com".to_owned(),
            endpoint: String::new(),
            supported_versions: vec!["1.0.0".to_owned()],
        }))
    }

    async fn notify_registration_status(
        &self,
        status: Request<RegistrationStatus>,
    ) -> Result<Response<RegistrationStatusResponse>, Status> {
        self.note(format!("registered {}", status.into_inner().plugin_registered))?;
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}

#[tonic::async_trait]
impl Node for StorageDriver {
    async fn node_get_info(
        &self,
        _: Request<NodeGetInfoRequest>,
    ) -> Result<Response<NodeGetInfoResponse>, Status> {
        Ok(Response::new(NodeGetInfoResponse {
            node_id: "disk-host-1".to_owned(),
            max_volumes_per_node: 8 - self.lost_slots.load(Ordering::Relaxed),
            accessible_topology: Some(Topology {
                segments: [("example.com/rack".to_owned(), "r1".to_owned())].into(),
            }),
        }))
    }

    async fn node_get_capabilities(
        &self,
        _: Request<NodeGetCapabilitiesRequest>,
    ) -> Result<Response<NodeGetCapabilitiesResponse>, Status> {
        let abilities = [
            rpc::Type::StageUnstageVolume,
            rpc::Type::ExpandVolume,
            rpc::Type::GetVolumeStats,
        ];
        let ability = |ability| NodeServiceCapability {
            r#type: Some(Type::Rpc(Rpc {
                r#type: ability as i32,
            })),
        };
        Ok(Response::new(NodeGetCapabilitiesResponse {
            capabilities: abilities.into_iter().map(ability).collect(),
        }))
    }

    async fn node_stage_volume(
        &self,
        request: Request<NodeStageVolumeRequest>,
    ) -> Result<Response<NodeStageVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note_path(&request.staging_target_path);
        let device = request.publish_context.get("device").cloned().unwrap_or_default();
        self.note(format!("stage {} {device}", request.volume_id))?;
        Ok(Response::new(NodeStageVolumeResponse {}))
    }

    async fn node_publish_volume(
        &self,
        request: Request<NodePublishVolumeRequest>,
    ) -> Result<Response<NodePublishVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note_path(&request.target_path);
        let pod = request.volume_context.get("csi.storage.k8s.io/pod.name");
        let pod = pod.cloned().unwrap_or_default();
        let access = request.volume_capability.and_then(|c| c.access_type);
        let kind = match access {
            Some(AccessType::Block(_)) => " as a disk",
            _ => "",
        };
        let tokens = request
            .volume_context
            .get("csi.storage.k8s.io/serviceAccount.tokens");
        let tokens: serde_json::Value = tokens
            .map(|text| serde_json::from_str(text).expect("tokens"))
            .unwrap_or_default();
        let token = tokens["vault"]["token"].as_str().unwrap_or("nothing");
        self.note(format!("publish {} {pod}{kind} with {token}", request.volume_id))?;
        Ok(Response::new(NodePublishVolumeResponse {}))
    }

    async fn node_get_volume_stats(
        &self,
        request: Request<NodeGetVolumeStatsRequest>,
    ) -> Result<Response<NodeGetVolumeStatsResponse>, Status> {
        self.note_path(&request.get_ref().volume_path);
        let usage = [(Unit::Inodes, 1), (Unit::Bytes, 100)].map(|(unit, scale)| VolumeUsage {
            available: 5 * scale,
            total: 9 * scale,
            used: 3 * scale,
            unit: unit as i32,
        });
        Ok(Response::new(NodeGetVolumeStatsResponse { usage: usage.into() }))
    }

    async fn node_expand_volume(
        &self,
        request: Request<NodeExpandVolumeRequest>,
    ) -> Result<Response<NodeExpandVolumeResponse>, Status> {
        let request = request.into_inner();
        let bytes = request.capacity_range.map_or(0, |range| range.required_bytes);
        self.note(format!("expand {} {bytes}", request.volume_id))?;
        Ok(Response::new(NodeExpandVolumeResponse {
            capacity_bytes: bytes,
        }))
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<NodeUnpublishVolumeRequest>,
    ) -> Result<Response<NodeUnpublishVolumeResponse>, Status> {
        self.note_path(&request.get_ref().target_path);
        self.note(format!("unpublish {}", request.into_inner().volume_id))?;
        Ok(Response::new(NodeUnpublishVolumeResponse {}))
    }

    async fn node_unstage_volume(
        &self,
        request: Request<NodeUnstageVolumeRequest>,
    ) -> Result<Response<NodeUnstageVolumeResponse>, Status> {
        self.note_path(&request.get_ref().staging_target_path);
        self.note(format!("unstage {}", request.into_inner().volume_id))?;
        Ok(Response::new(NodeUnstageVolumeResponse {}))
    }
}

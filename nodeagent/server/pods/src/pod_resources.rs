//! Serves the PodResources API on `pod-resources/kubelet.sock`, which tells monitoring agents which
//! containers have which devices.
//!
//! Follows kubelet `pkg/kubelet/apis/podresources` (1.36). Containers never get exclusive CPUs or
//! memory, so the responses list none. Clients of the first version (`v1alpha1`) are served too:
//! its messages have fewer fields.

use crate::pod::{PodManager, PodView};
use futures::future::BoxFuture;
use http::uri::{PathAndQuery, Uri};
use nodeagent_core::{ClaimedDevice, ContainerKind};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::device_plugins::ContainerDevices;
use nodeagent_server_runtime::unix_server;
use proto::pod_resources::pod_resources_lister_server::{PodResourcesLister, PodResourcesListerServer};
use proto::pod_resources::{
    AllocatableResourcesRequest, AllocatableResourcesResponse, CdiDevice, ClaimResource,
    ContainerDevices as Devices, ContainerResources, DynamicResource, GetPodResourcesRequest,
    GetPodResourcesResponse, ListPodResourcesRequest, ListPodResourcesResponse, NumaNode, PodResources,
    TopologyInfo,
};
use std::sync::Arc;
use tonic::body::Body;
use tonic::{Request, Response, Status};
use tower::Service as _;

/// Serves the PodResources API until dropped.
pub fn serve(context: Arc<Context>, pods: Arc<PodManager>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let dir = context.config.kubelet_dir.join("pod-resources");
        let lister = PodResourcesListerServer::new(Lister {
            context: Arc::clone(&context),
            pods,
        });
        let service = tower::service_fn(move |mut request: http::Request<Body>| {
            if let Some(path) = request.uri().path().strip_prefix("/v1alpha1.") {
                let path = PathAndQuery::try_from(format!("/v1.{path}"));
                *request.uri_mut() = path.map(Uri::from).unwrap_or_default();
            }
            lister.clone().call(request)
        });
        unix_server::serve(&context, &dir, unix_server::OtherSockets::Keep, service).await;
    })
}

struct Lister {
    context: Arc<Context>,
    pods: Arc<PodManager>,
}

impl Lister {
    async fn resources(&self, pod: &PodView) -> PodResources {
        let model = &pod.model;
        let has_own = |kind| matches!(kind, ContainerKind::Sidecar | ContainerKind::Regular);
        let mut containers = Vec::new();
        for container in model.containers.iter().filter(|c| has_own(c.kind)) {
            let plugins = &self.context.device_plugins;
            let given = plugins.for_container(&model.uid, container.name());
            let claimed = self.context.device_claims.devices(model, container);
            containers.push(ContainerResources {
                name: container.name().to_owned(),
                devices: given.into_iter().map(devices).collect(),
                dynamic_resources: dynamic(claimed.await.unwrap_or_default()),
                ..ContainerResources::default()
            });
        }
        PodResources {
            name: model.name.clone(),
            namespace: model.namespace.clone(),
            containers,
        }
    }
}

fn devices(devices: ContainerDevices) -> Devices {
    let nodes = devices.numa_nodes.into_iter().map(|id| NumaNode { id });
    let nodes: Vec<NumaNode> = nodes.collect();
    Devices {
        resource_name: devices.resource,
        device_ids: devices.ids,
        topology: (!nodes.is_empty()).then_some(TopologyInfo { nodes }),
    }
}

/// Groups devices by their ResourceClaim.
fn dynamic(devices: Vec<ClaimedDevice>) -> Vec<DynamicResource> {
    let mut claims: Vec<DynamicResource> = Vec::new();
    for device in devices {
        let resource = ClaimResource {
            cdi_devices: device
                .device
                .cdi_ids
                .into_iter()
                .map(|name| CdiDevice { name })
                .collect(),
            driver_name: device.driver,
            pool_name: device.device.pool,
            device_name: device.device.name,
        };
        match claims.iter_mut().find(|claim| claim.claim_name == device.claim) {
            Some(claim) => claim.claim_resources.push(resource),
            None => claims.push(DynamicResource {
                claim_name: device.claim,
                claim_namespace: device.namespace,
                claim_resources: vec![resource],
            }),
        }
    }
    claims
}

#[tonic::async_trait]
impl PodResourcesLister for Lister {
    async fn list(
        &self,
        _: Request<ListPodResourcesRequest>,
    ) -> Result<Response<ListPodResourcesResponse>, Status> {
        let mut pod_resources = Vec::new();
        for pod in self.pods.views().iter().filter(|pod| !pod.has_ended()) {
            pod_resources.push(self.resources(pod).await);
        }
        Ok(Response::new(ListPodResourcesResponse { pod_resources }))
    }

    async fn get_allocatable_resources(
        &self,
        _: Request<AllocatableResourcesRequest>,
    ) -> Result<Response<AllocatableResourcesResponse>, Status> {
        let all = self.context.device_plugins.allocatable();
        Ok(Response::new(AllocatableResourcesResponse {
            devices: all.into_iter().map(devices).collect(),
            ..AllocatableResourcesResponse::default()
        }))
    }

    async fn get(
        &self,
        request: Request<GetPodResourcesRequest>,
    ) -> Result<Response<GetPodResourcesResponse>, Status> {
        let GetPodResourcesRequest {
            pod_name,
            pod_namespace,
        } = request.into_inner();
        let pod = self.pods.find(&pod_namespace, &pod_name);
        let pod = pod.ok_or_else(|| {
            Status::not_found(format!("pod {pod_name} in namespace {pod_namespace} not found"))
        })?;
        Ok(Response::new(GetPodResourcesResponse {
            pod_resources: Some(self.resources(&pod).await),
        }))
    }
}

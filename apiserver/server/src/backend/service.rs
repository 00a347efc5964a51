//! The endpoints behind a Service. Follows `ResourceLocation` in `pkg/registry/core/service/storage` (1.36).

use super::staggered::first_success;
use super::{Backend, Protocol};
use crate::cache::Filter;
use crate::state::State;
use crate::store::read_object;
use apiserver_core::{ApiError, Reason, tree};
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::{Pod, Service};
use kubeview::discovery_v1::EndpointSlice;
use std::sync::Arc;
use support::BoxedIo;

/// How many endpoints are tried for one connection.
const MAX_ATTEMPTS: usize = 8;

struct Endpoint {
    address: String,
    port: i64,
    /// The pod in the endpoint's `targetRef`, if it is in the Service's namespace.
    pod: Option<String>,
}

impl Endpoint {
    fn backend(&self) -> Result<Backend, ApiError> {
        Backend::plain(&self.address, self.port)
    }

    fn belongs_to(&self, pod: &Value) -> bool {
        let status = Pod::new(pod).status();
        status.pod_ip() == self.address || status.pod_ips().iter().any(|known| known.ip() == self.address)
    }
}

/// Picks an endpoint for a user's proxy request. It must be a pod of the namespace, or anyone who can write
/// an EndpointSlice could reach the API server's network.
pub(crate) async fn pod_backend(
    state: &State,
    namespace: &str,
    name: &str,
    port: &str,
) -> Result<Backend, ApiError> {
    let endpoints = ready_endpoints(state, &read_service(state, namespace, name).await?, port).await?;
    let pods = state.filled("", "pods").await?;
    let found = endpoints.iter().find(|endpoint| {
        let pod = endpoint
            .pod
            .as_ref()
            .and_then(|pod| pods.get(&format!("{namespace}/{pod}")));
        pod.is_some_and(|pod| endpoint.belongs_to(&pod.value()))
    });
    found.ok_or_else(|| no_endpoints(name))?.backend()
}

fn no_endpoints(name: &str) -> ApiError {
    ApiError::service_unavailable(format!("no endpoints available for service {name:?}"))
}

async fn read_service(state: &State, namespace: &str, name: &str) -> Result<Value, ApiError> {
    let services = state.built_in("", "services")?;
    let (stored, _) = state.store.get(&services.key(namespace, name)).await?;
    let stored = stored.ok_or_else(|| ApiError::not_found(&services.group_resource(), name))?;
    Ok(read_object(&stored.value).map_err(|defect| defect.at(&stored.key))?)
}

/// The ready endpoints, beginning with a random one. `port` is the name or the number of the Service's port.
async fn ready_endpoints(state: &State, service: &Value, port: &str) -> Result<Vec<Endpoint>, ApiError> {
    let (namespace, name) = (tree::namespace(service), tree::name(service));
    let ports = Service::new(service).spec().ports();
    let chosen = ports.iter().find(|known| {
        (port.is_empty() && ports.len() == 1) || known.name() == port || known.port().to_string() == port
    });
    let chosen = chosen.ok_or_else(|| {
        ApiError::service_unavailable(format!("no service port {port:?} found for service {name:?}"))
    })?;
    let port_name = chosen.name();
    let slices = state.filled("discovery.k8s.io", "endpointslices").await?;
    let owner = name.to_owned();
    let filter = Filter {
        namespace: Some(namespace.to_owned()),
        labels: Some(Arc::new(move |labels| {
            labels.get("kubernetes.io/service-name") == Some(&owner)
        })),
        ..Filter::default()
    };
    let mut found = Vec::new();
    for entry in slices.list(&filter).0 {
        let slice = entry.value();
        let slice = EndpointSlice::new(&slice);
        let port = slice
            .ports()
            .iter()
            .find(|known| known.name().unwrap_or("") == port_name);
        let Some(number) = port.and_then(|port| port.port()) else {
            continue;
        };
        for endpoint in slice.endpoints() {
            if let Some(address) = endpoint.addresses().first()
                && endpoint.conditions().ready() != Some(false)
            {
                let target = endpoint.target_ref();
                found.push(Endpoint {
                    address: address.to_owned(),
                    port: number,
                    pod: (target.namespace() == namespace).then(|| target.name().to_owned()),
                });
            }
        }
    }
    if found.is_empty() {
        return Ok(found);
    }
    let count = u64::try_from(found.len()).unwrap_or(1);
    let index = usize::try_from(state.env.random.below(0..count)).unwrap_or(0);
    found.rotate_left(index);
    Ok(found)
}

/// Opens a TCP connection to a ready endpoint of a Service. `port` is the Service's port number.
/// Several are tried, because the endpoints of a dead node stay ready for a while.
///
/// # Errors
/// 503 when there is no such Service, port or endpoint, or all attempts fail.
pub(crate) async fn connect_to_service(
    state: &State,
    namespace: &str,
    name: &str,
    port: i64,
) -> Result<BoxedIo, ApiError> {
    let service = read_service(state, namespace, name).await;
    let service = service.map_err(|error| match error.reason {
        Reason::NotFound => ApiError::service_unavailable(error.message),
        _ => error,
    })?;
    // Source: `ResolveCluster` (1.36). Unlike a proxy's target, this one may be on loopback: an administrator
    // has named the port, and the caller speaks TLS.
    let spec = Service::new(&service).spec();
    if spec.type_() == "ExternalName" {
        let backend = Backend {
            address: super::join(spec.external_name().trim_end_matches('.'), port),
            protocol: Protocol::Plain,
            node: None,
        };
        return backend.connect(state).await;
    }
    let endpoints = ready_endpoints(state, &service, &port.to_string()).await?;
    let mut attempts = Vec::new();
    for endpoint in endpoints.into_iter().take(MAX_ATTEMPTS) {
        attempts.push(async move { endpoint.backend()?.connect(state).await });
    }
    first_success(attempts).await.ok_or_else(|| no_endpoints(name))?
}

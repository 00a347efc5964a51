//! Where the requests of a probe enter the cluster.

use crate::cluster::Cluster;
use anyhow::{Context as _, anyhow, ensure};
use chaos_engine::Backends;
use k8s_openapi::api::core::v1::Service;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fmt;
use std::fs::File;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use support::{BoxedIo, Network as _, TokioNetwork};
use tokio::net::TcpSocket;
use trireme_host::requests;

pub struct Entrance {
    /// The node that takes the request, as an index in the layout.
    pub node: Option<usize>,
    route: Route,
}

enum Route {
    /// From the host to this `host:port`.
    Outside(String),
    /// From the network namespace of a node to a cluster IP.
    Inside {
        node: String,
        namespace: PathBuf,
        service: SocketAddr,
    },
}

impl Entrance {
    pub fn direct(address: String) -> Self {
        Self {
            node: None,
            route: Route::Outside(address),
        }
    }

    pub async fn connect(&self) -> anyhow::Result<BoxedIo> {
        let (namespace, service) = match &self.route {
            Route::Outside(address) => return Ok(TokioNetwork.connect(address).await?),
            Route::Inside {
                namespace, service, ..
            } => (namespace, *service),
        };
        let namespace = File::open(namespace).context("failed to open the node's network namespace")?;
        // Only this short-lived thread enters the namespace. The socket stays in it.
        let opening = std::thread::spawn(move || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
            if service.is_ipv4() {
                TcpSocket::new_v4()
            } else {
                TcpSocket::new_v6()
            }
        });
        let socket = opening
            .join()
            .map_err(|_| anyhow!("the thread that opens a socket panicked"))?;
        let socket = socket.context("failed to open a socket on the node")?;
        Ok(Box::new(socket.connect(service).await?))
    }
}

impl fmt::Display for Entrance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.route {
            Route::Outside(address) => f.write_str(address),
            Route::Inside { node, service, .. } => write!(f, "{service} from {node}"),
        }
    }
}

/// Returns an entrance to a Service's port on every node, and the Service's pods.
/// A node port is preferred to the cluster IP.
pub async fn for_service(
    cluster: &dyn Cluster,
    namespace: &str,
    name: &str,
    port: u16,
) -> anyhow::Result<(Vec<Entrance>, Option<Backends>)> {
    let services = kube::Api::<Service>::namespaced(cluster.access()?.client, namespace);
    let service = requests::bounded(services.get_opt(name)).await?;
    let service = service.with_context(|| format!("no Service `{name}` in namespace `{namespace}`"))?;
    let spec = service.spec.unwrap_or_default();
    let found = spec.ports.iter().flatten().find(|found| {
        found.port == i32::from(port) && matches!(found.protocol.as_deref(), None | Some("TCP"))
    });
    let found = found.with_context(|| format!("Service `{name}` has no TCP port {port}"))?;
    let cluster_ip = spec
        .cluster_ip
        .as_deref()
        .and_then(|address| address.parse().ok());
    let cluster_ip = cluster_ip
        .with_context(|| format!("Service `{name}` has no cluster IP; probe one that isn't headless"))?;
    let inventory = cluster.inventory();
    // Servers get requests only in a cluster without workers.
    let has_workers = inventory.nodes().any(|node| node.api.is_none());
    let hosts = inventory.hosts.iter().enumerate();
    let nodes = hosts.filter(|(_, host)| host.runtime.is_some() && host.api.is_none() == has_workers);
    let entrances: Vec<_> = nodes
        .map(|(index, node)| Entrance {
            node: Some(index),
            route: match found.node_port {
                Some(node_port) => Route::Outside(format!("{}:{node_port}", node.address)),
                None => Route::Inside {
                    node: node.name.clone(),
                    namespace: node.network.clone(),
                    service: SocketAddr::new(cluster_ip, port),
                },
            },
        })
        .collect();
    ensure!(!entrances.is_empty(), "the cluster has no node");
    let namespace = namespace.to_owned();
    let backends = spec
        .selector
        .map(|selector| Backends::Service { namespace, selector });
    Ok((entrances, backends))
}

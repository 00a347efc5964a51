//! The URLs at which this machine reaches a Service. For a sandboxed cluster, they are ports of 127.0.0.1.

use crate::sandbox::{self, Sandbox};
use crate::{access, cli};
use anyhow::bail;
use k8s_openapi::api::core::v1::{Node, Service};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams};
use serde::Serialize;
use std::io::IsTerminal as _;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use trireme_config::api;
use trireme_config::simulated_nodes::real_nodes;
use trireme_host::output::{print_json, table};
use trireme_machines::cli::{Cluster, Output};
use trireme_machines::setup::CONTROL_PLANE;

/// The connect timeout. A node on this machine responds within milliseconds, unless a fault was injected.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits until a node forwards connections to a ready endpoint, then prints the URL of each port on that
/// node. On a desktop, also opens the first URL in the browser.
///
/// # Errors
/// When the Service doesn't exist, has no node ports, or gets no ready endpoint in time.
pub async fn show(options: &cli::Service) -> anyhow::Result<()> {
    let client = access::open(&options.target)?.client;
    let way = Way {
        sandbox: match options.target.cluster() {
            Cluster::Local(name) => Sandbox::find(&name)?,
            Cluster::Any(_) => None,
        },
        scheme: if options.https { "https" } else { "http" },
    };
    // With `--url`, the word is the name of a Service.
    if options.name == "list" && !options.url {
        return list(&client, &way, options).await;
    }
    let namespace = options.namespace.as_deref().unwrap_or("default");
    let name = &options.name;
    let service = api::service(&client, namespace, name).await?;
    let ports = node_ports(&service);
    if ports.is_empty() {
        bail!(
            "Service `{name}` is reachable inside the cluster only; \
             expose it with type NodePort, for example: `kubectl patch service {name} -n {namespace} -p '{{\"spec\":{{\"type\":\"NodePort\"}}}}'`"
        );
    }
    api::wait_for(Duration::from_secs(options.wait), || async {
        let ready = api::has_endpoint(&client, namespace, name).await?;
        Ok(if ready {
            Ok(())
        } else {
            Err(format!("no pod behind Service `{name}` is ready"))
        })
    })
    .await?;
    let nodes = node_addresses(&client).await?;
    let Some(first) = nodes.first() else {
        bail!("the cluster has no node")
    };
    let address = match ports.iter().find(|port| port.is_tcp) {
        Some(port) => {
            api::wait_for(Duration::from_secs(options.wait), || async {
                Ok(answering(&way, &nodes, port.number).await)
            })
            .await?
        }
        None => *first,
    };
    let urls = way.urls(&ports, address).await?;
    if options.format.output == Output::Json {
        return print_json(&Listed::new(&service, urls));
    }
    for (port, url) in ports.iter().zip(&urls) {
        if options.url {
            println!("{url}");
        } else {
            println!("{namespace}/{name} {} {url}", port.name);
        }
    }
    if !options.url && std::io::stdout().is_terminal() && has_display() {
        open(&urls[0]);
    }
    Ok(())
}

/// The way to the nodes: through a sandbox, or directly.
struct Way {
    sandbox: Option<Sandbox>,
    scheme: &'static str,
}

impl Way {
    async fn connects(&self, target: SocketAddrV4) -> bool {
        match &self.sandbox {
            Some(found) => sandbox::reaches(found, target, CONNECT_TIMEOUT).await,
            None => matches!(
                timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await,
                Ok(Ok(_))
            ),
        }
    }

    /// Returns the URL of each port. Only TCP is relayed into a sandbox, so other ports keep
    /// the node's address.
    async fn urls(&self, ports: &[NodePort], node: Ipv4Addr) -> anyhow::Result<Vec<String>> {
        let mut urls = Vec::new();
        for port in ports {
            let mut address = SocketAddrV4::new(node, port.number);
            if let Some(found) = self.sandbox.as_ref().filter(|_| port.is_tcp) {
                address = sandbox::expose(found, address).await?;
            }
            urls.push(format!("{}://{address}", self.scheme));
        }
        Ok(urls)
    }
}

/// A Service with the fields of `minikube service list -o json`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    namespace: String,
    name: String,
    #[serde(rename = "URLs")]
    urls: Vec<String>,
    port_names: Vec<String>,
}

impl Listed {
    fn new(service: &Service, urls: Vec<String>) -> Self {
        let ports = node_ports(service);
        let port_name = |port: &NodePort| match port.service_port.to_string() {
            number if number == port.name => number,
            number => format!("{}/{number}", port.name),
        };
        Self {
            namespace: service.namespace().unwrap_or_default(),
            name: service.name_any(),
            urls,
            port_names: match &ports[..] {
                [] => vec!["No node port".to_owned()],
                ports => ports.iter().map(port_name).collect(),
            },
        }
    }
}

/// Prints all Services with their URLs on the first node. It doesn't wait for endpoints.
async fn list(client: &kube::Client, way: &Way, options: &cli::Service) -> anyhow::Result<()> {
    let services: Api<Service> = match &options.namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    };
    let services = api::bounded(services.list(&ListParams::default())).await?;
    let node = node_addresses(client).await?.first().copied();
    let mut listed = Vec::new();
    for service in &services {
        let urls = match node {
            Some(node) => way.urls(&node_ports(service), node).await?,
            None => Vec::new(),
        };
        listed.push(Listed::new(service, urls));
    }
    if options.format.output == Output::Json {
        return print_json(&listed);
    }
    let rows = listed.iter().flat_map(|service| {
        service.port_names.iter().enumerate().map(|(index, port)| {
            let url = service.urls.get(index).cloned().unwrap_or_default();
            [service.namespace.clone(), service.name.clone(), port.clone(), url]
        })
    });
    print!("{}", table(["NAMESPACE", "NAME", "TARGET PORT", "URL"], rows));
    Ok(())
}

#[derive(Debug, thiserror::Error)]
#[error(
    "no node accepts connections to port {port}; check the Service's selector and targetPort, and that its pods are ready"
)]
struct PortClosed {
    port: u16,
}

/// Returns the first node that accepts connections to the port. Not every node does: nodes learn of a new
/// endpoint with a delay, and with `externalTrafficPolicy: Local` only nodes that run one of the Service's
/// pods accept connections.
async fn answering(way: &Way, nodes: &[Ipv4Addr], port: u16) -> Result<Ipv4Addr, PortClosed> {
    for node in nodes {
        if way.connects(SocketAddrV4::new(*node, port)).await {
            return Ok(*node);
        }
    }
    Err(PortClosed { port })
}

fn has_display() -> bool {
    ["DISPLAY", "WAYLAND_DISPLAY"]
        .iter()
        .any(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()))
}

/// Opens the URL in a browser. Errors are ignored, because the URL has already been printed.
fn open(url: &str) {
    let mut browser = Command::new("xdg-open");
    browser.arg(url).stdin(Stdio::null());
    let _started = browser.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
}

struct NodePort {
    /// The port's name, or its Service port number if it has no name.
    name: String,
    number: u16,
    /// The Service port that this node port maps to.
    service_port: u16,
    is_tcp: bool,
}

fn node_ports(service: &Service) -> Vec<NodePort> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    ports
        .filter_map(|port| {
            Some(NodePort {
                name: port.name.clone().unwrap_or_else(|| port.port.to_string()),
                number: u16::try_from(port.node_port?).ok()?,
                service_port: u16::try_from(port.port).ok()?,
                is_tcp: port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP"),
            })
        })
        .collect()
}

/// The addresses of the real nodes, workers first.
async fn node_addresses(client: &kube::Client) -> anyhow::Result<Vec<Ipv4Addr>> {
    let nodes = api::bounded(Api::<Node>::all(client.clone()).list(&real_nodes())).await?;
    let mut nodes = nodes.items;
    nodes.sort_by_key(|node| node.labels().contains_key(CONTROL_PLANE));
    let addresses = nodes
        .iter()
        .filter_map(|node| api::internal_address(node)?.parse().ok());
    Ok(addresses.collect())
}

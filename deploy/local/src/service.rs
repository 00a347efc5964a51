//! The URLs at which this machine reaches a Service.

use crate::cli;
use crate::cluster::Cluster;
use crate::profile::Profile;
use crate::visitor::{self, UserAccess};
use anyhow::bail;
use k8s_openapi::api::core::v1::Service;
use std::io::IsTerminal as _;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use trireme_config::{api, kubeconfig};
use trireme_machines::access::Access;
use trireme_machines::cli::DEFAULT_PROFILE;

/// The connect timeout. A node on this machine responds within milliseconds, unless a fault was injected.
const CONNECT: Duration = Duration::from_secs(1);

/// Waits until a node forwards connections to a ready endpoint, then prints the URL of each port on that node. On a
/// desktop, also opens the first URL in the browser.
///
/// # Errors
/// When the Service doesn't exist, has no node ports, or gets no ready endpoint in time.
pub async fn show(options: &cli::Service) -> anyhow::Result<()> {
    let client = connect(&options.selected.profile)?;
    let (namespace, name) = (&options.namespace, &options.name);
    let service = api::service(&client, namespace, name).await?;
    let ports = node_ports(&service);
    if ports.is_empty() {
        bail!(
            "Service `{name}` is reachable inside the cluster only; \
             expose it with type NodePort, for example: kubectl patch service {name} -p '{{\"spec\":{{\"type\":\"NodePort\"}}}}'"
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
    let nodes = visitor::node_addresses(&client).await?;
    let Some(first) = nodes.first() else {
        bail!("the cluster has no node")
    };
    let address = match ports.iter().find(|port| port.is_tcp) {
        Some(port) => {
            api::wait_for(Duration::from_secs(options.wait), || async {
                Ok(answering(&nodes, port.number).await)
            })
            .await?
        }
        None => *first,
    };
    let url = |port: &NodePort| format!("http://{address}:{}", port.number);
    for port in &ports {
        if options.url {
            println!("{}", url(port));
        } else {
            println!("{namespace}/{name} {} {}", port.name, url(port));
        }
    }
    if !options.url && std::io::stdout().is_terminal() && has_display() {
        open(&url(&ports[0]));
    }
    Ok(())
}

/// Connects to the local cluster. If the default local cluster doesn't exist, connects to the cluster that kubectl
/// uses.
fn connect(name: &str) -> anyhow::Result<kube::Client> {
    if let Some(visitor) = UserAccess::of(name)? {
        return Ok(visitor.access()?.client);
    }
    if name == DEFAULT_PROFILE
        && Profile::load(name)?.is_none()
        && let Ok(file) = kubeconfig::path()
        && kubeconfig::has_context(&file)
    {
        return Ok(Access::remote(&kubeconfig::read(&file)?)?.client);
    }
    Cluster::open(name)?.client()
}

/// Returns the first node that accepts connections to the port. Not every node does: nodes learn of a new endpoint with
/// a delay, and with `externalTrafficPolicy: Local` only nodes that run one of the Service's pods accept connections.
async fn answering(nodes: &[Ipv4Addr], port: u16) -> Result<Ipv4Addr, String> {
    for node in nodes {
        if let Ok(Ok(_)) = timeout(CONNECT, TcpStream::connect((*node, port))).await {
            return Ok(*node);
        }
    }
    Err(format!("no node accepts connections to port {port}"))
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

pub struct NodePort {
    /// The port's name, or its Service port number if it has no name.
    name: String,
    pub number: u16,
    /// The Service port that this node port maps to.
    pub of_service: u16,
    pub is_tcp: bool,
}

pub fn node_ports(service: &Service) -> Vec<NodePort> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    ports
        .filter_map(|port| {
            Some(NodePort {
                name: port.name.clone().unwrap_or_else(|| port.port.to_string()),
                number: u16::try_from(port.node_port?).ok()?,
                of_service: u16::try_from(port.port).ok()?,
                is_tcp: port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP"),
            })
        })
        .collect()
}

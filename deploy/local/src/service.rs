//! The URLs at which this machine reaches a Service.

use crate::cli;
use crate::cluster::Cluster;
use crate::profile::Profile;
use crate::visitor::{self, UserAccess};
use anyhow::bail;
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;
use kube::api::{Api, ListParams};
use serde::Serialize;
use std::io::IsTerminal as _;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use trireme_config::{api, kubeconfig};
use trireme_host::output::{print_json, table};
use trireme_machines::access::Access;
use trireme_machines::cli::{DEFAULT_PROFILE, Output};

/// The connect timeout. A node on this machine responds within milliseconds, unless a fault was injected.
const CONNECT: Duration = Duration::from_secs(1);

/// Waits until a node forwards connections to a ready endpoint, then prints the URL of each port on that node. On a
/// desktop, also opens the first URL in the browser.
///
/// # Errors
/// When the Service doesn't exist, has no node ports, or gets no ready endpoint in time.
pub async fn show(options: &cli::Service) -> anyhow::Result<()> {
    let client = connect(&options.selected.profile)?;
    // With `--url`, the word is the name of a Service.
    if options.name == "list" && !options.url {
        return list(&client, options).await;
    }
    let (namespace, name) = (options.namespace.as_deref().unwrap_or("default"), &options.name);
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
    if options.format.output == Output::Json {
        return print_json(&Listed::of(&service, Some(address)));
    }
    let url = |port: &NodePort| port.url(address);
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
    fn of(service: &Service, node: Option<Ipv4Addr>) -> Self {
        let ports = node_ports(service);
        let port_name = |port: &NodePort| match port.of_service.to_string() {
            number if number == port.name => number,
            number => format!("{}/{number}", port.name),
        };
        Self {
            namespace: service.namespace().unwrap_or_default(),
            name: service.name_any(),
            urls: ports.iter().filter_map(|port| Some(port.url(node?))).collect(),
            port_names: match &ports[..] {
                [] => vec!["No node port".to_owned()],
                ports => ports.iter().map(port_name).collect(),
            },
        }
    }
}

/// Prints all Services with their URLs on the first node. It doesn't wait for endpoints.
async fn list(client: &kube::Client, options: &cli::Service) -> anyhow::Result<()> {
    let services: Api<Service> = match &options.namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    };
    let services = api::bounded(services.list(&ListParams::default())).await?;
    let node = visitor::node_addresses(client).await?.first().copied();
    let listed = Vec::from_iter(services.iter().map(|service| Listed::of(service, node)));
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

impl NodePort {
    fn url(&self, node: Ipv4Addr) -> String {
        format!("http://{node}:{}", self.number)
    }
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

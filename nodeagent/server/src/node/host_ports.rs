//! Publishes the ports that the machine's own programs use, so that no LoadBalancer Service takes them over.

use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, Patch, PatchParams};
use nodeagent_core::{HostPort, Reservations, SocketTable, host_ports, listeners, reserved_ports};
use nodeagent_server_host::host::NodeHost;
use nodeagent_server_runtime::context::Context;
use serde_json::json;
use std::collections::BTreeSet;
use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

/// The annotation that lists the machine's ports for the load balancer controller, such as
/// `tcp/22,tcp/10250`.
pub(super) const HOST_PORTS: &str = "trireme.io/host-ports";

/// Keeps the node's host ports annotation up to date, until dropped.
pub(crate) async fn report_host_ports(context: Arc<Context>) {
    let nodes: Api<Node> = Api::all(context.client.clone());
    let mut reported = None;
    let mut before = open_ports(&context).await;
    let mut ticks = interval(context.config.status_interval * context.config.recheck_slowdown);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let open = open_ports(&context).await;
        let ports = reserved_ports(&open, &before);
        before = open;
        if reported.as_ref() == Some(&ports) {
            continue;
        }
        let patch = json!({"metadata": {"annotations": {HOST_PORTS: &ports}}});
        let patched = nodes
            .patch(
                &context.config.node_name,
                &PatchParams::default(),
                &Patch::Merge(patch),
            )
            .await;
        match patched {
            Ok(_) => reported = Some(ports),
            Err(error) => tracing::debug!(
                error = &error as &dyn Error,
                "failed to update the node's host ports annotation"
            ),
        }
    }
}

pub(super) async fn used_ports(context: &Context) -> String {
    let open = open_ports(context).await;
    reserved_ports(&open, &open)
}

async fn open_ports(context: &Context) -> BTreeSet<HostPort> {
    reserve_listeners(context.host.as_ref(), context.config.node_ip, &context.reserved).await
}

/// Returns the ports that are open at `address`, and reserves those that the cluster needs.
pub(super) async fn reserve_listeners(
    host: &dyn NodeHost,
    address: IpAddr,
    reserved: &watch::Sender<Reservations>,
) -> BTreeSet<HostPort> {
    let tcp = match host.tcp_listeners().await {
        Ok(sockets) => sockets,
        Err(_) => read_tables(host, SocketTable::Tcp, ["/proc/net/tcp", "/proc/net/tcp6"]).await,
    };
    let udp = read_tables(host, SocketTable::Udp, ["/proc/net/udp", "/proc/net/udp6"]).await;
    let mut ports = host_ports(SocketTable::Tcp, tcp, address);
    ports.extend(host_ports(SocketTable::Udp, udp, address));
    for (_, port) in ports.iter().filter(|(kind, _)| *kind == SocketTable::Tcp) {
        reserved.send_if_modified(|reserved| reserved.note_listener(*port));
    }
    ports
}

async fn read_tables(host: &dyn NodeHost, kind: SocketTable, paths: [&str; 2]) -> Vec<SocketAddr> {
    let mut sockets = Vec::new();
    for path in paths {
        // A machine without IPv6 has no `tcp6` and `udp6` tables.
        if let Ok(table) = host.read_file(Path::new(path)).await {
            sockets.extend(listeners(kind, &String::from_utf8_lossy(&table)));
        }
    }
    sockets
}

//! Warns about ready pods that refuse the connections of a Service, or have lost their network.
//! [`PortCheck`] and [`LinkCheck`] decide when.

use super::{PodManager, PodView, pod_network};
use futures::future::BoxFuture;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kubeclient::Store;
use nodeagent_core::{
    LinkCheck, LinkFault, NETWORK_LOST, NOT_LISTENING, PortCheck, ServiceTargets, SocketTable, listeners,
    listens_at, proxied_endpoints,
};
use nodeagent_server_host::host::PodNetwork;
use nodeagent_server_runtime::context::Context;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// The time for all connections to one pod. They don't leave the machine.
const TIMEOUT: Duration = Duration::from_secs(1);
/// So much of a socket table is read. The kernel lists the listeners first.
const MAX_TABLE_BYTES: usize = 64 << 10;
/// Any answer shows that a pod is connected, so this is a port that programs don't use.
const UNUSED_PORT: u16 = 1;

/// Checks the networks of the node's pods and the ports of its endpoints, until dropped.
pub fn check_ports(
    context: Arc<Context>,
    pods: Arc<PodManager>,
    slices: Store<EndpointSlice>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let node = context.config.node_name.clone();
        let local = slices.index("proxied to this node", move |slice| {
            proxied_endpoints(slice, &node)
                .next()
                .map(|_| node.clone())
                .into_iter()
                .collect::<Vec<_>>()
        });
        let node = &context.config.node_name;
        let mut checks: BTreeMap<String, (PortCheck, LinkCheck)> = BTreeMap::new();
        loop {
            sleep(context.config.port_check_interval).await;
            let mut earlier = std::mem::take(&mut checks);
            let mut targets = ServiceTargets::default();
            for slice in local.get(node) {
                targets.add(&slice, node);
            }
            for pod in pods.views() {
                let Some(addresses) = ready_addresses(&context, &pod) else {
                    continue;
                };
                let key = container_ids(&pod);
                let (mut state, mut link) = earlier.remove(&key).unwrap_or_default();
                if !pod.model.host_network() && link.is_due() {
                    let fault = link_fault(&context, &pod, &addresses, &mut link).await;
                    if let Some(fault) = link.conclude(fault) {
                        context.warn(&pod.model, None, NETWORK_LOST, &fault.to_string());
                    }
                }
                let mut due = state.due(targets.for_pod(&pod.model.pod, &addresses));
                due.retain(|target| !state.is_optional(*target, &pod.model.pod, &targets));
                if !due.is_empty() {
                    check(&context, &pod, &due, &mut state).await;
                }
                checks.insert(key, (state, link));
            }
        }
    })
}

/// Returns the addresses of a pod that is ready. With `publishNotReadyAddresses`, its endpoint doesn't tell.
fn ready_addresses(context: &Context, pod: &PodView) -> Option<Vec<String>> {
    if pod.model.is_deleted() || !kuberules::status::is_ready(&pod.status) {
        return None;
    }
    Some(if pod.model.host_network() {
        context.host_ips()
    } else {
        pod.observed.ready_sandbox()?.ips.clone()
    })
}

/// Returns a text that changes when one of the pod's containers restarts.
fn container_ids(pod: &PodView) -> String {
    let lists = [
        &pod.status.init_container_statuses,
        &pod.status.container_statuses,
    ];
    let statuses = lists.into_iter().flatten().flatten();
    statuses.filter_map(|one| one.container_id.as_deref()).collect()
}

async fn check(context: &Context, pod: &PodView, due: &[SocketAddr], state: &mut PortCheck) {
    let mut visible = visible_listeners(context, pod).await;
    if pod.model.host_network() {
        // The others may belong to any program of the machine.
        visible.retain(|listener| due.iter().any(|target| target.port() == listener.port()));
    }
    let mut refused = Vec::new();
    let deadline = Instant::now() + TIMEOUT;
    for &target in due {
        if visible.iter().any(|listener| listens_at(*listener, target)) {
            state.note_open(target);
            continue;
        }
        // A sandbox with its own kernel, or a proxy behind a redirection, serves a port without a
        // visible listener.
        match timeout_at(deadline, context.host.dial(&target.to_string())).await {
            Ok(Ok(_)) => state.note_open(target),
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => refused.push(target),
            Ok(Err(_)) | Err(_) => {}
        }
    }
    if let Some(warning) = state.conclude(&refused, &visible) {
        context.warn(&pod.model, None, NOT_LISTENING, warning);
    }
}

/// Returns what the pod's network lacks, if the pod doesn't answer at its first address either.
async fn link_fault(
    context: &Context,
    pod: &PodView,
    addresses: &[String],
    state: &mut LinkCheck,
) -> Option<LinkFault> {
    let address: IpAddr = addresses.first()?.parse().ok()?;
    let pid = match state.pid.take() {
        Some(pid) => pid,
        None => context
            .runtime
            .sandbox_pid(&pod.observed.ready_sandbox()?.id)
            .await
            .ok()?,
    };
    let mut tables: [String; 3] = Default::default();
    for (table, name) in tables.iter_mut().zip(LinkFault::tables(address)) {
        let path = Path::new(&format!("/proc/{pid}/net")).join(name);
        let part = context.host.read_part(&path, 0, MAX_TABLE_BYTES).await.ok()?;
        if part.data.len() == MAX_TABLE_BYTES {
            return None;
        }
        *table = String::from_utf8_lossy(&part.data).into_owned();
    }
    let Some(fault) = LinkFault::find(address, tables.each_ref().map(String::as_str)) else {
        state.pid = Some(pid);
        return None;
    };
    let target = SocketAddr::new(address, UNUSED_PORT).to_string();
    match timeout_at(Instant::now() + TIMEOUT, context.host.dial(&target)).await {
        Ok(Ok(_)) => None,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => None,
        Ok(Err(_)) | Err(_) => Some(fault),
    }
}

async fn visible_listeners(context: &Context, pod: &PodView) -> Vec<SocketAddr> {
    let directory = match pod_network(context, &pod.model, &pod.observed).await {
        Ok(PodNetwork::Node) => "/proc/net".to_owned(),
        Ok(PodNetwork::OfProcess(pid)) => format!("/proc/{pid}/net"),
        Err(error) => {
            tracing::debug!(%error, pod = pod.model.name, "failed to find the network of a pod");
            return Vec::new();
        }
    };
    let mut found = Vec::new();
    for name in ["tcp", "tcp6"] {
        let path = Path::new(&directory).join(name);
        // A machine without IPv6 has no `tcp6`.
        if let Ok(table) = context.host.read_part(&path, 0, MAX_TABLE_BYTES).await {
            found.extend(listeners(SocketTable::Tcp, &String::from_utf8_lossy(&table.data)));
        }
    }
    found
}

//! Tries the node's DNS server and the Service `kubernetes` from the network namespace of one pod after another.
//! A firewall can block these paths while pods still reach each other.

use kuberules::built_in::{DNS_NAME, NAMESPACE};
use nodeagent_core::{
    AccessAttempt, AccessTrial, DNS_LISTEN_PORT, SERVICE_CONNECTIONS, UdpQueue, api_service_address,
    dns_trial_query, is_access_witness, judge_connections, unproxied_dns_address,
};
use nodeagent_server_host::host::network::cni::{ActiveNetwork, active_network};
use nodeagent_server_host::host::{PodNetwork, can_connect, connect_udp};
use nodeagent_server_network::cluster_dns::own_addresses;
use nodeagent_server_pods::pod::{PodManager, PodView, pod_network};
use nodeagent_server_runtime::context::Context;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const DNS_PORT: u16 = 53;
const TIMEOUT: Duration = Duration::from_secs(2);

/// Makes attempts until dropped.
pub(crate) async fn try_dns(context: Arc<Context>, pods: Arc<PodManager>) {
    let mut trial = AccessTrial::default();
    for turn in (0..usize::MAX).cycle() {
        sleep(trial.pause()).await;
        let outcome = attempt_dns(&context, &pods, turn).await;
        let blocked = trial.record(outcome.unwrap_or(AccessAttempt::Inconclusive));
        context.network_health.set_blocked_dns(blocked);
    }
}

/// Makes attempts until dropped.
pub(crate) async fn try_api_service(context: Arc<Context>, pods: Arc<PodManager>) {
    let mut trial = AccessTrial::default();
    for turn in (0..usize::MAX).cycle() {
        sleep(trial.pause()).await;
        let outcome = attempt_api_service(&context, &pods, turn).await;
        let blocked = trial.record(outcome.unwrap_or(AccessAttempt::Inconclusive));
        context.network_health.set_blocked_api(blocked);
    }
}

async fn attempt_dns(context: &Context, pods: &PodManager, turn: usize) -> Option<AccessAttempt> {
    let address = own_address(context)?;
    let pod = witness(context, pods, turn)?;
    let network = built_in_network(context, &pod).await?;
    let query = dns_trial_query(&context.config.cluster_domain);
    if is_answered(&network, address, &query).await? {
        return Some(AccessAttempt::Answered);
    }
    let before = server_queue(address).await;
    // The same rule may block the node's query. The server's socket then shows that nothing has waited there.
    let server_works = is_answered(&PodNetwork::Node, address, &query).await == Some(true)
        || server_queue(address).await?.has_kept_up_since(before?);
    server_works.then_some(AccessAttempt::Blocked(address))
}

/// Only kernels take part in a TCP handshake, so this needs neither a quorum nor a fast API server.
async fn attempt_api_service(context: &Context, pods: &PodManager, turn: usize) -> Option<AccessAttempt> {
    let service = context.services.get("default/kubernetes")?;
    let address = api_service_address(&service)?;
    let pod = witness(context, pods, turn)?;
    let network = built_in_network(context, &pod).await?;
    // This sends nothing. It fails if the pod has lost its route, which is another fault.
    connect_udp(&network, address).await.ok()?;
    let (mut for_pod, mut for_node) = (Vec::new(), Vec::new());
    while for_pod.len() < SERVICE_CONNECTIONS && !for_pod.contains(&true) {
        for_pod.push(can_connect(&network, address, TIMEOUT).await.ok()?);
        if !for_pod.contains(&true) {
            for_node.push(can_connect(&PodNetwork::Node, address, TIMEOUT).await.ok()?);
        }
    }
    Some(judge_connections(*address.ip(), &for_pod, &for_node))
}

async fn built_in_network(context: &Context, pod: &PodView) -> Option<PodNetwork> {
    if context.config.network_plugin.is_some()
        || active_network(&context.config, context.host.as_ref())
            .await
            .ok()?
            != ActiveNetwork::BuiltIn
    {
        return None;
    }
    let network = pod_network(context, &pod.model, &pod.observed);
    timeout(TIMEOUT, network).await.ok()?.ok()
}

async fn server_queue(address: Ipv4Addr) -> Option<UdpQueue> {
    let table = tokio::fs::read_to_string("/proc/thread-self/net/udp")
        .await
        .ok()?;
    UdpQueue::find(&table, SocketAddrV4::new(address, DNS_LISTEN_PORT))
}

/// Returns the DNS address if pods ask there, and this node is known to answer them itself.
fn own_address(context: &Context) -> Option<Ipv4Addr> {
    let service = context.services.get(&format!("{NAMESPACE}/{DNS_NAME}"))?;
    let address = unproxied_dns_address(&service)?;
    let is_own = context.config.cluster_dns.contains(&address.to_string())
        && own_addresses(context).contains(&IpAddr::V4(address));
    is_own.then_some(address)
}

fn witness(context: &Context, pods: &PodManager, turn: usize) -> Option<PodView> {
    let mut all = pods.views();
    all.retain(|pod| {
        // What a NetworkPolicy drops is no fault of the node.
        let uid = pod.model.pod.metadata.uid.as_deref();
        pod.observed.ready_sandbox().is_some()
            && !pod.has_ended()
            && pod.model.pod.metadata.deletion_timestamp.is_none()
            && is_access_witness(&pod.model)
            && uid.is_some_and(|uid| context.network_health.is_unisolated(uid))
    });
    all.get(turn.checked_rem(all.len())?).cloned()
}

/// Returns `None` if the query can't be sent. Each query has a new socket, because firewalls admit known flows.
async fn is_answered(network: &PodNetwork, address: Ipv4Addr, query: &[u8]) -> Option<bool> {
    let socket = connect_udp(network, SocketAddrV4::new(address, DNS_PORT))
        .await
        .ok()?;
    socket.send(query).await.ok()?;
    let mut response = [0_u8; 512];
    let received = timeout(TIMEOUT, socket.recv(&mut response)).await;
    Some(matches!(received, Ok(Ok(_))))
}

//! Maintains routes to pods on a machine that runs an API server, which proxies to pods and calls
//! webhooks in them.
//!
//! An agent on the same machine sets the same routes; the two don't disturb each other.

mod nodes;
mod reconciler;
mod server_addresses;
mod server_keys;

pub use nodes::{SIMULATED_LABEL, watch_nodes};
pub use reconciler::{AppliedRoutes, Pass, RouteReconciler, RouteSettings};
pub use server_addresses::{literal_addresses, resolve};

use crate::nftables::{Nft, RulesetSink as _};
use futures::future::BoxFuture;
use ipnet::{IpNet, Ipv4Net};
use k8s_openapi::api::core::v1::Node;
use kube::{Client, Resource as _};
use kubeclient::{EventKind, EventRecorder};
use nodeagent_core::Reservations;
use nodeagent_server_host::host::network::{FENCE_TABLE, KernelRoutes};
use nodeagent_server_host::tasks;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;
use support::Env;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// How often to check that the nftables table that rejects unknown Services still exists.
/// Subscribing to notifications instead would slow down the large transactions of an agent on this machine.
const FENCE_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failure, which is usually a missing permission.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The machine's address and the cluster's networks, for routing to pods.
#[derive(Debug, Clone)]
pub struct PodRoutesConfig {
    /// The machine's address in the nodes' network.
    pub address: Ipv4Addr,
    /// The cluster's pod CIDRs, one for each family.
    pub pod_ranges: Vec<IpNet>,
    pub service_cidr: Ipv4Net,
    /// `host:port` of the store's members. No route to pods may cover them.
    pub stores: Vec<String>,
    /// Whether pod traffic between machines is encrypted with WireGuard.
    pub encrypts_pods: bool,
    /// The file that keeps the WireGuard peers across reboots.
    pub peers_file: Option<PathBuf>,
}

/// Maintains routes to every node's pods until cancelled. Meanwhile, packets to pod and Service addresses
/// without a route are rejected, instead of leaving by the default route.
///
/// Without permission to change routes, this logs a warning. The rest of the process continues.
pub fn keep_pod_routes(
    client: Client,
    env: Env,
    config: PodRoutesConfig,
    cancel: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let nft = Nft::default();
        tokio::select! {
            biased;
            () = cancel.cancelled() => {}
            () = tasks::supervise("fence writer", || reconcile_fence(&nft, config.service_cidr)) => {}
            () = tasks::supervise("route writer", || sync_routes(&client, &env, &config)) => {}
        }
        let gone = format!("add table ip {FENCE_TABLE}\ndelete table ip {FENCE_TABLE}\n");
        // Errors are ignored, because the table may never have been created.
        let _ = nft.apply(&gone).await;
        // Keep the `unreachable` routes if an agent on this machine still needs them.
        if nft.has_table(nodeagent_core::PROXY_TABLE).await.ok() != Some(true) {
            KernelRoutes::allow_unknown(&config.pod_ranges).await;
        }
    })
}

async fn sync_routes(client: &Client, env: &Env, config: &PodRoutesConfig) {
    // Reject packets to pods until the Nodes are listed, so that none leaves by the default route.
    KernelRoutes::reject_unknown(&config.pod_ranges).await;
    let settings = RouteSettings {
        node_name: None,
        address: config.address,
        encrypts: config.encrypts_pods,
    };
    let reserved = Reservations {
        address: Some(config.address.into()),
        pods: config.pod_ranges.clone(),
        services: vec![config.service_cidr.into()],
        servers: resolve(&config.stores).await,
        ..Reservations::default()
    };
    let table = KernelRoutes::new(config.peers_file.clone().filter(|_| config.encrypts_pods));
    settings.remove_harmful_routes(&table, &reserved).await;
    let nodes = watch_nodes(client, env, false);
    let reserved = watch::channel(reserved).1;
    let mut reconciler = RouteReconciler::new(settings, reserved, &table, nodes.store(), client, env).await;
    let recorder = EventRecorder::new(
        client.clone(),
        env,
        "pod-routes",
        Some(&config.address.to_string()),
    );
    let mut failure = None;
    loop {
        match reconciler.next().await {
            Ok(pass) => {
                failure = None;
                for (name, text) in pass.new_problems {
                    let mut node = Node::default().object_ref(&());
                    // `kubectl describe` also finds events that have the node's name as their UID.
                    (node.name, node.uid) = (Some(name.clone()), Some(name));
                    recorder.event(node, EventKind::Warning, "PodRouteFailed", text);
                }
                if let Some(key) = pass.key.filter(|key| Some(*key) != reconciler.server_key()) {
                    let publish = server_keys::publish(client, config.address, key);
                    reconciler
                        .retry_unless("publish the WireGuard key", publish)
                        .await;
                }
            }
            Err(error) if failure == Some(error.to_string()) => sleep(RETRY_DELAY).await,
            Err(error) => {
                tracing::warn!(%error, "failed to set the routes to pods: the API server can't reach pods");
                failure = Some(error.to_string());
            }
        }
    }
}

async fn reconcile_fence(nft: &Nft, services: Ipv4Net) {
    let mut written = nft.apply(&fence(services)).await;
    if let Err(error) = &written {
        tracing::warn!(%error,
            "failed to add the rules that reject packets to unknown Services"
        );
    }
    loop {
        sleep(if written.is_ok() {
            FENCE_INTERVAL
        } else {
            RETRY_DELAY
        })
        .await;
        if nft.has_table(FENCE_TABLE).await.ok() == Some(false) {
            written = nft.apply(&fence(services)).await;
        }
    }
}

/// Returns rules that reject packets that still have a Service address after DNAT, because no
/// endpoint will receive them.
fn fence(services: Ipv4Net) -> String {
    let reject = format!("ip daddr {services} fib daddr type != local reject");
    format!(
        "add table ip {FENCE_TABLE}\ndelete table ip {FENCE_TABLE}\ntable ip {FENCE_TABLE} {{\n\
         chain output {{\ntype filter hook output priority 10; policy accept;\n{reject}\n}}\n\
         chain forward {{\ntype filter hook forward priority 10; policy accept;\n{reject}\n}}\n}}\n"
    )
}

//! The way to pods for a machine that runs an API server: it proxies to them, and calls webhooks in them.
//!
//! An agent on the same machine sets the same routes; the two don't disturb each other.

use crate::host::pod_routes;
use crate::node::RECHECK;
use crate::service_proxy::{Nft, RulesetSink as _};
use ipnet::Ipv4Net;
use k8s_openapi::api::core::v1::Node;
use kube::{Api, Client};
use kubeclient::Informer;
use nodeagent_core::{PodRoutes, RouteOrigin, plan_pod_routes};
use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use support::{Env, panics};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const FENCE: &str = "trireme-fence";

/// The start of the routes, and the addresses of the cluster.
#[derive(Debug, Clone)]
pub struct PodRoutesConfig {
    /// The machine's address in the nodes' network.
    pub address: Ipv4Addr,
    pub pod_cidr: Ipv4Net,
    pub service_cidr: Ipv4Net,
}

/// Keeps routes to every node's pods until cancelled. Packets to pods and Services that no route leads to are refused
/// meanwhile, instead of leaving by the default route.
///
/// Without permission to change routes, this logs a warning and ends. The rest of the process continues.
pub async fn keep_pod_routes(client: Client, env: Env, config: PodRoutesConfig, cancel: CancellationToken) {
    if let Err(error) = Nft::default().apply(&fence(config.service_cidr)).await {
        tracing::warn!(
            error,
            "packets to Services that don't exist may leave this machine"
        );
    }
    tokio::select! {
        biased;
        () = cancel.cancelled() => {}
        () = panics::supervise("route writer", || follow(client.clone(), env.clone(), &config)) => {}
    }
    let gone = format!("add table ip {FENCE}\ndelete table ip {FENCE}\n");
    // It may never have been there.
    let _ = Nft::default().apply(&gone).await;
    pod_routes::allow_unknown(config.pod_cidr).await;
}

async fn follow(client: Client, env: Env, config: &PodRoutesConfig) {
    // Before any node is known: nothing leaves while the first list is on its way.
    let mut told = Told::default();
    told.note(set(config, &PodRoutes::default()).await);
    let nodes: Informer<Node> = Informer::all(Api::all(client), &env);
    let mut changes = nodes.subscribe();
    nodes.synced().await;
    let mut applied: Option<(PodRoutes, Instant)> = None;
    loop {
        if let Ok(origin) = origin(config).await {
            let plan = plan_pod_routes(&nodes.store().list(), &origin);
            let current = |(routes, at): &(PodRoutes, Instant)| *routes == plan && at.elapsed() < RECHECK;
            if !applied.as_ref().is_some_and(current) {
                told.note(set(config, &plan).await);
                applied = Some((plan, Instant::now()));
            }
        }
        tokio::select! {
            biased;
            _ = changes.recv() => {}
            () = sleep(RECHECK) => {}
        }
        while changes.try_recv().is_some() {}
    }
}

async fn origin(config: &PodRoutesConfig) -> io::Result<RouteOrigin> {
    Ok(RouteOrigin {
        node_name: None,
        address: config.address,
        links: pod_routes::links().await?,
    })
}

async fn set(config: &PodRoutesConfig, plan: &PodRoutes) -> Result<BTreeMap<String, String>, String> {
    let origin = origin(config).await.map_err(|error| error.to_string())?;
    let refused = pod_routes::apply(&origin, plan, Some(config.pod_cidr)).await;
    let mut left = plan.unreachable.clone();
    left.extend(refused.map_err(|error| error.to_string())?);
    Ok(left)
}

/// Messages that were logged, so that they are logged only once.
#[derive(Default)]
struct Told {
    failure: Option<String>,
    unreachable: BTreeMap<String, String>,
}

impl Told {
    fn note(&mut self, result: Result<BTreeMap<String, String>, String>) {
        match result {
            Ok(left) => {
                for (node, reason) in &left {
                    if self.unreachable.get(node) != Some(reason) {
                        tracing::warn!(node, reason, "pods of a node can't be reached");
                    }
                }
                (self.failure, self.unreachable) = (None, left);
            }
            Err(error) => {
                if self.failure.as_ref() != Some(&error) {
                    tracing::warn!(
                        error,
                        "no routes to pods: what the API server proxies to them fails"
                    );
                }
                self.failure = Some(error);
            }
        }
    }
}

/// After address translation, packets that are still addressed to a Service have no destination.
fn fence(services: Ipv4Net) -> String {
    let refuse = format!("ip daddr {services} fib daddr type != local reject");
    format!(
        "add table ip {FENCE}\ndelete table ip {FENCE}\ntable ip {FENCE} {{\n\
         chain output {{\ntype filter hook output priority 10; policy accept;\n{refuse}\n}}\n\
         chain forward {{\ntype filter hook forward priority 10; policy accept;\n{refuse}\n}}\n}}\n"
    )
}

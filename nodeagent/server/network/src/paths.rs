//! Probes the paths to other nodes, and passes the results to the service proxy and to the Node.

mod sockets;

use crate::pod_routes::AppliedRoutes;
use futures::future::BoxFuture;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, Patch, PatchParams};
use kubeclient::Store;
use kuberules::built_in::Part;
use nodeagent_core::paths::{Endpoints, Paths, ROUND};
use nodeagent_core::{OVERLAY_ANNOTATION, OverlayPeers};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::network_health::PathState;
use serde_json::json;
use sockets::Sockets;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

const API_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a write of the Node, in which the routes follow it.
const WRITE_INTERVAL: Duration = Duration::from_secs(3);
/// For how long the probes may fail to start before that is reported.
const START_TIMEOUT: Duration = Duration::from_secs(60);

type Routes = watch::Receiver<Option<AppliedRoutes>>;

/// Probes the peers in `routes` with real packets, until dropped.
pub fn probe_paths(context: &Context, slices: Store<EndpointSlice>, routes: Routes) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let (overlay_change, changes) = watch::channel(None);
        let prober = Prober {
            context,
            slices,
            routes,
            overlay_change,
        };
        tokio::join!(prober.run(), publish(context, changes));
    })
}

struct Prober<'a> {
    context: &'a Context,
    slices: Store<EndpointSlice>,
    routes: Routes,
    overlay_change: watch::Sender<Option<OverlayPeers>>,
}

impl Prober<'_> {
    async fn run(mut self) {
        let health = &self.context.network_health;
        let mut failing_since = None;
        loop {
            self.avoid(Vec::new());
            self.overlay_change.send_replace(None);
            match self.probe(&mut failing_since).await {
                Ok(()) => {
                    health.set_paths(None);
                    if self.routes.changed().await.is_err() {
                        return;
                    }
                }
                Err(error) => {
                    if failing_since.get_or_insert_with(Instant::now).elapsed() > START_TIMEOUT {
                        health.set_paths(Some(PathState::Unknown(format!(
                            "failed to send probes: {error}"
                        ))));
                    }
                    sleep(ROUND).await;
                }
            }
        }
    }

    /// Runs rounds until there are no peers, or this node's address changes.
    async fn probe(&mut self, failing_since: &mut Option<Instant>) -> io::Result<()> {
        let health = &self.context.network_health;
        let mut paths = Paths::default();
        self.follow_routes(&mut paths);
        let Some(source) = paths.source() else {
            return Ok(());
        };
        if failing_since.is_none() {
            health.set_paths(Some(PathState::Probing));
        }
        let mut sockets = Sockets::open(source, self.context.env.random.u64())?;
        let mut changes = self.slices.subscribe();
        let mut endpoints = Endpoints::default();
        let mut is_judged = false;
        while paths.source() == Some(source) {
            while let Some(change) = changes.try_recv() {
                endpoints.update(change.old.as_deref(), change.new.as_deref());
            }
            sockets.send(&paths.probes(&endpoints, health.has_no_policies.load(Ordering::Relaxed)))?;
            sleep(ROUND).await;
            paths.record(&sockets.answers());
            self.avoid(match self.context.switches.runs(Part::ServiceFailover) {
                Some(false) => Vec::new(),
                Some(true) | None => paths.avoided(),
            });
            is_judged |= paths.is_judged();
            if is_judged {
                *failing_since = None;
                health.set_paths(Some(PathState::Probed(paths.faults())));
            }
            if self.routes.has_changed().unwrap_or(false) {
                self.follow_routes(&mut paths);
            }
            self.overlay_change.send_replace(paths.overlay_change());
        }
        self.routes.mark_changed();
        Ok(())
    }

    fn follow_routes(&mut self, paths: &mut Paths) {
        if let Some((origin, plan)) = self.routes.borrow_and_update().as_deref() {
            paths.follow(origin, plan);
        }
    }

    fn avoid(&self, ranges: Vec<IpNet>) {
        let avoided = &self.context.network_health.avoided;
        if *avoided.borrow() == ranges {
            return;
        }
        if ranges.is_empty() {
            tracing::info!("Services use all of their endpoints again");
        } else {
            tracing::warn!(
                ?ranges,
                "failed to reach other nodes; Services avoid their endpoints"
            );
        }
        avoided.send_replace(ranges);
    }
}

/// Writes the Node's annotation. This runs beside the probes, which must go on without an API server.
async fn publish(context: &Context, mut changes: watch::Receiver<Option<OverlayPeers>>) {
    let nodes: Api<Node> = Api::all(context.client.clone());
    let params = PatchParams::default();
    while changes.changed().await.is_ok() {
        let Some(peers) = changes.borrow_and_update().as_ref().map(OverlayPeers::value) else {
            continue;
        };
        let patch = Patch::Merge(json!({"metadata": {"annotations": {OVERLAY_ANNOTATION: peers}}}));
        let written = async {
            anyhow::Ok(
                timeout(
                    API_TIMEOUT,
                    nodes.patch(&context.config.node_name, &params, &patch),
                )
                .await??,
            )
        };
        match written.await {
            Ok(_) => tracing::info!(
                peers = peers.as_deref().unwrap_or("none"),
                "asking for VXLAN within the subnet"
            ),
            Err(error) => tracing::warn!(%error, "failed to publish the peers that need VXLAN"),
        }
        sleep(WRITE_INTERVAL).await;
    }
}
